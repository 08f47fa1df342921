//! Writes the output of a compaction: new segments with the copied entries, in key order.
//!
//! 1. The compaction calls `Output::add` for each entry, in key order. That call gives the entry its final
//!    form, for example by compressing its value, and appends it to the pending entries in memory.
//! 2. When the pending entries reach `FRAME_BYTES`, they are written as one frame. Each entry then has its
//!    new position, which goes into the list `moved` together with its old address.
//! 3. When a segment is full, it is sealed: truncated to its contents, and synced. `files` begins and seals
//!    the segments.
//! 4. [`Output::finish`] writes the last frame, and seals the last segment.
//!
//! The *swap* then replaces the inputs by these segments, and updates the index from `moved`. After a
//! failure, the compaction calls `Output::discard` instead.
//!
//! Two functions can end a full segment. `make_space_for_frame` does so when a finished frame does not fit.
//! That is too late for an output with compression dictionaries, where each segment may have its own: the
//! values in the frame are compressed already. So `prepare_segment` then looks ahead before each entry, ends
//! the segment with `finish`, and chooses the next dictionary. If a frame still does not fit, its new segment
//! gets the same dictionary as the previous one.
//!
//! Invariant: after [`Output::finish`], every segment is sealed and durable. The catalog lists none of them
//! before the swap, so the next open removes the output of an interrupted compaction.

mod files;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::copy::EntryCopy;
use super::dictionaries::{Dictionaries, SEGMENT_BYTES_MIN, compress};
use super::short_streams;
use crate::compression::{Compression, DICTIONARY_LENGTHS, Encoder};
use crate::env::SpillVec;
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::catalog::SegmentDescription;
use crate::format::entry::{EntryHeader, Place, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::{UNIT, dictionary, frame, names, segment_header};
use crate::log::aligned_writer::AlignedWriter;
use crate::log::checkpoint::page_sums::PageSums;
use crate::log::create::{NewSegment, discard};
use crate::log::feature_flags::Feature;
use crate::log::frame_entry::FrameEntry;
use crate::log::frame_writer::{Buffers, EntryPosition, FrameWriter};
use crate::log::segment::Segment;
use crate::log::writer::{LogContext, WriteFailure};
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence};
use crate::planted::{NewerBug, planted};
use crate::read::system_entries::is_unlisted;
use crate::write::committer::Committer;

/// A frame is written once its entries have this many bytes.
const FRAME_BYTES: u64 = 48 << 10;

/// The old and the new address of a copied entry. It takes only 16 bytes, because a compaction can move very
/// many.
#[derive(Clone, Copy, Debug, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
pub(super) struct MovedEntry {
    /// The old address.
    from: u64,
    /// The position of the new segment in `Output::segments`.
    segment: u32,
    /// The offset in that segment, in units of [`UNIT`] bytes. The highest bit is [`TOMBSTONE_BIT`].
    start: u32,
}

/// The reason for which an entry is copied, and its old address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The index refers to the entry at this address.
    Indexed(Address),
    /// The index does not need the entry at this address. A tombstone replaces it, to hide older entries.
    Tombstone(Address),
    /// A tombstone that hides older entries, and that has no old address to update in the index.
    Untracked,
}

/// Flags an entry with the origin [`Origin::Tombstone`].
const TOMBSTONE_BIT: u32 = 1 << 31;

impl MovedEntry {
    /// The old address.
    pub(super) fn from(self) -> Address {
        Address::new(self.from)
    }

    /// Whether the entry has the origin [`Origin::Tombstone`].
    pub(super) fn as_tombstone(self) -> bool {
        self.start & TOMBSTONE_BIT != 0
    }

    /// The new address. The segments of the output must be in the segment table.
    pub(super) fn to(self, output: &Output<'_>) -> Address {
        let (segment, offset) = self.new_position(output);
        segment.address(offset)
    }

    /// The new segment, and the offset in it.
    pub(super) fn new_position<'a>(self, output: &'a Output<'_>) -> (&'a Arc<Segment>, u64) {
        let (_, segment) = &output.segments[usize::try_from(self.segment).expect("it was counted in memory")];
        (segment, u64::from(self.start & !TOMBSTONE_BIT) * UNIT)
    }
}

