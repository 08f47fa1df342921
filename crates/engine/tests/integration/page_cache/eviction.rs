//! An open store returns to the page cache after an eviction. It once came back page by page, until the next open.
#![expect(unsafe_code, reason = "only `madvise` evicts mapped pages")]

use std::fs;
use std::path::Path;

use pentad_engine::{Batch, Options, Store};
use pentad_testkit::until;

use super::{ROWS, VALUE_BYTES, bytes, evict, load, loaded, mapped_bytes, mapped_bytes_of};

/// Evicts the files of an open store, as the system does when it needs memory.
fn evict_mapped(dir: &Path) {
    let name = dir.file_name().unwrap().to_str().unwrap();
    for line in fs::read_to_string("/proc/self/maps").unwrap().lines().filter(|line| line.contains(name)) {
        let mut addresses = line.split([' ', '-']).map(|text| usize::from_str_radix(text, 16).unwrap());
        let start = addresses.next().unwrap();
        let length = addresses.next().unwrap() - start;
        let start = std::ptr::without_provenance_mut(start);
        // SAFETY: `msync` changes no contents and no mapping, so it is sound for any addresses.
        unsafe { libc::msync(start, length, libc::MS_SYNC) };
        // SAFETY: the same holds for `MADV_PAGEOUT`.
        unsafe { libc::madvise(start, length, libc::MADV_PAGEOUT) };
    }
    evict(dir);
}

/// Reads of 6 MB must bring back a segment of 16 MiB.
fn assert_segment_returns(dir: &Path, read: impl Fn([u8; 8])) {
    until("the log is evicted", || {
        evict_mapped(dir);
        mapped_bytes(dir) < 3 << 20
    });
    until("the segment is back", || {
        (0..3000_usize).for_each(|step| read((step * 7919 % 3000).to_be_bytes()));
        mapped_bytes(dir) >= 13 << 20
    });
}

fn get(store: &Store, key: [u8; 8]) {
    assert_eq!(store.get(key).unwrap().unwrap()[250], 250);
}

#[test]
fn each_kind_of_read_brings_back_the_written_log() {
    let (dir, store) = loaded();
    assert_segment_returns(dir.path(), |key| get(&store, key));
    assert_segment_returns(dir.path(), |key| assert!(store.contains_key(key).unwrap()));
    assert_segment_returns(dir.path(), |key| assert_eq!(store.prefix(key).next().unwrap().unwrap().1[1], 1));
}

#[test]
fn a_reader_of_a_namespace_brings_back_the_log_that_it_has_followed() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let writer = Options::new().segment_bytes(16 << 20).open(dir.path()).unwrap();
    let rows = writer.namespace("rows").unwrap();
    rows.put("first", "row").unwrap();
    let reader = Options::new().follow(true).open_read_only(dir.path()).unwrap().namespace("rows").unwrap();
    load(&rows);
    until("the reader has all rows", || reader.contains_key((ROWS - 1).to_be_bytes()).unwrap());
    // The system evicts no page with two maps.
    writer.close().unwrap();
    drop((rows, writer));
    assert_segment_returns(dir.path(), |key| get(&reader, key));
}

#[test]
fn a_compacted_segment_is_whole_and_mapped() {
    let (dir, store) = loaded();
    store.prune(store.put("last", "row").unwrap().sequence.unwrap()).unwrap();
    store.compact().unwrap();
    let value = bytes(VALUE_BYTES);
    assert!(mapped_bytes_of(dir.path(), |line| !line.contains(".log")) >= 12 << 20);
    assert_eq!(store.iter().filter(|row| row.as_ref().unwrap().1 == value).count(), ROWS);
}

#[test]
fn reads_bring_back_both_indexes_of_a_checkpoint() {
    const KEYS: u32 = 240_000;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let store = Store::open(dir.path()).unwrap();
    let mut batch = Batch::new();
    batch.put_all(&Vec::from_iter((0..KEYS).map(|key| (key.to_be_bytes(), [7]))));
    store.commit(batch).unwrap();
    store.close().unwrap();
    drop(store);

    let reader = Store::open_read_only(dir.path()).unwrap();
    let keys = || (0..KEYS).step_by(2400).map(u32::to_be_bytes);
    let get = || keys().for_each(|key| assert!(reader.get(key).unwrap().is_some()));
    let list = || {
        // An estimate loads the runs. Otherwise the first lists would read them in small pages, which stay in two maps.
        reader.snapshot().unwrap().estimate([0]..[1]).unwrap();
        keys().for_each(|key| assert!(reader.prefix(key).next().unwrap().is_ok()));
    };
    // Only mapped pages can be evicted here, and these gets map the whole hash index.
    assert!((0..KEYS).step_by(10).all(|key| reader.contains_key(key.to_be_bytes()).unwrap()));
    for read in [&get as &dyn Fn(), &list] {
        // The first reads verify the checkpoint, and so map it.
        read();
        let mapped = || mapped_bytes_of(dir.path(), |line| !line.ends_with(".log"));
        until("a hundred reads load an extent", || {
            evict_mapped(dir.path());
            let before = mapped();
            read();
            mapped() >= before + (3 << 19)
        });
    }
}
