//! The interface through which the index reads the log.
//!
//! Invariant: the entry at an address never changes while its segment exists. Compaction removes a segment
//! only after it has moved every needed entry and updated the index. So an address without an entry is stale,
//! and the caller must repeat the lookup. If the lookup returns the same address, no view needs the entry.

use std::fmt::Debug;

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
    pub(crate) space: Space,
    /// The key. For a hash-only entry, the hash as 8 big-endian bytes.
    pub(crate) key: &'a [u8],
    pub(crate) kind: VersionKind,
    /// The size on disk of the whole entry.
    pub(crate) bytes: u64,
    /// The length of its value as it is stored, wherever that is.
    pub(crate) stored_length: u64,
    pub(crate) commit_position: CommitPosition,
    /// The key revision, if the entry records it.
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

    /// The [size of the entry under a bound](super::entry_size).
    #[inline]
    pub(crate) fn size(&self) -> u64 {
        let expanded = self.value.filter(|value| value.is_compressed).and_then(|value| value.length_hint());
        super::size_in(self.space, self.key, expanded.unwrap_or(self.stored_length))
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

    /// The allocator of large arrays.
    fn scratch(&self) -> &Scratch {
        Scratch::unbounded()
    }

    /// A reader for many reads in a row. Each read is as cheap as possible.
    fn reader(&self) -> impl LogReader;

    /// A reader for a single read. Creating it is as cheap as possible.
    fn one_shot_reader(&self) -> impl LogReader {
        self.reader()
    }

    /// The rank of the entry at `address`. Returns `None` if its segment was removed or its frame is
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

    /// The commit position of an entry in a log segment, or else the last commit of its compacted segment. Does not
    /// read the entry. Returns `None` if this reader lacks the segment.
    fn latest_position(&self, address: Address) -> Option<CommitPosition>;

    /// Prefetches the memory that an immediate read of this entry needs besides its first cache line, so that
    /// the cache misses overlap.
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
