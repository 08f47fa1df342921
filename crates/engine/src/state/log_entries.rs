//! Lets the index read entries from the segments, by implementing its trait [`Entries`].
//!
//! A read looks up the segment of an address in the segment table, decodes the header of the entry in the
//! memory map, and verifies its key. There are two decoders:
//!
//! - Nearly every entry is plain: a tombstone or a value in one piece, under a user's key. The `plain_*`
//!   functions decode those on an inlined fast path, and return `None` for all others.
//! - `any_header` and `entry_of` decode an entry of any kind.
//!
//! A *prefetch* asks for the bytes of an entry before they are read, and changes no result. The prefetches
//! differ in when the caller reads, and how much:
//!
//! | function | the caller reads | hints at a read from the disk |
//! | --- | --- | --- |
//! | `reach_entry`, `reach_in` | the whole entry, at once | no |
//! | `fetch_in` | a row of a range, soon | yes |
//! | `PinnedReader::fetch_key` | a key, soon | yes |
//!
//! The file has `LogEntries` first, then its two readers, then the prefetches, and last the decoders.
//!
//! Invariant: an entry whose key fails verification is reported as damaged, never as another key.

mod previous;

use std::cell::OnceCell;
use std::sync::Arc;

use arc_swap::Guard;

use self::previous::logged_version;
use crate::env::{Scratch, enrol_for_loans, ignores_hint};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, KeyRevision, Layout, Place, Plain};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::space::Space;
use crate::index::{
    CommitPosition, Entries, Entry, IndexKey, KeyBuffer, LogReader, PreviousVersion, Rank, ScannedEntry,
    VersionKind,
};
use crate::likely::likely_some;
use crate::log::frame_lookup::{EnclosingFrame, frame_of, implied_revision};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::log::payload::MappedValue;
use crate::log::segment::Segment;
use crate::log::segment_table::{HeldTable, SegmentTable, Table};
use crate::numbers::Sequence;

/// The log as the indexes read it.
#[derive(Clone, Debug)]
pub(crate) struct LogEntries {
    pub(crate) segments: Arc<SegmentTable>,
    /// The alignment of the store, in bytes, which the layout of an entry depends on.
    pub(crate) alignment: u64,
    /// Holds the long arrays of the index.
    scratch: Scratch,
}

impl LogEntries {
    pub(crate) fn new(segments: Arc<SegmentTable>, alignment: u64, scratch: Scratch) -> Self {
        Self { segments, alignment, scratch }
    }

