//! Chooses the lessor, and passes queries to it. An entry in the store names that node.
//!
//! The file has two sides:
//!
//! - The Lease service calls `ask` to renew leases or to read their remaining time. `ask` finds the lessor,
//!   and puts the query into this node's queue or relays it to the other node.
//! - Every node that serves etcd runs `run`. It checks every `TICK` whether this node should take over. As
//!   the lessor, the node then answers the queries in its queue and expires leases (`serve`).
//!
//! The Raft leader is the lessor if it serves etcd. Otherwise another node takes over when the lessor stops
//! answering.

use std::time::Duration;

use pentad_keyspace::{At, Consistency, Lookup, Result};
use prost::Message;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::deadlines::Deadlines;
use super::layout::{LESSOR, NAMESPACE, current_view, id};
use super::removal::sweep;
use crate::errors;
use crate::member::Member;

/// How often an idle lessor looks for due leases, and so the precision of expiries.
const TICK: Duration = Duration::from_millis(200);
/// A longer pause of the lessor counts as an outage.
const STALL_MAX: Duration = Duration::from_secs(2);
/// How long a renewal looks for the lessor.
const QUERY_MAX: Duration = Duration::from_secs(7);
/// The capacity of a node's queue of queries.
const WAITING_MAX: usize = 4_096;
/// The remaining time of a lease that does not exist.
const NO_SUCH_LEASE: i64 = -1;

/// Asks for the remaining time of leases.
#[derive(Clone, Message)]
pub(crate) struct Query {
    #[prost(sfixed64, repeated, tag = "1")]
    pub(super) ids: Vec<i64>,
    /// Whether the lessor renews the leases first.
    #[prost(bool, tag = "2")]
    pub(super) renews: bool,
}

/// The answer to a [`Query`].
#[derive(Message)]
pub(crate) struct Remaining {
    /// One number for each id of the query, in the same order; `NO_SUCH_LEASE` for a lease that does not
    /// exist.
    #[prost(sint64, repeated, tag = "1")]
    pub(super) seconds: Vec<i64>,
}

/// A query, and the channel for its answer. Dropping the channel says that this node is not the lessor.
type WaitingQuery = (Query, oneshot::Sender<Remaining>);

/// The queue of queries for this node.
#[derive(Debug)]
pub(crate) struct Lessor {
    sender: mpsc::Sender<WaitingQuery>,
    /// `run` holds this lock for as long as it runs.
    receiver: Mutex<mpsc::Receiver<WaitingQuery>>,
}

impl Lessor {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        Self { sender, receiver: Mutex::new(receiver) }
    }

    /// Queues a query on this node, and waits for the answer. `None` unless this node is the lessor.
    pub(crate) async fn answer(&self, query: Query) -> Option<Remaining> {
        let (sender, answer) = oneshot::channel();
        self.sender.send((query, sender)).await.ok()?;
        answer.await.ok()
    }
}

/// Sends a query to the lessor. If no lessor answers, this tries again for up to `QUERY_MAX`.
pub(super) async fn ask(member: &Member, query: Query) -> std::result::Result<Remaining, Status> {
    timeout(QUERY_MAX, ask_until_answered(member, query)).await.map_err(|_| errors::timed_out())?
}

async fn ask_until_answered(member: &Member, query: Query) -> std::result::Result<Remaining, Status> {
    if query.ids.is_empty() {
        return Ok(Remaining::default());
    }
    loop {
        let lessor = read_lessor(member).await.map_err(errors::of)?.and_then(|stored| stored.node);
        let answer = match lessor {
            Some(node) if node != member.id() => match member.ask(node, Some(query.clone())).await {
                Ok(Some(answer)) => answer.leases,
                Ok(None) | Err(_) => None,
            },
            // This node is the lessor, or there is none yet and this node may be about to take over.
            _ => member.lessor.answer(query.clone()).await,
        };
        match answer {
            Some(answer) => return Ok(answer),
            None => sleep(TICK / 4).await,
        }
    }
}

/// The entry that names the lessor. Both fields are `None` until the first node takes over.
struct StoredLessor {
    node: Option<u32>,
    /// The commit that wrote the entry.
    version: Option<u64>,
}

