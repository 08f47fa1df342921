//! Namespaces: named keyspaces in one store, which share its sequences and its log.
//!
//! A `Keyspace` is a number: either that of the store's own keys, or that of a namespace. A handle of a
//! namespace is a [`Store`](crate::Store) that reads and writes the keys of that number. System entries in
//! the log record the name of each number, and which commit dropped which number. This module keeps a copy of
//! them in memory.
//!
//! A namespace passes through these states:
//!
//! 1. *Registered*: a system entry has given its name the next number.
//! 2. *Dropped*: the name is free again, but older views still see the entries.
//! 3. *Deducted*: the entries no longer count towards the size of the store.
//! 4. *Swept*: no view sees the entries any more, and the sweep has removed them from the index. The sweep
//!    may also take a namespace that was not deducted yet.
//!
//! Invariants:
//! - A number is never reused. So nobody can see the entries that a dropped namespace leaves in the log: no
//!   view at or after the drop looks for them.
//! - The registration of a namespace is in the log before the first entry of the namespace.
//! - If a registration was lost, no number is assigned and no name is reported as absent. `open::namespaces`
//!   detects this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::env::lock::{Mutex, MutexGuard, RwLock};
use crate::error::{Error, Result};
use crate::format::keyspace::Keyspace;
use crate::format::range::{DELETED_KEYS, RANGES};
use crate::format::space::Space;
use crate::index::View;
use crate::numbers::Sequence;
use crate::planted::{Bug, planted};

/// Prefix of the system entries that map a name to its number: 4 bytes, little-endian.
pub(crate) const NAMES: &[u8] = b"pentad/namespace/";
/// Prefix of the system entries that map a number, 4 big-endian bytes, to the commit that dropped it: 8
/// bytes, little-endian.
pub(crate) const DROPPED: &[u8] = b"pentad/dropped/";

/// The namespace in which the crates above the engine list the typed tables.
pub(crate) const TABLE_CATALOG: &str = "pentad-tables";

#[derive(Debug, Default)]
pub(crate) struct Namespaces {
    state: RwLock<State>,
    /// Whether a namespace was ever dropped. If not, a read needs no lock.
    any_dropped: AtomicBool,
    /// Whether `TABLE_CATALOG` was registered since the open. If not, a plain range need not look for tables.
    had_table_catalog: AtomicBool,
    /// Whether the namespace of the feeds was registered since the open. If not, no feed holds the log.
    had_feeds: AtomicBool,
    /// Held while a namespace is registered.
    registering: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    by_name: BTreeMap<String, Keyspace>,
    /// The names by number.
    names: BTreeMap<Keyspace, String>,
    /// The commit of each drop.
    dropped: BTreeMap<Keyspace, Sequence>,
    /// The drops whose entries may still be in the index.
    unswept: BTreeSet<(Sequence, Keyspace)>,
    /// The unswept drops that still count towards the size of the store.
    undeducted: BTreeSet<(Sequence, Keyspace)>,
    /// The name that each dropped namespace had, in the order of the drops. It is `None` after the sweep, and
    /// if the drop came before the open.
    dropped_names: BTreeMap<(Sequence, Keyspace), Option<String>>,
    /// The highest number that had an entry in the index at the open. Only set if registrations may be
    /// missing.
    highest_in_index: Option<Keyspace>,
    /// Why registrations may be missing. If set, unknown names cannot be resolved and no number can be
    /// assigned.
    fault: Option<Error>,
}

impl State {
    /// The highest number that was ever assigned, even if its namespace was dropped or its registration is
    /// lost.
    fn last(&self) -> Keyspace {
        let registered = self.names.keys().next_back().copied();
        if planted(Bug::NamespaceNumberReused) {
            return registered.unwrap_or(Keyspace::OWN);
        }
        let dropped = self.dropped.keys().next_back().copied();
        let highest = if planted(Bug::RegistrationPassedOver) { None } else { self.highest_in_index };
        registered.max(dropped).max(highest).unwrap_or(Keyspace::OWN)
    }

    fn register(&mut self, name: &str, keyspace: Keyspace) {
        self.by_name.insert(name.to_owned(), keyspace);
        self.names.insert(keyspace, name.to_owned());
    }
}

/// The key of the system entry that registers a name.
pub(crate) fn name_entry(name: &str) -> Vec<u8> {
    [NAMES, name.as_bytes()].concat()
}

/// The name and the keyspace that a system entry registers.
pub(crate) fn registration<'k>(key: &'k [u8], value: &[u8]) -> Option<(&'k str, Keyspace)> {
    let name = std::str::from_utf8(key.strip_prefix(NAMES)?).ok()?;
    Some((name, Keyspace::numbered(u32::from_le_bytes(value.try_into().ok()?))?))
}

/// The key and the value of the system entry that records the drop of a namespace.
pub(crate) fn dropped_entry(keyspace: Keyspace, drop_commit: Sequence) -> (Vec<u8>, Vec<u8>) {
    ([DROPPED, &keyspace.number().to_be_bytes()].concat(), drop_commit.0.to_le_bytes().to_vec())
}

