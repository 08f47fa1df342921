//! [`Overlay`]: the changes that a group of commits has made so far, which the index does not have yet.
//!
//! The group leader evaluates all commits of a group before it writes any of them. So that an operation sees
//! the earlier ones, the evaluation looks into the overlay before it asks the index. For each commit:
//!
//! 1. [`Overlay::record`] adds each change, and remembers the state that the change replaces.
//! 2. [`Overlay::keep`] or [`Overlay::roll_back`] ends the commit.
//!
//! Three hash maps answer lookups by subject. Few groups look up by hash or by range, so the overlay builds
//! the indexes for those lookups on demand.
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
    Live {
        value: ItemValue<'g>,
        deadline: Option<Timestamp>,
        /// The commit that puts the value.
        sequence: Sequence,
        /// The number of this change in the group. A later change has a greater number.
        position: usize,
    },
}

/// The changes of the group so far.
#[derive(Debug, Default)]
pub(crate) struct Overlay<'g> {
    /// The changes to keys of the store's own keyspace.
    keys: HashMap<Cow<'g, [u8]>, Pending<'g>>,
    /// The changes to keys of namespaces, by their full keys.
    named: HashMap<Cow<'g, [u8]>, Pending<'g>>,
    /// The changes to hash-only entries.
    hashes: HashMap<(Keyspace, u64), Pending<'g>>,
    /// Each subject that was added to one of the three maps, with the hash that the index uses for it. A
    /// rollback leaves its subjects in this list, and so also in `by_hash` and `in_order`.
    subjects: Vec<(u64, PendingKey<'g>)>,
    /// The index for lookups by hash. Each such lookup first adds the subjects that it lacks.
    by_hash: HashMap<u64, Vec<PendingKey<'g>>>,
    /// How many of the first `subjects` were added to `by_hash`.
    subjects_hashed: usize,
    /// The index for lookups by range. Each such lookup first adds the keys that it lacks.
    in_order: SortedKeys<'g>,
    /// How many of the first `subjects` were looked at for `in_order`.
    subjects_sorted: usize,
    /// The keys that the group has put and not deleted. The first range delete builds this set, and every
    /// later change updates it.
    puts: Option<SortedKeys<'g>>,
    /// The number of recorded changes. It gives each change its position in the group.
    change_count: usize,
    /// The subjects that the current commit has changed, each with its state before the change.
    undo: Vec<(PendingKey<'g>, Option<Pending<'g>>)>,
}

/// Keys in ascending order: those of the store's own keyspace, and the full keys of all namespaces.
#[derive(Debug, Default)]
struct SortedKeys<'g> {
    own: BTreeSet<Cow<'g, [u8]>>,
    named: BTreeSet<Cow<'g, [u8]>>,
}

impl<'g> SortedKeys<'g> {
    fn of(&mut self, space: Space) -> &mut BTreeSet<Cow<'g, [u8]>> {
        if space == Space::Named { &mut self.named } else { &mut self.own }
    }
}

/// The subject of a change.
#[derive(Clone, Debug)]
pub(crate) enum PendingKey<'g> {
    /// A key as the index names it.
    Key(Space, Cow<'g, [u8]>),
    /// The hash of an entry without a key.
    Hash(Keyspace, u64),
}

impl<'g> Overlay<'g> {
    /// The state in which the group has left a subject; `None` if the group has not changed it.
    pub(crate) fn get(&self, subject: Subject<'_>) -> Option<&Pending<'g>> {
        match subject {
            Subject::Key(key) => self.keys.get(key),
            Subject::Named(full) => self.named.get(full),
            Subject::Hash(hash) => self.hashes.get(&(Keyspace::OWN, hash)),
            Subject::NamedHash(namespace, hash) => self.hashes.get(&(namespace, hash)),
            Subject::System(_) => None,
        }
    }

    /// The subjects of `keyspace` with this hash that the group has written. `hash` is the hash that the
    /// index uses. The result may include repeats, and subjects whose change was undone.
    pub(crate) fn with_hash(
        &mut self,
        keyspace: Keyspace,
        hash: u64,
    ) -> impl Iterator<Item = &PendingKey<'g>> {
        for (subject_hash, subject) in &self.subjects[self.subjects_hashed..] {
            self.by_hash.entry(*subject_hash).or_default().push(subject.clone());
        }
        self.subjects_hashed = self.subjects.len();
        let subjects = self.by_hash.get(&hash).map_or(&[][..], Vec::as_slice);
        subjects.iter().filter(move |subject| match subject {
            PendingKey::Key(space, key) => space.keyspace(key) == keyspace,
            PendingKey::Hash(its_keyspace, _) => *its_keyspace == keyspace,
        })
    }

