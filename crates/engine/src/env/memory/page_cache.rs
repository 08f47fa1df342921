//! The system calls that advise the page cache, or ask about it. None of them changes the contents of a file
//! or of memory. The maps, the read-ahead and the writeback call them.
//!
//! Most functions take the addresses of a part of a mapped file. Their names follow these terms:
//!
//! - To *request* pages is to start their read from the disk, without waiting.
//! - To *map* cached pages is to enter them into the page table, so that an access causes no page fault.
//! - To *load* pages is to request them and then map them.
//! - An *extent* is an aligned part of 2 MiB of a file, the size of a huge page.
//!
//! An extent can get into a huge page in two ways. `read_huge` reads it from the disk into one, and suits an
//! extent that is hardly cached. `map_cached` with `Pages::Huge` copies an extent that is completely cached.
//!
//! Linux has all the calls. Most other systems can only request pages. There `load` merely requests, and
//! `is_missing` and `map_cached` always return `false`.
#![cfg_attr(unix, expect(unsafe_code, reason = "these are C functions; the module is the safe interface"))]

use std::ops::Range;
use std::{fs, io};

#[cfg(windows)]
pub(super) use crate::env::windows::system::{page_bytes, physical_bytes, request};

/// Linux cuts a longer request to a limit of the device, which is seldom below this. It is a multiple of
/// every page size.
#[cfg(unix)]
const REQUEST_BYTES: usize = 256 << 10;

/// An aligned part of a file that fills a huge page, if pages have 4 KiB.
pub(crate) const EXTENT_BYTES: u64 = 2 << 20;

/// The size of the pages in which an extent is mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pages {
    /// The pages stay as the page cache has them.
    AsCached,
    /// The system copies the extent into a huge page if it can.
    Huge,
}

/// The extents of the first `length` bytes of a file. The last one may be short.
pub(crate) fn extents(length: u64) -> impl Iterator<Item = Range<u64>> {
    let starts = (0..length.div_ceil(EXTENT_BYTES)).map(|number| number * EXTENT_BYTES);
    starts.map(move |start| start..length.min(start + EXTENT_BYTES))
}

/// The size of a page of this machine: 4 KiB on x86-64, 16 KiB on Apple silicon, up to 64 KiB on other Arm systems.
#[cfg(unix)]
pub(super) fn page_bytes() -> usize {
    // SAFETY: a C function must be called within its contract. `sysconf` takes no pointer.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(1)
}

/// Whether a huge page has the size of an extent on a machine with such pages. A huge page replaces a page table,
/// which is one page of 8-byte entries. So pages of 16 and 64 KiB make huge pages of 32 and 512 MiB.
#[cfg(any(all(test, unix), target_os = "linux"))]
pub(super) fn is_extent_a_huge_page(page_bytes: usize) -> bool {
    let page_bytes = page_bytes as u64;
    let pages_per_table = page_bytes / 8;
    pages_per_table * page_bytes == EXTENT_BYTES
}

/// Splits addresses into requests that begin on a page. Returns the start and the length of each.
#[cfg(unix)]
fn requests(addresses: Range<usize>, page_bytes: usize) -> impl Iterator<Item = (usize, usize)> {
    let first_page = addresses.start / page_bytes * page_bytes;
    let starts = (first_page..addresses.end).step_by(REQUEST_BYTES);
    starts.map(move |start| (start, REQUEST_BYTES.min(addresses.end - start)))
}

/// Starts to read the mapped pages at these addresses. Does not wait.
#[cfg(unix)]
pub(super) fn request(addresses: Range<usize>) {
    // Apple's systems get no requests. A map may exceed its file, and their kernel can keep a requested page
    // beyond the end as failed, even after the file has grown. Newer versions also wait for the read, and
    // copy the pages of a private map.
    if cfg!(target_vendor = "apple") {
        return;
    }
    for (start, length) in requests(addresses, page_bytes()) {
        // The advice only affects speed, so errors are ignored.
        // SAFETY: `MADV_WILLNEED` changes no contents and no mapping, so it is sound for any addresses.
        unsafe { libc::madvise(std::ptr::without_provenance_mut(start), length, libc::MADV_WILLNEED) };
    }
}

#[cfg(target_os = "linux")]
pub(super) use linux::{is_missing, load, map_cached, prefer_huge_pages, read_huge};

#[cfg(not(target_os = "linux"))]
pub(super) fn prefer_huge_pages(_addresses: Range<usize>) {}

