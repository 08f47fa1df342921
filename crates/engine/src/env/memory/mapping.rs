//! Read-only maps of files. The store reads its segments through them.
//!
//! A `&[u8]` promises the compiler that its bytes do not change while it lives, but any process can change a
//! file. So there are two types. The public [`Map`], which a disk returns, hands out copies. The store wraps
//! it in a [`StoreMap`], which *lends bytes in place*: its slices point into the mapped file. Both have a
//! weak form that does not keep the file mapped.
//!
//! Not every map can lend in place. A map of a store's own file can, and so can bytes on the heap. A map of
//! the simulated disk cannot. A `StoreMap` of it falls back to the copies of its
//! `Map`, so its callers notice no difference except in speed and memory.
//!
//! The maps also pass advice to the page cache, which affects only the speed. Some advice works on
//! [extents](super::page_cache). The similar calls differ as follows:
//!
//! | call | reads from the disk | enters the pages into the page table |
//! | --- | --- | --- |
//! | `prefetch` | no; it only fills the processor's cache | no |
//! | `fetch` | starts to read the given bytes | no |
//! | `read_ahead` | starts to read ahead of a scan, if the thread needs the disk | no |
//! | `load` | reads one extent, and waits | yes |
//! | `map_cached` | no | one extent, if all of it is cached |
//! | `keep_in_memory` | reads evicted extents, if memory is spare | all that are then cached |
//!
//! Invariant: bytes are lent in place only after two promises, each given in an unsafe block that explains
//! why it holds. The creator of the map promises that nobody but the store changes the file
//! ([`Map::of_store_file`]). The reader promises that the store requests no bytes that it will still write
//! ([`StoreMap::new`]).
#![expect(
    unsafe_code,
    reason = "mapping memory cannot be expressed in safe Rust; the module is the safe interface"
)]

use std::fmt;
use std::fs;
use std::io;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};

use super::copies::Copies;
use super::limit::{all_stores_fit, has_spare_memory};
use super::page_cache::{self, Pages, extents};
use super::prefetch::{CACHE_LINE_BYTES, prefetch_at};
use super::read_ahead;
use crate::env::{ParentOnly, Region};
use crate::likely::{likely_some, require};

/// Whether [`StoreMap::lend`] also serves the simulated disk, so that the simulations test its callers.
const LENDS_COPIES: bool = cfg!(any(test, feature = "sim"));

/// A read-only map of the beginning of a file. Clones share it, and the memory is released with the last one.
#[derive(Clone, Debug)]
pub struct Map {
    mapped: Arc<Mapped>,
    /// The address of the bytes that can be lent in place. It repeats a part of `mapped` for speed, because
    /// reads are far more frequent than clones.
    start: NonNull<u8>,
    /// How many bytes can be lent in place: the length of the map, or 0 if reads must copy.
    lent: usize,
}

// SAFETY: `Send` requires that a value may move to another thread. `start` owns nothing: it points into
// memory that `mapped` keeps mapped, or is never used because `lent` is 0. `mapped` itself is `Send`, and the
// memory is only read through `start`.
unsafe impl Send for Map {}
// SAFETY: `Sync` requires that several threads may use a shared reference. For the same reasons, they only
// read.
unsafe impl Sync for Map {}

/// The part of a [`Map`] that its clones share.
#[derive(Debug)]
struct Mapped {
    /// Lets a forked child give up the map. It must be dropped before `source`, so it comes first.
    _registration: Option<ParentOnly>,
    source: Source,
    /// The copies that `Map::slice` has returned. They are freed only with the map.
    copies: Copies,
}

/// The memory behind a map. Only `StoreFile` and `Heap` are lent in place.
#[derive(Debug)]
enum Source {
    /// A file of a store: see [`Map::of_store_file`].
    StoreFile(MmapRaw),
    /// A file of the simulated disk.
    Region(Region),
    /// Bytes that never change.
    Heap(Vec<u8>),
}

impl Map {
    /// Maps the first `length` bytes of `file` for a store, which may then borrow them in place.
    ///
    /// # Safety
    ///
    /// While a store borrows bytes of the map or of a clone, nobody may change these bytes or truncate the
    /// file before their end. The store itself does neither, so it suffices that nobody but the store writes
    /// to the file. Values borrow bytes too, even after the store was closed.
    pub unsafe fn of_store_file(file: &fs::File, length: u64) -> io::Result<Self> {
        Ok(Self::new(Source::StoreFile(raw_map(file, length)?)))
    }

    /// A view of memory that simulates a file. Reads are copied, as for any file that may change.
    pub fn of_region(region: Region) -> Self {
        Self::new(Source::Region(region))
    }

