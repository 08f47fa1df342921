//! Rebuilds the index at open from the entries of the log, in any order.
//!
//! The entries are sorted together with copies of their keys ([`Sorter`]). Reading the log in key order would
//! cost one disk read for each entry of a store that is larger than memory.
//!
//! Invariant: the rebuild keeps exactly the versions that a view at or after the given commit can see. For
//! each key, these are all newer versions, including tombstones, and the newest of the rest. It queues
//! versions that are invisible at the newest commit as if they had just been replaced. No reader runs during
//! a rebuild.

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
const TOGETHER: usize = 32;
/// A guess at the length of a key in a run.
const KEY_BYTES: usize = 18;
const STAYS: &str = "no segment is removed while a store opens";

/// An entry that the scan of the log found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScannedEntry {
    pub(crate) address: Address,
    /// Its commit, or its frame for a system entry: see [`Rank`].
    pub(crate) sequence: Sequence,
    pub(crate) ordinal: u32,
    /// Its size on disk.
    pub(crate) bytes: u64,
    /// See [`Version::size`].
    pub(crate) size: u64,
    pub(crate) kind: VersionKind,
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
            VersionKind::Tombstone => out.push(0),
            VersionKind::Value { deadline: None } => out.push(1),
            VersionKind::Value { deadline: Some(deadline) } => {
                out.push(2);
                put_varint(out, deadline.0);
            }
        }
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut number = || take_varint(bytes, 10);
        let address = Address::checked(number()?)?;
        let sequence = Sequence(number()?);
        let ordinal = u32::try_from(number()?).ok()?;
        let bytes = number()?;
        let size = number()?;
        let kind = match number()? {
            0 => VersionKind::Tombstone,
            1 => VersionKind::Value { deadline: None },
            _ => VersionKind::Value { deadline: Some(Timestamp(number()?)) },
        };
        Some(Self { address, sequence, ordinal, bytes, size, kind })
    }
}

