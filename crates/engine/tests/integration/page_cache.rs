//! Long writes and cold reads on the real disk. The tests count page faults and mapped bytes, not time.
#![expect(clippy::disallowed_methods, reason = "the tests look at the real files")]

mod eviction;

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use pentad_engine::{Batch, ErrorKind, Options, Store};
use pentad_testkit::until;
use rustix::fs::{Advice, fadvise};

fn bytes(length: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..=250).repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes
}

/// The page faults of this thread that waited for the disk.
fn major_faults() -> usize {
    let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
    stat.rsplit_once(')').unwrap().1.split_whitespace().nth(9).unwrap().parse().unwrap()
}

fn evict(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        fadvise(fs::File::open(entry.unwrap().path()).unwrap(), 0, None, Advice::DontNeed).unwrap();
    }
}

#[test]
fn cold_gets_do_not_wait_for_each_page() {
    const TOTAL: usize = 24 << 20;
    for length in [2000, 512 << 10, 3 << 20] {
        // The system's temporary directory may be in memory.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let (value, rows) = (bytes(length), TOTAL / length);
        let store = Store::open(dir.path()).unwrap();
        let mut batch = Batch::new();
        batch.put_all(&Vec::from_iter((0..rows).map(|row| (row.to_be_bytes(), &value))));
        store.commit(batch).unwrap();
        store.checkpoint().unwrap();
        store.close().unwrap();
        drop(store);
        evict(dir.path());

        let store = Store::open(dir.path()).unwrap();
        let before = major_faults();
        for row in (0..rows).map(|step| step * 7919 % rows) {
            assert!(store.get(row.to_be_bytes()).unwrap().unwrap() == value);
        }
        let (faults, pages) = (major_faults() - before, TOTAL / 4096);
        assert!(faults < pages / 3, "{faults} faults for {pages} pages with values of {length} bytes");
    }
}

/// The bytes of the log in `dir` that this process has mapped.
fn mapped_bytes(dir: &Path) -> usize {
    mapped_bytes_of(dir, |line| line.ends_with(".log"))
}

/// The same for other maps, chosen by their line in `/proc/self/maps`.
fn mapped_bytes_of(dir: &Path, chooses: fn(&str) -> bool) -> usize {
    let mut is_chosen = false;
    let mut bytes = 0;
    let name = dir.file_name().unwrap().to_str().unwrap();
    for line in fs::read_to_string("/proc/self/smaps").unwrap().lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Rss:", kib, _] if is_chosen => bytes += kib.parse::<usize>().unwrap() << 10,
            [first, ..] if !first.ends_with(':') => is_chosen = line.contains(name) && chooses(line),
            _ => {}
        }
    }
    bytes
}

const ROWS: usize = 12_000;
const VALUE_BYTES: usize = 2000;

/// A store of about 24 MB in key order, in a sealed segment and an active one.
fn loaded() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let store = Options::new().segment_bytes(16 << 20).open(dir.path()).unwrap();
    load(&store);
    (dir, store)
}

fn load(store: &Store) {
    let (value, rows) = (bytes(VALUE_BYTES), Vec::from_iter(0..ROWS));
    for rows in rows.chunks(500) {
        let mut batch = Batch::new();
        batch.put_all(&Vec::from_iter(rows.iter().map(|row| (row.to_be_bytes(), &value))));
        store.commit(batch).unwrap();
    }
}

#[test]
fn an_idle_store_maps_the_pages_that_it_has_written() {
    // The store maps each page once, and a busy system may evict pages. Then a new store gets another attempt.
    let (_dir, store) = until("the pages are mapped", || {
        let (dir, store) = loaded();
        let is_mapped = |_| {
            std::thread::sleep(Duration::from_millis(50));
            mapped_bytes(dir.path()) >= 20 << 20
        };
        (0..600).any(is_mapped).then_some((dir, store))
    });
    assert_eq!(
        store.iter().map(Result::unwrap).filter(|(_, value)| value.len() == VALUE_BYTES).count(),
        ROWS
    );
}

