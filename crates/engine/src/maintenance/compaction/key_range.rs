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
use crate::index::{Version, VersionsPage, View};
use crate::state::store_state::StoreState;

/// The number of keys to fetch from the index at a time. Their entries stay in the cache until they are copied.
const PAGE_KEYS: usize = if cfg!(test) { 3 } else { 128 };
/// A buffer takes no further page after entries of this many bytes.
const BUFFER_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 512 << 10 };

/// A range of keys, with a buffer of its next versions.
#[derive(Debug, Default)]
pub(super) struct KeyRange {
    pub(super) page: VersionsPage,
    /// One element for each version of the page; `None` if the buffer has no copy of that version.
    heads: Vec<Option<BufferedHead>>,
    /// The values of the copied versions, end to end.
    values: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct BufferedHead {
    /// Its subject is empty, because the page has the key.
    head: EntryHead<'static>,
    value_bytes: usize,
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
        if !heads.is_empty() {
            return true;
        }
        let mut bytes = 0;
        let mut keys_done = 0;
        while bytes < BUFFER_BYTES && state.index.next_versions(space, page, PAGE_KEYS, oldest_snapshot) {
            inputs.load_provenance(page.versions()[heads.len()..].iter().map(|version| version.address));
            for (key, versions) in page.keys().skip(keys_done) {
                keys_done += 1;
                heads.reserve(versions.len());
                for version in versions {
                    bytes += version.bytes + size_of::<EntryHead<'_>>() as u64;
                    // A single key may have any number of versions.
                    let fits = bytes < 2 * BUFFER_BYTES;
                    heads.push(if fits {
                        buffer_copy(inputs, version, space.subject(key), values)
                    } else {
                        None
                    });
                }
            }
        }
        !heads.is_empty()
    }

    /// Returns a function that takes the subject of each version in turn, and gives its copy if the buffer has one.
    pub(super) fn copies<'r>(&'r self) -> impl FnMut(Subject<'r>) -> Option<EntryCopy<'r>> {
        let mut heads = self.heads.iter();
        let mut values = &self.values[..];
        move |subject| {
            let BufferedHead { head, value_bytes } = (*heads.next()?)?;
            Some(EntryCopy::Short(EntryHead { subject, ..head }, values.split_off(..value_bytes)?))
        }
    }

    /// Empties the buffer.
    pub(super) fn clear(&mut self) {
        self.page.clear();
        self.heads.clear();
        self.values.clear();
    }
}

/// Appends the value of a version to `values`, and returns its head. Returns `None` unless the version is a short,
/// intact entry of `subject` in the inputs.
#[inline]
fn buffer_copy(
    inputs: &Sources,
    version: &Version,
    subject: Subject<'_>,
    values: &mut Vec<u8>,
) -> Option<BufferedHead> {
    let (head, value) = short_copy(inputs.of(version.address)?, version.address)?;
    if !version.is_readable() || head.subject != subject {
        return None;
    }
    values.extend_from_slice(value);
    let EntryHead { place, deadline, moved, revision, .. } = head;
    let head = EntryHead { subject: Subject::Key(b""), place, deadline, moved, revision };
    Some(BufferedHead { head, value_bytes: value.len() })
}
