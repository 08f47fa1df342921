//! Range tombstones: commits that deleted every key of a range with one entry.
//!
//! Invariants: a tombstone hides the earlier versions in its range from every view that includes its commit.
//! It hides no write of that commit or a later one. It stays in the list until the index holds no version
//! that it hides. So a reader takes the list first, and looks up versions afterwards. The accounts count no
//! key whose newest version is hidden.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use crate::env::lock::{Mutex, MutexGuard};
use crate::format::range::{KeySpan, RangeId};
use crate::format::space::Space;
use crate::index::expiry::Ledgers;
use crate::index::version::{Born, Version, View};

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct RangeTombstone {
    pub(crate) id: RangeId,
    pub(crate) span: KeySpan,
    /// The view just before its commit.
    pub(crate) before: View,
    /// The sizes of the versions that it took from the present.
    pub(crate) bytes: u64,
    /// Whether the slot table holds nothing any more that it hides; then the runs alone do.
    pub(crate) is_swept: bool,
}

impl RangeTombstone {
    /// Whether it deletes a version of this key.
    #[inline]
    pub(crate) fn deletes(&self, space: Space, key: &[u8], born: Born) -> bool {
        self.before.includes(born) && self.span.holds(space, key)
    }

    /// Whether a view includes its commit.
    #[inline]
    fn is_in(&self, view: View) -> bool {
        self.id.0 <= view.sequence
    }
}

/// The tombstones that hide something, as they were at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hidden(Option<Arc<Vec<RangeTombstone>>>);

impl Hidden {
    #[inline]
    fn list(&self) -> &[RangeTombstone] {
        self.0.as_ref().map_or(&[], |list| list)
    }

    /// Whether nothing is hidden from anybody.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether a view does not see a version of this key, because a range was deleted.
    #[inline]
    pub(crate) fn hides(&self, space: Space, key: &[u8], born: Born, view: View) -> bool {
        self.list().iter().any(|one| one.is_in(view) && one.deletes(space, key, born))
    }

    /// The same for a version that was found; one that cannot be read is not hidden, because nobody knows whose it is.
    #[inline]
    pub(crate) fn hides_version(&self, space: Space, key: &[u8], version: &Version, view: View) -> bool {
        !self.is_empty() && version.is_readable() && self.hides(space, key, version.born, view)
    }

    /// Whether some view does not see a version of this key, published or not.
    pub(crate) fn hides_from_any(&self, space: Space, key: &[u8], version: &Version) -> bool {
        version.is_readable() && self.list().iter().any(|one| one.deletes(space, key, version.born))
    }

    /// Whether a version was deleted with a range by a commit that a view does not include.
    pub(crate) fn since(&self, space: Space, key: &[u8], born: Born, view: View) -> bool {
        let is_later = |one: &&RangeTombstone| !one.is_in(view);
        self.list().iter().filter(is_later).any(|one| one.deletes(space, key, born))
    }

    /// Those of a space whose commits a view includes.
    pub(crate) fn seen_by(&self, space: Space, view: View) -> Self {
        let is_seen = |one: &&RangeTombstone| one.span.space == space && one.is_in(view);
        let seen: Vec<RangeTombstone> = self.list().iter().filter(is_seen).cloned().collect();
        Self((!seen.is_empty()).then(|| Arc::new(seen)))
    }

    /// Those of which only the runs hold something.
    pub(crate) fn swept(&self) -> Self {
        let swept: Vec<RangeTombstone> = self.list().iter().filter(|one| one.is_swept).cloned().collect();
        Self((!swept.is_empty()).then(|| Arc::new(swept)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RangeTombstone> {
        self.list().iter()
    }
}

/// The list of an index.
#[derive(Debug, Default)]
pub(crate) struct RangeTombstones {
    /// Whether there are any, so that hardly anybody has to look.
    are_there: AtomicBool,
    list: ArcSwap<Vec<RangeTombstone>>,
    /// The amounts that the tombstones of the commits being applied subtract from the accounts.
    losses: Mutex<Ledgers>,
}

impl RangeTombstones {
    #[inline]
    pub(crate) fn now(&self) -> Hidden {
        if !self.are_there.load(Ordering::Acquire) {
            return Hidden(None);
        }
        Hidden(Some(self.list.load_full()))
    }

    /// Changes the list; one caller at a time.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Vec<RangeTombstone>)) {
        let mut list = Vec::clone(&self.list.load());
        change(&mut list);
        let are_there = !list.is_empty();
        if are_there {
            self.list.store(Arc::new(list));
            self.are_there.store(true, Ordering::Release);
        } else {
            self.are_there.store(false, Ordering::Release);
            self.list.store(Arc::new(list));
        }
    }

    pub(crate) fn losses(&self) -> MutexGuard<'_, Ledgers> {
        self.losses.lock().expect("no thread panicked while changing the range tombstones")
    }
}

/// The live keys and bytes that a range tombstone removes.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    pub(crate) ledgers: Ledgers,
    pub(crate) bytes: u64,
}

impl Losses {
    /// Notes the newest version of a key, which is live.
    #[inline]
    pub(crate) fn note(&mut self, space: Space, key: &[u8], version: Version) {
        // Without a deadline a key is counted, and not told from others.
        let hash = if version.deadline().is_some() { space.hash(key) } else { 0 };
        self.ledgers.replace(space, hash, Some(version), None);
        self.bytes += version.bytes;
    }
}