/// The segments that a compaction writes.
#[derive(Debug)]
pub(super) struct Output<'a> {
    committer: &'a Committer,
    context: &'a LogContext,
    /// The epoch of the log, which each frame header records.
    epoch: u32,
    /// The log offset that the next segment records as its beginning.
    base: LogOffset,
    /// Whether the output may use the disk reserve, the blocks that are kept for work that frees space. It
    /// may only if it fits as a whole, or the reserve would be spent in vain.
    may_use_reserve: bool,
    /// The estimated bytes of all entries.
    expected_bytes: u64,
    /// The greatest length of a segment, unless a frame needs more.
    segment_bytes: u64,
    /// Whether the store fits into memory, so that the output should stay there.
    stays_in_memory: bool,
    /// Whether the headers of entries may use their short form, which the format calls "packed". That form
    /// omits the time of the commit.
    uses_short_headers: bool,
    /// Whether the values of [short streams](super::short_streams) are copied from their files into the
    /// entries.
    pub(super) packs_streams: bool,
    /// Whether plain values are compressed.
    compresses: bool,
    /// Chooses the compression dictionary of each segment. `None` if the output needs none, and in the
    /// temporary runs of a sort, which keep each value as it is stored in its input.
    pub(super) dictionaries: Option<Dictionaries<'a>>,
    /// The finished segments.
    pub(super) segments: Vec<(SegmentDescription, Arc<Segment>)>,
    /// The copied entries and their new addresses.
    pub(super) moved: SpillVec<MovedEntry>,
    /// The number of entries that the report of the compaction counts. It omits the tombstones with the
    /// origin `Origin::Untracked`, and the store's own unlisted system entries: its settings and receipts.
    pub(super) reported_entries: u64,
    /// Stream segments that copied entries refer to.
    pub(super) streams: BTreeSet<SegmentId>,
    /// The segment that is being written. It begins with its first frame of entries.
    current: Option<OpenSegment>,
    /// The entries of the next frame.
    pending: Vec<Pending>,
    /// The encoded headers of the pending entries, each followed by its value. The padding is added later,
    /// because it depends on the position of the frame.
    encoded: Vec<u8>,
    /// The most bytes that the pending entries can take in their frame.
    pending_bytes: u64,
    /// The highest commit sequence among the pending entries.
    pending_sequence: Sequence,
    /// The streams that the pending entries refer to.
    pending_streams: Vec<SegmentId>,
    /// Memory that each frame reuses.
    buffers: Buffers,
}

/// An entry of the next frame, with the lengths of its two parts in `Output::encoded`.
#[derive(Debug)]
struct Pending {
    header_bytes: usize,
    value_bytes: usize,
    origin: Origin,
}

/// The segment being written.
#[derive(Debug)]
struct OpenSegment {
    /// The file, its map, and its description for the catalog.
    new: NewSegment,
    /// Writes the file in aligned steps, so that the system can cache it in huge pages. `None` unless the
    /// output will stay in memory.
    aligned: Option<AlignedWriter>,
    /// The offset of the next frame.
    end: u64,
    /// The number of the last written frame.
    frame: FrameNumber,
    /// The offsets of all written frames.
    frame_starts: Vec<u64>,
    page_sums: PageSums,
    /// The highest commit sequence among the written entries.
    last_sequence: Sequence,
    /// The stream segments that the written entries refer to.
    streams: BTreeSet<SegmentId>,
    /// The bytes of the tombstones that no reader needs, and that only hide older entries in other segments.
    hiding_bytes: u64,
}

impl<'a> Output<'a> {
    /// An output for about `bytes` of entries. Enables the features of the file format that it will use.
    pub(super) fn new(committer: &'a Committer, base: LogOffset, bytes: u64) -> Result<Self> {
        let state = &committer.state;
        let context = committer.context.as_ref().ok_or_else(|| state.lifecycle.closed_error())?;
        let uses_short_headers = if state.log.feature_flags.is_enabled(Feature::PackedEntries) {
            true
        } else if bytes == 0 {
            // An output without live entries is no reason to change the format of the store.
            false
        } else {
            planted(NewerBug::PackingNotAnnounced) || enable_feature(committer, Feature::PackedEntries)?
        };
        let compresses = if state.compression == Compression::None {
            false
        } else {
            enable_feature(committer, Feature::CompressedValues)?
        };
        let mut segment_bytes = context.reserve.ordinary().segment_bytes;
        let are_segments_shortened = segment_bytes < state.segment_bytes();
        if are_segments_shortened && bytes <= 2 * segment_bytes {
            // A small disk has shorter segments than the options say. There, the copy of one segment must not
            // spill into a second file, because each file wastes a part of a page.
            segment_bytes = segment_bytes.max(bytes) + 2 * FRAME_BYTES;
        }
        Ok(Self {
            segment_bytes,
            expected_bytes: bytes,
            committer,
            context,
            epoch: state.log.catalog.current().epoch,
            base,
            stays_in_memory: state.log.segments.now().fits_in_memory(),
            uses_short_headers,
            packs_streams: false,
            compresses,
            dictionaries: None,
            may_use_reserve: bytes <= context.reserve.compaction_budget_bytes(),
            segments: Vec::new(),
            moved: SpillVec::new(&state.scratch),
            reported_entries: 0,
            streams: BTreeSet::new(),
            current: None,
            pending: Vec::new(),
            encoded: Vec::new(),
            pending_bytes: 0,
            pending_sequence: Sequence(0),
            pending_streams: Vec::new(),
            buffers: Buffers::default(),
        })
    }

