//! Rebuilds the index from the entries of the log, when a store opens without a checkpoint.
//!
//! 1. The open scans the log, and pushes each entry into [`ScannedEntries`], in any order.
//! 2. A [`Sorter`] for each space sorts the entries by key, and the versions of a key newest first. It sorts
//!    copies of the keys. Reading the log in key order would cost one disk read for each entry of a store
//!    that is larger than memory.
//! 3. [`Index::rebuild`] passes over the sorted entries once. Each version that a view can see goes into the
//!    one sorted run of its space. The newest version of a key also goes into the hash index.
//! 4. The replaced versions and the tombstones enter the garbage queue, as if their commits had just been
//!    applied.
//!
//! The verification of the indexes and the replacement of a damaged checkpoint also use the first two steps.
//!
//! Invariant: the rebuild keeps exactly the versions that a view at or after a given commit can see. For each
//! key, these are all versions after that commit, including tombstones, and the newest version up to that
//! commit unless it is a tombstone. No reader runs during a rebuild.

use std::cmp::Reverse;
use std::convert::Infallible;

use super::entries::{Entries, Rank};
use super::expiry::Deltas;
use super::hash::Set;
use super::key::{Change, IndexKey};
use super::ordered::{Keys, OrderedIndex, Run, RunBuilder, SpaceKeys};
use super::sort::{Item, Sorted, Sorter};
use super::state::Index;
use super::version::{CommitPosition, Extent, Version, VersionKind};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::bytes::{put_varint, take_varint};
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::numbers::{Sequence, Timestamp};

/// This many keys enter the hash index together, so that their cache misses overlap.
const PREFETCHED_KEYS: usize = 32;
/// A guess at the length of a key in a run.
const KEY_BYTES_ESTIMATE: usize = 18;
const SEGMENTS_STAY: &str = "no segment is removed while a store opens";

const VARINT_BYTES_MAX: u32 = 10;

// The tags of a `VersionKind` in an encoded `ScannedEntry`. The deadline follows `TAG_EXPIRING_VALUE`.
const TAG_TOMBSTONE: u8 = 0;
const TAG_VALUE: u8 = 1;
const TAG_EXPIRING_VALUE: u8 = 2;

/// An entry that the scan of the log found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScannedEntry {
    pub(crate) address: Address,
    /// The commit that wrote the entry. A system entry may belong to no commit, so it has the number of its
    /// frame here.
    pub(crate) sequence: Sequence,
    /// The position of the entry in that commit, from 0.
    pub(crate) ordinal: u32,
    /// Its size on disk.
    pub(crate) bytes: u64,
    /// The bytes with which the entry counts towards a size bound of the store.
    pub(crate) size: u64,
    pub(crate) kind: VersionKind,
}

impl ScannedEntry {
    fn position(&self) -> Rank {
        (self.sequence, self.ordinal)
    }

    /// The version of this entry, whose final address is `address`.
    #[inline]
    fn version_at(&self, address: Address) -> Version {
        let commit_position = CommitPosition::Sequence(self.sequence);
        Version { address, bytes: self.bytes, size: self.size, kind: self.kind, commit_position }
    }
}

impl Item for ScannedEntry {
    /// Newest first.
    fn rank(&self) -> impl Ord + use<> {
        Reverse((self.sequence, self.ordinal, self.address))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.address.get(), self.sequence.0, self.ordinal.into(), self.bytes, self.size] {
            put_varint(out, number);
        }
        match self.kind {
            VersionKind::Tombstone => out.push(TAG_TOMBSTONE),
            VersionKind::Value { deadline: None } => out.push(TAG_VALUE),
            VersionKind::Value { deadline: Some(deadline) } => {
                out.push(TAG_EXPIRING_VALUE);
                put_varint(out, deadline.0);
            }
        }
    }

    fn decode(input: &mut &[u8]) -> Option<Self> {
        let mut number = || take_varint(input, VARINT_BYTES_MAX);
        let address = Address::checked(number()?)?;
        let sequence = Sequence(number()?);
        let ordinal = u32::try_from(number()?).ok()?;
        let bytes = number()?;
        let size = number()?;
        // A tag is a varint of one byte.
        let kind = match u8::try_from(number()?) {
            Ok(TAG_TOMBSTONE) => VersionKind::Tombstone,
            Ok(TAG_VALUE) => VersionKind::Value { deadline: None },
            _ => VersionKind::Value { deadline: Some(Timestamp(number()?)) },
        };
        Some(Self { address, sequence, ordinal, bytes, size, kind })
    }
}