    /// Verifies the frames of a segment up to the offset `end`, and calls `visit` with each of their entries.
    /// Fails at a damaged frame, with `damage_text` as the reason. Values are not verified.
    pub(crate) fn scan(
        &self,
        segment: &Segment,
        end: u64,
        damage_text: &str,
        visit: &mut dyn FnMut(Space, &[u8], ScannedEntry),
    ) -> Result<()> {
        let map = segment.map()?;
        let io_error = |e| Error::io("read", &segment.path, &e);
        map.fetch(0, end);
        let mut frames = FrameReader::up_to(segment, &map, self.alignment, end);
        let mut offset = segment_header::LENGTH;
        while offset < end {
            let status = frames.verify(offset, VerifyDepth::Keys).map_err(io_error)?;
            let (FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _)) = status else {
                return Err(Error::damaged(&segment.path, offset, damage_text));
            };
            let mut position_in_frame = 0;
            let visited = frames.entries(offset, &header, &mut |entry_header, layout| {
                let mut key_buffer = KeyBuffer::default();
                let (space, key) = IndexKey::encode(entry_header.subject, &mut key_buffer);
                // An entry that compaction has moved records its original commit and position.
                let (sequence, ordinal) = match entry_header.moved {
                    Some(moved) => (moved.sequence, moved.ordinal),
                    None => (header.rank_of(entry_header.subject), position_in_frame),
                };
                position_in_frame += 1;
                let address = segment.address(layout.start);
                let bytes = entry_header.disk_bytes(layout);
                let size = entry_of(segment, (space, key), entry_header, layout).size();
                let kind = VersionKind::of(entry_header);
                visit(space, key, ScannedEntry { address, sequence, ordinal, bytes, size, kind });
            });
            visited.map_err(io_error)?;
            offset += header.frame_length();
        }
        Ok(())
    }

    /// Returns a function that finds the rank of an entry. The function returns `None` if the entry or its
    /// frame is unreadable. It remembers the last frame, so for ascending addresses it walks each frame only
    /// once.
    ///
    /// A system entry has the number of its frame in place of a commit, because its frame may be no commit.
    pub(crate) fn ranker(&self) -> impl FnMut(Address) -> Option<Rank> {
        let mut last_frame: Option<(Arc<Segment>, EnclosingFrame)> = None;
        move |address| {
            let segment = Arc::clone(self.segments.now().in_slot(address.segment_slot())?);
            let offset = address.offset();
            let (entry_header, _) = any_header(&segment, address, self.alignment)?;
            if let Some(moved) = entry_header.moved {
                return Some((moved.sequence, moved.ordinal));
            }
            let is_in_last_frame = last_frame.as_ref().is_some_and(|(last_segment, frame)| {
                Arc::ptr_eq(last_segment, &segment) && frame.ordinal(offset).is_some()
            });
            if !is_in_last_frame {
                let Ok(Some(frame)) = frame_of(&segment, self.alignment, offset) else { return None };
                last_frame = Some((Arc::clone(&segment), frame));
            }
            let (_, frame) = last_frame.as_ref()?;
            Some((frame.header.rank_of(entry_header.subject), frame.ordinal(offset)?))
        }
    }
}

impl Entries for LogEntries {
    #[inline]
    fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        let table = self.segments.now();
        let segment = table.in_slot(address.segment_slot())?;
        segment.before_read(address.offset());
        Some(with_entry_in(segment, address, self.alignment, read))
    }

    fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    fn reader(&self) -> impl LogReader {
        PinnedReader { cached: self.segments.for_reads(), alignment: self.alignment }
    }

    #[cfg_attr(optimized, inline(always))]
    fn lent_reader(&self) -> Option<impl LogReader> {
        let Some(loan) = self.segments.lend() else {
            std::hint::cold_path();
            enrol_for_loans();
            return None;
        };
        Some(PinnedReader { cached: loan, alignment: self.alignment })
    }

    #[inline]
    fn one_shot_reader(&self) -> impl LogReader {
        OneShotReader { segments: &self.segments, table: OnceCell::new(), alignment: self.alignment }
    }

    fn rank(&self, address: Address) -> Option<Rank> {
        self.ranker()(address)
    }
}

/// A reader for a series of reads. It keeps the same segment table until it is renewed.
#[derive(Debug)]
struct PinnedReader<T> {
    cached: T,
    alignment: u64,
}

impl<T: HeldTable> LogReader for PinnedReader<T> {
    #[cfg_attr(optimized, inline(always))]
    fn plain(&self, address: Address) -> Option<Entry<'_>> {
        plain_in(self.cached.table(), address, self.alignment)
    }

    #[cfg_attr(optimized, inline(always))]
    fn previous(&self, address: Address, name: &IndexKey<'_>) -> Option<PreviousVersion> {
        let previous = likely_some!(logged_version(self.cached.table(), address, name, self.alignment));
        let decoded = || PreviousVersion::of_plain(self, address, *name);
        debug_assert!(decoded().is_none_or(|decoded| decoded == previous), "both decoders agree");
        Some(previous)
    }

    #[inline]
    fn latest_position(&self, address: Address) -> Option<CommitPosition> {
        latest_position_in(self.cached.table(), address)
    }

    #[cfg_attr(optimized, inline(always))]
    fn reach(&self, address: Address) {
        reach_in(self.cached.table(), address);
    }

    #[cfg_attr(optimized, inline(always))]
    fn fetch(&mut self, address: Address) {
        fetch_in(self.cached.table(), address);
    }

    #[cfg_attr(optimized, inline(always))]
    fn fetch_key(&mut self, address: Address) {
        if let Some(segment) = self.cached.table().in_slot(address.segment_slot())
            && let Some(map) = segment.kept_map()
        {
            read_ahead(segment, address);
            map.prefetch::<1>(address.offset());
            map.prefetch::<1>(address.offset() + SHORT_HEADER_BYTES - 1);
            segment.frame_revisions.prefetch(address.offset());
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn revision(&self, address: Address) -> Option<KeyRevision> {
        revision_in(self.cached.table(), address)
    }

    #[inline]
    fn is_current(&self) -> bool {
        self.cached.is_current()
    }

    #[cold]
    fn renew(&mut self) {
        self.cached.renew();
    }
}

/// A short-lived reader that fetches the segment table only when it needs an entry.
#[derive(Debug)]
struct OneShotReader<'t> {
    segments: &'t SegmentTable,
    table: OnceCell<Guard<Arc<Table>>>,
    alignment: u64,
}

