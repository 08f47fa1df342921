//! Writes the output of a compaction: new segments of moved entries, in key order.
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
use crate::format::catalog::SegmentRecord;
use crate::format::entry::{EntryHead, Place, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::{UNIT, dictionary, frame, names, segment_header};
use crate::log::aligned_writer::AlignedWriter;
use crate::log::checkpoint::page_sums::PageSums;
use crate::log::create::{NewSegment, discard};
use crate::log::feature_flags::Feature;
use crate::log::frame_entry::FrameEntry;
use crate::log::frame_writer::{Buffers, FrameWriter};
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
    from: u64,
    /// The position of the new segment in the output.
    segment: u32,
    /// The offset in that segment, in units of [`UNIT`] bytes, and [`TOMBSTONE_BIT`].
    start: u32,
}

/// The reason for which an entry is copied, and its old address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The index refers to the entry at this address.
    Indexed(Address),
    /// The index does not need the entry at this address. A tombstone replaces it, to hide older entries.
    Tombstone(Address),
    /// A tombstone whose old address no longer matters.
    Untracked,
}

/// Flags an entry with the origin [`Origin::Tombstone`].
const TOMBSTONE_BIT: u32 = 1 << 31;

impl MovedEntry {
    /// The old address.
    pub(super) fn from(self) -> Address {
        Address::new(self.from)
    }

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
    epoch: u32,
    base: LogOffset,
    /// Whether the output may use the disk reserve. It must fit as a whole, or the reserve would be spent in
    /// vain.
    may_use_reserve: bool,
    /// About the bytes of all entries.
    expected_bytes: u64,
    /// The greatest length of a segment, unless a frame needs more.
    segment_bytes: u64,
    /// Whether the store fits into memory, so that the output should stay there.
    stays_in_memory: bool,
    /// Whether entries are packed.
    packs: bool,
    /// Whether the values of [short streams](super::short_streams) are copied.
    pub(super) packs_streams: bool,
    /// Whether plain values are compressed.
    compresses: bool,
    /// `None` in the runs of a sort, which keep each value as it is stored in its input.
    pub(super) dictionaries: Option<Dictionaries<'a>>,
    /// The finished segments.
    pub(super) segments: Vec<(SegmentRecord, Arc<Segment>)>,
    /// The copied entries and their new addresses.
    pub(super) moved: SpillVec<MovedEntry>,
    /// The number of copied entries that the report of the compaction counts: it omits the store's own unlisted
    /// entries.
    pub(super) reported_entries: u64,
    /// Stream segments that copied entries refer to.
    pub(super) streams: BTreeSet<SegmentId>,
    current: Option<OpenSegment>,
    /// The entries of the next frame.
    pending: Vec<Pending>,
    /// The encoded heads of the pending entries, each with its value. The padding follows from the position of
    /// the frame.
    encoded: Vec<u8>,
    /// The most bytes that the pending entries can take in their frame.
    pending_bytes: u64,
    /// The last commit of the pending entries.
    pending_sequence: Sequence,
    /// The streams that the pending entries refer to.
    pending_streams: Vec<SegmentId>,
    buffers: Buffers,
}

/// An entry of the next frame.
#[derive(Debug)]
struct Pending {
    head_bytes: usize,
    value_bytes: usize,
    origin: Origin,
}

/// The segment being written.
#[derive(Debug)]
struct OpenSegment {
    new: NewSegment,
    /// Gets the file huge pages, if it will stay in memory.
    aligned: Option<AlignedWriter>,
    end: u64,
    frame: FrameNumber,
    frame_starts: Vec<u64>,
    page_sums: PageSums,
    last_sequence: Sequence,
    streams: BTreeSet<SegmentId>,
    /// The bytes of tombstones that the index does not refer to.
    hiding_bytes: u64,
}

