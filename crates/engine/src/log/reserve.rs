//! The reserve: a file whose blocks are kept for work that frees space. Without them, a full disk could not
//! be emptied, because deletes and compaction write before they free anything.
//!
//! The contents of the file do not matter, and it may be missing or short. The *available* bytes are the free
//! bytes plus the reserve. [`budget`] computes two sizes: the *full* size, which puts must always leave
//! available, and the *wanted* size of the file, which is smaller while the disk has plenty of space.
//!
//! - New data must pass [`Reserve::admit`], which first refills the reserve to its wanted size. The reserve
//!   is then *whole*. If that fails, or too few bytes are available, the put is refused.
//! - Deletes, compaction, opens and closes pass their work to one of the `run` methods in `release`. If the
//!   disk refuses the work, the method truncates the reserve file, runs the work again, and refills the
//!   reserve.
//!
//! A *quota* is a limit that the free bytes do not show. If the disk refuses a put in spite of its free
//! bytes, the store counts as full. `Reserve::replenish` then tests whether the quota was raised.
//!
//! Prunes and sync markers may use the reserve too. A commit counts as a delete if it deletes a key or a
//! system entry, and has no other key operations. In a record log all frames may use the reserve, except
//! frames of records and frames written together with them. The records of a Raft log count as deletes,
//! because a node refuses puts earlier.
//!
//! Invariants:
//! - A write that adds data gets new blocks only while the reserve is whole. So it never gets blocks that the
//!   reserve has released, or that a compaction has freed before the reserve took them back.
//!   On a disk with plenty of space, the reserve may follow the growth of the store a moment later.
//! - Deletes take space before compaction frees any, so they leave enough for compaction.
//! - Compaction leaves enough for an open after a crash.

mod budget;
mod file;
mod release;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub(crate) use self::budget::{SEGMENTS_LEFT, SpaceBudget, half};
use pentad_core::reports::DiskSpace;

use self::budget::{Usage, whole_pages};
use self::file::Allocation;
use super::segment_table::SegmentTable;
use super::writer::{PAGE_BYTES, WritePurpose};
use crate::env::lock::Mutex;
use crate::env::{Access, Disk, FileSystem, MEMORY_DIRECTORY};
use crate::error::{Error, ErrorKind};
use crate::format::identity::LogKind;
use crate::format::{align_up, names};

/// The first release for some work. Each further one is four times as large.
const RELEASE_BYTES_MIN: u64 = 2 << 20;
/// Where files cannot grow under their maps, segments start at this length and get longer as the store grows.
const WHOLE_SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// In memory, a segment takes a quarter of the live bytes, but at least this length. Short segments return their
/// garbage soon, and long ones save file descriptors.
const MEMORY_SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Only segments of at least this length may get all their blocks at once.
const LONG_SEGMENT_BYTES: u64 = 64 << 20;
/// On a nearly full disk, a range of this many keys is always deleted with one range tombstone.
const RANGE_TOMBSTONE_KEYS: usize = 512;

/// The reserve of an open store.
#[derive(Debug)]
pub(crate) struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    file_system: FileSystem,
    kind: LogKind,
    /// The length of a segment in the options.
    segment_bytes: u64,
    is_in_memory: bool,
    segments: Arc<SegmentTable>,
    allocation: Mutex<Allocation>,
    /// A copy of [`Allocation::bytes`]. Relaxed: it serves only the statistics.
    reported_bytes: AtomicU64,
    /// After a refused put: the available bytes with which it would have fitted; otherwise 0. A quota shows
    /// only here. Relaxed: it changes under the lock, and only the statistics read it without.
    refused_below: AtomicU64,
    /// Whether the disk was nearly full when last measured. Relaxed: it only chooses the form of a delete.
    is_nearly_full: AtomicBool,
    /// Whether the reserve was whole at its last check, and nothing has been released or refused since. It
    /// changes under the lock. Relaxed: a late `true` admits one write, as if that write had come earlier.
    is_whole: AtomicBool,
    is_kept_small: bool,
}