    fn new(source: Source) -> Self {
        let registration = if let Source::StoreFile(map) = &source { ParentOnly::map(map) } else { None };
        Self::of_mapped(Arc::new(Mapped { source, _registration: registration, copies: Copies::default() }))
    }

    fn of_mapped(mapped: Arc<Mapped>) -> Self {
        let lendable = match &mapped.source {
            Source::StoreFile(map) => NonNull::new(map.as_mut_ptr()).map(|start| (start, map.len())),
            Source::Heap(bytes) => NonNull::new(bytes.as_ptr().cast_mut()).map(|start| (start, bytes.len())),
            Source::Region(_) => None,
        };
        let (start, lent) = lendable.unwrap_or((NonNull::dangling(), 0));
        Self { mapped, start, lent }
    }

    /// Prefetches `LINES` cache lines from `offset` on, as far as they are mapped. Does not wait.
    #[inline]
    pub fn prefetch<const LINES: usize>(&self, offset: u64) {
        let Ok(offset) = usize::try_from(offset) else { return };
        let start = self.start.as_ptr().cast_const().wrapping_add(offset);
        (0..LINES).for_each(|line| prefetch_at(start.wrapping_add(line * CACHE_LINE_BYTES)));
    }

    /// Tells the system that reads will be random, so that it loads missing pages one by one. Otherwise it
    /// also loads up to megabytes around each page, which can displace other pages.
    pub fn advise_random(&self) {
        #[cfg(unix)]
        if let Source::StoreFile(map) = &self.mapped.source {
            // The advice only affects speed, so errors are ignored.
            drop(map.advise(memmap2::Advice::Random));
        }
    }

    /// Asks the system to load a part that will be read soon, as far as it is mapped.
    pub fn fetch(&self, start: u64, length: u64) {
        let length = length.min(self.length().saturating_sub(start));
        let Source::StoreFile(map) = &self.mapped.source else { return };
        let Ok(start) = usize::try_from(start) else { return };
        let Ok(length) = usize::try_from(length) else { return };
        if length > 0 {
            let address = map.as_ptr().addr() + start;
            page_cache::request(address..address + length);
        }
    }

    /// A handle that can be upgraded while the map exists.
    pub fn downgrade(&self) -> WeakMap {
        WeakMap {
            source: match &self.mapped.source {
                Source::StoreFile(_) | Source::Heap(_) => WeakSource::File(Arc::downgrade(&self.mapped)),
                Source::Region(region) => WeakSource::Region(region.clone()),
            },
        }
    }

    /// The length of the map in bytes.
    #[inline]
    pub fn length(&self) -> u64 {
        match &self.mapped.source {
            Source::StoreFile(map) => map.len() as u64,
            Source::Region(region) => region.length(),
            Source::Heap(bytes) => bytes.len() as u64,
        }
    }

    /// A copy of the current bytes `[start, start + length)`; `None` if they are not all mapped. The copy
    /// lives as long as the map, and equal bytes share a copy. Bytes on the heap never change, and need no
    /// copy.
    #[cold]
    pub fn slice(&self, start: u64, length: u64) -> Option<&[u8]> {
        if start.checked_add(length)? > self.length() {
            return None;
        }
        let byte_count = usize::try_from(length).ok()?;
        match &self.mapped.source {
            Source::StoreFile(map) => {
                let start_in_memory = usize::try_from(start).ok()?;
                let read_byte = |at: usize| {
                    // SAFETY: `read_volatile` requires a pointer that is valid for reads. The byte is inside
                    // the map, which `mapped` keeps. The memory belongs to no Rust object, and the volatile
                    // read takes the current byte, so the compiler assumes nothing that another process could
                    // violate.
                    unsafe { map.as_ptr().add(start_in_memory + at).read_volatile() }
                };
                let bytes: Vec<u8> = (0..byte_count).map(read_byte).collect();
                Some(self.mapped.copies.of(start, &bytes))
            }
            Source::Region(region) => {
                region.with_bytes(start, byte_count, |bytes| self.mapped.copies.of(start, bytes))
            }
            Source::Heap(bytes) => bytes.get(usize::try_from(start).ok()?..)?.get(..byte_count),
        }
    }
}

fn raw_map(file: &fs::File, length: u64) -> io::Result<MmapRaw> {
    let length = usize::try_from(length).map_err(io::Error::other)?;
    MmapOptions::new().len(length).map_raw_read_only(file).map_err(explain_refusal)
}

