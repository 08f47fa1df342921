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
pub(in crate::raft) struct Announcements(watch::Sender<Events>);

#[derive(Clone, Copy, Debug, Default)]
struct Events {
    /// The last entry of the log.
    appended: Option<u64>,
    committed: Option<u64>,
    /// The commit that a reader on another node waits for.
    awaited: Option<u64>,
}

/// The part of the log that a request tells its receiver about.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coverage {
    pub(in crate::raft) last: u64,
    pub(in crate::raft) committed: Option<u64>,
}

impl Announcements {
    /// Notes the new last entry of the log.
    pub(in crate::raft) fn appended(&self, index: u64) {
        self.0.send_modify(|events| events.appended = Some(index));
    }

    /// Notes a commit.
    pub(in crate::raft) fn committed(&self, index: Option<u64>) {
        self.0.send_modify(|events| events.committed = index);
    }

    /// Notes that a reader on another node waits until it has applied this entry.
    pub(in crate::raft) fn hurry(&self, index: u64) {
        self.0.send_if_modified(|events| events.awaited.replace(index) != Some(index));
    }

    /// Passes the requests on, but takes the next one only when it is due. `told` is `None` for a request
    /// without entries.
    pub(super) fn pace<T, S: Stream<Item = T> + Unpin>(
        &self,
        requests: S,
        told: fn(&T) -> Option<Coverage>,
    ) -> impl Stream<Item = T> + use<T, S> {
        stream::unfold(
            (requests, self.0.subscribe(), None),
            move |(mut requests, mut events, last)| async move {
                if let Some(last) = last {
                    until_due(&mut events, last).await;
                }
                let request = requests.next().await?;
                let last = told(&request);
                Some((request, (requests, events, last)))
            },
        )
    }
}

/// Waits until the request after the one that `told` this is worth sending.
async fn until_due(events: &mut watch::Receiver<Events>, told: Coverage) {
    let is_urgent = |events: &Events| events.appended > Some(told.last) || events.awaited > told.committed;
    let news = events.wait_for(|events| is_urgent(events) || events.committed > told.committed);
    if env::timeout(WAIT_MAX, news).await.is_ok() {
        // The request is due in both cases.
        drop(env::timeout(COMMIT_WAIT, events.wait_for(is_urgent)).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use tokio::time::{Duration, Instant, sleep};

    use super::{Announcements, Coverage};

    /// The milliseconds until a stream takes its second request, if `event` happens after 10.
    async fn pause(first_has_entries: bool, event: fn(&Announcements)) -> u128 {
        let announcements = Announcements::default();
        announcements.appended(7);
        announcements.committed(Some(6));
        let told = |has_entries: &bool| has_entries.then_some(Coverage { last: 7, committed: Some(6) });
        let requests = announcements.pace(stream::iter([first_has_entries, false]), told);
        let begun = Instant::now();
        tokio::spawn(async move {
            sleep(Duration::from_millis(10)).await;
            event(&announcements);
            std::future::pending::<()>().await;
        });
        assert_eq!(requests.count().await, 2);
        begun.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_news_of_a_commit_waits_and_only_for_a_moment() {
        assert_eq!(pause(true, |events| events.committed(Some(7))).await, 11);
        assert_eq!(pause(true, |events| events.appended(8)).await, 10);
        assert_eq!(pause(true, |events| events.hurry(7)).await, 10);
        assert_eq!(pause(true, |events| events.hurry(6)).await, 50);
        assert_eq!(pause(false, |_| ()).await, 0);
    }
}
