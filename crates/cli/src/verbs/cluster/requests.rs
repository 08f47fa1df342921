//! Sends requests to a cluster through the network client, which finds the leader and knows which requests
//! can be repeated.
//!
//! Invariant: a change is requested once, and again only if it was refused before it began. If its outcome is
//! unknown, the failure says so and what to do.

use std::time::Duration;

use futures_util::future::join_all;
use pentad_client::wire::complete::{MemberHealth, MembersResponse, StatusResponse};
use pentad_client::{Client, FailureKind, wire};

use super::{init, recover, report};
use crate::args::{ClusterArgs, ClusterVerb, Global};
use crate::error::{Failure, Result};

/// The timeout of a query, for all nodes together.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The timeout of a membership change, which waits until a learner has caught up.
const CHANGE_MAX: Duration = Duration::from_secs(90);

/// Sends the request and prints the answer.
pub(crate) fn run(global: &Global, arguments: &ClusterArgs) -> Result<()> {
    match arguments.verb {
        ClusterVerb::Init => return init::run(global),
        ClusterVerb::Recover { yes } => return recover::run(global, yes),
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| Failure::Io { doing: "cannot start a runtime".to_owned(), error })?;
    runtime.block_on(ask(global, &arguments.verb))
}

async fn ask(global: &Global, verb: &ClusterVerb) -> Result<()> {
    if let ClusterVerb::Bootstrap { addresses } = verb {
        // Only the first named node may bootstrap the cluster, so no other node is asked.
        let client = global.client().connect([addresses[0].clone()]).await?.with_deadline(CHANGE_MAX);
        return print_change(global, &client, client.cluster().bootstrap(addresses.clone()).await?).await;
    }
    let unnamed = || {
        let text = "no cluster was given; name some of its nodes with --endpoints HOST:PORT,HOST:PORT";
        Failure::Usage(text.to_owned())
    };
    let endpoints = global.endpoints().ok_or_else(unnamed)?;
    let client = global.client().connect(endpoints.iter().cloned()).await?;
    let querying = client.with_deadline(ANSWER_MAX);
    let changing = client.with_deadline(CHANGE_MAX);
    let cluster = changing.cluster();
    match verb {
        ClusterVerb::Status => {
            let (_, status) = first_answering(&querying, endpoints).await?;
            report::status(global, &status, health(&querying).await)
        }
        ClusterVerb::Members => report::members(global, &health(&querying).await?),
        ClusterVerb::Bootstrap { .. } | ClusterVerb::Init | ClusterVerb::Recover { .. } => {
            unreachable!("it was done above")
        }
        ClusterVerb::Add { address, learner } => {
            print_change(global, &client, cluster.add(address, !learner).await?).await
        }
        &ClusterVerb::Promote { id } => print_change(global, &client, cluster.promote(id).await?).await,
        &ClusterVerb::Remove { id } => print_change(global, &client, cluster.remove(id).await?).await,
        &ClusterVerb::Transfer { id } => report::leader(global, cluster.transfer(id).await?.as_ref()),
        ClusterVerb::Snapshot => {
            let (address, _) = first_answering(&querying, endpoints).await?;
            report::snapshot(global, cluster.snapshot(Some(address)).await?.index)
        }
    }
}

/// Prints the members after a change. If the cluster reports no health, it is derived from the members.
async fn print_change(global: &Global, client: &Client, members: wire::MembersResponse) -> Result<()> {
    let wire::MembersResponse { members, leader_id, cluster_id } = members;
    let health = health(&client.with_deadline(ANSWER_MAX)).await;
    let health = health.ok().filter(|health| health.members.len() == members.len()).unwrap_or_default();
    report::members(global, &MembersResponse { members, leader_id, cluster_id, ..health })
}

/// The members and their health. An older node reports no versions, so the members are asked for them: during
/// an upgrade the leader is the last node to get the new version.
async fn health(client: &Client) -> Result<MembersResponse, pentad_client::Failure> {
    let mut answer = client.cluster().complete_health().await?;
    if answer.health.is_empty() {
        let asked = answer.members.iter().map(async |member| {
            let status =
                if member.reachable { client.cluster().status_of(&member.address).await.ok() } else { None };
            MemberHealth {
                id: member.id,
                version: status.unwrap_or_default().version,
                ..MemberHealth::default()
            }
        });
        answer.health = join_all(asked).await;
    }
    Ok(answer)
}

/// The first of the named nodes that answers, and its status.
async fn first_answering<'e>(client: &Client, endpoints: &'e [String]) -> Result<(&'e str, StatusResponse)> {
    let mut silent = pentad_client::Failure::new(FailureKind::Unavailable, "no node was named");
    for address in endpoints {
        match client.cluster().complete_status_of(address).await {
            Ok(status) => return Ok((address, status)),
            Err(failure) => {
                let message = format!("{address}: {}", failure.message);
                silent = pentad_client::Failure { message, ..failure };
            }
        }
    }
    Err(silent.into())
}
