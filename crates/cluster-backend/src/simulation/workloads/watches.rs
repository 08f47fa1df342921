//! A watch that moves from node to node reports each commit once, in order and whole, or reports it as lost.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use pentad_protocol::wire::{self, watch_request::Filter, watch_response::Event};

use super::lists::PREFIX;
use crate::backend::RaftBackend;
use crate::planted::{Bug, planted};
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::{MS, below, count, fail};
use crate::simulation::invariants::Changes;
use crate::simulation::network::owner;
use crate::simulation::timers::{pass, timeout};

/// Watches the lists.
#[derive(Default)]
pub(in crate::simulation) struct Watcher {
    /// The last commit that the watch has passed.
    position: Cell<u64>,
}

impl Watcher {
    pub(in crate::simulation) async fn follow(self: Rc<Self>) {
        loop {
            let watcher = Rc::clone(&self);
            let stays = Duration::from_millis(below(1_000));
            on_node(&cluster().any(), async move |node| drop(timeout(stays, watcher.watch(node)).await))
                .await;
            pass(below(300 * MS)).await;
        }
    }

    async fn watch(&self, node: Arc<RaftBackend>) {
        let filter = Some(Filter::Prefix(PREFIX.into()));
        let from = if planted(Bug::WatchResumesAtPresent) { None } else { Some(self.position.get() + 1) };
        let guest = owner(Arc::clone(&node));
        let request = wire::WatchRequest { filter, from, ..Default::default() };
        let Ok(mut events) = guest.watch("", request).await else {
            // Like the client, continue at the oldest commit that the node retains.
            let dropped = node.node.group().ok().map(|group| {
                let store = group.view().store();
                store.oldest_batch().map_or(store.sequence().0, |oldest| oldest.0 - 1)
            });
            return self.position.update(|position| position.max(dropped.unwrap_or(0)));
        };
        while let Some(Ok(response)) = events.next().await {
            match response.event {
                Some(Event::Commit(commit)) => {
                    let changes =
                        commit.changes.into_iter().map(|change| (change.key, change.value)).collect();
                    let reported = Some((commit.sequence, changes));
                    let due = self.due();
                    if reported != due {
                        fail("watches", format!("a watch reports {reported:?} instead of {due:?}"));
                    }
                    count("watched commits");
                    self.position.set(commit.sequence);
                }
                Some(Event::ResumeAt(next)) => self.position.set(next - 1),
                _ => {}
            }
        }
    }

    /// The next commit that the watch has to report.
    fn due(&self) -> Option<(u64, Changes)> {
        let cluster = cluster();
        let ledger = cluster.ledger.borrow();
        let is_watched = |changes: &Changes| changes.keys().any(|key| key.starts_with(PREFIX.as_bytes()));
        let due = ledger.commits.range(self.position.get() + 1..).find(|(_, changes)| is_watched(changes));
        due.map(|(sequence, changes)| (*sequence, changes.clone()))
    }

    /// Waits until the watch has passed all commits.
    pub(in crate::simulation) async fn catch_up(&self) {
        while self.due().is_some() {
            pass(100 * MS).await;
        }
    }
}
