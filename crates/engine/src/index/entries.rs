//! The interface through which the index reads the log.
//!
//! The index stores only *addresses*: the segment and the offset of each entry. To compare a key or to learn
//! a deadline, it reads the [`Entry`] at an address. The store implements the two traits here, and the tests
//! of the index implement them with a fake log. [`Entries::show`] reads any entry. A [`LogReader`] is the
//! fast path for common entries.
//!
//! Invariant: the entry at an address never changes while its segment exists. Compaction removes a segment
//! only after it has moved every needed entry and updated the index. So an address without an entry is stale,
//! and the caller must repeat the lookup. If the lookup returns the same address, no view needs the entry.

use std::fmt::Debug;

use super::key::IndexKey;
use super::resolve::PreviousVersion;
use super::version::{CommitPosition, VersionKind};
use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;
use crate::log::payload::MappedValue;
use crate::numbers::Sequence;

/// The parts of a log entry that the index needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    /// The kind of key.
    pub(crate) space: Space,
    /// The key, or the hash in 8 big-endian bytes if the entry was stored under a hash alone. In a namespace,
    /// the number of the namespace comes first.
    pub(crate) key: &'a [u8],
    /// Whether the entry is a tombstone or a value, and its deadline.
    pub(crate) kind: VersionKind,
    /// The size on disk of the whole entry.
    pub(crate) bytes: u64,
    /// The length of the value after any compression, even if the value is in another file.
    pub(crate) stored_length: u64,
    /// The place of the entry in the order of commits, which decides whether a view includes it.
    pub(crate) commit_position: CommitPosition,
    /// The commit that created the key and the number of versions since, if the entry records them.
    pub(crate) revision: Option<KeyRevision>,
    /// The value, if it is stored contiguously after the key. The index only passes it on.
    pub(crate) value: Option<MappedValue<'a>>,
    /// The entry is unreadable, and the other fields are meaningless.
    pub(crate) is_damaged: bool,
}

impl Entry<'_> {
    /// Whether this is a readable entry of `key`.
    #[inline]
    pub(crate) fn is(&self, space: Space, key: &[u8]) -> bool {
        !self.is_damaged && self.space == space && self.key == key
    }

    /// The bytes with which the entry counts towards a size bound of the store; see
    /// [`entry_size`](super::entry_size).
    #[inline]
    pub(crate) fn size(&self) -> u64 {
        // A compressed value counts with its original length.
        let expanded_length = match self.value {
            Some(value) if value.is_compressed => value.length_hint(),
            _ => None,
        };
        super::size_in(self.space, self.key, expanded_length.unwrap_or(self.stored_length))
    }

    /// The hash under which the hash index stores the entry.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        self.space.hash(self.key)
    }
}

/// The write order of an entry: its commit, and its position in that commit, from 0. A system entry may
/// belong to no commit, so it uses the number of its frame.
pub(crate) type Rank = (Sequence, u32);

/// The index's access to the entries of the log.
pub(crate) trait Entries: Debug + Send + Sync {
    /// Calls `read` with the entry at `address`. Returns `None` if its segment was removed.
    fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R>;

    /// The allocator of the large arrays of the index, which may put them into temporary files.
    fn scratch(&self) -> &Scratch {
        Scratch::unbounded()
    }

    /// A reader for many reads in a row. Each read is as cheap as possible.
    fn reader(&self) -> impl LogReader;

    /// A reader for a single read. Creating it is as cheap as possible.
    fn one_shot_reader(&self) -> impl LogReader {
        self.reader()
    }

    /// A reader for a few reads that is cheap to create and to use. It cannot be renewed, and a thread has at most one.
    fn lent_reader(&self) -> Option<impl LogReader> {
        Some(self.reader())
    }

    /// The write order of the entry at `address`. Returns `None` if its segment was removed or its frame is
    /// unreadable. Scans a few kilobytes of the log.
    fn rank(&self, address: Address) -> Option<Rank>;
}

/// A reader of the log that holds on to the segments, so that most reads are cheap.
///
/// Its entries stay readable while it exists, even if their segment is removed. It may miss entries that were
/// written or moved after its creation.
pub(crate) trait LogReader: Debug {
    /// The entry at an address, if it is a tombstone or a contiguous value of a user key. After `None`,
    /// the caller must use [`Entries::show`].
    fn plain(&self, address: Address) -> Option<Entry<'_>>;

    /// The version at an address, if it is a common entry of `name`. After `None`, the caller must use
    /// [`Self::plain`].
    fn previous(&self, address: Address, name: &IndexKey<'_>) -> Option<PreviousVersion> {
        PreviousVersion::of_plain(self, address, *name)
    }

    /// An upper bound on the commit position of an entry, without reading the entry. It is exact in a log
    /// segment. In a compacted segment, it is the last commit of that segment. Returns `None` if this reader
    /// lacks the segment.
    fn latest_position(&self, address: Address) -> Option<CommitPosition>;

    /// Call this just before reading an entry. Prefetches the cache lines after its first, so that the cache
    /// misses overlap.
    fn reach(&self, address: Address);

    /// The key revision of an entry that does not record one. Returns `None` if this reader lacks its
    /// segment. Scans at most a few kilobytes of the log.
    fn revision(&self, address: Address) -> Option<KeyRevision>;

    /// May prefetch an entry that will be read soon.
    fn fetch(&mut self, address: Address);

    /// May prefetch an entry whose key will be read soon, but not its value.
    fn fetch_key(&mut self, address: Address) {
        self.fetch(address);
    }

    /// Whether the reader is certain to see all entries that were written or moved since its creation.
    fn is_current(&self) -> bool;

    /// Updates the reader to the current segments.
    fn renew(&mut self);
}
