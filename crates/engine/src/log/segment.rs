//! A segment in memory: the map of its file, its counters, and which of its parts are verified.
//!
//! The segment table holds a `Segment` for each file in use. Readers, the log writer and compaction share it.
//! There are four kinds:
//!
//! | kind | contents |
//! | --- | --- |
//! | log | frames, in the order in which they were written |
//! | compacted | frames of entries that a compaction has copied, in key order |
//! | stream | one value, to which entries in other segments refer |
//! | linked | a hard link to a file of a record log, with values to which entries in log segments refer |
//!
//! The *published end* is the offset up to which readers may use the file. A segment is covered if the open
//! took its description from a checkpoint instead of reading its frames.
//!
//! A segment has several sizes:
//!
//! | method | bytes |
//! | --- | --- |
//! | `end` | the file, up to the published end |
//! | `disk_bytes` | `end`, plus the linked segment that this segment owns |
//! | `input_bytes` | `disk_bytes` without the header and the dictionary, plus the dead streams |
//! | `live_bytes` | the entries that a reader can still reach |
//! | `hiding_bytes` | the tombstones that stay only to hide older entries in other segments |
//!
//! [`verified_keys`] and [`verified_values`] track the verified keys and values. [`frame_starts`] is a sparse
//! index of the frames, and [`frame_revisions`] caches their commits. [`preload`] fills a cold page cache.
//! [`dictionary`] expands compressed values.
//!
//! Invariant: the bytes before the published end never change, and readers use no later byte.

mod dictionary;
mod frame_revisions;
pub(crate) mod frame_starts;
mod preload;
pub(crate) mod verified_keys;
pub(crate) mod verified_values;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use self::frame_revisions::FrameRevisions;
use self::frame_starts::FrameStarts;
use self::preload::SegmentPreload;
use self::verified_keys::VerifiedKeys;
pub(crate) use self::verified_values::LONG_BYTES;
use self::verified_values::{SHORT_BYTES, VerifiedValues};
use super::checkpoint::coverage::SegmentSections;
use super::checkpoint::page_sums::PageSums;
use super::frame_reader::FrameReader;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Access, Disk, EXTENT_BYTES, StoreMap, WeakStoreMap};
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::catalog::SegmentDescription;
use crate::format::checkpoint::CoveredSegment;
use crate::format::checksum::Nonce;
use crate::format::entry::{EntryHeader, HEADER_BYTES_MAX, Layout};
use crate::format::names;
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{CHUNK_BYTES, UNIT, align_up};
use crate::numbers::{LogOffset, SegmentId};

/// `Segment::header_at` first tries to decode a header from this many bytes.
const SHORT_HEADER_BYTES: u64 = 128;

/// A segment of an open store.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) id: SegmentId,
    pub(crate) kind: SegmentKind,
    pub(crate) path: PathBuf,
    /// A random number that salts the checksums of the frames, so that a frame is valid only in this file.
    pub(crate) nonce: Nonce,
    /// The position of this file's first byte in the whole log.
    pub(crate) base: LogOffset,
    /// The published end. In a sealed segment, which takes no more frames, this is the final length.
    end: AtomicU64,
    // Relaxed in the counters below: they protect no other memory, and reads use them only for estimates.
    // Checkpoints, backups and compactions get exact values through their locks.
    /// Bytes of entries that a reader can still reach. Compaction can free the rest.
    live_bytes: AtomicI64,
    /// In a compacted segment: bytes of tombstones that no reader needs, but that hide older entries in other
    /// segments.
    hiding_bytes: AtomicU64,
    /// Bytes of the stream segments to which this segment refers, and which no reader needs any more.
    pub(crate) dead_stream_bytes: AtomicU64,
    /// Set in a stream segment whose value a compaction tried to copy into its output, and could not read.
    pub(crate) packing_has_failed: AtomicBool,
    /// The highest commit sequence in the segment.
    last_sequence: AtomicU64,
    /// The stream and linked segments to which entries in this segment refer.
    streams: Mutex<BTreeSet<SegmentId>>,
    /// The offset in the linked segment at which the last value of this segment's entries ends. A segment
    /// refers to one linked segment at most.
    linked_end: AtomicU64,
    /// The linked segment that is removed together with this one.
    linked: OnceLock<Arc<Segment>>,
    /// In a stream segment, the length of the value. In a compacted segment, a number that tells where the
    /// copies of its dictionary lie, or 0 if it has no dictionary.
    pub(crate) payload_length: u64,
    /// In a stream segment, the checksum of the value.
    pub(crate) payload_checksum: u32,
    /// The *lease* of a stream segment. A commit that will refer to the stream holds the strong reference.
    /// Compaction keeps the file meanwhile, although no entry refers to it yet.
    lease: Weak<()>,
    /// The slot in the segment table, to which addresses refer.
    slot: OnceLock<u32>,
    /// The source of `frame_starts` and `page_sums`, if a checkpoint covers the segment.
    sections: Option<SegmentSections>,
    /// The offsets of some frames. Loaded at the first use.
    frame_starts: OnceLock<FrameStarts>,
    pub(crate) frame_revisions: FrameRevisions,
    /// The checksums of the pages, which checkpoints store. Loaded at the first use.
    page_sums: OnceLock<Mutex<PageSums>>,
    /// Tracks which frames are verified. `None` if all frames were read at open or written since.
    verified_keys: Option<VerifiedKeys>,
    preload: SegmentPreload,
    verified_values: VerifiedValues,
    /// A verified copy of the compression dictionary. Loaded at the first use.
    dictionary: OnceLock<Box<[u8]>>,
    map: Mapping,
}