    /// The keys of a range that the group has put or deleted, ascending and as the index names them.
    pub(crate) fn keys_between(&mut self, span: &KeySpan) -> impl Iterator<Item = &[u8]> {
        for (_, subject) in &self.subjects[self.subjects_sorted..] {
            if let PendingKey::Key(space, key) = subject {
                self.in_order.of(*space).insert(key.clone());
            }
        }
        self.subjects_sorted = self.subjects.len();
        let changes = if span.space == Space::Named { &self.named } else { &self.keys };
        let in_order = &*self.in_order.of(span.space);
        // `BTreeSet::range` panics if the bounds are reversed, so an empty span is not looked up.
        let keys = if span.is_empty() { None } else { Some(in_order.range::<[u8], _>(span.bounds())) };
        // `in_order` still has the keys of undone changes, which the maps have lost.
        keys.into_iter().flatten().map(|key| &**key).filter(|key| changes.contains_key(*key))
    }

    /// The keys of a range that the group has put and not deleted, ascending.
    pub(crate) fn puts_between(&mut self, span: &KeySpan) -> impl Iterator<Item = &[u8]> {
        let live_keys = |changes: &HashMap<Cow<'g, [u8]>, Pending<'g>>| {
            let live = changes.iter().filter(|(_, pending)| matches!(pending, Pending::Live { .. }));
            live.map(|(key, _)| key.clone()).collect()
        };
        let all_puts = self
            .puts
            .get_or_insert_with(|| SortedKeys { own: live_keys(&self.keys), named: live_keys(&self.named) });
        let puts = &*all_puts.of(span.space);
        let keys = if span.is_empty() { None } else { Some(puts.range::<[u8], _>(span.bounds())) };
        keys.into_iter().flatten().map(|key| &**key)
    }

    /// Reserves capacity for `count` more keys of a keyspace.
    pub(crate) fn reserve(&mut self, keyspace: Keyspace, count: usize) {
        let changes = if keyspace.is_own() { &mut self.keys } else { &mut self.named };
        changes.reserve(count);
    }

    /// Records the effect of `item` in the commit `sequence`.
    pub(crate) fn record(&mut self, item: &Item<'g>, sequence: Sequence) {
        self.change_count += 1;
        let pending = match &item.value {
            ItemValue::Tombstone => Pending::Deleted,
            value => Pending::Live {
                value: value.clone(),
                deadline: item.deadline,
                sequence,
                position: self.change_count,
            },
        };
        let subject = match &item.key {
            ItemKey::Key(key) => PendingKey::Key(Space::Keys, Cow::Borrowed(key)),
            ItemKey::Found(space, key) => PendingKey::Key(*space, Cow::Owned(key.to_vec())),
            ItemKey::Hash(_) | ItemKey::NamedHash(_) => match item.entry().subject {
                Subject::NamedHash(namespace, hash) => PendingKey::Hash(namespace, hash),
                _ => PendingKey::Hash(Keyspace::OWN, item.hash),
            },
            // No later operation depends on system entries.
            ItemKey::System(_) | ItemKey::OwnSystem(_) => return,
        };
        self.track_put(&subject, Some(&pending));
        let before = self.set(subject.clone(), pending);
        if before.is_none() {
            self.subjects.push((item.hash, subject.clone()));
        }
        self.undo.push((subject, before));
    }

    /// Updates `puts`, if it was built, for the new state of a subject. `pending` is `None` if a rollback
    /// removes the subject from the overlay.
    #[inline]
    fn track_put(&mut self, subject: &PendingKey<'g>, pending: Option<&Pending<'g>>) {
        if let Some(puts) = &mut self.puts
            && let PendingKey::Key(space, key) = subject
        {
            let puts = puts.of(*space);
            if matches!(pending, Some(Pending::Live { .. })) {
                puts.insert(key.clone());
            } else {
                puts.remove(key);
            }
        }
    }

    /// Sets the state of a subject, and returns its former state.
    fn set(&mut self, subject: PendingKey<'g>, pending: Pending<'g>) -> Option<Pending<'g>> {
        match subject {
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
        while let Some((subject, before)) = self.undo.pop() {
            self.track_put(&subject, before.as_ref());
            match before {
                Some(pending) => self.set(subject, pending),
                None => self.remove(subject),
            };
        }
    }

    /// Forgets the change of a subject, and returns that change.
    fn remove(&mut self, subject: PendingKey<'g>) -> Option<Pending<'g>> {
        match subject {
            PendingKey::Key(Space::Named, full) => self.named.remove(&full),
            PendingKey::Key(_, key) => self.keys.remove(&key),
            PendingKey::Hash(keyspace, hash) => self.hashes.remove(&(keyspace, hash)),
        }
    }
}