#[derive(Debug)]
pub(crate) struct ScannedEntries {
    by_space: [Sorter<ScannedEntry>; Space::ALL.len()],
}

impl ScannedEntries {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self { by_space: Space::ALL.map(|_| Sorter::new(0, scratch)) }
    }

    pub(crate) fn push(&mut self, space: Space, key: &[u8], scanned: ScannedEntry) {
        self.by_space[space as usize].push(key, scanned);
    }

    /// Calls `visit` with the newest entry of each key, until `visit` fails. The sorter does not copy all
    /// long keys. If the log cannot supply such a key, this fails with the result of `unreadable`.
    pub(crate) fn each_newest<F>(
        self,
        entries: &impl Entries,
        unreadable: impl Fn() -> F,
        mut visit: impl FnMut(Space, &[u8], &ScannedEntry) -> Result<(), F>,
    ) -> Result<(), F> {
        for (space, sorter) in Space::ALL.into_iter().zip(self.by_space) {
            let keys = SpaceKeys { entries, space };
            let mut current = CurrentKey::default();
            sorter.finish().merge(
                |scanned| keys.key(scanned.address).map(Some).map_err(|_| unreadable()),
                |key, scanned| match current.advance(key, &scanned) {
                    Role::Newest => visit(space, key, &scanned),
                    Role::ReplacedBy(_) | Role::Invisible => Ok(()),
                },
            )?;
        }
        Ok(())
    }

    /// Builds one run for each space. The run has the newest entry of each key, if that entry is a value and
    /// `is_wanted` accepts it. Returns `None` if a key is unreadable.
    pub(crate) fn into_runs(
        self,
        entries: &impl Entries,
        mut is_wanted: impl FnMut(Space, &[u8], &ScannedEntry) -> bool,
    ) -> Option<Vec<Run>> {
        let mut runs = Vec::new();
        for (space, sorter) in Space::ALL.into_iter().zip(self.by_space) {
            let sorted = sorter.finish();
            let keys = SpaceKeys { entries, space };
            let mut current = CurrentKey::default();
            let mut run = RunBuilder::new(sorted.len(), KEY_BYTES_ESTIMATE * sorted.len(), entries.scratch());
            let merged = sorted.merge(
                |scanned| keys.key(scanned.address).map(Some),
                |key, scanned| {
                    let is_newest = current.advance(key, &scanned) == Role::Newest;
                    let is_value = scanned.kind != VersionKind::Tombstone;
                    if is_newest && is_value && is_wanted(space, key, &scanned) {
                        run.push((key, scanned.address, scanned.kind));
                    }
                    Ok(())
                },
            );
            merged.ok()?;
            runs.push(run.finish());
        }
        Some(runs)
    }
}

#[cfg(test)]
impl<'k> FromIterator<(Space, &'k [u8], ScannedEntry)> for ScannedEntries {
    fn from_iter<I: IntoIterator<Item = (Space, &'k [u8], ScannedEntry)>>(entries: I) -> Self {
        let mut all = Self::new(Scratch::unbounded());
        for (space, key, scanned) in entries {
            all.push(space, key, scanned);
        }
        all
    }
}