/// Log, compacted and linked segments stay mapped. Stream segments are mapped only while they are read, so
/// that the operating system's limit on maps does not limit their number.
#[derive(Debug)]
enum Mapping {
    Kept(StoreMap),
    OnDemand {
        disk: Arc<dyn Disk>,
        /// The number of bytes that were written to the file.
        length: u64,
        /// The last map, which further readers share for as long as any reader holds it.
        map: Mutex<WeakStoreMap>,
    },
    /// The store was closed.
    Released,
}

impl Segment {
    /// A log, compacted or linked segment with its map.
    pub(crate) fn mapped(dir: &Path, description: &SegmentDescription, map: StoreMap) -> Self {
        let end = description.sealed.map_or(segment_header::LENGTH, |sealed| sealed.length);
        let verified_values = VerifiedValues::new(map.length(), SHORT_BYTES);
        Self::new(dir, description, end, verified_values, Mapping::Kept(map))
    }

    /// A stream segment, which must not be removed while `lease` is held.
    pub(crate) fn stream(
        dir: &Path,
        description: &SegmentDescription,
        disk: Arc<dyn Disk>,
        lease: Weak<()>,
    ) -> Self {
        let length = description.sealed.map_or(0, |sealed| sealed.length);
        let verified_values = VerifiedValues::new(length, CHUNK_BYTES);
        let mapping = Mapping::OnDemand { disk, length, map: Mutex::new(WeakStoreMap::default()) };
        Self { lease, ..Self::new(dir, description, length, verified_values, mapping) }
    }

    fn new(
        dir: &Path,
        description: &SegmentDescription,
        end: u64,
        verified_values: VerifiedValues,
        map: Mapping,
    ) -> Self {
        let mapped_bytes = match &map {
            Mapping::Kept(kept_map) => kept_map.length(),
            Mapping::OnDemand { .. } | Mapping::Released => 0,
        };
        Self {
            id: description.id,
            kind: description.kind,
            path: dir.join(names::segment(description.id, description.kind)),
            nonce: description.nonce,
            base: description.base,
            end: AtomicU64::new(end),
            live_bytes: AtomicI64::new(0),
            hiding_bytes: AtomicU64::new(0),
            dead_stream_bytes: AtomicU64::new(0),
            packing_has_failed: AtomicBool::new(false),
            last_sequence: AtomicU64::new(description.sealed.map_or(0, |sealed| sealed.last_sequence.0)),
            streams: Mutex::default(),
            linked_end: AtomicU64::new(0),
            linked: OnceLock::new(),
            payload_length: description.payload_length,
            payload_checksum: description.payload_checksum,
            lease: Weak::new(),
            slot: OnceLock::new(),
            sections: None,
            frame_starts: OnceLock::new(),
            frame_revisions: FrameRevisions::default(),
            page_sums: OnceLock::new(),
            verified_keys: None,
            preload: SegmentPreload::new(mapped_bytes),
            verified_values,
            dictionary: OnceLock::new(),
            map,
        }
    }