    /// An output for a temporary run of a sort. It compresses nothing, because the merge of the runs does
    /// that.
    pub(super) fn for_run(committer: &'a Committer, base: LogOffset, bytes: u64) -> Result<Self> {
        Ok(Self { compresses: false, ..Self::new(committer, base, bytes)? })
    }

    /// Lets `dictionaries` choose a dictionary for each segment. Makes the segments long enough for that.
    pub(super) fn use_dictionaries(&mut self, dictionaries: Dictionaries<'a>, inputs: &[Arc<Segment>]) {
        self.segment_bytes = self.segment_bytes.max(SEGMENT_BYTES_MIN);
        if let [input] = inputs
            && input.dictionary_bytes() > 0
        {
            // The copy of a single input should fit into one segment. On a full disk, a second segment with
            // its own dictionary could take all the space that this compaction frees.
            self.segment_bytes = self.segment_bytes.max(input.end() + FRAME_BYTES);
        }
        self.dictionaries = Some(dictionaries);
    }

    /// Reserves capacity in an empty output, so that its list of moved entries is not copied as it grows.
    pub(super) fn expect_entries(&mut self, count: usize) {
        debug_assert!(self.moved.is_empty(), "entries were written already");
        self.moved = SpillVec::with_capacity(count, &self.committer.state.scratch);
    }

    /// Brings the copy of an entry into its final form, and adds it to the next frame.
    #[inline]
    pub(super) fn add(
        &mut self,
        copy: EntryCopy<'_>,
        origin: Origin,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let (mut entry_header, mut value) = match &copy {
            EntryCopy::Short(entry_header, value) => (*entry_header, *value),
            EntryCopy::Owned(owned) => (owned.entry().header(), owned.entry().inline_value()),
        };

        // The value of a short stream moves into the entry.
        let packed_stream = if self.packs_streams {
            short_streams::packed(&self.committer.state, &entry_header)
        } else {
            None
        };
        if let Some((place, stream_value)) = &packed_stream {
            entry_header.place = *place;
            value = stream_value;
        }

        // `EntryHeader::encode` chooses the short form only for a header without a time.
        if let Some(moved) = &mut entry_header.moved {
            moved.time = if self.uses_short_headers { None } else { Some(moved.time.unwrap_or_default()) };
        }
        if self.dictionaries.is_some() {
            self.prepare_segment(entry_header.subject, value)?;
        }
        // A system entry records the number of its frame in place of a commit sequence.
        let is_user_entry = !matches!(entry_header.subject, Subject::System(_));
        if is_user_entry && let Some(moved) = entry_header.moved {
            self.pending_sequence = self.pending_sequence.max(moved.sequence);
        }

        // A compressed value may need the dictionary of its new segment, and a plain value may be compressed.
        let recoded = match (entry_header.place, origin, &mut self.dictionaries) {
            (Place::Compressed { .. }, Origin::Indexed(from), Some(dictionaries)) => {
                dictionaries.recode(value, from)?
            }
            (Place::Inline { .. }, ..) if self.compresses && is_user_entry => compress(self.encoder(), value),
            _ => None,
        };
        if let Some((place, stored)) = &recoded {
            entry_header.place = *place;
            value = stored;
        }

        let entry_bytes = self.push(&entry_header, value, origin)?;
        limiter.step(entry_bytes)
    }

    /// The encoder with the dictionary of the current segment; `None` if that segment has no dictionary.
    fn encoder(&self) -> Option<&Encoder> {
        self.dictionaries.as_ref()?.encoder.as_ref()
    }

    /// The most bytes that an entry with this subject and this stored value can take in a frame.
    #[inline]
    fn entry_bytes_max(&self, subject: Subject<'_>, value: &[u8]) -> u64 {
        let entry = FrameEntry { subject, ..FrameEntry::plain(b"", value) };
        entry.bytes_max(self.committer.state.log.identity.alignment.bytes())
    }