impl<E: Entries> Index<E> {
    /// Builds the index over the entries in `scanned`. A duplicate entry counts once.
    ///
    /// - `secret` is a random number private to the store. An attacker who knows it can make lookups slow.
    /// - `entries` gives access to the log.
    /// - `readdress` turns the address of a scanned entry into its final address, or into `None` to drop the
    ///   entry.
    /// - `oldest` is the first commit at which views must be readable. The index omits the versions that no
    ///   such view sees, except expired entries, which the next [`Index::collect`] removes.
    /// - `now` is the store time. Entries that have expired by then do not count as live keys.
    /// - `on_kept` is called for each version that the index holds.
    pub(crate) fn rebuild(
        secret: u64,
        entries: E,
        (scanned, readdress): (ScannedEntries, impl Fn(Address) -> Option<Address>),
        (oldest, now): (Sequence, Timestamp),
        on_kept: &mut dyn FnMut(&Extent),
    ) -> Self {
        let mut index = Self::new(secret, entries);
        let mut garbage = Vec::new();
        for (space, sorted) in Space::ALL.into_iter().zip(scanned.by_space.map(Sorter::finish)) {
            let run = index.rebuild_space(space, &sorted, &readdress, oldest, &mut garbage, on_kept);
            *index.ordered_mut(space) = OrderedIndex::of_runs(vec![run]);
            if index.ordered(space).current_records() > 0 {
                index.note_records_in(space);
            }
        }
        index.queue_garbage(garbage);
        index.reap(now);
        index
    }

    /// Enters the newest versions of one space into the hash index, and returns the run of all its visible
    /// versions. Appends the replaced versions and the tombstones to `garbage`. [`Index::rebuild`] explains
    /// the other arguments.
    fn rebuild_space(
        &self,
        space: Space,
        sorted: &Sorted<ScannedEntry>,
        readdress: &impl Fn(Address) -> Option<Address>,
        oldest: Sequence,
        garbage: &mut Vec<PendingGarbage>,
        on_kept: &mut dyn FnMut(&Extent),
    ) -> Run {
        let mut run =
            RunBuilder::new(sorted.len(), KEY_BYTES_ESTIMATE * sorted.len(), self.entries.scratch());
        let mut current = CurrentKey::default();
        // The newest versions that wait for their turn to enter the hash index.
        let mut newest = Vec::with_capacity(PREFETCHED_KEYS);
        let key_at = |address| self.keys_of(space).key(address).expect(SEGMENTS_STAY);
        let Ok(()) = sorted.merge::<Infallible>(
            |scanned| Ok(readdress(scanned.address).map(key_at)),
            |key, scanned| {
                let Some(address) = readdress(scanned.address) else { return Ok(()) };
                let Some(role) = current.role_if_kept(space, key, &scanned, oldest) else { return Ok(()) };
                let version = scanned.version_at(address);
                let rank = scanned.position();
                if let Some(pending) = PendingGarbage::of(space, key, &version, rank, role) {
                    garbage.push(pending);
                }
                if role == Role::Newest {
                    let keyspace = space.keyspace(key);
                    newest.push(NewestVersion { keyspace, hash: space.hash(key), rank, version });
                    if newest.len() == PREFETCHED_KEYS {
                        self.enter_newest(space, &mut newest);
                    }
                }
                run.push((key, address, version.kind));
                on_kept(&version.extent());
                Ok(())
            },
        );
        self.enter_newest(space, &mut newest);
        run.finish()
    }

    /// Fills the garbage queue as [`Index::apply`] would have.
    fn queue_garbage(&self, mut pending: Vec<PendingGarbage>) {
        // The queue must receive its items in the order of the log, in which watches count them.
        pending.sort_unstable_by_key(|version| version.due);
        let mut garbage = self.writer();
        for PendingGarbage { due: (due, _), tombstone_hash, extent } in pending {
            match tombstone_hash {
                Some(hash) => garbage.push_tombstone(due, hash, extent),
                None => garbage.push_older(due, extent),
            }
        }
    }

    /// Drains the newest versions of some keys into the hash index and the count of live keys.
    fn enter_newest(&self, space: Space, newest: &mut Vec<NewestVersion>) {
        for version in newest.iter() {
            self.slots.fetch(version.hash);
        }
        let mut deltas = Deltas::default();
        let mut last_commit = Sequence(0);
        for NewestVersion { keyspace, hash, rank, version } in newest.drain(..) {
            let previous = None;
            deltas.replace(keyspace, hash, previous.as_ref(), Some(&version));
            let (sequence, _) = rank;
            last_commit = last_commit.max(sequence);
            self.insert_new_key(space, hash, version, rank);
        }
        // System entries do not count as live keys.
        if space.is_versioned() {
            self.apply_deltas(last_commit, deltas);
        }
    }