impl Namespaces {
    fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        read(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        change(&mut self.state.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Excludes other threads that want to register a namespace.
    pub(crate) fn lock_registration(&self) -> MutexGuard<'_, ()> {
        self.registering.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The highest number that was ever assigned.
    pub(crate) fn last(&self) -> Keyspace {
        self.read(State::last)
    }

    /// The names of all namespaces, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.read(|state| state.by_name.keys().cloned().collect())
    }

    /// Records that the commit `drop_commit`, which is about to become visible, drops a namespace.
    pub(crate) fn mark_dropped(&self, keyspace: Keyspace, drop_commit: Sequence) {
        self.change(|state| {
            let name = state.names.remove(&keyspace);
            if let Some(name) = &name {
                state.by_name.remove(name);
            }
            state.dropped_names.insert((drop_commit, keyspace), name);
            state.dropped.insert(keyspace, drop_commit);
            state.unswept.insert((drop_commit, keyspace));
            state.undeducted.insert((drop_commit, keyspace));
        });
        self.any_dropped.store(true, Ordering::Release);
    }

    /// Whether a view can see a keyspace: it was not dropped by a commit that the view sees.
    #[inline]
    pub(crate) fn is_visible(&self, keyspace: Keyspace, view: View) -> bool {
        self.dropped_by(keyspace).is_none_or(|drop_commit| view.sequence < drop_commit)
    }

    /// The commit that dropped a keyspace. It may not be published yet.
    #[inline]
    pub(crate) fn dropped_by(&self, keyspace: Keyspace) -> Option<Sequence> {
        if self.may_be_dropped(keyspace) { self.look_up_drop(keyspace) } else { None }
    }

    /// Only `false` is certain. Takes no lock.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn may_be_dropped(&self, keyspace: Keyspace) -> bool {
        !keyspace.is_own() && self.any_dropped.load(Ordering::Acquire)
    }

    #[cold]
    fn look_up_drop(&self, keyspace: Keyspace) -> Option<Sequence> {
        self.read(|state| state.dropped.get(&keyspace).copied())
    }

    /// The drops after `sequence` that may have dropped the namespace `name`, oldest first. Each has its
    /// commit, its keyspace, and whether the name is certain. A drop whose name is no longer known is
    /// included as uncertain.
    pub(crate) fn drops_after(&self, sequence: Sequence, name: &str) -> Vec<(Sequence, Keyspace, bool)> {
        self.read(|state| {
            let first_later = (Sequence(sequence.0.saturating_add(1)), Keyspace::OWN);
            let mut drops = Vec::new();
            for (&(drop_commit, keyspace), dropped_name) in state.dropped_names.range(first_later..) {
                let is_certain = dropped_name.is_some();
                if !is_certain || dropped_name.as_deref() == Some(name) {
                    drops.push((drop_commit, keyspace, is_certain));
                }
            }
            drops
        })
    }

    /// All drops after `sequence`, oldest first. Each has its commit, and its name if that is still known.
    pub(crate) fn all_drops_after(&self, sequence: Sequence) -> Vec<(Sequence, Option<String>)> {
        let first_later = (Sequence(sequence.0.saturating_add(1)), Keyspace::OWN);
        self.read(|state| {
            let drops = state.dropped_names.range(first_later..);
            drops.map(|(&(commit, _), name)| (commit, name.as_deref().map(str::to_owned))).collect()
        })
    }

    /// Whether a keyspace exists and accepts writes. Unlike `is_visible`, this asks about no view: it is
    /// false as soon as a drop is marked, even before that commit is published.
    pub(crate) fn exists(&self, keyspace: Keyspace) -> bool {
        keyspace.is_own() || self.read(|state| state.names.contains_key(&keyspace))
    }

    /// Records the keyspace of a name.
    pub(crate) fn register(&self, name: &str, keyspace: Keyspace) {
        if name == TABLE_CATALOG {
            self.had_table_catalog.store(true, Ordering::Release);
        }
        if name == pentad_core::feeds::FEEDS {
            self.had_feeds.store(true, Ordering::Release);
        }
        self.change(|state| state.register(name, keyspace));
    }

    /// Whether the namespace of the feeds exists, or has existed since the open.
    #[inline]
    pub(crate) fn had_feeds(&self) -> bool {
        self.had_feeds.load(Ordering::Acquire)
    }

    /// Whether the table catalog exists, or has existed since the open.
    #[inline]
    pub(crate) fn had_table_catalog(&self) -> bool {
        self.had_table_catalog.load(Ordering::Acquire)
    }

    /// Records what the open has found. If registrations may be missing, `fault` says why, and `highest` is
    /// the highest number that has an entry in the index.
    pub(crate) fn set_recovered(&self, highest: Option<Keyspace>, fault: Option<Error>) {
        self.change(|state| {
            state.highest_in_index = highest;
            state.fault = fault;
        });
    }

