//! Decides when a call that has no reply yet moves to another node.
//!
//! A repetition only adds to the load of a busy leader. So a call stays with its node as long as that node reports its
//! status, and no other node is closer to the leadership.
//!
//! Invariant: however many calls wait, a node gets one request for its status at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_protocol::wire::complete::{Role, StatusResponse};
use tokio::time::{Instant, sleep};

use super::discovery::status;
use super::known_nodes::KnownNodes;
use super::link::Link;

/// How close a node is to the leadership. The order of the fields decides.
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

    /// Whether a call should move from a node of rank `other` to a node of this rank. A leader also wins a tie,
    /// because servers of a bucket have no terms, and two of them may claim to write.
    fn beats(self, other: Self) -> bool {
        self > other || (self == other && self.is_leader)
    }
}

/// The last report of a node.
#[derive(Debug, Default)]
pub(super) struct LastStatus(Mutex<Report>);

#[derive(Debug, Default)]
struct Report {
    /// Whether a request for the status, or the pause after it, is under way.
    is_asked: bool,
    last: Option<(Instant, Rank)>,
}

impl LastStatus {
    fn report(&self) -> MutexGuard<'_, Report> {
        // No change under this lock can panic halfway.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rank_within(&self, age: Duration) -> Option<Rank> {
        self.report().last.filter(|(at, _)| at.elapsed() < age).map(|(_, rank)| rank)
    }
}

/// Ends when another node is a better choice than `link`. Call it when half of the `attempt` has passed.
pub(super) async fn until_failover(nodes: &KnownNodes, link: &Arc<Link>, attempt: Duration) {
    let step = (attempt / 4).max(Duration::from_millis(1));
    let earliest = Instant::now() + attempt / 2;
    loop {
        let mut others = nodes.links();
        others.retain(|other| other.address() != link.address());
        // The keep-alive of the connection notices the death of an only node.
        if !others.is_empty() {
            for node in others.iter().chain([link]) {
                refresh(node, step / 2);
            }
        }
        sleep(step).await;
        let own = link.last_status.rank_within(attempt);
        let mut ranks = others.iter().filter_map(|other| other.last_status.rank_within(attempt));
        if Instant::now() >= earliest && ranks.any(|rank| own.is_none_or(|own| rank.beats(own))) {
            return;
        }
    }
}

/// Asks for the status in the background. The next request follows `pause` after the answer at the earliest.
fn refresh(link: &Arc<Link>, pause: Duration) {
    if std::mem::replace(&mut link.last_status.report().is_asked, true) {
        return;
    }
    let runtime = &link.stream_pool.runtime;
    let link = Arc::clone(link);
    runtime.spawn(async move {
        let answer = status(&link).await;
        link.last_status.report().last = answer.ok().map(|status| (Instant::now(), Rank::of(&status)));
        sleep(pause).await;
        link.last_status.report().is_asked = false;
    });
}
