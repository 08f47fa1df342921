//! The changes of the earlier commits of a group, which the index does not have yet.
//!
//! Invariant: the changes of a refused commit are undone, in reverse order.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use super::item::{Item, ItemKey, ItemValue};
use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::numbers::{Sequence, Timestamp};

/// The state of an entry after a commit of this group.
#[derive(Clone, Debug)]
pub(crate) enum Pending<'g> {
    Deleted,
    Live { value: ItemValue<'g>, deadline: Option<Timestamp>, sequence: Sequence, position: usize },
}

/// The changes of the group so far.
#[derive(Debug, Default)]
pub(crate) struct Overlay<'g> {
    /// Keys of the store's own keyspace, and full keys of namespaces.
    keys: HashMap<Cow<'g, [u8]>, Pending<'g>>,
    named: HashMap<Cow<'g, [u8]>, Pending<'g>>,
    hashes: HashMap<(Keyspace, u64), Pending<'g>>,
    /// The subjects in these maps, including former ones, with the hashes that the index uses.
    subjects: Vec<(u64, PendingKey<'g>)>,
    /// The first `hashed` subjects by hash. Few groups need them, so each lookup adds the missing ones.
    by_hash: HashMap<u64, Vec<PendingKey<'g>>>,
    hashed: usize,
    /// Likewise the first `sorted` subjects in key order: those of `keys`, and those of `named`.
    in_order: [BTreeSet<Cow<'g, [u8]>>; 2],
    sorted: usize,
    /// The live keys of `keys` and of `named` in order, from the first range delete on.
    puts: Option<[BTreeSet<Cow<'g, [u8]>>; 2]>,
    /// The number of recorded changes. It gives each one its position in the group.
    changes: usize,
    undo: Vec<(PendingKey<'g>, Option<Pending<'g>>)>,
}

/// The key or hash of a pending entry.
#[derive(Clone, Debug)]
pub(crate) enum PendingKey<'g> {
    /// A key as the index names it.
    Key(Space, Cow<'g, [u8]>),
    Hash(Keyspace, u64),
}

impl<'g> Overlay<'g> {
    pub(crate) fn get(&self, subject: Subject<'_>) -> Option<&Pending<'g>> {
        match subject {
            Subject::Key(key) => self.keys.get(key),
            Subject::Named(full) => self.named.get(full),
            Subject::Hash(hash) => self.hashes.get(&(Keyspace::OWN, hash)),
            Subject::NamedHash(namespace, hash) => self.hashes.get(&(namespace, hash)),
            Subject::System(_) => None,
        }
    }

    /// The subjects with this hash in a keyspace that the group has written. `hash` is the hash that the
    /// index uses.
    pub(crate) fn with_hash(
        &mut self,
        keyspace: Keyspace,
        hash: u64,
    ) -> impl Iterator<Item = &PendingKey<'g>> {
        for (hash, owner) in &self.subjects[self.hashed..] {
            self.by_hash.entry(*hash).or_default().push(owner.clone());
        }
        self.hashed = self.subjects.len();
        let held = self.by_hash.get(&hash).map_or(&[][..], Vec::as_slice);
        held.iter().filter(move |owner| match owner {
            PendingKey::Key(space, key) => space.keyspace(key) == keyspace,
            PendingKey::Hash(held, _) => *held == keyspace,
        })
    }

    /// The keys of a range that the group has written, ascending and as the index names them.
    pub(crate) fn keys_between(&mut self, span: &KeySpan) -> impl Iterator<Item = &[u8]> {
        for (_, owner) in &self.subjects[self.sorted..] {
            if let PendingKey::Key(space, key) = owner {
                self.in_order[usize::from(*space == Space::Named)].insert(key.clone());
            }
        }
        self.sorted = self.subjects.len();
        let is_named = span.space == Space::Named;
        let current = if is_named { &self.named } else { &self.keys };
        let in_order = &self.in_order[usize::from(is_named)];
        let keys = (!span.is_empty()).then(|| in_order.range::<[u8], _>(span.bounds()));
        keys.into_iter().flatten().map(|key| &**key).filter(|key| current.contains_key(*key))
    }

    /// The keys of a range that the group has put and not deleted, ascending.
    pub(crate) fn puts_between(&mut self, span: &KeySpan) -> impl Iterator<Item = &[u8]> {
        let live_keys = |changes: &HashMap<Cow<'g, [u8]>, Pending<'g>>| {
            let live = changes.iter().filter(|(_, pending)| matches!(pending, Pending::Live { .. }));
            live.map(|(key, _)| key.clone()).collect()
        };
        let puts = self.puts.get_or_insert_with(|| [live_keys(&self.keys), live_keys(&self.named)]);
        let puts = &puts[usize::from(span.space == Space::Named)];
        let keys = (!span.is_empty()).then(|| puts.range::<[u8], _>(span.bounds()));
        keys.into_iter().flatten().map(|key| &**key)
    }

    /// Reserves capacity for `count` more keys of a keyspace.
    pub(crate) fn reserve(&mut self, keyspace: Keyspace, count: usize) {
        if keyspace.is_own() { &mut self.keys } else { &mut self.named }.reserve(count);
    }

    /// Records the effect of `item` in the commit `sequence`.
    pub(crate) fn record(&mut self, item: &Item<'g>, sequence: Sequence) {
        self.changes += 1;
        let pending = match &item.value {
            ItemValue::Tombstone => Pending::Deleted,
            value => Pending::Live {
                value: value.clone(),
                deadline: item.deadline,
                sequence,
                position: self.changes,
            },
        };
        let owner = match &item.key {
            ItemKey::Key(key) => PendingKey::Key(Space::Keys, Cow::Borrowed(key)),
            ItemKey::Named(full) => PendingKey::Key(Space::Named, Cow::Borrowed(full)),
            ItemKey::Found(space, key) => PendingKey::Key(*space, Cow::Owned(key.to_vec())),
            ItemKey::Hash(_) | ItemKey::NamedHash(_) => match item.entry().subject {
                Subject::NamedHash(namespace, hash) => PendingKey::Hash(namespace, hash),
                _ => PendingKey::Hash(Keyspace::OWN, item.hash),
            },
            // No later operation depends on system entries.
            ItemKey::System(_) | ItemKey::OwnSystem(_) => return,
        };
        self.track_put(&owner, Some(&pending));
        let before = self.set(owner.clone(), pending);
        if before.is_none() {
            self.subjects.push((item.hash, owner.clone()));
        }
        self.undo.push((owner, before));
    }

    /// Updates `puts` for the new state of a subject.
    #[inline]
    fn track_put(&mut self, owner: &PendingKey<'g>, pending: Option<&Pending<'g>>) {
        if let Some(puts) = &mut self.puts
            && let PendingKey::Key(space, key) = owner
        {
            let puts = &mut puts[usize::from(*space == Space::Named)];
            if matches!(pending, Some(Pending::Live { .. })) {
                puts.insert(key.clone());
            } else {
                puts.remove(key);
            }
        }
    }

    fn set(&mut self, owner: PendingKey<'g>, pending: Pending<'g>) -> Option<Pending<'g>> {
        match owner {
            PendingKey::Key(Space::Named, full) => self.named.insert(full, pending),
            PendingKey::Key(_, key) => self.keys.insert(key, pending),
            PendingKey::Hash(keyspace, hash) => self.hashes.insert((keyspace, hash), pending),
        }
    }

    /// Keeps the changes of the current commit.
    pub(crate) fn keep(&mut self) {
        self.undo.clear();
    }

    /// Undoes the changes of the current commit.
    pub(crate) fn roll_back(&mut self) {
        while let Some((owner, before)) = self.undo.pop() {
            self.track_put(&owner, before.as_ref());
            match (before, owner) {
                (Some(pending), owner) => drop(self.set(owner, pending)),
                (None, PendingKey::Key(Space::Named, full)) => drop(self.named.remove(&full)),
                (None, PendingKey::Key(_, key)) => drop(self.keys.remove(&key)),
                (None, PendingKey::Hash(keyspace, hash)) => drop(self.hashes.remove(&(keyspace, hash))),
            }
        }
    }
}