    /// Why some namespaces may be missing.
    pub(crate) fn fault(&self) -> Option<Error> {
        self.read(|state| state.fault.clone())
    }

    /// The keyspace of a name; `None` if no present namespace has that name.
    ///
    /// # Errors
    ///
    /// `Damaged` if the name is unknown and a registration is missing.
    pub(crate) fn find(&self, name: &str) -> Result<Option<Keyspace>> {
        self.read(|state| match (state.by_name.get(name), &state.fault) {
            (Some(keyspace), _) => Ok(Some(*keyspace)),
            (None, Some(fault)) => Err(fault.clone()),
            (None, None) => Ok(None),
        })
    }

    /// Whether a number has been registered or dropped.
    pub(crate) fn was_assigned(&self, keyspace: Keyspace) -> bool {
        self.read(|state| state.names.contains_key(&keyspace) || state.dropped.contains_key(&keyspace))
    }

    /// The name of a namespace; `None` after its drop, and for the store's own keyspace.
    pub(crate) fn name_of(&self, keyspace: Keyspace) -> Option<String> {
        self.read(|state| state.names.get(&keyspace).cloned())
    }

    /// Whether a keyspace has a name that `is_wanted` accepts.
    pub(crate) fn has_name(&self, keyspace: Keyspace, is_wanted: impl FnOnce(&str) -> bool) -> bool {
        !keyspace.is_own()
            && self.read(|state| state.names.get(&keyspace).is_some_and(|name| is_wanted(name)))
    }

    /// Whether a copy of the store at `view` needs the entry with this key. A copy needs neither the entries
    /// of dropped namespaces nor the system entries that record their drops.
    pub(crate) fn copy_needs(&self, space: Space, key: &[u8], view: View) -> bool {
        match space {
            // The records of deleted ranges are left out too, because they refer to commits of this store.
            Space::System => {
                !key.starts_with(DROPPED) && !key.starts_with(RANGES) && !key.starts_with(DELETED_KEYS)
            }
            space => self.is_visible(space.keyspace(key), view),
        }
    }

    /// Whether a namespace was ever dropped.
    pub(crate) fn any_dropped(&self) -> bool {
        self.any_dropped.load(Ordering::Acquire)
    }

    /// The dropped namespaces that are still in the index, although no view from `oldest` on sees them.
    pub(crate) fn unswept(&self, oldest: Sequence) -> Vec<Keyspace> {
        self.read(|state| {
            let is_seen_by_none =
                |drop_commit: Sequence| drop_commit <= oldest || planted(Bug::NamespaceSweptTooEarly);
            let due = state.unswept.iter().take_while(|(drop_commit, _)| is_seen_by_none(*drop_commit));
            due.map(|(_, keyspace)| *keyspace).collect()
        })
    }

    /// Calls `deduct` for each namespace that a commit up to `published` has dropped, unless it is deducted
    /// or swept already. `deduct` runs under the write lock, so no other caller returns before it has
    /// finished.
    pub(super) fn deduct_drops(&self, published: Sequence, deduct: impl Fn(Keyspace)) {
        if self.read(|state| state.undeducted.is_empty()) {
            return;
        }
        self.change(|state| {
            for (_, keyspace) in state.undeducted.extract_if(.., |(drop_commit, _)| *drop_commit <= published)
            {
                deduct(keyspace);
            }
        });
    }

    /// Records that the index has no entry of a dropped namespace any more.
    pub(crate) fn note_swept(&self, keyspace: Keyspace) {
        self.change(|state| {
            if let Some(&drop_commit) = state.dropped.get(&keyspace) {
                state.unswept.remove(&(drop_commit, keyspace));
                state.undeducted.remove(&(drop_commit, keyspace));
                state.dropped_names.insert((drop_commit, keyspace), None);
            }
        });
    }

    /// Whether no view from `oldest` on can see the entries of a namespace. Unlike `unswept`, this includes
    /// the namespaces that are swept already.
    pub(crate) fn is_unreachable(&self, keyspace: Keyspace, oldest: Sequence) -> bool {
        self.any_dropped.load(Ordering::Acquire)
            && self
                .read(|state| state.dropped.get(&keyspace).is_some_and(|drop_commit| *drop_commit <= oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::{Keyspace, Sequence, State};

    #[test]
    fn a_number_that_occurs_in_the_store_is_never_assigned_again() {
        let number = |number| Keyspace::numbered(number).unwrap();
        let mut state = State::default();
        assert_eq!(state.last(), Keyspace::OWN);
        state.register("registered", number(3));
        assert_eq!(state.last(), number(3));
        state.dropped.insert(number(5), Sequence(1));
        assert_eq!(state.last(), number(5));
        state.highest_in_index = Some(number(7));
        assert_eq!(state.last(), number(7), "the number of a namespace without a registration");
    }
}
