//! Paces the appends to a follower, so that fewer requests carry the same entries and commits.
//!
//! openraft reports each commit in a request of its own, which costs the nodes almost as much as a request
//! with entries. Under load the next entries follow at once and carry the same index. So a stream that has
//! sent all entries asks openraft for no request, until a moment has passed or a reader waits.
//!
//! A follower is *spare* if the others have committed its last entries without it. It gets entries in larger steps.
//!
//! - If a commit has not needed a follower, that follower gets new entries at most every 5 ms. If another
//!   node then stalls, one commit waits that long.
//! - The commit index travels with the next entries. If there are none, followers get it 1 to 6 ms later.
//!
//! A follower that asks for a read index gets entries and commit index at once.
//!
//! Invariant: entries wait only for a spare follower, and only a request with entries delays the next request. So
//! heartbeats and confirmations for reads never wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::watch;

use crate::env;

/// How long after a commit the next entries may come.
const COMMIT_WAIT: Duration = Duration::from_millis(1);
/// The pause between two requests to a spare follower.
const SPARE_PAUSE: Duration = Duration::from_millis(5);
/// Bounds the wait without a commit, because openraft ends a stream only when it is asked for a request.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The events that a stream waits for. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::raft) struct Pacing(watch::Sender<Events>);

#[derive(Clone, Copy, Debug, Default)]
struct Events {
    /// The last entry of the log.
    appended: Option<u64>,
    committed: Option<u64>,
    /// The commit that a reader on another node waits for.
    awaited: Option<u64>,
}

/// The part of the log that a request covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coverage {
    pub(in crate::raft) last: u64,
    pub(in crate::raft) committed: Option<u64>,
}

/// A stream of requests to one follower, between two requests.
struct PacedRequests<S> {
    requests: S,
    events: watch::Receiver<Events>,
    is_spare: Arc<AtomicBool>,
    /// The coverage of the previous request; `None` if it had no entries.
    previous: Option<Coverage>,
}

impl Pacing {
    /// Notes the new last entry of the log.
    pub(in crate::raft) fn appended(&self, index: u64) {
        self.0.send_modify(|events| events.appended = Some(index));
    }

    /// Notes a commit.
    pub(in crate::raft) fn committed(&self, index: Option<u64>) {
        self.0.send_modify(|events| events.committed = index);
    }

    /// Notes that a reader on another node waits until it has applied this entry.
    pub(in crate::raft) fn expedite(&self, index: u64) {
        self.0.send_if_modified(|events| events.awaited.replace(index) != Some(index));
    }

    /// Passes the requests on, but takes the next one only when it is due. `coverage` is `None` for a request
    /// without entries. Also returns the function that takes the index of each acknowledgement.
    pub(super) fn throttle<T, S: Stream<Item = T> + Unpin>(
        &self,
        requests: S,
        coverage: fn(&T) -> Option<Coverage>,
    ) -> (impl Stream<Item = T> + use<T, S>, impl FnMut(u64) + use<T, S>) {
        let is_spare = Arc::new(AtomicBool::new(false));
        let events = self.0.subscribe();
        let paced = PacedRequests {
            requests,
            events: events.clone(),
            is_spare: Arc::clone(&is_spare),
            previous: None,
        };
        let requests = stream::unfold(paced, move |mut paced| async move {
            if let Some(previous) = paced.previous {
                until_due(&mut paced.events, previous, &paced.is_spare).await;
            }
            let request = paced.requests.next().await?;
            paced.previous = coverage(&request);
            Some((request, paced))
        });
        let mut matched = 0;
        let acknowledge = move |index| {
            let has_advanced = index > matched;
            matched = index;
            if has_advanced {
                is_spare.store(events.borrow().committed >= Some(index), Relaxed);
            }
        };
        (requests, acknowledge)
    }
}

/// Waits until the request after the one with this `coverage` is worth sending.
async fn until_due(events: &mut watch::Receiver<Events>, coverage: Coverage, is_spare: &AtomicBool) {
    // A follower that catches up gets its next entries at once.
    let is_behind = events.borrow().appended > Some(coverage.last);
    let pause_ends = env::now() + SPARE_PAUSE;
    let is_urgent =
        |events: &Events| events.appended > Some(coverage.last) || events.awaited > coverage.committed;
    let event = events.wait_for(|events| is_urgent(events) || events.committed > coverage.committed);
    if env::timeout(WAIT_MAX, event).await.is_ok() {
        // The request is due in both cases.
        drop(env::timeout(COMMIT_WAIT, events.wait_for(is_urgent)).await);
    }
    if !is_behind && env::now() < pause_ends {
        let is_needed = |events: &Events| !is_spare.load(Relaxed) || events.awaited > coverage.committed;
        drop(env::timeout_at(pause_ends, events.wait_for(is_needed)).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::time::{Duration, Instant, sleep};

    use super::{Coverage, Pacing};

    /// The milliseconds until a stream takes its second request, if `event` happens after 10.
    async fn pause(first_has_entries: bool, event: fn(&Pacing)) -> u128 {
        let pacing = Pacing::default();
        pacing.appended(7);
        pacing.committed(Some(6));
        let coverage = |has_entries: &bool| has_entries.then_some(Coverage { last: 7, committed: Some(6) });
        let (requests, _) = pacing.throttle(stream::iter([first_has_entries, false]), coverage);
        let begun = Instant::now();
        tokio::spawn(async move {
            sleep(Duration::from_millis(10)).await;
            event(&pacing);
            std::future::pending::<()>().await;
        });
        assert_eq!(requests.count().await, 2);
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_spare_follower_that_is_up_to_date_waits_for_entries() {
        for (committed, appended, millis) in [(6, 7, 1), (7, 7, 5), (7, 8, 0)] {
            let pacing = Pacing::default();
            let begun = Instant::now();
            pacing.appended(appended);
            pacing.committed(Some(committed));
            let coverage = |_: &u8| Some(Coverage { last: 7, committed: Some(6) });
            let (requests, mut acknowledge) = pacing.throttle(stream::iter([1, 2]), coverage);
            acknowledge(7);
            let leader = pacing.clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(1)).await;
                leader.appended(8);
            });
            assert_eq!((requests.take(2).count().await, begun.elapsed().as_millis()), (2, millis));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_notice_waits_and_only_for_a_moment() {
        assert_eq!(pause(true, |events| events.committed(Some(7))).await, 11);
        assert_eq!(pause(true, |events| events.appended(8)).await, 10);
        assert_eq!(pause(true, |events| events.expedite(7)).await, 10);
        assert_eq!(pause(true, |events| events.expedite(6)).await, 50);
        assert_eq!(pause(false, |_| ()).await, 0);
    }
}
