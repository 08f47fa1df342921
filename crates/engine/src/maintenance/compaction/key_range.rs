//! Reads the entries of one range of keys for a full compaction.
//!
//! Entries lie in commit order, so reading them in key order mostly waits for memory. Several threads therefore
//! read neighbouring ranges into buffers, and the compaction writes one buffer after the other.
//!
//! Invariant: a buffer holds only verified values. It leaves long values, tombstones and damage to
//! `Maintenance::copy_entry`, so reading it cannot fail.

use super::copy::{EntryCopy, short_copy};
use super::source::Sources;
use crate::format::entry::{EntryHead, Subject};
use crate::format::keyspace::Bounds;
use crate::format::space::Space;
use crate::index::{VersionsPage, View};
use crate::state::store_state::StoreState;

/// The number of keys to fetch from the index at a time. Their entries stay in the cache until they are copied.
const PAGE_KEYS: usize = if cfg!(test) { 3 } else { 128 };
/// A buffer takes no further page after entries of this many bytes.
const BUFFER_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 512 << 10 };

/// A range of keys, with a buffer of its next versions.
#[derive(Debug, Default)]
pub(super) struct KeyRange {
    pub(super) page: VersionsPage,
    /// For each version of the page, its head without the subject, and the length of its value in `values`.
    heads: Vec<Option<(EntryHead<'static>, usize)>>,
    values: Vec<u8>,
}

impl KeyRange {
    /// Goes to the start of another range. The buffer must be empty.
    pub(super) fn seek(&mut self, range: Bounds) {
        debug_assert!(self.heads.is_empty(), "the last range was written");
        self.page.seek(range);
    }

    /// Fills the buffer if it is empty. Returns `false` at the end of the range.
    pub(super) fn fill(
        &mut self,
        state: &StoreState,
        space: Space,
        inputs: &Sources,
        oldest_snapshot: View,
    ) -> bool {
        let Self { page, heads, values } = self;
        let (is_empty, mut bytes, mut keys) = (heads.is_empty(), 0, 0);
        while is_empty
            && bytes < BUFFER_BYTES
            && state.index.next_versions(space, page, PAGE_KEYS, oldest_snapshot)
        {
            inputs.load_provenance(page.versions()[heads.len()..].iter().map(|version| version.address));
            for (key, versions) in page.keys().skip(keys) {
                keys += 1;
                heads.extend(versions.iter().map(|version| {
                    bytes += version.bytes + size_of::<EntryHead<'_>>() as u64;
                    // A single key may have any number of versions.
                    let source = inputs.of(version.address).filter(|_| bytes < 2 * BUFFER_BYTES)?;
                    let (head, value) = short_copy(source, version.address)?;
                    let EntryHead { subject, place, deadline, moved, revision } = head;
                    (version.is_readable() && subject == space.subject(key)).then(|| {
                        values.extend_from_slice(value);
                        (
                            EntryHead { subject: Subject::Key(b""), place, deadline, moved, revision },
                            value.len(),
                        )
                    })
                }));
            }
        }
        !heads.is_empty()
    }

    /// Returns a function that takes the subject of each version in turn, and gives its copy if the buffer has one.
    pub(super) fn copies<'r>(&'r self) -> impl FnMut(Subject<'r>) -> Option<EntryCopy<'r>> {
        let (mut heads, mut values) = (self.heads.iter(), &self.values[..]);
        move |subject| {
            let (head, length): (EntryHead<'r>, usize) = (*heads.next()?)?;
            Some(EntryCopy::Short(EntryHead { subject, ..head }, values.split_off(..length)?))
        }
    }

    /// Empties the buffer.
    pub(super) fn clear(&mut self) {
        self.page.clear();
        self.heads.clear();
        self.values.clear();
    }
}
