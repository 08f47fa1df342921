//! `Snapshots`: the open snapshots of a store and of its namespaces.
//!
//! Invariant: the list keeps no snapshot open.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::snapshot_watch::SnapshotWatch;
use crate::error::Result;
use crate::keyspace::Keyspace;
use crate::view::View;
use crate::watch::{Watch, WatchRequest};

#[derive(Debug, Default)]
pub struct Snapshots(Mutex<Vec<Weak<dyn View>>>);

impl Snapshots {
    pub fn register(&self, view: &Arc<dyn View>) {
        let mut views = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if views.len() == views.capacity() {
            views.retain(|view| view.strong_count() > 0);
            // As many calls as there are open snapshots share the cost of the next sweep.
            let open = views.len();
            views.reserve(open);
        }
        views.push(Arc::downgrade(view));
    }

    /// Opens a watch. If it begins right after an open snapshot, it reports every expiry since that snapshot.
    pub async fn watch(&self, keyspace: &Arc<dyn Keyspace>, request: WatchRequest) -> Result<Box<dyn Watch>> {
        match request.from.and_then(|from| self.oldest_at(from.checked_sub(1)?)) {
            Some(snapshot) => Ok(Box::new(SnapshotWatch::open(keyspace, request, &*snapshot).await?)),
            None => keyspace.watch(request).await,
        }
    }

    /// The oldest open snapshot of the commit `sequence`. It has the keys of all later snapshots of that commit.
    fn oldest_at(&self, sequence: u64) -> Option<Arc<dyn View>> {
        // A copy, because the drop of a view must not run under the lock.
        let views = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let open = views.iter().filter_map(Weak::upgrade);
        open.filter(|view| view.sequence() == sequence).min_by_key(|view| view.time())
    }
}