/// The entry of the lessor, as far as this node knows it; `None` before the first lease.
async fn read_lessor(member: &Member) -> Result<Option<StoredLessor>> {
    let Some(leases) = current_view(&*member.keys, Consistency::Eventual).await? else { return Ok(None) };
    let (value, info) = leases.entry(Lookup::Key(LESSOR)).await?.unzip();
    let node = value.and_then(|value| id(&value)?.try_into().ok());
    Ok(Some(StoredLessor { node, version: info.map(|info| info.sequence) }))
}

/// Makes this node the lessor whenever that is needed. Runs as long as the node.
pub(crate) async fn run(member: &Member) {
    let mut queries = member.lessor.receiver.lock().await;
    loop {
        if let Err(error) = serve_if_needed(member, &mut queries).await {
            tracing::debug!(%error, "this node does not keep the leases");
        }
        // Drop the waiting queries, so that their senders look for the lessor again.
        while queries.try_recv().is_ok() {}
        sleep(TICK).await;
    }
}

/// Becomes the lessor if this node leads, or if the leader does not serve etcd and no other lessor answers.
async fn serve_if_needed(member: &Member, queries: &mut mpsc::Receiver<WaitingQuery>) -> Result<()> {
    let Some(StoredLessor { node: lessor, version }) = read_lessor(member).await? else {
        return Ok(());
    };
    let me = member.id();
    let Some(leader) = member.trusted.status().leader_id else { return Ok(()) };
    if leader != me {
        // `ask` without a query only probes a node. `Ok(None)` says that the node does not serve etcd.
        let leader_lacks_etcd = matches!(member.ask(leader, None).await, Ok(None));
        if !leader_lacks_etcd {
            return Ok(());
        }
        let other_lessor_answers = match lessor {
            Some(node) if node != me => matches!(member.ask(node, None).await, Ok(Some(_))),
            _ => false,
        };
        if other_lessor_answers {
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
    let namespace = member.trusted.keyspace_of(NAMESPACE);
    let mut has_leader = member.has_leader.subscribe();
    let mut term = member.trusted.status().term;
    let mut waiting = Vec::new();
    // The sweep deletes the entries of keys that have left their leases. Dropping the set aborts that task
    // when this node is no longer the lessor.
    let mut sweeper = JoinSet::new();
    sweeper.spawn(sweep(member.trusted.keyspace_of(NAMESPACE)));
    loop {
        // Only leases that are due at this moment can expire in this round. The round first answers the
        // renewals that have arrived by now, so they save their leases.
        let now = Instant::now();
        let is_due = deadlines.is_any_due(now);
        let pause = if is_due { Duration::ZERO } else { TICK };
        tokio::select! {
            _ = timeout(pause, queries.recv_many(&mut waiting, WAITING_MAX)) => {}
            finished = deadlines.finish_expiries() => finished?,
        }
        waiting.extend(std::iter::from_fn(|| queries.try_recv().ok()).take(WAITING_MAX));

        // Before it answers a query or expires a lease, the node must be sure that it is still the lessor.
        // `follow` checks that in the view.
        let consistency =
            if is_due || !waiting.is_empty() { Consistency::Linearizable } else { Consistency::Eventual };
        let view = namespace.view(At::Now(consistency)).await?;
        deadlines.follow(&*view).await?;

        // Clients could not renew during an outage, an election or a stall, so their leases get more time.
        let had_outage = has_leader.borrow_and_update().has_changed();
        let previous_term = term;
        term = member.trusted.status().term;
        if term != previous_term || had_outage {
            deadlines.extend_all();
        } else if now.elapsed() > STALL_MAX {
            deadlines.extend_after_stall();
        }

        for (query, sender) in waiting.drain(..) {
            let remaining = answer_query(&mut deadlines, query);
            // The client may have gone.
            drop(sender.send(remaining));
        }
        if is_due {
            deadlines.expire(now);
        }
    }
}

/// Renews the leases of a query if it asks for that, and returns their remaining times.
fn answer_query(deadlines: &mut Deadlines, Query { ids, renews }: Query) -> Remaining {
    let mut seconds_of = |id| if renews { deadlines.renew(id) } else { deadlines.remaining(id) };
    let seconds = ids.into_iter().map(|id| seconds_of(id).map_or(NO_SUCH_LEASE, u64::cast_signed));
    Remaining { seconds: seconds.collect() }
}
