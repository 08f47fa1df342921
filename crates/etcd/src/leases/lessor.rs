//! The lessor: the one node that keeps the deadlines of leases. The other nodes relay their renewals to it.
//!
//! The leader is the lessor if it serves etcd. Otherwise another node takes over when the lessor stops answering.

use std::time::Duration;

use pentad_keyspace::{At, Consistency, Lookup, Result};
use prost::Message;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::deadlines::Deadlines;
use super::records::{LESSOR, NAMESPACE, id, present};
use super::removal::sweep;
use crate::errors;
use crate::member::Member;

/// The precision of expiries.
const TICK: Duration = Duration::from_millis(200);
/// A longer pause of the lessor counts as an outage.
const STALL_MAX: Duration = Duration::from_secs(2);
/// How long a renewal looks for the lessor.
const QUERY_MAX: Duration = Duration::from_secs(7);
const WAITING_MAX: usize = 4_096;

/// Asks for the remaining time of leases.
#[derive(Clone, Message)]
pub(crate) struct Query {
    #[prost(sfixed64, repeated, tag = "1")]
    pub(super) ids: Vec<i64>,
    #[prost(bool, tag = "2")]
    pub(super) renews: bool,
}

/// The answer to a [`Query`].
#[derive(Message)]
pub(crate) struct Remaining {
    /// -1 for a lease that does not exist.
    #[prost(sint64, repeated, tag = "1")]
    pub(super) seconds: Vec<i64>,
}

type WaitingQuery = (Query, oneshot::Sender<Remaining>);

/// The queue of queries for this node.
#[derive(Debug)]
pub(crate) struct Lessor {
    sender: mpsc::Sender<WaitingQuery>,
    receiver: Mutex<mpsc::Receiver<WaitingQuery>>,
}

impl Lessor {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        Self { sender, receiver: Mutex::new(receiver) }
    }

    /// `None` unless this node is the lessor.
    pub(crate) async fn answer(&self, query: Query) -> Option<Remaining> {
        let (sender, answer) = oneshot::channel();
        self.sender.send((query, sender)).await.ok()?;
        answer.await.ok()
    }
}

/// Sends a query to the lessor, and waits for a new one if necessary.
pub(super) async fn ask(member: &Member, query: Query) -> std::result::Result<Remaining, Status> {
    let asking = async {
        while !query.ids.is_empty() {
            let lessor = recorded(member).await.map_err(errors::of)?.and_then(|record| record.node);
            let answer = match lessor {
                Some(node) if node != member.id() => match member.ask(node, Some(query.clone())).await {
                    Ok(Some(answer)) => answer.leases,
                    Ok(None) | Err(_) => None,
                },
                _ => member.lessor.answer(query.clone()).await,
            };
            match answer {
                Some(answer) => return Ok(answer),
                None => sleep(TICK / 4).await,
            }
        }
        Ok(Remaining::default())
    };
    timeout(QUERY_MAX, asking).await.map_err(|_| errors::timed_out())?
}

/// The record that names the lessor. Both fields are `None` until the first node takes over.
struct LessorRecord {
    node: Option<u32>,
    /// The commit that wrote the record.
    version: Option<u64>,
}

/// The record of the lessor, as far as this node knows it; `None` before the first lease.
async fn recorded(member: &Member) -> Result<Option<LessorRecord>> {
    let Some(leases) = present(&*member.keys, Consistency::Eventual).await? else { return Ok(None) };
    let (value, info) = leases.entry(Lookup::Key(LESSOR)).await?.unzip();
    let node = value.and_then(|value| id(&value)?.try_into().ok());
    Ok(Some(LessorRecord { node, version: info.map(|info| info.sequence) }))
}

/// Runs as long as the node.
pub(crate) async fn run(member: &Member) {
    let mut queries = member.lessor.receiver.lock().await;
    loop {
        if let Err(error) = serve_if_needed(member, &mut queries).await {
            tracing::debug!(%error, "this node does not keep the leases");
        }
        // Their senders look for the lessor again.
        while queries.try_recv().is_ok() {}
        sleep(TICK).await;
    }
}

/// Becomes the lessor if this node leads, or if the leader does not serve etcd and no other lessor answers.
async fn serve_if_needed(member: &Member, queries: &mut mpsc::Receiver<WaitingQuery>) -> Result<()> {
    let Some(LessorRecord { node: lessor, version }) = recorded(member).await? else { return Ok(()) };
    let me = member.id();
    let Some(leader) = member.trusted.complete_status().leader_id else { return Ok(()) };
    if leader != me {
        if !matches!(member.ask(leader, None).await, Ok(None)) {
            return Ok(());
        }
        if let Some(lessor) = lessor.filter(|lessor| *lessor != me)
            && matches!(member.ask(lessor, None).await, Ok(Some(_)))
        {
            return Ok(());
        }
    }
    let deadlines = Deadlines::take_over(member.trusted.keyspace_of(NAMESPACE), me, version).await?;
    serve(member, deadlines, queries).await
}

/// Answers queries and expires leases, until an error ends the time of this node as the lessor.
async fn serve(
    member: &Member,
    mut deadlines: Deadlines,
    queries: &mut mpsc::Receiver<WaitingQuery>,
) -> Result<()> {
    let records = member.trusted.keyspace_of(NAMESPACE);
    let mut has_leader = member.has_leader.subscribe();
    let mut term = member.trusted.complete_status().term;
    let mut waiting = Vec::new();
    // The set ends its task when this node is no longer the lessor.
    let mut sweeper = JoinSet::new();
    sweeper.spawn(sweep(member.trusted.keyspace_of(NAMESPACE)));
    loop {
        // Every renewal that has arrived by now precedes the next expiries.
        let now = Instant::now();
        let is_due = deadlines.is_any_due(now);
        let pause = if is_due { Duration::ZERO } else { TICK };
        tokio::select! {
            _ = timeout(pause, queries.recv_many(&mut waiting, WAITING_MAX)) => {}
            finished = deadlines.finish_expiries() => finished?,
        }
        waiting.extend(std::iter::from_fn(|| queries.try_recv().ok()).take(WAITING_MAX));
        let consistency =
            if is_due || !waiting.is_empty() { Consistency::Linearizable } else { Consistency::Eventual };
        let view = records.view(At::Now(consistency)).await?;
        deadlines.follow(&*view).await?;
        let had_outage = has_leader.borrow_and_update().has_changed();
        let previous_term = term;
        term = member.trusted.complete_status().term;
        if term != previous_term || had_outage {
            deadlines.extend_all();
        } else if now.elapsed() > STALL_MAX {
            deadlines.extend_after_stall();
        }
        for (Query { ids, renews }, sender) in waiting.drain(..) {
            let seconds =
                ids.into_iter().map(|id| deadlines.remaining(id, renews).map_or(-1, u64::cast_signed));
            // The client may have gone.
            drop(sender.send(Remaining { seconds: seconds.collect() }));
        }
        if is_due {
            deadlines.expire(now);
        }
    }
}