impl<'a> Output<'a> {
    /// An output for about `bytes` of entries.
    pub(super) fn new(committer: &'a Committer, base: LogOffset, bytes: u64) -> Result<Self> {
        let state = &committer.state;
        let context = committer.context.as_ref().ok_or_else(|| state.lifecycle.closed_error())?;
        let packs = if state.log.feature_flags.is_enabled(Feature::PackedEntries) {
            true
        } else if bytes == 0 {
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
        if segment_bytes < state.options.segment_bytes && bytes <= 2 * segment_bytes {
            // On a small disk, the copy of one segment must not end in a second file: each file wastes a part of a page.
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
            packs,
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

    /// An output for a run of a sort. Only the merge compresses.
    pub(super) fn for_run(committer: &'a Committer, base: LogOffset, bytes: u64) -> Result<Self> {
        Ok(Self { compresses: false, ..Self::new(committer, base, bytes)? })
    }

    /// Gives each segment one of these dictionaries.
    pub(super) fn use_dictionaries(&mut self, dictionaries: Dictionaries<'a>, inputs: &[Arc<Segment>]) {
        self.segment_bytes = self.segment_bytes.max(SEGMENT_BYTES_MIN);
        if let [input] = inputs
            && input.dictionary_bytes() > 0
        {
            // A second dictionary could take all the space that this step frees on a full disk.
            self.segment_bytes = self.segment_bytes.max(input.end() + FRAME_BYTES);
        }
        self.dictionaries = Some(dictionaries);
    }

    /// Reserves capacity in an empty output, so that its list of moved entries is not copied as it grows.
    pub(super) fn expect_entries(&mut self, count: usize) {
        debug_assert!(self.moved.is_empty(), "entries were written already");
        self.moved = SpillVec::with_capacity(count, &self.committer.state.scratch);
    }

    /// Adds a copy of an entry.
    #[inline]
    pub(super) fn add(
        &mut self,
        copy: EntryCopy<'_>,
        origin: Origin,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let (mut head, mut value) = match &copy {
            EntryCopy::Short(head, value) => (*head, *value),
            EntryCopy::Owned(owned) => (owned.entry().head(), owned.entry().inline_value()),
        };
        let stream =
            if self.packs_streams { short_streams::packed(&self.committer.state, &head) } else { None };
        if let Some((place, bytes)) = &stream {
            head.place = *place;
            value = bytes;
        }
        let is_of_a_commit = !matches!(head.subject, Subject::System(_));
        if let Some(moved) = &mut head.moved {
            moved.time = if self.packs { None } else { Some(moved.time.unwrap_or_default()) };
        }
        if self.dictionaries.is_some() {
            self.prepare_segment(head.subject, value)?;
        }
        if is_of_a_commit && let Some(moved) = head.moved {
            self.pending_sequence = self.pending_sequence.max(moved.sequence);
        }
        let recoded = match (head.place, origin, &mut self.dictionaries) {
            (Place::Compressed { .. }, Origin::Indexed(from), Some(dictionaries)) => {
                dictionaries.recode(value, from)?
            }
            (Place::Inline { .. }, ..) if self.compresses && is_of_a_commit => {
                compress(self.encoder(), value)
            }
            _ => None,
        };
        if let Some((place, stored)) = &recoded {
            head.place = *place;
            value = stored;
        }
        let bytes = self.push(&head, value, origin)?;
        limiter.step(bytes)
    }

    /// The dictionary that the pending entries use.
    fn encoder(&self) -> Option<&Encoder> {
        self.dictionaries.as_ref()?.encoder.as_ref()
    }

    /// Chooses the next dictionary if this entry begins a segment. That must be known before its value is compressed.
    fn prepare_segment(&mut self, subject: Subject<'_>, value: &[u8]) -> Result<()> {
        let entry = FrameEntry { subject, ..FrameEntry::plain(b"", value) };
        // A short value may lose its compression.
        let bytes = entry.bytes_max(self.committer.state.log.identity.alignment.bytes())
            + *DICTIONARY_LENGTHS.end() as u64;
        let start = self
            .current
            .as_ref()
            .map_or(segment_header::LENGTH + self.dictionary_bytes(), |current| current.end);
        let has_begun = self.current.is_some() || !self.pending.is_empty();
        let end = start + frame::LENGTH + self.pending_bytes + bytes + self.dictionary_bytes();
        if has_begun && end <= self.segment_bytes {
            return Ok(());
        }
        self.finish()?;
        let Some(dictionaries) = &mut self.dictionaries else { return Ok(()) };
        dictionaries.encoder = match dictionaries.choose(subject, self.segment_bytes) {
            Some(encoder) if enable_feature(self.committer, Feature::Dictionaries)? => Some(encoder),
            _ => None,
        };
        Ok(())
    }

    /// The length of one copy of the dictionary.
    fn dictionary_bytes(&self) -> u64 {
        self.encoder().map_or(0, |_| dictionary::COPY_LENGTH)
    }

    /// Adds an entry to the next frame, and writes that frame if it is full. Returns the most bytes of the entry.
    #[inline]
    fn push(&mut self, head: &EntryHead<'_>, value: &[u8], origin: Origin) -> Result<u64> {
        if let Place::External { segment, .. } = head.place {
            self.pending_streams.push(segment);
        }
        let is_unlisted = matches!(head.subject, Subject::System(key) if is_unlisted(key));
        self.reported_entries += u64::from(origin != Origin::Untracked && !is_unlisted);
        let start = self.encoded.len();
        head.encode(&mut self.encoded);
        self.pending.push(Pending {
            head_bytes: self.encoded.len() - start,
            value_bytes: value.len(),
            origin,
        });
        let entry = FrameEntry { subject: head.subject, ..FrameEntry::plain(b"", value) };
        let bytes = entry.bytes_max(self.committer.state.log.identity.alignment.bytes());
        self.pending_bytes += bytes;
        if self.pending_bytes >= FRAME_BYTES {
            self.write_frame(value)?;
        } else {
            self.encoded.extend_from_slice(value);
        }
        Ok(bytes)
    }

    /// Writes the pending entries, and seals the last segment.
    pub(super) fn finish(&mut self) -> Result<()> {
        if !self.pending.is_empty() {
            self.write_frame(&[])?;
        }
        // A sort keeps many finished outputs.
        self.pending = Vec::new();
        self.encoded = Vec::new();
        self.buffers = Buffers::default();
        self.seal()
    }

    /// Brings back the pages that the system has evicted since they were written.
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
            discard(disk, &self.path(&current.new.record));
        }
        for (_, segment) in &self.segments {
            discard(disk, &segment.path);
        }
    }

    fn path(&self, record: &SegmentRecord) -> std::path::PathBuf {
        self.committer.state.dir.join(names::segment(record.id, record.kind))
    }

    /// Makes sure that the current segment has space for the pending frame, and begins a segment if necessary.
    fn make_space_for_frame(&mut self) -> Result<()> {
        // The last copy of the dictionary must fit after any frame.
        let needed = frame::LENGTH + self.pending_bytes + self.dictionary_bytes();
        if !self.make_space(needed)? {
            self.seal()?;
        }
        if self.current.is_none() {
            self.current = Some(self.begin_at_full_length(self.dictionary_bytes() + needed)?);
            self.write_dictionary()?;
        }
        Ok(())
    }

    /// Writes the pending entries as one frame, and records their new addresses. `last_value` is the value of the last
    /// entry, if `encoded` lacks it. So a long value is never copied.
    fn write_frame(&mut self, last_value: &[u8]) -> Result<()> {
        self.make_space_for_frame()?;
        let mut current = self.current.take().expect("a segment has begun");
        let alignment = self.committer.state.log.identity.alignment.bytes();
        let buffers = std::mem::take(&mut self.buffers);
        let mut frames = FrameWriter::with_buffers(buffers, current.new.record.nonce, alignment, current.end);
        current.frame = current.frame.next();
        current.frame_starts.push(current.end);
        let header = self.header(current.frame);
        let number =
            u32::try_from(self.segments.len()).map_err(|_| self.committer.state.lifecycle.closed_error())?;
        self.pending_bytes = 0;
        current.streams.extend(self.pending_streams.drain(..));
        current.last_sequence = current.last_sequence.max(std::mem::take(&mut self.pending_sequence));
        let mut places = Vec::with_capacity(self.pending.len());
        let mut rest = &self.encoded[..];
        let entries = self.pending.iter().map(|entry| {
            let head = rest.split_off(..entry.head_bytes).expect("every head is encoded");
            (head, rest.split_off(..entry.value_bytes).unwrap_or(last_value))
        });
        frames.frame_of_encoded(header, entries, |position| places.push(position));
        frames.sum_pages(&mut current.page_sums);
        let written = match &mut current.aligned {
            Some(aligned) => frames.pieces().try_for_each(|bytes| aligned.append(&*current.new.file, bytes)),
            None => frames.write_to(&*current.new.file),
        };
        for (&Pending { origin, .. }, place) in self.pending.iter().zip(places) {
            let mut flag = 0;
            if !matches!(origin, Origin::Indexed(_)) {
                flag = TOMBSTONE_BIT;
                current.hiding_bytes += place.end - place.start;
            }
            if let Origin::Indexed(from) | Origin::Tombstone(from) = origin {
                let start = u32::try_from(place.start / UNIT).expect("an address has 28 bits for it");
                self.moved.push(MovedEntry { from: from.get(), segment: number, start: start | flag });
            }
        }
        self.committer.state.counters.compaction_wrote(frames.position() - current.end);
        current.end = frames.position();
        self.buffers = frames.into_buffers();
        self.pending.clear();
        self.encoded.clear();
        let written = written.map_err(|e| Error::io("write to", &self.path(&current.new.record), &e));
        self.current = Some(current);
        written
    }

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

/// Enables a feature. Returns `false` if the disk is too full for that, so that the compaction can still free
/// space.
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