#[cfg(not(target_os = "linux"))]
pub(super) fn is_missing(_address: usize) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
pub(super) fn load(extent: Range<usize>) {
    request(extent);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn map_cached(_extent: Range<usize>, _pages: Pages) -> bool {
    false
}

/// Calls for the addresses of one extent in a map of a file. Older kernels refuse some of
/// them, which only costs speed.
#[cfg(target_os = "linux")]
mod linux {
    use std::ops::Range;
    use std::ptr::without_provenance_mut;

    use super::{EXTENT_BYTES, Pages, blocks_read, page_bytes, request};
    use crate::env::memory::limit::uses_huge_pages;

    /// The `libc` crate defines this constant only for the GNU C library.
    const MADV_COLLAPSE: libc::c_int = 25;
    /// An extent is read again as a whole if at most one in this many of its pages is cached.
    const CACHED_FRACTION_MAX: usize = 8;

    #[derive(Clone, Copy)]
    #[repr(i32)]
    enum Advice {
        /// Evicts the pages from the cache.
        Evict = libc::MADV_PAGEOUT,
        /// Makes later page faults use huge pages.
        HugePages = libc::MADV_HUGEPAGE,
        /// Reads and maps the pages. An unreadable page causes an error, whereas an access would cause
        /// SIGBUS.
        Map = libc::MADV_POPULATE_READ,
        /// Copies the small pages into a huge page.
        Collapse = MADV_COLLAPSE,
    }

    /// Calls `madvise`, and returns whether it succeeded.
    fn advise(addresses: &Range<usize>, advice: Advice) -> bool {
        // SAFETY: none of these advices changes contents or removes a mapping, so they are sound for any
        // addresses.
        unsafe { libc::madvise(without_provenance_mut(addresses.start), addresses.len(), advice as i32) == 0 }
    }

    /// Asks for huge pages for all pages that the addresses touch, in any kind of memory.
    pub(in crate::env) fn prefer_huge_pages(addresses: Range<usize>) {
        if uses_huge_pages() {
            advise(&(page_start(addresses.start)..addresses.end), Advice::HugePages);
        }
    }

    /// The address of the page in which `address` lies.
    fn page_start(address: usize) -> usize {
        address / page_bytes() * page_bytes()
    }

    fn may_be_huge(extent: &Range<usize>) -> bool {
        extent.len() as u64 == EXTENT_BYTES && uses_huge_pages()
    }

    /// How many pages of some addresses are in the page cache.
    struct Residency {
        cached: usize,
        total: usize,
    }

    fn residency(addresses: &Range<usize>) -> Residency {
        let mut pages = vec![0; addresses.len().div_ceil(page_bytes())];
        // SAFETY: `mincore` writes one byte for each page, and the vector has that length. If it fails, the
        // zeros stay.
        unsafe {
            libc::mincore(without_provenance_mut(addresses.start), addresses.len(), pages.as_mut_ptr())
        };
        // The lowest bit of each byte says whether its page is cached.
        let cached = pages.iter().filter(|page| **page & 1 == 1).count();
        Residency { cached, total: pages.len() }
    }

    /// Whether a read at this address would wait for the disk. The test may start the read of that page.
    pub(in crate::env) fn is_missing(address: usize) -> bool {
        let start = page_start(address);
        let page = start..start + 1;
        if residency(&page).cached == 0 {
            return true;
        }
        // `mincore` reports all pages as cached if the user may not write the file. So request the page too,
        // and see whether that reads from the disk.
        let before = blocks_read();
        request(page);
        blocks_read() > before
    }

    /// Reads the missing pages of an extent, and maps all.
    pub(in crate::env) fn load(extent: Range<usize>) {
        request(extent.clone());
        advise(&extent, Advice::Map);
    }

    /// Reads an extent of a shared map into a huge page, if little of it is cached. Returns `false` if it has
    /// left the extent alone, and `true` after an attempt, which may have failed.
    ///
    /// The huge page is then only in the page cache. The caller must still `load` the extent, which maps it,
    /// or reads small pages after a failure.
    pub(in crate::env) fn read_huge(extent: &Range<usize>) -> bool {
        let Residency { cached, total } = residency(extent);
        if cached > total / CACHED_FRACTION_MAX || !may_be_huge(extent) {
            return false;
        }
        // Cached small pages prevent a huge page.
        if cached > 0 {
            advise(extent, Advice::Evict);
        }
        read_into_huge_page(extent.start);
        true
    }

    /// Reads the extent at the address `start` into one huge page of the page cache.
    ///
    /// The advice for huge pages would make every later page fault of the readers read a whole extent. So
    /// this gives the advice to a temporary second map of the extent's first page, and faults that page in.
    fn read_into_huge_page(start: usize) {
        let page = page_bytes();
        // SAFETY: with an old length of 0, `mremap` leaves the old mapping alone, and without `MREMAP_FIXED`
        // it replaces no other one.
        let second = unsafe { libc::mremap(without_provenance_mut(start), 0, page, libc::MREMAP_MAYMOVE) };
        if second != libc::MAP_FAILED {
            let addresses = second.addr()..second.addr() + page;
            if advise(&addresses, Advice::HugePages) {
                advise(&addresses, Advice::Map);
            }
            // SAFETY: `munmap` requires that nobody uses the memory. Only this function knows its address.
            unsafe { libc::munmap(second, page) };
        }
    }

    /// Maps an extent if all its pages are cached, and returns whether it did.
    pub(in crate::env) fn map_cached(extent: Range<usize>, pages: Pages) -> bool {
        let Residency { cached, total } = residency(&extent);
        if cached < total {
            return false;
        }
        if pages == Pages::Huge && may_be_huge(&extent) {
            advise(&extent, Advice::Collapse);
        }
        advise(&extent, Advice::Map)
    }
}

/// Makes the mapped pages at these addresses, which begin on a page, the first to evict.
pub(super) fn deactivate(addresses: Range<usize>) {
    // The advice only affects speed, so errors are ignored.
    #[cfg(target_os = "linux")]
    // SAFETY: `MADV_COLD` changes no contents and no mapping, so it is sound for any addresses.
    unsafe {
        libc::madvise(std::ptr::without_provenance_mut(addresses.start), addresses.len(), libc::MADV_COLD)
    };
    #[cfg(not(target_os = "linux"))]
    let _ = addresses;
}

/// The memory of the machine; 0 if the system does not report it.
#[cfg(unix)]
pub(super) fn physical_bytes() -> u64 {
    // SAFETY: a C function must be called within its contract. `sysconf` takes no pointer.
    let setting = |name| u64::try_from(unsafe { libc::sysconf(name) }).unwrap_or(0);
    setting(libc::_SC_PHYS_PAGES).saturating_mul(setting(libc::_SC_PAGESIZE))
}

/// A counter that grows when this thread reads from a disk, in blocks of 512 bytes. It is an estimate that
/// may count a read twice, so callers use only its growth. Outside Linux it covers the whole process.
#[cfg(unix)]
pub(crate) fn blocks_read() -> u64 {
    #[cfg(target_os = "linux")]
    const SCOPE: libc::c_int = libc::RUSAGE_THREAD;
    #[cfg(not(target_os = "linux"))]
    const SCOPE: libc::c_int = libc::RUSAGE_SELF;

    // SAFETY: `zeroed` requires that zeros are a valid value. `rusage` consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `getrusage` requires a pointer that is valid for a write. If it fails, the zeros stay.
    unsafe { libc::getrusage(SCOPE, &raw mut usage) };
    // Some file systems count no blocks, but every system counts page faults that had to wait. Each of those
    // counts as 8 blocks, a page of 4 KiB.
    u64::try_from(usage.ru_inblock + 8 * usage.ru_majflt).unwrap_or(0)
}

/// Windows does not count the page faults that had to wait.
#[cfg(windows)]
pub(crate) fn blocks_read() -> u64 {
    0
}

/// Starts to write these bytes of a file to the disk. Does not wait.
#[cfg(target_os = "linux")]
pub(in crate::env) fn start_writeback(file: &fs::File, bytes: Range<u64>) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let offset = bytes.start.cast_signed();
    let length = (bytes.end - bytes.start).cast_signed();
    // SAFETY: a C function must be called within its contract. This one takes no pointer, and `file` keeps
    // the descriptor open.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, libc::SYNC_FILE_RANGE_WRITE) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // `EIO` and `ENOSPC` are failures of the write. With any other error, a sandbox or a file system has
    // refused the call, and the next sync does the work.
    if matches!(error.raw_os_error(), Some(libc::EIO | libc::ENOSPC)) { Err(error) } else { Ok(()) }
}