/// The scanned entries, by space.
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

    /// Calls `visit` with the newest entry of each key, until it fails. Fails with the result of `unreadable` if a key is
    /// unreadable.
    pub(crate) fn each_newest<F>(
        self,
        entries: &impl Entries,
        unreadable: impl Fn() -> F,
        mut visit: impl FnMut(Space, &[u8], &ScannedEntry) -> Result<(), F>,
    ) -> Result<(), F> {
        for (space, scanned) in Space::ALL.into_iter().zip(self.by_space) {
            let keys = SpaceKeys { entries, space };
            let mut current = CurrentKey::default();
            scanned.finish().merge(
                |scanned| keys.key(scanned.address).map(Some).map_err(|_| unreadable()),
                |key, scanned| match current.advance(key, scanned.sequence) {
                    Role::Newest => visit(space, key, &scanned),
                    Role::ReplacedBy(_) | Role::Invisible => Ok(()),
                },
            )?;
        }
        Ok(())
    }

    /// A run for each space, with the newest entry of each key if that is a value and `keeps` accepts it. Returns
    /// `None` if a key is unreadable.
    pub(crate) fn into_runs(
        self,
        entries: &impl Entries,
        mut keeps: impl FnMut(Space, &[u8], &ScannedEntry) -> bool,
    ) -> Option<Vec<Run>> {
        let run_of = |(space, scanned): (Space, Sorter<ScannedEntry>)| {
            let scanned = scanned.finish();
            let mut current = CurrentKey::default();
            let mut run = RunBuilder::new(scanned.len(), KEY_BYTES * scanned.len(), entries.scratch());
            let merged = scanned.merge(
                |scanned| SpaceKeys { entries, space }.key(scanned.address).map(Some),
                |key, scanned| {
                    let is_newest = current.advance(key, scanned.sequence) == Role::Newest;
                    if is_newest && scanned.kind != VersionKind::Tombstone && keeps(space, key, &scanned) {
                        run.push((key, scanned.address, scanned.kind));
                    }
                    Ok(())
                },
            );
            merged.ok().map(|()| run.finish())
        };
        Space::ALL.into_iter().zip(self.by_space).map(run_of).collect()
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
    /// Builds the index over the entries in `scanned` as of `now`; expired entries are not counted. `secret` is a
    /// random number private to the store; an attacker who knows it can make lookups slow. Views at `oldest`
    /// and later are readable. The index omits versions that no such view sees, except expired entries, which
    /// the next [`Index::collect`] removes. A duplicate entry counts once. Calls `kept` for each version that
    /// the index holds. `readdress` replaces the addresses in `scanned`, and drops the entries that get none.
    pub(crate) fn rebuild(
        secret: u64,
        entries: E,
        (scanned, readdress): (ScannedEntries, impl Fn(Address) -> Option<Address>),
        (oldest, now): (Sequence, Timestamp),
        kept: &mut dyn FnMut(&Extent),
    ) -> Self {
        let mut index = Self::new(secret, entries);
        let mut garbage = Vec::new();
        for (space, scanned) in Space::ALL.into_iter().zip(scanned.by_space.map(Sorter::finish)) {
            let run = index.rebuild_space(space, &scanned, &readdress, oldest, &mut garbage, kept);
            *index.ordered_mut(space) = OrderedIndex::of_runs(vec![run]);
            if index.ordered(space).current_records() > 0 {
                index.note_records_in(space);
            }
        }
        index.queue(garbage);
        index.reap(now);
        index
    }

    /// Enters the newest versions of one space into the hash index, and returns the run of all its visible versions.
    /// Appends the replaced versions and the tombstones to `garbage`. [`Index::rebuild`] explains the other arguments.
    fn rebuild_space(
        &self,
        space: Space,
        scanned: &Sorted<ScannedEntry>,
        readdress: &impl Fn(Address) -> Option<Address>,
        oldest: Sequence,
        garbage: &mut Vec<PendingGarbage>,
        kept: &mut dyn FnMut(&Extent),
    ) -> Run {
        let mut run = RunBuilder::new(scanned.len(), KEY_BYTES * scanned.len(), self.entries.scratch());
        let mut current = CurrentKey::default();
        let mut newest = Vec::with_capacity(TOGETHER);
        let mut take = |key: &[u8], scanned: ScannedEntry| {
            let ScannedEntry { bytes, size, kind, sequence, ordinal, .. } = scanned;
            let Some(address) = readdress(scanned.address) else { return };
            let role = current.advance(key, sequence);
            if role == Role::Invisible {
                return;
            }
            current.is_decided = sequence <= oldest || !space.is_versioned();
            let commit_position = CommitPosition::Sequence(sequence);
            let version = Version { address, bytes, size, kind, commit_position };
            let extent = version.extent();
            if version.is_tombstone() {
                // Every view includes this tombstone, and the older versions are omitted too.
                if current.is_decided {
                    return;
                }
                garbage.push(PendingGarbage { due: sequence, hash: Some(space.hash(key)), extent });
            } else if let Role::ReplacedBy(due) = role {
                garbage.push(PendingGarbage { due, hash: None, extent });
            }
            if role == Role::Newest {
                let keyspace = space.keyspace(key);
                newest.push(NewestVersion {
                    keyspace,
                    hash: space.hash(key),
                    rank: (sequence, ordinal),
                    version,
                });
                if newest.len() == TOGETHER {
                    self.enter_newest(space, &mut newest);
                }
            }
            run.push((key, address, kind));
            kept(&extent);
        };
        let key_at = |address| self.keys_of(space).key(address).expect(STAYS);
        let Ok(()) = scanned.merge::<Infallible>(
            |scanned| Ok(readdress(scanned.address).map(key_at)),
            |key, scanned| {
                take(key, scanned);
                Ok(())
            },
        );
        self.enter_newest(space, &mut newest);
        run.finish()
    }

    /// Fills the garbage queue as [`Index::apply`] would have.
    fn queue(&self, mut pending: Vec<PendingGarbage>) {
        pending.sort_by_key(|version| version.due);
        let mut garbage = self.writer();
        for PendingGarbage { due, hash, extent } in pending {
            match hash {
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
        let mut last = Sequence(0);
        for NewestVersion { keyspace, hash, rank, version } in newest.drain(..) {
            deltas.replace(keyspace, hash, None, Some(version));
            let (sequence, _) = rank;
            last = last.max(sequence);
            let key = || self.entries.show(version.address, |entry| entry.key.to_vec()).unwrap_or_default();
            // Each key comes once, so nothing is replaced, and no key has to be compared.
            let in_bucket = self.buckets.change(hash, |bucket| {
                bucket.set(space, &key(), version.address, rank);
            });
            if in_bucket.is_some() {
                continue;
            }
            let set = self.slots.set(hash, version.address, |_| false, |at| self.hash_at(at));
            if set == Set::Overflow {
                self.move_to_bucket(&Change::new(IndexKey { space, key: &key(), hash }, version, rank));
            }
        }
        if space.is_versioned() {
            self.apply_deltas(last, deltas);
        }
    }
}

/// The key whose versions the rebuild is processing, newest first.
#[derive(Debug, Default)]
struct CurrentKey {
    key: Vec<u8>,
    /// The commit of the version that was processed last; `None` before the first key.
    newer: Option<Sequence>,
    /// No view sees an older version.
    is_decided: bool,
}

/// The role of a version among the versions of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Newest,
    /// This commit wrote the next newer version.
    ReplacedBy(Sequence),
    /// No view sees the version.
    Invisible,
}

impl CurrentKey {
    /// Advances to the next version, which the commit `sequence` wrote.
    fn advance(&mut self, key: &[u8], sequence: Sequence) -> Role {
        match self.newer.replace(sequence) {
            Some(newer) if self.key == key => {
                // An equal commit means an earlier operation of that commit, or a duplicate of the entry.
                if self.is_decided || newer == sequence { Role::Invisible } else { Role::ReplacedBy(newer) }
            }
            _ => {
                key.clone_into(&mut self.key);
                self.is_decided = false;
                Role::Newest
            }
        }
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

/// A replaced version, or a tombstone with the hash of its key, and the commit that it waits for.
#[derive(Debug)]
struct PendingGarbage {
    due: Sequence,
    hash: Option<u64>,
    extent: Extent,
}