/// Turns a failed `mmap` into an error with advice, if the file system has no shared maps. FUSE refuses them
/// with `ENODEV` if it has no page cache, and 9p with `EINVAL`.
pub(in crate::env) fn explain_refusal(error: io::Error) -> io::Error {
    cfg_select! {
        windows => error,
        _ => crate::env::name_missing_ability(error, "shared memory maps", &[libc::ENODEV, libc::EINVAL]),
    }
}

/// A map through which a store reads one of its own files. It lends bytes in place if its [`Map`] permits
/// that.
#[derive(Clone)]
pub(crate) struct StoreMap {
    map: Map,
    whole: Arc<Whole>,
}

/// All bytes of a map that can be lent in place. Values are cut from it without an allocation.
#[derive(Default)]
struct Whole {
    /// It spans bytes that are not written yet, so nobody may read it as a whole.
    bytes: Bytes,
    address: usize,
}

impl Whole {
    /// The indices of these bytes, if they can be lent in place.
    #[cfg_attr(optimized, inline(always))]
    fn range(&self, start: u64, length: u64) -> Option<Range<usize>> {
        let end = likely_some!(start.checked_add(length));
        require!(end <= self.bytes.len() as u64);
        Some(usize::try_from(start).ok()?..usize::try_from(end).ok()?)
    }
}

impl fmt::Debug for StoreMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.map.fmt(f)
    }
}

/// A part of a map, as the owner of a [`Bytes`].
struct Part {
    map: StoreMap,
    start: u64,
    length: u64,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        self.map.slice(self.start, self.length).expect("a part lies within its map")
    }
}

impl StoreMap {
    /// Lets the store borrow the bytes of `map` in place.
    ///
    /// # Safety
    ///
    /// While a slice from [`StoreMap::slice`] lives, neither the creator of this map nor any holder of a
    /// clone may write to the bytes of the slice in the file. The same holds for a result of
    /// [`StoreMap::share`] or [`StoreMap::hold`], and for the whole map during this call.
    pub(crate) unsafe fn new(map: Map) -> Self {
        Self::with_owner(map)
    }

    /// Wraps `map`, and creates `whole`. For that, `Bytes::from_owner` borrows all bytes once. It reads none
    /// of them, and keeps only their address and length.
    fn with_owner(map: Map) -> Self {
        let length = map.lent as u64;
        if length == 0 {
            return Self { map, whole: Arc::default() };
        }
        // The owner only needs `slice`, which works without a `whole` of its own.
        let owner_map = Self { map: map.clone(), whole: Arc::default() };
        let bytes = Bytes::from_owner(Part { map: owner_map, start: 0, length });
        let whole = Arc::new(Whole { bytes, address: map.start.addr().get() });
        Self { map, whole }
    }

    /// A map of bytes on the heap. It takes them over, so nobody can change them.
    pub(crate) fn of_heap(bytes: Vec<u8>) -> Self {
        Self::with_owner(Map::new(Source::Heap(bytes)))
    }

    /// See [`Map::prefetch`].
    #[inline]
    pub(crate) fn prefetch<const LINES: usize>(&self, offset: u64) {
        self.map.prefetch::<LINES>(offset);
    }

    /// Hints at a read at `offset`, so that a scan that needs the disk gets its next pages early.
    ///
    /// `stream` names the history of reads that predicts those pages. Maps that a thread reads alternately
    /// need different numbers. If this thread has read from a disk lately, `if_cold` is called first.
    #[inline]
    pub(crate) fn read_ahead(&self, offset: u64, stream: usize, if_cold: impl FnOnce()) {
        if let Ok(offset) = usize::try_from(offset)
            && offset < self.map.lent
        {
            let start = self.map.start.addr().get();
            read_ahead::entry(start..start + self.map.lent, offset, stream, if_cold);
        }
    }

    /// See [`Map::advise_random`].
    pub(crate) fn advise_random(&self) {
        self.map.advise_random();
    }

    /// See [`Map::fetch`].
    pub(crate) fn fetch(&self, start: u64, length: u64) {
        self.map.fetch(start, length);
    }

    /// Tells the system that these pages are the first to evict when it needs memory.
    pub(crate) fn evict_first(&self) {
        if let Source::StoreFile(map) = &self.map.mapped.source {
            page_cache::deactivate(map.as_ptr().addr()..map.as_ptr().addr() + map.len());
        }
    }

