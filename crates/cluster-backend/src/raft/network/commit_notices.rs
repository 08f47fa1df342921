//! Sends the commit index together with the next entries.
//!
//! openraft reports each commit in a request of its own, which costs the nodes almost as much as a request
//! with entries. Under load the next entries follow at once and carry the same index. So a stream that has
//! sent all entries asks openraft for no request, until a moment has passed or a reader waits.
//!
//! Invariant: entries never wait, and only a request with entries delays the next one. So heartbeats and
//! confirmations for reads never wait either.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::watch;

use crate::env;

/// How long after a commit the next entries may come.
const COMMIT_WAIT: Duration = Duration::from_millis(1);
/// Bounds the wait without a commit, because openraft ends a stream only when it is asked for a request.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The events that a stream waits for. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::raft) struct CommitNotices(watch::Sender<Events>);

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

impl CommitNotices {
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
    /// without entries.
    pub(super) fn throttle<T, S: Stream<Item = T> + Unpin>(
        &self,
        requests: S,
        coverage: fn(&T) -> Option<Coverage>,
    ) -> impl Stream<Item = T> + use<T, S> {
        stream::unfold(
            (requests, self.0.subscribe(), None),
            move |(mut requests, mut events, last)| async move {
                if let Some(last) = last {
                    until_due(&mut events, last).await;
                }
                let request = requests.next().await?;
                let last = coverage(&request);
                Some((request, (requests, events, last)))
            },
        )
    }
}

/// Waits until the request after the one with this `coverage` is worth sending.
async fn until_due(events: &mut watch::Receiver<Events>, coverage: Coverage) {
    let is_urgent =
        |events: &Events| events.appended > Some(coverage.last) || events.awaited > coverage.committed;
    let event = events.wait_for(|events| is_urgent(events) || events.committed > coverage.committed);
    if env::timeout(WAIT_MAX, event).await.is_ok() {
        // The request is due in both cases.
        drop(env::timeout(COMMIT_WAIT, events.wait_for(is_urgent)).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::time::{Duration, Instant, sleep};

    use super::{CommitNotices, Coverage};

    /// The milliseconds until a stream takes its second request, if `event` happens after 10.
    async fn pause(first_has_entries: bool, event: fn(&CommitNotices)) -> u128 {
        let commit_notices = CommitNotices::default();
        commit_notices.appended(7);
        commit_notices.committed(Some(6));
        let coverage = |has_entries: &bool| has_entries.then_some(Coverage { last: 7, committed: Some(6) });
        let requests = commit_notices.throttle(stream::iter([first_has_entries, false]), coverage);
        let begun = Instant::now();
        tokio::spawn(async move {
            sleep(Duration::from_millis(10)).await;
            event(&commit_notices);
            std::future::pending::<()>().await;
        });
        assert_eq!(requests.count().await, 2);
        begun.elapsed().as_millis()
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
