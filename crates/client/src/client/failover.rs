//! Decides when a call that has no reply yet moves to another node.
//!
//! A repetition only adds to the load of a busy leader. So a call stays with its node as long as that node
//! reports its status, and no other node is closer to the leadership.
//!
//! The retry loop calls `until_failover` for an attempt that is slow. That function repeats three steps:
//!
//! 1. It asks all known nodes for their status in the background. Each answer gives its node a `Rank`.
//! 2. It sleeps for a quarter of the attempt's timeout.
//! 3. It ends the attempt if the timeout has passed, and another node has a better rank than the node of the
//!    call. A rank that is older than the timeout does not count, and any rank is better than none.
//!
//! Invariant: however many calls wait, a node gets one request for its status at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_protocol::wire::{Role, StatusResponse};
use tokio::time::{Instant, sleep};

use super::discovery::status;
use super::known_nodes::KnownNodes;
use super::link::Link;

/// How close a node is to the leadership. Ranks compare field by field, in the order of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    term: u64,
    is_leader: bool,
    knows_leader: bool,
}

impl Rank {
    fn of(status: &StatusResponse) -> Self {
        Self {
            term: status.term,
            is_leader: status.role() == Role::Leader,
            knows_leader: status.leader_id.is_some(),
        }
    }

    /// Whether a call should move from a node of rank `other` to a node of this rank. A leader also wins a
    /// tie, because servers of a bucket have no terms, and two of them may claim to write.
    fn beats(self, other: Self) -> bool {
        self > other || (self == other && self.is_leader)
    }
}

/// The rank from the last status of a node. Each `Link` has one, which all waiting calls share.
#[derive(Debug, Default)]
pub(super) struct LastStatus(Mutex<Polling>);

#[derive(Debug, Default)]
struct Polling {
    /// Whether a request for the status, or the pause after it, is under way.
    is_refreshing: bool,
    /// The time of the last answer, and its rank; `None` if the last request failed, or none has ended yet.
    last_answer: Option<(Instant, Rank)>,
}

impl LastStatus {
    fn lock(&self) -> MutexGuard<'_, Polling> {
        // No change under this lock can panic halfway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rank of the node, unless its last answer is missing or has reached `age_max`.
    fn recent_rank(&self, age_max: Duration) -> Option<Rank> {
        let polling = self.lock();
        let (answered_at, rank) = polling.last_answer?;
        (answered_at.elapsed() < age_max).then_some(rank)
    }
}

/// Ends when another node is a better choice than the node of `link`, which has the call. Call it when half
/// of `attempt_timeout` has passed.
pub(super) async fn until_failover(nodes: &KnownNodes, link: &Arc<Link>, attempt_timeout: Duration) {
    let check_period = (attempt_timeout / 4).max(Duration::from_millis(1));
    let timed_out_at = Instant::now() + attempt_timeout / 2;
    loop {
        let mut others = nodes.links();
        others.retain(|other| other.address() != link.address());
        // An only node needs no status requests: the keep-alive of the connection notices its death.
        if !others.is_empty() {
            for node in others.iter().chain([link]) {
                refresh_rank(node, check_period / 2);
            }
        }
        sleep(check_period).await;

        let own_rank = link.last_status.recent_rank(attempt_timeout);
        let is_better = |rank: Rank| own_rank.is_none_or(|own_rank| rank.beats(own_rank));
        let mut other_ranks =
            others.iter().filter_map(|other| other.last_status.recent_rank(attempt_timeout));
        if Instant::now() >= timed_out_at && other_ranks.any(is_better) {
            return;
        }
    }
}

/// Asks a node for its status in the background, and stores its rank. Further calls do nothing until `pause`
/// after the end of that request.
fn refresh_rank(link: &Arc<Link>, pause: Duration) {
    let was_refreshing = std::mem::replace(&mut link.last_status.lock().is_refreshing, true);
    if was_refreshing {
        return;
    }
    let runtime = &link.stream_pool.runtime;
    let link = Arc::clone(link);
    runtime.spawn(async move {
        let answer = status(&link).await;
        link.last_status.lock().last_answer = answer.ok().map(|status| (Instant::now(), Rank::of(&status)));
        sleep(pause).await;
        link.last_status.lock().is_refreshing = false;
    });
}
