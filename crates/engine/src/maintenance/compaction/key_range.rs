//! Reads the entries of one range of keys into a buffer, for a full compaction.
//!
//! Entries lie in commit order, so reading them in key order mostly waits for memory. Several threads
//! therefore read neighbouring ranges into buffers, and the compaction writes one buffer after the other.
//!
//! The compaction calls `KeyRange::seek` once for a range, and then repeats three steps until the range
//! ends:
//!
//! 1. `KeyRange::fill` takes the next keys and their versions from the index. It copies the value and the
//!    header of each version.
//! 2. `KeyRange::copies` hands these copies out in the same order.
//! 3. `KeyRange::clear` empties the buffer.
//!
//! Invariant: a buffer holds only verified values. It leaves long values, tombstones and damage to
//! `Maintenance::copy_entry`, so filling it cannot fail.

use super::copy::{EntryCopy, short_copy};
use super::source::Sources;
use crate::format::entry::{EntryHeader, Subject};
use crate::format::keyspace::Bounds;
use crate::format::space::Space;
use crate::index::{Version, VersionsPage, View};
use crate::state::store_state::StoreState;

/// The number of keys to fetch from the index at a time. Their entries stay in the cache until they are
/// copied.
const PAGE_KEYS: usize = if cfg!(test) { 3 } else { 128 };
/// A buffer fetches no further keys once its entries have this many bytes.
const BUFFER_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 512 << 10 };

/// A range of keys, with a buffer of its next versions.
#[derive(Debug, Default)]
pub(super) struct KeyRange {
    /// The buffered keys with the addresses of their versions, and the position in the range.
    pub(super) page: VersionsPage,
    /// One element for each version of the page; `None` if the buffer has no copy of that version.
    headers: Vec<Option<BufferedHeader>>,
    /// The values of the copied versions, end to end.
    values: Vec<u8>,
}

/// The header of a copied version, and the length of its value in `KeyRange::values`.
#[derive(Clone, Copy, Debug)]
struct BufferedHeader {
    /// The key in this header, its `subject`, is empty, because the page has the key.
    header: EntryHeader<'static>,
    value_bytes: usize,
}

impl KeyRange {
    /// Goes to the start of another range. The buffer must be empty.
    pub(super) fn seek(&mut self, range: Bounds) {
        debug_assert!(self.headers.is_empty(), "the last range was written");
        self.page.seek(range);
    }

    /// Fills the buffer if it is empty, with the versions that `oldest_snapshot` or a later view needs.
    /// Returns whether the buffer has any version; `false` means that the range has ended.
    pub(super) fn fill(
        &mut self,
        state: &StoreState,
        space: Space,
        inputs: &Sources,
        oldest_snapshot: View,
    ) -> bool {
        let Self { page, headers, values } = self;
        if !headers.is_empty() {
            return true;
        }
        let mut bytes = 0;
        let mut keys_done = 0;
        while bytes < BUFFER_BYTES {
            // This call appends to the page, so the keys of the earlier turns must be skipped below.
            let has_new_keys = state.index.next_versions(space, page, PAGE_KEYS, oldest_snapshot);
            if !has_new_keys {
                break;
            }
            // Prefetch the tables that give the commits of the new versions.
            let new_versions = &page.versions()[headers.len()..];
            inputs.load_provenance(new_versions.iter().map(|version| version.address));
            for (key, versions) in page.keys().skip(keys_done) {
                keys_done += 1;
                headers.reserve(versions.len());
                for version in versions {
                    bytes += version.bytes + size_of::<EntryHeader<'_>>() as u64;
                    // A single key may have any number of versions, so the buffer needs a hard limit too.
                    let fits = bytes < 2 * BUFFER_BYTES;
                    let header =
                        if fits { buffer_copy(inputs, version, space.subject(key), values) } else { None };
                    headers.push(header);
                }
            }
        }
        !headers.is_empty()
    }

    /// Returns a function to call once for each version of the page, in order, with the key of that version.
    /// The function gives the copy of the version, or `None` if the buffer has no copy of it.
    pub(super) fn copies<'r>(&'r self) -> impl FnMut(Subject<'r>) -> Option<EntryCopy<'r>> {
        let mut headers = self.headers.iter();
        let mut values = &self.values[..];
        move |subject| {
            let Some(&Some(BufferedHeader { header, value_bytes })) = headers.next() else { return None };
            let value = values.split_off(..value_bytes)?;
            Some(EntryCopy::Short(EntryHeader { subject, ..header }, value))
        }
    }

    /// Empties the buffer, and keeps the position in the range.
    pub(super) fn clear(&mut self) {
        self.page.clear();
        self.headers.clear();
        self.values.clear();
    }
}

/// Appends the value of a version to `values`, and returns its header. Returns `None` unless the version is a
/// short, intact entry of `subject` in the inputs.
#[inline]
fn buffer_copy(
    inputs: &Sources,
    version: &Version,
    subject: Subject<'_>,
    values: &mut Vec<u8>,
) -> Option<BufferedHeader> {
    let source = inputs.of(version.address)?;
    let (header, value) = short_copy(source, version.address)?;
    if !version.is_readable() || header.subject != subject {
        return None;
    }
    values.extend_from_slice(value);
    // Without its key, the header no longer borrows from the segment.
    let EntryHeader { place, deadline, moved, revision, .. } = header;
    let keyless_header = EntryHeader { subject: Subject::Key(b""), place, deadline, moved, revision };
    Some(BufferedHeader { header: keyless_header, value_bytes: value.len() })
}
