//! Paces the leader's appends to a follower, so that fewer requests carry the same entries and commits.
//!
//! The Raft log reports new entries and commits to `Pacing`. Each stream of appends goes through `throttle`,
//! which delays the moment at which the stream takes its next request from openraft. There are two delays:
//!
//! 1. A commit waits for the next entries. openraft reports each commit in a request of its own, which costs
//!    the nodes almost as much as a request with entries. Under load the next entries follow at once and
//!    carry the commit index too. If no entries follow, the follower gets the index 1 to 6 ms later.
//! 2. A spare follower gets new entries at most every 5 ms. A follower is *spare* if the others have
//!    committed its last entries without it. If another node then stalls, one commit waits that long.
//!
//! A follower that asks for a read index gets entries and commit index at once.
//!
//! Invariant: entries wait only for a spare follower, and only a request with entries delays the next
//! request. So heartbeats and confirmations for reads never wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::watch;

use crate::env;

/// How long the notice of a commit waits for new entries that can carry it.
const COMMIT_WAIT: Duration = Duration::from_millis(1);
/// The pause between two requests to a spare follower.
const SPARE_PAUSE: Duration = Duration::from_millis(5);
/// The longest wait while nothing happens. openraft can end a stream only when the stream asks it for a
/// request, so the stream has to ask from time to time.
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
    /// The index of the last entry in the request.
    pub(in crate::raft) last: u64,
    /// The commit index in the request.
    pub(in crate::raft) committed: Option<u64>,
}

impl Events {
    /// Whether the log has entries beyond those of the `request`.
    fn has_entries_after(&self, request: Coverage) -> bool {
        self.appended > Some(request.last)
    }

    /// Whether a reader waits for a commit that the `request` has not announced.
    fn has_reader_after(&self, request: Coverage) -> bool {
        self.awaited > request.committed
    }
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

    /// Passes `requests` on, but takes each request only when it is due. `coverage` tells what a request
    /// covers, and returns `None` for a request without entries.
    ///
    /// Returns the paced stream and a callback. The caller passes the index of each acknowledgement to the
    /// callback, which decides whether the follower is spare.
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

        // A follower is spare if an entry is already committed when the follower acknowledges it.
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

/// Waits until the next request is worth sending. `previous` is the coverage of the request before it.
async fn until_due(events: &mut watch::Receiver<Events>, previous: Coverage, is_spare: &AtomicBool) {
    let is_behind = events.borrow().has_entries_after(previous);
    let pause_ends = env::now() + SPARE_PAUSE;

    // Wait until there is something to send. A commit alone then waits a moment longer, for entries.
    let is_urgent = |events: &Events| events.has_entries_after(previous) || events.has_reader_after(previous);
    let news = events.wait_for(|events| is_urgent(events) || events.committed > previous.committed);
    if env::timeout(WAIT_MAX, news).await.is_ok() {
        // The wait is over whether entries come or the time runs out.
        drop(env::timeout(COMMIT_WAIT, events.wait_for(is_urgent)).await);
    }

    // A spare follower also waits for the end of its pause, unless it is catching up.
    if !is_behind && env::now() < pause_ends {
        let is_needed = |events: &Events| !is_spare.load(Relaxed) || events.has_reader_after(previous);
        drop(env::timeout_at(pause_ends, events.wait_for(is_needed)).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::time::{Duration, Instant, sleep};

    use super::{Coverage, Pacing};

    /// The milliseconds until a stream takes its second request, if `event` happens after 10 ms. The log ends
    /// at entry 7 and is committed up to entry 6. A first request with entries covers exactly that.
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
            // Keep `pacing` alive, because its end would wake the stream.
            std::future::pending::<()>().await;
        });
        assert_eq!(requests.count().await, 2);
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_spare_follower_that_is_up_to_date_waits_for_entries() {
        // The follower acknowledges entry 7, and the leader appends entry 8 after 1 ms.
        let cases = [
            // Entry 7 is not committed, so the follower is needed and gets entry 8 as soon as it exists.
            (6, 7, 1),
            // Entry 7 was committed without the follower, which waits for the whole pause.
            (7, 7, 5),
            // The follower is spare, but entry 8 exists from the start, so the follower is behind.
            (7, 8, 0),
        ];
        for (committed, appended, millis) in cases {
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
        // A commit waits 1 ms for entries.
        assert_eq!(pause(true, |events| events.committed(Some(7))).await, 11);
        // New entries, and a reader that waits for a new commit, end the wait at once.
        assert_eq!(pause(true, |events| events.appended(8)).await, 10);
        assert_eq!(pause(true, |events| events.expedite(7)).await, 10);
        // The first request has announced commit 6 already, so only `WAIT_MAX` ends the wait.
        assert_eq!(pause(true, |events| events.expedite(6)).await, 50);
        // A request without entries delays nothing.
        assert_eq!(pause(false, |_| ()).await, 0);
    }
}