    /// Brings an extent into the page cache and into the page table, so that reads of it cause no page
    /// faults. The last extent of a file may be short. A whole extent gets a huge page if possible.
    pub(crate) fn load(&self, extent: Range<u64>) {
        let Some(addresses) = self.addresses(extent) else { return };
        #[cfg(target_os = "linux")]
        if page_cache::read_huge(&addresses) {
            // Drop the page table entries of earlier reads. With them, the system would map the huge page as
            // many small pages. An error only costs speed.
            let start = std::ptr::without_provenance_mut(addresses.start);
            // SAFETY: `MADV_DONTNEED` discards the contents of private memory. These addresses are in a shared map of
            // a file, which `self` keeps, so the next access finds the same bytes.
            unsafe { libc::madvise(start, addresses.len(), libc::MADV_DONTNEED) };
        }
        page_cache::load(addresses);
    }

    /// Enters the cached extents of the first `length` bytes into the page table. Reads evicted extents again
    /// while memory is spare.
    pub(crate) fn keep_in_memory(&self, length: u64) {
        for extent in extents(length) {
            let Some(addresses) = self.addresses(extent.clone()) else { return };
            let is_mapped = page_cache::map_cached(addresses, Pages::AsCached);
            if !is_mapped && all_stores_fit() && has_spare_memory() {
                self.load(extent);
            }
        }
    }

    /// Enters an extent into the page table if all of it is cached, and returns whether it did.
    pub(crate) fn map_cached(&self, extent: Range<u64>, pages: Pages) -> bool {
        self.addresses(extent).is_some_and(|addresses| page_cache::map_cached(addresses, pages))
    }

    /// The addresses of these bytes, if they are in the map of a store's file.
    pub(crate) fn addresses(&self, bytes: Range<u64>) -> Option<Range<usize>> {
        let Source::StoreFile(map) = &self.map.mapped.source else { return None };
        let start = usize::try_from(bytes.start).ok()?;
        let end = usize::try_from(bytes.end).ok()?;
        let base = map.as_ptr().addr();
        (start < end && end <= map.len()).then(|| base + start..base + end)
    }

    /// See [`Map::length`].
    pub(crate) fn length(&self) -> u64 {
        self.map.length()
    }

    /// The bytes `[start, start + length)`, in place if the map permits it; `None` if they are not all
    /// mapped.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn slice(&self, start: u64, length: u64) -> Option<&[u8]> {
        // Either this map lends nothing and the call makes a copy, or the range leaves the map and the call
        // returns `None`.
        self.in_place(start, length).or_else(|| self.map.slice(start, length))
    }

    /// [`Self::slice`] for a caller that has another way to read a map that cannot lend. It makes no call.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn lend(&self, start: u64, length: u64) -> Option<&[u8]> {
        if LENDS_COPIES { self.slice(start, length) } else { self.in_place(start, length) }
    }

    /// False only if [`Self::lend`] would refuse the bytes before `end`. They need not be written yet.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn may_lend(&self, end: u64) -> bool {
        LENDS_COPIES || end <= self.map.lent as u64
    }

    #[cfg_attr(optimized, inline(always))]
    fn in_place(&self, start: u64, length: u64) -> Option<&[u8]> {
        let end = likely_some!(start.checked_add(length));
        require!(end <= self.map.lent as u64);
        let start = usize::try_from(start).ok()?;
        let length = usize::try_from(length).ok()?;
        // SAFETY: `from_raw_parts` requires initialised bytes in one allocation that do not change while the
        // slice lives. The range was checked to be inside the map, which `mapped` keeps as long as `self`,
        // and mapped bytes are always initialised. The caller of `Map::of_store_file` has promised that
        // nobody else changes them (otherwise `lent` is 0), and the caller of `StoreMap::new` that the store
        // does not. Bytes on the heap belong to `mapped`, which never changes them.
        Some(unsafe { std::slice::from_raw_parts(self.map.start.as_ptr().add(start), length) })
    }

    /// Like [`Self::slice`], but the result keeps the map alive. Allocates nothing if the bytes are in place.
    ///
    /// # Panics
    ///
    /// If the bytes are not all mapped.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn share(&self, start: u64, length: u64) -> Bytes {
        match self.whole.range(start, length) {
            Some(range) => self.whole.bytes.slice(range),
            None => self.share_copy(start, length),
        }
    }

    /// Whether [`Self::lend`] would succeed. A [`Self::share`] after this test needs none of its own.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn can_share(&self, start: u64, length: u64) -> bool {
        if LENDS_COPIES {
            self.slice(start, length).is_some()
        } else {
            self.whole.range(start, length).is_some()
        }
    }

    /// Like [`Self::share`], in a third of the instructions. `None` unless the bytes are in place.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn hold(&self, start: u64, length: u64) -> Option<HeldBytes> {
        let bytes = NonNull::from(likely_some!(self.in_place(start, length)));
        Some(HeldBytes { bytes, whole: Arc::clone(&self.whole) })
    }

    /// [`Self::share`] for bytes that cannot be lent in place.
    #[cold]
    fn share_copy(&self, start: u64, length: u64) -> Bytes {
        Bytes::from_owner(Part { map: self.clone(), start, length })
    }

    /// See [`Map::downgrade`].
    pub(crate) fn downgrade(&self) -> WeakStoreMap {
        WeakStoreMap { map: self.map.downgrade() }
    }
}