    /// Makes this a covered segment. It takes its counters and its slot from the checkpoint, and its keys
    /// count as unverified up to the covered end.
    pub(crate) fn with_checkpoint(self, covered: &CoveredSegment, sections: SegmentSections) -> Self {
        // Relaxed: no other thread has the segment yet.
        self.end.fetch_max(covered.end, Ordering::Relaxed);
        self.live_bytes.store(covered.live_bytes.cast_signed(), Ordering::Relaxed);
        self.hiding_bytes.store(covered.hiding_bytes, Ordering::Relaxed);
        self.raise_last_sequence(covered.last_sequence);
        for stream in &covered.streams {
            self.refer(*stream);
        }
        self.linked_end.store(covered.linked_end.into(), Ordering::Relaxed);
        self.set_slot(covered.slot);
        Self { verified_keys: Some(VerifiedKeys::new(covered.end)), sections: Some(sections), ..self }
    }

    /// A copy of this segment with a longer map, for an open that continues to append to the file. The copy
    /// has no slot until it replaces this segment in the segment table, and it verifies the covered keys and
    /// all values anew.
    pub(crate) fn remapped(&self, map: StoreMap) -> Self {
        Self {
            frame_starts: self.frame_starts().copy().into(),
            frame_revisions: FrameRevisions::default(),
            page_sums: Mutex::new(self.page_sums().clone()).into(),
            verified_keys: self.verified_keys.as_ref().map(|keys| VerifiedKeys::new(keys.end)),
            verified_values: VerifiedValues::new(map.length(), SHORT_BYTES),
            preload: SegmentPreload::new(map.length()),
            map: Mapping::Kept(map),
            ..self.released()
        }
    }

    /// A copy of this segment without a map, for the statistics of a closed store.
    pub(crate) fn released(&self) -> Self {
        Self {
            id: self.id,
            kind: self.kind,
            path: self.path.clone(),
            nonce: self.nonce,
            base: self.base,
            end: AtomicU64::new(self.end()),
            live_bytes: AtomicI64::new(self.live_bytes.load(Ordering::Relaxed)),
            hiding_bytes: AtomicU64::new(self.hiding_bytes()),
            dead_stream_bytes: AtomicU64::new(0),
            packing_has_failed: AtomicBool::new(false),
            last_sequence: AtomicU64::new(self.last_sequence()),
            streams: Mutex::new(self.streams()),
            linked_end: AtomicU64::new(self.linked_end()),
            linked: OnceLock::new(),
            payload_length: self.payload_length,
            payload_checksum: self.payload_checksum,
            lease: self.lease.clone(),
            slot: OnceLock::new(),
            sections: None,
            frame_starts: OnceLock::new(),
            frame_revisions: FrameRevisions::default(),
            page_sums: OnceLock::new(),
            verified_keys: None,
            preload: SegmentPreload::new(0),
            verified_values: VerifiedValues::new(0, SHORT_BYTES),
            dictionary: OnceLock::new(),
            map: Mapping::Released,
        }
    }

    /// The map of the segment. Maps a stream segment, unless another reader holds its map already.
    pub(crate) fn map(&self) -> Result<StoreMap> {
        match &self.map {
            Mapping::Kept(map) => Ok(map.clone()),
            Mapping::Released => {
                Err(Error::new(ErrorKind::Closed, format!("the store of {} was closed", self.path.display())))
            }
            Mapping::OnDemand { disk, length, map: last_map } => {
                let mut last_map = last_map.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(shared_map) = last_map.upgrade() {
                    return Ok(shared_map);
                }
                let new_map = self.map_stream(&**disk, *length)?;
                *last_map = new_map.downgrade();
                Ok(new_map)
            }
        }
    }