    /// Decides whether this entry begins a new segment. If so, finishes the current segment, and chooses the
    /// dictionary of the next. This must happen before the value is compressed with that dictionary.
    fn prepare_segment(&mut self, subject: Subject<'_>, value: &[u8]) -> Result<()> {
        // A short value may lose its compression, and grow up to the greatest length that uses a dictionary.
        let entry_bytes = self.entry_bytes_max(subject, value) + *DICTIONARY_LENGTHS.end() as u64;
        // A segment has one copy of its dictionary before the first frame of entries, and one after the last.
        let frame_start = match &self.current {
            Some(current) => current.end,
            None => segment_header::LENGTH + self.dictionary_bytes(),
        };
        let frame_end = frame_start + frame::LENGTH + self.pending_bytes + entry_bytes;
        let has_begun = self.current.is_some() || !self.pending.is_empty();
        if has_begun && frame_end + self.dictionary_bytes() <= self.segment_bytes {
            return Ok(());
        }

        self.finish()?;
        let Some(dictionaries) = &mut self.dictionaries else { return Ok(()) };
        let chosen = dictionaries.choose(subject, self.segment_bytes);
        let is_allowed =
            if chosen.is_some() { enable_feature(self.committer, Feature::Dictionaries)? } else { false };
        dictionaries.encoder = if is_allowed { chosen } else { None };
        Ok(())
    }

    /// The length of one copy of the current segment's dictionary; 0 if it has none.
    fn dictionary_bytes(&self) -> u64 {
        self.encoder().map_or(0, |_| dictionary::COPY_LENGTH)
    }

    /// Adds an entry to the next frame, and writes that frame if it is full. Returns the most bytes that the
    /// entry can take.
    #[inline]
    fn push(&mut self, entry_header: &EntryHeader<'_>, value: &[u8], origin: Origin) -> Result<u64> {
        if let Place::External { segment, .. } = entry_header.place {
            self.pending_streams.push(segment);
        }
        let is_unlisted = matches!(entry_header.subject, Subject::System(key) if is_unlisted(key));
        if origin != Origin::Untracked && !is_unlisted {
            self.reported_entries += 1;
        }
        let start = self.encoded.len();
        entry_header.encode(&mut self.encoded);
        self.pending.push(Pending {
            header_bytes: self.encoded.len() - start,
            value_bytes: value.len(),
            origin,
        });
        let bytes = self.entry_bytes_max(entry_header.subject, value);
        self.pending_bytes += bytes;
        if self.pending_bytes >= FRAME_BYTES {
            // The value is written from where it lies, so a long value is never copied into `encoded`.
            self.write_frame(value)?;
        } else {
            self.encoded.extend_from_slice(value);
        }
        Ok(bytes)
    }

    /// Writes the pending entries, and seals the current segment. A later entry would begin a new segment.
    pub(super) fn finish(&mut self) -> Result<()> {
        if !self.pending.is_empty() {
            self.write_frame(&[])?;
        }
        // Free the buffers, because a sort keeps many finished outputs.
        self.pending = Vec::new();
        self.encoded = Vec::new();
        self.buffers = Buffers::default();
        self.seal()
    }

    /// Brings back the pages that the system has evicted since they were written, if the output should stay
    /// in memory.
    pub(super) fn warm_up(&self) {
        if self.stays_in_memory {
            for (_, segment) in &self.segments {
                segment.keep_in_memory();
            }
        }
    }

    /// Removes every file that was written.
    pub(super) fn discard(&self) {
        let disk = &self.committer.state.environment.disk;
        if let Some(current) = &self.current {
            discard(disk, &self.path(&current.new.description));
        }
        for (_, segment) in &self.segments {
            discard(disk, &segment.path);
        }
    }

    fn path(&self, description: &SegmentDescription) -> std::path::PathBuf {
        self.committer.state.dir.join(names::segment(description.id, description.kind))
    }

    /// Makes sure that the current segment has space for the pending frame, and begins a segment if
    /// necessary.
    fn make_space_for_frame(&mut self) -> Result<()> {
        // The last copy of the dictionary must fit after any frame.
        let needed = frame::LENGTH + self.pending_bytes + self.dictionary_bytes();
        let fits = self.make_space(needed)?;
        if !fits {
            self.seal()?;
        }
        if self.current.is_none() {
            self.current = Some(self.begin_at_full_length(self.dictionary_bytes() + needed)?);
            self.write_dictionary()?;
        }
        Ok(())
    }