impl Reserve {
    /// The reserve of the store in `dir`, as an earlier process left it.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        kind: LogKind,
        segment_bytes: u64,
        segments: &Arc<SegmentTable>,
    ) -> Self {
        let path = dir.join(names::RESERVE);
        // If the file cannot be opened, there is no reserve. The next write will report a failing disk.
        let bytes = length_of(&**disk, &path).unwrap_or(0);
        let allocation = Mutex::new(Allocation { bytes, peak_bytes: bytes, ..Allocation::default() });
        Self {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            path,
            file_system: FileSystem::of_directory(&**disk, dir).unwrap_or(FileSystem::Other),
            kind,
            segment_bytes,
            is_in_memory: dir == Path::new(MEMORY_DIRECTORY),
            segments: Arc::clone(segments),
            allocation,
            reported_bytes: bytes.into(),
            refused_below: AtomicU64::new(0),
            is_nearly_full: AtomicBool::new(false),
            is_whole: AtomicBool::new(false),
            is_kept_small: false,
        }
    }

    /// For a store whose files have a size limit. While the disk has plenty of space, a small store then
    /// holds a quarter of the usual reserve, and gives up a surplus sooner.
    pub(crate) fn kept_small(self, is_kept_small: bool) -> Self {
        Self { is_kept_small, ..self }
    }

    /// Reads the size again, which another process may have changed.
    pub(crate) fn reload(&self) {
        let reopened = Self::open(&self.disk, &self.dir, self.kind, self.segment_bytes, &self.segments);
        std::mem::swap(&mut *self.allocation(), &mut *reopened.allocation());
        self.is_whole.store(false, Ordering::Relaxed);
        self.set_refused_below(0);
        self.reported_bytes.store(reopened.bytes(), Ordering::Relaxed);
    }

    /// The size of the reserve in bytes. This never waits for the disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.reported_bytes.load(Ordering::Relaxed)
    }

    fn refused_below(&self) -> u64 {
        self.refused_below.load(Ordering::Relaxed)
    }

    fn set_refused_below(&self, bytes: u64) {
        self.refused_below.store(bytes, Ordering::Relaxed);
    }

    /// The free space on the disk; `None` if unknown, which counts as enough.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes(&self.dir).ok().flatten()
    }

    /// Measures the disk. Another process may be the writer, so this reads the length of the file. It takes
    /// no lock, and so waits for no sync.
    pub(crate) fn disk_space(&self) -> DiskSpace {
        let usage = self.usage(length_of(&*self.disk, &self.path).unwrap_or(self.bytes()));
        let kept_bytes = usage.scarce_reserve_bytes();
        let needed = self.refused_below().max(kept_bytes + usage.catalog_change_bytes());
        let free_bytes = usage.free_bytes.map(|_| usage.available_bytes());
        DiskSpace::new(free_bytes, kept_bytes, usage.available_bytes() < needed)
    }

    /// Whether the files of the store are in memory.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.is_in_memory
    }

    /// The usual length of a segment: that of the options, or less for a small store in memory.
    pub(crate) fn segment_bytes(&self) -> u64 {
        if !self.is_in_memory {
            return self.segment_bytes;
        }
        let live_bytes: u64 = self.segments.held().all().map(|segment| segment.live_bytes()).sum();
        whole_pages(live_bytes / 4).max(MEMORY_SEGMENT_BYTES_MIN).min(self.segment_bytes)
    }

    /// The budget for a new segment that does not use the reserve.
    pub(crate) fn ordinary(&self) -> SpaceBudget {
        let usage = self.usage(0);
        let mut segment_bytes = usage.new_segment_bytes();
        if !self.disk.truncates_mapped_files() {
            // Such a file has its greatest length from the start, so the segments grow with the store.
            segment_bytes = segment_bytes.min(whole_pages(usage.store_bytes).max(WHOLE_SEGMENT_BYTES_MIN));
        }
        SpaceBudget { segment_bytes, reserved: false }
    }

    /// Like [`Self::ordinary`], but the segment also leaves space for the catalog that will list it.
    fn ordinary_beside_catalog(&self) -> SpaceBudget {
        let usage = self.usage(0);
        let ordinary = self.ordinary();
        let spare = usage.available_bytes().saturating_sub(usage.catalog_change_bytes());
        SpaceBudget { segment_bytes: ordinary.segment_bytes.min(whole_pages(spare)), ..ordinary }
    }

    /// Whether a new segment may get all its blocks at once. A store with short segments is meant to take
    /// little space.
    pub(crate) fn affords_whole_segment(&self) -> bool {
        self.segment_bytes() >= LONG_SEGMENT_BYTES
            && self.usage(0).has_space_for(2 * SEGMENTS_LEFT * self.segment_bytes)
    }

    /// Whether the reserve is whole, and the disk has so much space beside `bytes` that its growth can wait
    /// for [`Self::replenish`]. This takes no lock, and never syncs.
    pub(crate) fn has_plenty(&self, bytes: u64) -> bool {
        let segment_bytes = self.segment_bytes.max(LONG_SEGMENT_BYTES).max(bytes);
        self.is_whole.load(Ordering::Relaxed)
            && self.usage(self.bytes()).has_space_for(2 * SEGMENTS_LEFT * segment_bytes)
    }

    /// Whether `bytes` fit on the disk beside the full size of the reserve. Takes no lock, and never syncs.
    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        self.usage(self.bytes()).has_space_for(bytes)
    }

    /// Whether `bytes` of streams fit into one segment, and the disk has plenty of space for their copy.
    pub(crate) fn affords_copy(&self, bytes: u64) -> bool {
        let usage = self.usage(self.bytes());
        bytes <= usage.new_segment_bytes() && usage.has_space_for(2 * bytes)
    }

    /// The number of keys from which a range is deleted with one range tombstone. A tombstone for each key
    /// takes far more space, so a nearly full disk lowers the `usual` number.
    pub(crate) fn range_tombstone_keys(&self, usual: usize) -> usize {
        if self.is_nearly_full.load(Ordering::Relaxed) { usual.min(RANGE_TOMBSTONE_KEYS) } else { usual }
    }

    /// How much a compaction can write.
    pub(crate) fn compaction_budget_bytes(&self) -> u64 {
        let usage = self.measure();
        usage.available_bytes().saturating_sub(usage.kept_from_compaction())
    }

    /// Updates the free bytes, and returns the usage with the present reserve. This may wait for the disk.
    fn measure(&self) -> Usage {
        self.update_free_bytes();
        let reserve_bytes = self.allocation().bytes;
        self.usage(reserve_bytes)
    }

    fn update_free_bytes(&self) {
        self.file_system.update_free_bytes(&*self.disk, &self.dir);
    }

    /// The sizes of the store and the disk. `reserve_bytes` count as available, so 0 leaves the reserve out.
    fn usage(&self, reserve_bytes: u64) -> Usage {
        let free_bytes = self.free_bytes();
        let mut usage = Usage {
            free_bytes,
            reserve_bytes,
            segment_bytes: self.segment_bytes(),
            is_kept_small: self.is_kept_small,
            is_compacted: self.kind == LogKind::Commits,
            creation_bytes: self.file_system.creation_bytes(),
            ..Usage::default()
        };
        for segment in self.segments.held().all() {
            usage.add_segment(segment);
        }
        usage
    }

    /// Takes as much of the reserve as the disk has space for. Errors are ignored: a store works without a
    /// reserve, and the next write will report a failing disk.
    pub(crate) fn replenish(&self) {
        let allocation = &mut self.allocation();
        let (usage, is_short) = self.refill(allocation);
        let is_over_quota = allocation.over_quota_bytes > 0 && usage.available_bytes() < self.refused_below();
        if is_over_quota && !is_short {
            self.test_quota(allocation, &usage);
        }
    }

    /// Tests whether a put that a quota has refused would fit now. The free bytes do not show a raised quota,
    /// so this extends the reserve for a moment.
    fn test_quota(&self, allocation: &mut Allocation, usage: &Usage) {
        let trial_bytes = align_up(allocation.over_quota_bytes, PAGE_BYTES).max(RELEASE_BYTES_MIN);
        if usage.free_bytes.is_none_or(|free| free < 2 * trial_bytes) {
            return;
        }
        let length = allocation.bytes;
        if self.extend(length + trial_bytes, allocation).is_ok() {
            self.set_bytes(allocation, length + trial_bytes);
            if self.shrink_to(allocation, length).is_ok() {
                self.set_refused_below(0);
            }
        }
    }

    /// Admits `bytes` of new data, after which their segment has `segment_bytes`. Fails with `DiskFull`
    /// unless the reserve is whole, and `bytes` are available beside its full size.
    pub(crate) fn admit(&self, bytes: u64, segment_bytes: u64) -> Result<(), Error> {
        let mut allocation = self.allocation();
        let (mut usage, is_short) = self.refill(&mut allocation);
        usage.longest_bytes = usage.longest_bytes.max(segment_bytes);
        let kept_bytes = usage.scarce_reserve_bytes();
        if !is_short && usage.available_bytes() >= kept_bytes + bytes {
            self.set_refused_below(0);
            return Ok(());
        }
        Err(self.refusal(kept_bytes))
    }

    /// Refuses a new stream on a disk that is plainly full. Unlike [`Self::admit`] it takes no lock and never
    /// syncs, because an asynchronous caller begins a stream on its own thread.
    pub(crate) fn check_space(&self) -> Result<(), Error> {
        let usage = self.usage(length_of(&*self.disk, &self.path).unwrap_or(0));
        if usage.has_space_for(0) { Ok(()) } else { Err(self.refusal(usage.scarce_reserve_bytes())) }
    }

    fn refusal(&self, kept_bytes: u64) -> Error {
        let text = format!(
            "the store keeps {} KiB for deletes and compaction, and refuses puts until entries are deleted and \
             compacted, or other files are removed",
            kept_bytes >> 10
        );
        self.no_space(&text)
    }

    /// Whether the active segment may grow by `bytes` to `segment_bytes`. If not, [`Self::run`] decides about
    /// a new segment.
    pub(crate) fn may_grow(&self, purpose: WritePurpose, bytes: u64, segment_bytes: u64) -> bool {
        if purpose == WritePurpose::Ordinary {
            return self.admit(bytes, segment_bytes).is_ok();
        }
        // Later puts could fill the new blocks too, so even a delete must leave the full size here.
        self.measure().has_space_for(bytes)
    }

    /// The error for a write that must not use the remaining space.
    pub(crate) fn no_space(&self, why: &str) -> Error {
        let text = format!("cannot write to {}: No space left on device; {why}", self.dir.display());
        Error::new(ErrorKind::DiskFull, text)
    }

    /// Remembers a refused put for [`Self::disk_space`]. A put that is longer than a segment is not
    /// remembered, because shorter ones may still fit.
    fn note_refusal(&self, bytes: u64) {
        let mut allocation = self.allocation();
        self.is_whole.store(false, Ordering::Relaxed);
        let usage = self.usage(allocation.bytes);
        if bytes > usage.new_segment_bytes() {
            return;
        }
        let needed = usage.scarce_reserve_bytes() + bytes;
        if usage.available_bytes() < needed {
            self.set_refused_below(needed);
            allocation.over_quota_bytes = 0;
        } else {
            // The disk has refused the put although it reports enough space, so it must have a quota.
            self.set_refused_below(usage.available_bytes().saturating_add(bytes.max(PAGE_BYTES)));
            allocation.over_quota_bytes = bytes.max(PAGE_BYTES);
        }
    }
}

fn length_of(disk: &dyn Disk, path: &Path) -> io::Result<u64> {
    disk.open(path, Access::Read)?.length()
}
