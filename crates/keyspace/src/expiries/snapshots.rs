//! `Snapshots`: the open snapshots of a store and of its namespaces.
//!
//! Invariant: the list keeps no snapshot open.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use pentad_core::WatchFilter;

use super::snapshot_watch::SnapshotWatch;
use crate::error::Result;
use crate::keyspace::{Consistency, Keyspace};
use crate::range::KeyRange;
use crate::tables::plain_watch;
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
    /// The watch of a plain prefix leaves out the rows of tables.
    pub async fn watch(&self, keyspace: &Arc<dyn Keyspace>, request: WatchRequest) -> Result<Box<dyn Watch>> {
        let filter = request.filter.clone();
        let events = match request.from.and_then(|from| self.oldest_at(from.checked_sub(1)?)) {
            Some(snapshot) => Box::new(SnapshotWatch::open(keyspace, request, &*snapshot).await?),
            None => keyspace.watch(request).await?,
        };
        Ok(match filter {
            WatchFilter::Prefix(prefix) => {
                plain_watch(events, keyspace, KeyRange::prefix(prefix), Consistency::Linearizable)
            }
            WatchFilter::All | WatchFilter::Key(_) => events,
        })
    }

    /// The oldest open snapshot of the commit `sequence`. It has the keys of all later snapshots of that commit.
    fn oldest_at(&self, sequence: u64) -> Option<Arc<dyn View>> {
        // A copy, because the drop of a view must not run under the lock.
        let views = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let open = views.iter().filter_map(Weak::upgrade);
        open.filter(|view| view.sequence() == sequence).min_by_key(|view| view.time())
    }
}