    /// [`Self::map`] without a clone of a kept map.
    #[inline]
    pub(crate) fn borrowed_map(&self) -> Result<Cow<'_, StoreMap>> {
        self.kept_map().map_or_else(|| self.map().map(Cow::Owned), |map| Ok(Cow::Borrowed(map)))
    }

    /// Maps the file of a stream segment, to which `length` bytes were written.
    fn map_stream(&self, disk: &dyn Disk, length: u64) -> Result<StoreMap> {
        let failed = |e: io::Error| match e.kind() {
            // The file was durable before an entry referred to it, so no crash explains its absence.
            io::ErrorKind::NotFound => Error::damaged(&self.path, 0, "the file is missing"),
            _ => Error::io("map", &self.path, &e),
        };
        let file = disk.open(&self.path, Access::Read).map_err(failed)?;
        let file_length = file.length().map_err(failed)?;
        if file_length < length {
            let text = format!("the file ends here; {length} bytes were written");
            return Err(Error::damaged(&self.path, file_length, text));
        }
        file.map_for_store(length).map_err(failed)
    }

    /// The map of the segment, if it stays mapped.
    #[inline]
    pub(crate) fn kept_map(&self) -> Option<&StoreMap> {
        match &self.map {
            Mapping::Kept(map) => Some(map),
            Mapping::OnDemand { .. } | Mapping::Released => None,
        }
    }

    /// Advises the system that reads are random from now on. Read-ahead would evict useful pages.
    pub(crate) fn advise_random(&self) {
        if let Some(map) = self.kept_map() {
            map.advise_random();
        }
    }

    /// The end of the part that the open took from a checkpoint; 0 if there is none.
    pub(crate) fn covered_end(&self) -> u64 {
        self.verified_keys.as_ref().map_or(0, |keys| keys.end)
    }

    /// Whether the open took the segment from a checkpoint, and did not read it.
    pub(crate) fn is_covered(&self) -> bool {
        self.verified_keys.is_some()
    }

    /// Which keys are verified; `None` if the segment is not covered, so that all keys are verified.
    #[inline]
    pub(super) fn verified_keys(&self) -> Option<&VerifiedKeys> {
        self.verified_keys.as_ref()
    }

    /// The slot in the segment table, if it has one.
    pub(crate) fn known_slot(&self) -> Option<u32> {
        self.slot.get().copied()
    }

    /// The slot in the segment table. Panics if the segment has no slot yet.
    pub(crate) fn slot(&self) -> u32 {
        *self.slot.get().expect("a segment is in the table before an entry in it is named")
    }

    /// Assigns a slot of the segment table, which never changes.
    pub(crate) fn set_slot(&self, slot: u32) {
        let assigned = self.slot.get_or_init(|| slot);
        debug_assert_eq!(*assigned, slot, "a segment moved in the table");
    }

    /// The sparse index of the frames. A covered segment loads it from the checkpoint at the first call, or
    /// rebuilds it if that part of the checkpoint is unreadable.
    pub(crate) fn frame_starts(&self) -> &FrameStarts {
        self.frame_starts.get_or_init(|| {
            let Some(sections) = &self.sections else { return FrameStarts::default() };
            match sections.starts() {
                Some(starts) => FrameStarts::of(starts),
                None => self.find_frame_starts(sections.end),
            }
        })
    }

    /// Builds the sparse index from the frame headers up to `end`. A damaged header ends the walk without an
    /// error, because the reads that need this header report the damage.
    fn find_frame_starts(&self, end: u64) -> FrameStarts {
        let starts = FrameStarts::default();
        let Some(map) = self.kept_map() else { return starts };
        let mut frames = FrameReader::up_to(self, map, UNIT, end);
        let mut offset = segment_header::LENGTH;
        while let Ok(Some((header, _))) = frames.header(offset) {
            starts.note(offset);
            offset += header.frame_length();
        }
        starts
    }

    /// The heap bytes of the frame starts and revisions, the page checksums, the dictionary, and the sets of the
    /// verified values. A part that is not loaded counts as 0, and this call does not load it.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let value_bitmaps = self.verified_values.memory_bytes();
        let dictionary = self.dictionary.get().map_or(0, |bytes| bytes.len() as u64);
        let frame_starts = self.frame_starts.get().map_or(0, FrameStarts::memory_bytes);
        let page_sums = if self.page_sums.get().is_some() { self.page_sums().memory_bytes() } else { 0 };
        value_bitmaps + dictionary + frame_starts + self.frame_revisions.memory_bytes() + page_sums
    }

    /// Locks the checksums of the pages. A covered segment loads them from the checkpoint at the first call.
    /// If they are unreadable, the list stays empty, and reads verify whole frames instead of pages.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn page_sums(&self) -> MutexGuard<'_, PageSums> {
        let load =
            || Mutex::new(self.sections.as_ref().and_then(SegmentSections::page_sums).unwrap_or_default());
        self.page_sums.get_or_init(load).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The address of the entry that starts at `offset`.
    pub(crate) fn address(&self, offset: u64) -> Address {
        Address::at(self.slot(), offset)
    }

    #[inline]
    pub(crate) fn verified_values(&self) -> &VerifiedValues {
        &self.verified_values
    }

    /// The published end, as an offset in the segment.
    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Publishes the bytes before `end`. If that completes an [extent](preload), this wakes the warm-up task,
    /// which maps the pages of the extent before readers need them.
    pub(crate) fn set_end(&self, end: u64) {
        let old_end = self.end();
        self.end.store(end, Ordering::Release);
        if end / EXTENT_BYTES > old_end / EXTENT_BYTES {
            self.preload.wake_helper();
        }
    }

    /// Converts an offset in this segment to a log offset.
    #[inline]
    pub(crate) fn log_offset(&self, offset: u64) -> LogOffset {
        LogOffset(self.base.0 + offset)
    }

    /// Adds `bytes` to the live bytes: positive for a new entry, negative for a dead one.
    pub(crate) fn count_live(&self, bytes: i64) {
        self.live_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes of entries that a reader can still reach.
    pub(crate) fn live_bytes(&self) -> u64 {
        u64::try_from(self.live_bytes.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Counts a tombstone that must stay because it hides older entries.
    pub(crate) fn count_hiding(&self, bytes: u64) {
        self.hiding_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Bytes of tombstones that must stay because they hide older entries.
    pub(crate) fn hiding_bytes(&self) -> u64 {
        self.hiding_bytes.load(Ordering::Relaxed)
    }

    /// The highest commit sequence in the segment.
    #[inline]
    pub(crate) fn last_sequence(&self) -> u64 {
        self.last_sequence.load(Ordering::Relaxed)
    }

    pub(crate) fn raise_last_sequence(&self, sequence: u64) {
        self.last_sequence.fetch_max(sequence, Ordering::Relaxed);
    }

    /// Notes that an entry in this segment refers to a stream or linked segment.
    pub(crate) fn refer(&self, stream: SegmentId) {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).insert(stream);
    }

    /// Notes that entries in this segment have values before `end` in their linked segment.
    pub(crate) fn raise_linked_end(&self, end: u64) {
        self.linked_end.fetch_max(end, Ordering::Relaxed);
    }

    /// The offset in the linked segment at which the last value of this segment's entries ends; 0 if no
    /// entry has its value there.
    pub(crate) fn linked_end(&self) -> u64 {
        self.linked_end.load(Ordering::Relaxed)
    }

    /// Makes this segment the owner of `linked`, whose length then counts in `Self::disk_bytes`. The owner
    /// must be the last segment that refers to `linked`.
    pub(crate) fn adopt(&self, linked: &Arc<Self>) {
        self.linked.get_or_init(|| Arc::clone(linked));
    }

    /// The linked segment that is removed together with this one.
    pub(crate) fn linked(&self) -> Option<&Arc<Self>> {
        self.linked.get()
    }

    /// The length of this segment and of the linked segment that it owns. A compaction removes both files.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.end() + self.linked().map_or(0, |linked| linked.end())
    }

    /// The bytes that a compaction of this segment either copies or frees. The header and the dictionary do
    /// not count, but the dead streams do.
    pub(crate) fn input_bytes(&self) -> u64 {
        let bytes_after_header = self.disk_bytes() - segment_header::LENGTH;
        let entry_bytes = bytes_after_header.saturating_sub(self.dictionary_bytes());
        entry_bytes + self.dead_stream_bytes.load(Ordering::Relaxed)
    }

    /// The stream and linked segments to which entries in this segment refer.
    pub(crate) fn streams(&self) -> BTreeSet<SegmentId> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a commit that is not visible yet may refer to this stream segment.
    pub(crate) fn is_leased(&self) -> bool {
        self.lease.strong_count() > 0
    }

    /// The offset of the table of chunk checksums in a stream segment.
    pub(crate) fn stream_table(&self) -> u64 {
        align_up(segment_header::LENGTH + self.payload_length, UNIT)
    }

    /// The header of the entry at `offset` in the map of this segment; `None` if it is malformed.
    pub(crate) fn header_at<'m>(
        &self,
        map: &'m StoreMap,
        offset: u64,
        alignment: u64,
    ) -> Option<(EntryHeader<'m>, Layout)> {
        // The slice stops at the published end, because the writer may be changing the bytes after it.
        let published_bytes = self.end().checked_sub(offset)?;
        let decode_within = |bytes_max: u64| {
            let bytes = map.slice(offset, bytes_max.min(published_bytes))?;
            EntryHeader::decode(bytes, offset, alignment).ok()
        };
        // A short slice is tried first, because most headers are short, and some maps copy every slice.
        decode_within(SHORT_HEADER_BYTES).or_else(|| decode_within(HEADER_BYTES_MAX))
    }
}