    /// Writes the pending entries as one frame, and records their new addresses. `last_value` is the value of
    /// the last entry, if `encoded` lacks it.
    fn write_frame(&mut self, last_value: &[u8]) -> Result<()> {
        self.make_space_for_frame()?;
        let mut current = self.current.take().expect("a segment has begun");
        let alignment = self.committer.state.log.identity.alignment.bytes();
        let buffers = std::mem::take(&mut self.buffers);
        let mut frames =
            FrameWriter::with_buffers(buffers, current.new.description.nonce, alignment, current.end);

        // Add the facts about the new frame to the segment.
        current.frame = current.frame.next();
        current.frame_starts.push(current.end);
        let header = self.header(current.frame);
        let segment_number =
            u32::try_from(self.segments.len()).map_err(|_| self.committer.state.lifecycle.closed_error())?;
        self.pending_bytes = 0;
        current.streams.extend(self.pending_streams.drain(..));
        current.last_sequence = current.last_sequence.max(std::mem::take(&mut self.pending_sequence));

        // Cut `encoded` into the header and the value of each entry, and build the frame from these pieces.
        let mut positions = Vec::with_capacity(self.pending.len());
        let mut unread = &self.encoded[..];
        let entries = self.pending.iter().map(|entry| {
            let entry_header = unread.split_off(..entry.header_bytes).expect("every header is encoded");
            // `encoded` ends too early only if `push` has left out the value of the last entry.
            let value = unread.split_off(..entry.value_bytes).unwrap_or(last_value);
            (entry_header, value)
        });
        frames.frame_of_encoded(header, entries, |position| positions.push(position));
        frames.sum_pages(&mut current.page_sums);

        // An error is returned only at the end, when `current` is back in place and `discard` can find its
        // file.
        let written = match &mut current.aligned {
            Some(aligned) => frames.pieces().try_for_each(|bytes| aligned.append(&*current.new.file, bytes)),
            None => frames.write_to(&*current.new.file),
        };
        current.hiding_bytes += record_moves(&self.pending, &positions, segment_number, &mut self.moved);
        self.committer.state.counters.compaction_wrote(frames.position() - current.end);
        current.end = frames.position();
        self.buffers = frames.into_buffers();
        self.pending.clear();
        self.encoded.clear();
        let result = written.map_err(|e| Error::io("write to", &self.path(&current.new.description), &e));
        self.current = Some(current);
        result
    }

    /// The header of a frame of moved entries, before its entries are counted. Such a frame belongs to no
    /// commit.
    fn header(&self, number: FrameNumber) -> FrameHeader {
        FrameHeader {
            kind: FrameKind::Moved,
            entries: 0,
            number,
            sequence: Sequence(0),
            time: self.committer.state.time.now(),
            durable_watermark: FrameNumber(0),
            body_length: 0,
            epoch: self.epoch,
            records_revisions: false,
        }
    }
}

/// Adds the entries of a frame to `moved`, if they have an old address. `positions` are their positions in
/// the output segment with the number `segment`. Returns the bytes of the tombstones that only hide older
/// entries.
fn record_moves(
    entries: &[Pending],
    positions: &[EntryPosition],
    segment: u32,
    moved: &mut SpillVec<MovedEntry>,
) -> u64 {
    let mut hiding_bytes = 0;
    for (entry, position) in entries.iter().zip(positions) {
        let only_hides = !matches!(entry.origin, Origin::Indexed(_));
        if only_hides {
            hiding_bytes += position.end - position.start;
        }
        if let Origin::Indexed(from) | Origin::Tombstone(from) = entry.origin {
            let units = u32::try_from(position.start / UNIT).expect("an address has 28 bits for it");
            let start = if only_hides { units | TOMBSTONE_BIT } else { units };
            moved.push(MovedEntry { from: from.get(), segment, start });
        }
    }
    hiding_bytes
}

/// Enables a feature of the file format, which must be recorded on disk before its first use. Returns `false`
/// if the disk is too full for that, so that the compaction can still free space without the feature.
fn enable_feature(committer: &Committer, feature: Feature) -> Result<bool> {
    let state = &committer.state;
    if state.log.feature_flags.is_enabled(feature) {
        return Ok(true);
    }
    let enable =
        |_| state.log.feature_flags.enable(feature, &*state.environment.disk, &state.dir, &state.log.catalog);
    committer.with_log_writer(|_| match state.log.reserve.run_with_reserve(enable) {
        Ok(()) => Ok(true),
        Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => Ok(false),
        Err(failure) => Err(failure),
    })
}
