//! The entry point of the `cluster` verbs.
//!
//! `init` and `recover` work on a local directory, and have their own files. Every other verb connects to the
//! cluster, sends its request, and passes the answer to `report.rs`. The network client finds the leader, and
//! knows which requests can be repeated.
//!
//! Invariant: a change is requested once, and again only if it was refused before it began. If its outcome is
//! unknown, the failure says so and what to do.

use std::time::Duration;

use pentad_client::wire::{MembersResponse, StatusResponse};
use pentad_client::{Client, FailureKind, wire};

use super::{init, recover, report};
use crate::args::{ClusterArgs, ClusterVerb, Global};
use crate::error::{Failure, Result};

/// The timeout of a query, for all nodes together.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a membership change, which waits until a learner has caught up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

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
    runtime.block_on(send_request(global, &arguments.verb))
}

async fn send_request(global: &Global, verb: &ClusterVerb) -> Result<()> {
    if let ClusterVerb::Bootstrap { addresses } = verb {
        return bootstrap(global, addresses).await;
    }
    let no_endpoints = || {
        let text = "no cluster was given; name some of its nodes with --endpoints HOST:PORT,HOST:PORT";
        Failure::Usage(text.to_owned())
    };
    let endpoints = global.endpoints().ok_or_else(no_endpoints)?;
    let client = global.client().connect(endpoints.iter().cloned()).await?;
    let query_client = client.with_deadline(QUERY_TIMEOUT);
    let change_client = client.with_deadline(CHANGE_TIMEOUT);
    let cluster = change_client.cluster();
    match verb {
        ClusterVerb::Status => {
            let (_, status) = first_answering(&query_client, endpoints).await?;
            report::status(global, &status, query_client.cluster().members().await)
        }
        ClusterVerb::Members => report::members(global, &query_client.cluster().members().await?),
        ClusterVerb::Bootstrap { .. } | ClusterVerb::Init | ClusterVerb::Recover { .. } => {
            unreachable!("it was done above")
        }
        ClusterVerb::Add { address, learner } => {
            let becomes_voter = !learner;
            print_change(global, &client, cluster.add(address, becomes_voter).await?).await
        }
        &ClusterVerb::Promote { id } => print_change(global, &client, cluster.promote(id).await?).await,
        &ClusterVerb::Remove { id } => print_change(global, &client, cluster.remove(id).await?).await,
        &ClusterVerb::Transfer { id } => report::leader(global, cluster.transfer(id).await?.as_ref()),
        ClusterVerb::Snapshot => {
            let (address, _) = first_answering(&query_client, endpoints).await?;
            report::snapshot(global, cluster.snapshot(Some(address)).await?.index)
        }
    }
}

/// Forms a new cluster of the nodes at `addresses`.
async fn bootstrap(global: &Global, addresses: &[String]) -> Result<()> {
    // Only the first named node may bootstrap the cluster, so no other node is asked.
    let client = global.client().connect([addresses[0].clone()]).await?.with_deadline(CHANGE_TIMEOUT);
    let members = client.cluster().bootstrap(addresses.to_vec()).await?;
    print_change(global, &client, members).await
}

/// Prints the members that a change has returned, with their health from a second request.
///
/// The change has succeeded, so a failure of the second request only leaves out the health. The health is
/// also left out if the two answers differ in the number of members.
async fn print_change(global: &Global, client: &Client, after_change: wire::MembersResponse) -> Result<()> {
    let wire::MembersResponse { members, leader_id, cluster_id, .. } = after_change;
    let health = match client.with_deadline(QUERY_TIMEOUT).cluster().members().await {
        Ok(answer) if answer.members.len() == members.len() => answer,
        _ => MembersResponse::default(),
    };
    report::members(global, &MembersResponse { members, leader_id, cluster_id, ..health })
}

/// The first of the named nodes that answers, and its status. If none answers, the error is the
/// failure of the last node.
async fn first_answering<'e>(client: &Client, endpoints: &'e [String]) -> Result<(&'e str, StatusResponse)> {
    let mut last_failure = pentad_client::Failure::new(FailureKind::Unavailable, "no node was named");
    for address in endpoints {
        match client.cluster().status_of(address).await {
            Ok(status) => return Ok((address, status)),
            Err(failure) => {
                let message = format!("{address}: {}", failure.message);
                last_failure = pentad_client::Failure { message, ..failure };
            }
        }
    }
    Err(last_failure.into())
}