impl OneShotReader<'_> {
    #[cfg_attr(optimized, inline(always))]
    fn table(&self) -> &Table {
        // `OnceCell::get_or_init` treats the initialisation as cold and does not inline it. A short-lived
        // reader initialises the cell at nearly every use.
        if self.table.get().is_none() {
            self.table.set(self.segments.now()).ok();
        }
        self.table.get().expect("it was just set")
    }
}

impl LogReader for OneShotReader<'_> {
    #[cfg_attr(optimized, inline(always))]
    fn plain(&self, address: Address) -> Option<Entry<'_>> {
        plain_in(self.table(), address, self.alignment)
    }

    #[cfg_attr(optimized, inline(always))]
    fn reach(&self, address: Address) {
        reach_in(self.table(), address);
    }

    #[inline]
    fn latest_position(&self, address: Address) -> Option<CommitPosition> {
        latest_position_in(self.table(), address)
    }

    fn fetch(&mut self, address: Address) {
        reach_in(self.table(), address);
    }

    fn revision(&self, address: Address) -> Option<KeyRevision> {
        revision_in(self.table(), address)
    }

    fn is_current(&self) -> bool {
        self.table.get().is_none_or(|table| Arc::ptr_eq(table, &self.segments.now()))
    }

    fn renew(&mut self) {
        self.table.take();
    }
}

/// The entry at an address, if it is plain and the table has its segment.
#[cfg_attr(optimized, inline(always))]
fn plain_in(table: &Table, address: Address, alignment: u64) -> Option<Entry<'_>> {
    plain_entry(likely_some!(table.in_slot(address.segment_slot())), address.offset(), alignment)
}

/// The position of an entry in the log, or the last commit of its segment if compaction has moved it. Does
/// not read the entry.
#[inline]
fn latest_position_in(table: &Table, address: Address) -> Option<CommitPosition> {
    let segment = table.in_slot(address.segment_slot())?;
    Some(match segment.kind {
        SegmentKind::Log => CommitPosition::Offset(segment.log_offset(address.offset())),
        _ => CommitPosition::Sequence(Sequence(segment.last_sequence())),
    })
}

/// The key revision of an entry that does not record one. A key revision says which version of its key an
/// entry is.
#[cfg_attr(optimized, inline(always))]
fn revision_in(table: &Table, address: Address) -> Option<KeyRevision> {
    Some(implied_revision(table.in_slot(address.segment_slot())?, address.offset()))
}

/// Cache lines to prefetch per entry: enough for all of a short entry, wherever it begins in its first line.
const LINES_AHEAD: usize = 3;
/// Cache lines to prefetch per row of a range, whose key may have several parts. Its first read verifies the
/// whole value.
const ROW_LINES_AHEAD: usize = 4;
/// The header and the key of a typical entry end within this many bytes, in its first or second cache line.
pub(crate) const SHORT_HEADER_BYTES: u64 = 48;

/// Calls `reach_entry` for an address, if the table has its segment.
#[cfg_attr(optimized, inline(always))]
fn reach_in(table: &Table, address: Address) {
    if let Some(segment) = table.in_slot(address.segment_slot()) {
        reach_entry(segment, address.offset());
    }
}