/// Bytes that a [`StoreMap`] has lent in place, and that keep it alive.
// In this order, an enum of this type and `Bytes` finds the slice of either at the same place.
#[derive(Clone)]
#[repr(C)]
pub(crate) struct HeldBytes {
    bytes: NonNull<[u8]>,
    whole: Arc<Whole>,
}

// SAFETY: as for `Map`.
unsafe impl Send for HeldBytes {}
// SAFETY: as for `Map`.
unsafe impl Sync for HeldBytes {}

impl HeldBytes {
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn as_slice(&self) -> &[u8] {
        // SAFETY: this is a result of `StoreMap::in_place`, whose map `whole` keeps.
        unsafe { self.bytes.as_ref() }
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        let start = self.bytes.addr().get() - self.whole.address;
        self.whole.bytes.slice(start..start + self.bytes.len())
    }
}

/// An array of `count` zero words. A page takes memory only after the first store to it.
pub(crate) fn zeroed_words(count: usize) -> Box<[AtomicU64]> {
    // SAFETY: `assume_init` requires a valid value. An `AtomicU64` has the representation of a `u64`, for
    // which all bytes are valid, and these are zero.
    unsafe { Box::new_zeroed_slice(count).assume_init() }
}

/// A map that may no longer exist.
#[derive(Clone, Debug, Default)]
pub struct WeakMap {
    source: WeakSource,
}

#[derive(Clone, Debug, Default)]
enum WeakSource {
    #[default]
    Gone,
    File(Weak<Mapped>),
    /// The simulated disk: a region is kept alive, so an upgrade always succeeds.
    Region(Region),
}

impl WeakMap {
    /// The map, if somebody still holds it.
    pub fn upgrade(&self) -> Option<Map> {
        match &self.source {
            WeakSource::Gone => None,
            WeakSource::File(mapped) => mapped.upgrade().map(Map::of_mapped),
            WeakSource::Region(region) => Some(Map::of_region(region.clone())),
        }
    }
}

/// A [`StoreMap`] that may no longer exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct WeakStoreMap {
    map: WeakMap,
}

impl WeakStoreMap {
    /// The map, if somebody still holds it.
    pub(crate) fn upgrade(&self) -> Option<StoreMap> {
        // SAFETY: `StoreMap::new` requires a promise about writes. This map comes from a `StoreMap`, whose
        // creator gave the promise for clones too. Only maps of finished files are kept weakly.
        self.map.upgrade().map(|map| unsafe { StoreMap::new(map) })
    }
}

#[cfg(test)]
mod tests;

/// Planted defects that the sanitizers must report. Otherwise their silence about the rest would prove
/// nothing.
#[cfg(all(test, watched))]
mod planted {
    use std::sync::atomic::{AtomicPtr, Ordering};

    /// Two threads write to the same byte without synchronisation.
    #[test]
    fn planted_race_between_two_writers() {
        let mut memory = vec![0_u8; 4096];
        let place = &AtomicPtr::new(memory.as_mut_ptr());
        std::thread::scope(|scope| {
            for byte in [1, 2] {
                // SAFETY: none. This defect is deliberate, and the only build with this test must end with a
                // report here.
                let write = move || {
                    (0..1000)
                        .for_each(|_| unsafe { place.load(Ordering::Relaxed).add(64).write_volatile(byte) });
                };
                std::thread::Builder::new().spawn_scoped(scope, write).unwrap();
            }
        });
        std::hint::black_box(&memory);
    }

    /// Copies more bytes than the buffer can hold.
    #[test]
    fn planted_overflow_of_a_buffer() {
        let source = vec![1_u8; 4096];
        let mut buffer = vec![0_u8; 64];
        let length = std::hint::black_box(buffer.len() + 8);
        // SAFETY: none. This defect is deliberate, and the only build with this test must end with a report
        // here.
        unsafe { std::ptr::copy(source.as_ptr(), buffer.as_mut_ptr(), length) }
        std::hint::black_box(&buffer);
    }
}