#[cfg(not(target_os = "linux"))]
pub(in crate::env) fn start_writeback(_file: &fs::File, _bytes: Range<u64>) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use super::{EXTENT_BYTES, REQUEST_BYTES, is_extent_a_huge_page, requests};

    const PAGE_SIZES: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];

    #[test]
    fn requests_begin_on_a_page_and_cover_the_addresses_with_every_page_size() {
        for page in PAGE_SIZES {
            assert!(EXTENT_BYTES.is_multiple_of(page as u64));
            // One byte, a range within one request, and a range that needs several requests.
            for addresses in [4096..4097, 20_480..90_000, 70_000..70_000 + 3 * REQUEST_BYTES] {
                let mut next = addresses.start - addresses.start % page;
                for (start, length) in requests(addresses.clone(), page) {
                    assert!(start == next && start.is_multiple_of(page), "{start} with pages of {page}");
                    assert!((1..=REQUEST_BYTES).contains(&length), "{length}");
                    next += length;
                }
                assert_eq!(next, addresses.end);
            }
        }
    }

    /// With larger pages, the advice to read one extent into a huge page would read up to 512 MiB.
    #[test]
    fn only_pages_of_4_kib_make_huge_pages_of_one_extent() {
        assert_eq!(PAGE_SIZES.map(is_extent_a_huge_page), [true, false, false]);
    }
}