/// Prefetches the entry at `offset`, and the word that says whether its value is verified. The caller is
/// about to read both, so their cache misses overlap.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn reach_entry(segment: &Segment, offset: u64) {
    if let Some(map) = segment.kept_map() {
        map.prefetch::<LINES_AHEAD>(offset);
        segment.verified_values().prefetch(offset);
    }
}

/// Prefetches a row that a range will read soon. Unlike `reach_entry`, it also hints at a read from the disk.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn fetch_in(table: &Table, address: Address) {
    let Some(segment) = table.in_slot(address.segment_slot()) else { return };
    let Some(map) = segment.kept_map() else { return };
    read_ahead(segment, address);
    map.prefetch::<ROW_LINES_AHEAD>(address.offset());
    segment.verified_values().prefetch(address.offset());
}

/// Hints at a read from the disk.
#[cfg_attr(optimized, inline(always))]
fn read_ahead(segment: &Segment, address: Address) {
    #[cold]
    #[inline(never)]
    fn hint(segment: &Segment, address: Address) {
        if let Some(map) = segment.kept_map() {
            map.read_ahead(address.offset(), address.segment_slot(), || {
                segment.before_cold_read(address.offset())
            });
        }
    }
    if !ignores_hint() {
        hint(segment, address);
    }
}

/// Calls `read` with the entry at an address of this segment.
#[inline]
fn with_entry_in<R>(
    segment: &Segment,
    address: Address,
    alignment: u64,
    read: impl FnOnce(&Entry<'_>) -> R,
) -> R {
    if let Some(entry) = plain_entry(segment, address.offset(), alignment) {
        return read(&entry);
    }
    // The slow path takes a `dyn FnMut`, so the `FnOnce` and its result pass through options.
    let mut read = Some(read);
    let mut answer = None;
    with_any_entry(segment, address, alignment, &mut |entry| answer = read.take().map(|read| read(entry)));
    answer.expect("even a damaged entry is passed to the reader")
}

/// The header of the entry at `offset`, and the place of its value. Returns `None` unless the entry is
/// [plain](Plain) and its key passes verification.
///
/// `plain_parts` builds an `Entry` from this result, and `plain_entry` adds the key revision. A caller takes
/// the first of the three that gives it enough.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn plain_header(
    segment: &Segment,
    offset: u64,
    alignment: u64,
) -> Option<(Plain, MappedValue<'_>)> {
    let map = likely_some!(segment.kept_map());
    // This call must come before the header is read, because it reports a first read to the preload, which
    // loads parts of the segment ahead of their use.
    let verified_end = segment.verified_end(offset);
    let plain = likely_some!(Plain::decode(|at, length| map.slice(at, length), offset, alignment));
    let key_end = plain.key + plain.key_length;
    if !segment.verify_header(offset..key_end, verified_end, alignment) {
        std::hint::cold_path();

        return None;
    }
    let Plain { payload: start, payload_length: length, checksum, .. } = plain;
    let is_compressed = plain.is_compressed();
    Some((plain, MappedValue { segment, map, start, length, checksum, entry_start: offset, is_compressed }))
}

/// The header and the entry at `offset`, if the entry is [plain](Plain). The entry lacks its key revision.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn plain_parts(segment: &Segment, offset: u64, alignment: u64) -> Option<(Plain, Entry<'_>)> {
    let (plain, value) = likely_some!(plain_header(segment, offset, alignment));
    let MappedValue { map, length, .. } = value;
    let deadline = plain.deadline;
    let entry = Entry {
        space: if plain.is_named() { Space::Named } else { Space::Keys },
        key: likely_some!(map.slice(plain.key, plain.key_length)),
        kind: if plain.is_tombstone() { VersionKind::Tombstone } else { VersionKind::Value { deadline } },
        bytes: plain.end() - offset,
        stored_length: length,
        commit_position: match plain.sequence {
            Some(sequence) => CommitPosition::Sequence(sequence),
            None => CommitPosition::Offset(segment.log_offset(offset)),
        },
        revision: None,
        value: (!plain.is_tombstone()).then_some(value),
        is_damaged: false,
    };
    Some((plain, entry))
}

