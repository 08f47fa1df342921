//! A workload which checks that a watch reports each commit once, in order and whole, or reports it as lost.
//!
//! The watcher follows the keys of the workload `lists`. It stays on a random node for up to a second, and
//! then resumes on another one. It compares each event with the ledger.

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
    /// The sequence of the last commit that the watch has passed.
    position: Cell<u64>,
}

impl Watcher {
    /// Moves the watch from node to node, until the run ends.
    pub(in crate::simulation) async fn follow(self: Rc<Self>) {
        loop {
            let watcher = Rc::clone(&self);
            let stay = Duration::from_millis(below(1_000));
            on_node(&cluster().any(), async move |node| drop(timeout(stay, watcher.watch(node)).await)).await;
            pass(below(300 * MS)).await;
        }
    }

    /// Watches on one node, from the commit after `position`, until the watch fails or ends.
    async fn watch(&self, node: Arc<RaftBackend>) {
        let filter = Some(Filter::Prefix(PREFIX.into()));
        let from = if planted(Bug::WatchResumesAtPresent) { None } else { Some(self.position.get() + 1) };
        let guest = owner(Arc::clone(&node));
        let request = wire::WatchRequest { filter, from, ..Default::default() };
        let Ok(mut events) = guest.watch("", request).await else {
            // The node may have dropped the next commit. Like the real client, continue at the oldest commit
            // that the node retains.
            let last_dropped = last_dropped_commit(&node).unwrap_or(0);
            self.position.update(|position| position.max(last_dropped));
            return;
        };
        while let Some(Ok(response)) = events.next().await {
            match response.event {
                Some(Event::Commit(commit)) => {
                    let changes =
                        commit.changes.into_iter().map(|change| (change.key, change.value)).collect();
                    self.check_commit(commit.sequence, changes);
                }
                // The node no longer retains the commits before `next`, and reports them as lost.
                Some(Event::ResumeAt(next)) => self.position.set(next - 1),
                _ => {}
            }
        }
    }

    /// Fails the run unless the reported commit is the one that is due. Moves the position to that commit.
    fn check_commit(&self, sequence: u64, changes: Changes) {
        let reported = Some((sequence, changes));
        let due = self.due();
        if reported != due {
            fail("watches", format!("a watch reports {reported:?} instead of {due:?}"));
        }
        count("watched commits");
        self.position.set(sequence);
    }

    /// The sequence and the changes of the next commit that the watch has to report, if there is one yet.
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

/// The sequence of the newest commit that the node no longer retains; `None` if its Raft group does not run.
fn last_dropped_commit(backend: &RaftBackend) -> Option<u64> {
    let group = backend.node.group().ok()?;
    let store = group.replica().store();
    Some(store.oldest_batch().map_or(store.sequence().0, |oldest| oldest.0 - 1))
}