#[test]
fn f03_a_few_gets_have_their_segment_preloaded_and_its_damage_still_shows() {
    let (dir, store) = loaded();
    store.checkpoint().unwrap();
    store.close().unwrap();
    drop(store);
    let (path, damaged) = (dir.path().join("0000000000000001.log"), 5000_usize);
    let mut log = fs::read(&path).unwrap();
    let row = [&damaged.to_be_bytes()[..], &[0; 4], &bytes(16)].concat();
    let key = log.windows(row.len()).position(|window| window == row).unwrap();
    log[key + 7] ^= 0x40;
    fs::write(&path, log).unwrap();
    fs::File::open(&path).unwrap().sync_all().unwrap();
    evict(dir.path());

    let store = Options::new().open_read_only(dir.path()).unwrap();
    assert!(store.get(0_usize.to_be_bytes()).unwrap().is_some());
    assert!(mapped_bytes(dir.path()) < 8 << 20, "one get has loaded the segment");
    (0..100_usize).for_each(|row| assert!(store.get(row.to_be_bytes()).unwrap().is_some()));
    until("the segment is mapped", || mapped_bytes(dir.path()) >= 14 << 20);
    assert_eq!(store.get(damaged.to_be_bytes()).unwrap_err().kind(), ErrorKind::Damaged);
    assert!(store.get(7000_usize.to_be_bytes()).unwrap().unwrap() == bytes(VALUE_BYTES));
}

#[test]
fn many_gets_have_the_slot_table_preloaded_and_one_does_not() {
    const KEYS: u32 = 240_000;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let mut batch = Batch::new();
    batch.put_all(&Vec::from_iter((0..KEYS).map(|key| (key.to_be_bytes(), key.to_le_bytes()))));
    store.commit(batch).unwrap();
    store.close().unwrap();

    let reader = Store::open_read_only(dir.path()).unwrap();
    for key in (0..KEYS).step_by(10) {
        assert_eq!(reader.get(key.to_be_bytes()).unwrap().unwrap(), key.to_le_bytes());
    }
    assert!(reader.stats().index_bytes < 1 << 20, "a reader shares the table by default");

    let store = Options::new().index_memory_bytes(u64::MAX).open_read_only(dir.path()).unwrap();
    let get = |key: u32| assert_eq!(store.get(key.to_be_bytes()).unwrap().unwrap(), key.to_le_bytes());
    get(0);
    std::thread::sleep(Duration::from_millis(200));
    assert!(store.stats().index_bytes < 2 << 20, "one get has loaded the table");
    // The table has 64 groups of 64 KiB.
    (1..500).for_each(get);
    until("the table is loaded", || store.stats().index_bytes > 64 * (64 << 10));
    (0..KEYS).for_each(get);
}

#[test]
fn a_list_of_keys_does_not_load_their_long_values() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (store, value) = (Store::open(dir.path()).unwrap(), bytes(512 << 10));
    let mut batch = Batch::new();
    batch.put_all(&Vec::from_iter((0..48_u8).map(|row| ([row], &value))));
    store.commit(batch).unwrap();
    store.checkpoint().unwrap();
    store.close().unwrap();
    drop(store);
    evict(dir.path());

    let store = Options::new().open_read_only(dir.path()).unwrap();
    assert!((0..48_u8).all(|row| store.contains_key([row]).unwrap()));
    assert!(mapped_bytes(dir.path()) < 8 << 20, "{} bytes are mapped", mapped_bytes(dir.path()));
}

#[test]
fn a_long_stream_may_end_anywhere_around_a_step_of_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = Options::new().stream_files_above(0).open(dir.path()).unwrap();
    let (value, step_end) = (bytes(9 << 20), (6 << 20) - 128);
    for length in [(4 << 20) + 1, step_end, step_end + 1, value.len()] {
        let mut stream = store.stream().unwrap();
        value[..length].chunks(100_003).for_each(|piece| stream.write_all(piece).unwrap());
        assert_eq!(stream.length(), length as u64);
        store.put("stream", stream.finish().unwrap()).unwrap();
        assert!(store.get("stream").unwrap().unwrap() == value[..length], "{length} bytes");
    }
}