/// The entry at `offset` with its key revision, if the entry is [plain](Plain).
#[cfg_attr(optimized, inline(always))]
pub(crate) fn plain_entry(segment: &Segment, offset: u64, alignment: u64) -> Option<Entry<'_>> {
    let (plain, entry) = likely_some!(plain_parts(segment, offset, alignment));
    let revision = likely_some!(plain.key_revision(|at, length| segment.kept_map()?.slice(at, length)));
    Some(Entry { revision, ..entry })
}

/// The header of an entry of any kind, and the offsets of its parts. Returns `None` if the segment is not
/// mapped or the entry is damaged.
pub(crate) fn any_header(
    segment: &Segment,
    address: Address,
    alignment: u64,
) -> Option<(EntryHeader<'_>, Layout)> {
    let offset = address.offset();
    let map = segment.kept_map()?;
    if !segment.verify_key(offset, alignment) {
        return None;
    }
    segment.header_at(map, offset, alignment)
}

/// The slow path of `with_entry_in`. If the entry is unreadable, `read` gets a placeholder that is marked as
/// damaged.
#[cold]
fn with_any_entry(segment: &Segment, address: Address, alignment: u64, read: &mut dyn FnMut(&Entry<'_>)) {
    let Some((entry_header, layout)) = any_header(segment, address, alignment) else {
        return read(&Entry {
            space: Space::Keys,
            key: b"",
            kind: VersionKind::Value { deadline: None },
            bytes: 0,
            stored_length: 0,
            commit_position: CommitPosition::Sequence(Sequence(0)),
            revision: None,
            value: None,
            is_damaged: true,
        });
    };
    let mut key_buffer = KeyBuffer::default();
    read(&entry_of(segment, IndexKey::encode(entry_header.subject, &mut key_buffer), &entry_header, &layout));
}

/// The entry of any kind at an address of this segment. For a damaged entry this returns `None`, where
/// `with_entry_in` passes a placeholder.
#[inline(never)]
pub(crate) fn readable_entry<'a>(
    segment: &'a Segment,
    address: Address,
    alignment: u64,
    key_buffer: &'a mut KeyBuffer,
) -> Option<Entry<'a>> {
    let (entry_header, layout) = any_header(segment, address, alignment)?;
    Some(entry_of(segment, IndexKey::encode(entry_header.subject, key_buffer), &entry_header, &layout))
}

/// Builds the entry for the index from a decoded header. `space` and `key` are its key as the index has it.
pub(crate) fn entry_of<'a>(
    segment: &'a Segment,
    (space, key): (Space, &'a [u8]),
    entry_header: &EntryHeader<'_>,
    layout: &Layout,
) -> Entry<'a> {
    let commit_position = match entry_header.moved {
        Some(moved) => CommitPosition::Sequence(moved.sequence),
        None => CommitPosition::Offset(segment.log_offset(layout.start)),
    };
    // The entry carries its value only if the value lies in one piece in this segment.
    let value = match (entry_header.place, segment.kept_map()) {
        (Place::Inline { length, checksum } | Place::Compressed { length, checksum }, Some(map))
            if layout.table.is_none() =>
        {
            Some(MappedValue {
                segment,
                map,
                start: layout.payload,
                length,
                checksum,
                entry_start: layout.start,
                is_compressed: matches!(entry_header.place, Place::Compressed { .. }),
            })
        }
        _ => None,
    };
    let kind = VersionKind::of(entry_header);
    let bytes = entry_header.disk_bytes(layout);
    let revision = entry_header.revision;
    let stored_length = match entry_header.place {
        Place::None => 0,
        Place::Linked(place) => place.length.into(),
        Place::Inline { length, .. } | Place::Compressed { length, .. } | Place::External { length, .. } => {
            length
        }
    };
    Entry { space, key, kind, bytes, stored_length, commit_position, revision, value, is_damaged: false }
}