    /// Inserts a key that the hash index does not have yet. If too many keys have the same hash for the
    /// table, they go into a collision bucket. Only a bucket needs the key itself.
    #[inline]
    fn insert_new_key(&self, space: Space, hash: u64, version: Version, rank: Rank) {
        let read_key = || self.entries.show(version.address, |entry| entry.key.to_vec()).unwrap_or_default();
        let in_bucket = self.buckets.change(hash, |bucket| {
            bucket.set(space, &read_key(), version.address, rank);
        });
        if in_bucket.is_some() {
            return;
        }
        // The key is new, so no slot matches it, and no key has to be compared.
        let outcome = self.slots.set(hash, version.address, |_| false, |address| self.hash_at(address));
        if outcome == Set::Overflow {
            self.move_to_bucket(&Change::new(IndexKey { space, key: &read_key(), hash }, version, rank));
        }
    }
}

/// The key whose versions the rebuild is processing, newest first.
#[derive(Debug, Default)]
struct CurrentKey {
    key: Vec<u8>,
    /// The rank of the version that was processed last; `None` before the first key.
    previous: Option<Rank>,
    /// Whether every view includes a version of this key that was processed already. No view then sees the
    /// remaining, older versions.
    is_decided: bool,
}

/// The role of a version among the versions of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Newest,
    /// The next newer version has this rank.
    ReplacedBy(Rank),
    /// No view sees the version.
    Invisible,
}

impl CurrentKey {
    /// Advances to the next version.
    fn advance(&mut self, key: &[u8], scanned: &ScannedEntry) -> Role {
        match self.previous.replace(scanned.position()) {
            Some(newer @ (commit, _)) if self.key == key => {
                // An equal commit means an earlier operation of that commit, or a duplicate of the entry.
                if self.is_decided || commit == scanned.sequence {
                    Role::Invisible
                } else {
                    Role::ReplacedBy(newer)
                }
            }
            _ => {
                key.clone_into(&mut self.key);
                self.is_decided = false;
                Role::Newest
            }
        }
    }

    /// Advances to the next version, and returns its role if a view at `oldest` or later needs the version.
    #[inline]
    fn role_if_kept(
        &mut self,
        space: Space,
        key: &[u8],
        scanned: &ScannedEntry,
        oldest: Sequence,
    ) -> Option<Role> {
        let role = self.advance(key, scanned);
        if role == Role::Invisible {
            return None;
        }
        // In a space without versions, every view reads the newest entry.
        self.is_decided = scanned.sequence <= oldest || !space.is_versioned();
        // If every view includes a tombstone, the older versions are omitted. It then has nothing to hide.
        if self.is_decided && scanned.kind == VersionKind::Tombstone {
            return None;
        }
        Some(role)
    }
}

/// The newest version of a key, on its way into the hash index.
#[derive(Debug)]
struct NewestVersion {
    keyspace: Keyspace,
    hash: u64,
    rank: Rank,
    version: Version,
}

/// A replaced version or a tombstone, on its way into the garbage queue.
#[derive(Debug)]
struct PendingGarbage {
    /// The version can be dropped once every view includes the entry with this rank.
    due: Rank,
    /// For a tombstone, the hash of its key. `None` for a replaced value.
    tombstone_hash: Option<u64>,
    extent: Extent,
}

impl PendingGarbage {
    /// The queue item for a kept version with this rank. The newest value of a key needs none.
    #[inline]
    fn of(space: Space, key: &[u8], version: &Version, rank: Rank, role: Role) -> Option<Self> {
        let extent = version.extent();
        if version.is_tombstone() {
            Some(Self { due: rank, tombstone_hash: Some(space.hash(key)), extent })
        } else if let Role::ReplacedBy(due) = role {
            Some(Self { due, tombstone_hash: None, extent })
        } else {
            None
        }
    }
}
