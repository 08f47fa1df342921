//! Long writes and cold reads on the real disk. The tests count page faults, not time.
#![cfg(target_os = "linux")]
#![expect(clippy::disallowed_methods, reason = "the tests look at the real files")]

use std::fs;
use std::io::Write;
use std::path::Path;

use pentad_engine::{Batch, Store};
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

#[test]
fn a_long_stream_may_end_anywhere_around_a_step_of_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let (value, step_end) = (bytes(9 << 20), (6 << 20) - 128);
    for length in [(4 << 20) + 1, step_end, step_end + 1, value.len()] {
        let mut stream = store.stream().unwrap();
        value[..length].chunks(100_003).for_each(|piece| stream.write_all(piece).unwrap());
        assert_eq!(stream.length(), length as u64);
        store.put("stream", stream.finish().unwrap()).unwrap();
        assert!(store.get("stream").unwrap().unwrap() == value[..length], "{length} bytes");
    }
}
