//! F01 for a log segment whose file was allocated in advance.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pentad_engine::Store;
use pentad_engine::env::sim::{Fault, HookedDisk, Op, SimDisk};
use pentad_engine::env::{Disk as _, Environment};
use pentad_testkit::until;

use crate::harness::scenarios::full_segments::{STORE, on};

/// Shorter segments are not prepared.
const SEGMENT_BYTES: u64 = 64 << 20;
/// The first row fills more than half of its segment, and the second one needs more than the rest.
const ROW_BYTES: [usize; 2] = [33 << 20, 32 << 20];

fn open(disk: &SimDisk) -> Store {
    on(disk).segment_bytes(SEGMENT_BYTES).open(STORE).unwrap()
}

fn put(store: &Store, row: u8) {
    store.put([row], vec![row + 1; ROW_BYTES[usize::from(row)]]).unwrap();
}

fn rows_in(store: &Store) -> usize {
    let lengths = Vec::from_iter(store.iter().map(|row| row.unwrap().1.len()));
    assert_eq!(lengths, ROW_BYTES[..lengths.len()]);
    lengths.len()
}

fn has_next_file(disk: &SimDisk) -> bool {
    disk.kind(&Path::new(STORE).join("segment.new")).unwrap().is_some()
}

fn half_full() -> (Store, SimDisk) {
    let disk = SimDisk::new(1);
    let store = open(&disk);
    if !disk.truncates_mapped_files() {
        // Under the rules of Windows, segments grow with the store. This gives them their full length.
        store.put("filler", vec![0; SEGMENT_BYTES.try_into().unwrap()]).unwrap();
        store.delete("filler").unwrap();
    }
    put(&store, 0);
    assert!(!has_next_file(&disk));
    store.maintain().unwrap();
    assert!(has_next_file(&disk));
    (store, disk)
}

#[test]
fn f01_a_put_continues_in_the_prepared_file_which_outlives_a_kill_and_after_a_sync_a_cut() {
    let (store, disk) = half_full();
    disk.inject(Fault::error(Op::Create, 1, io::ErrorKind::Other));
    put(&store, 1);
    assert_eq!(disk.take_faults().len(), 1, "the put has created no file");
    assert!(!has_next_file(&disk));
    assert_eq!(rows_in(&open(&disk.kill())), 2);
    store.sync().unwrap();
    assert_eq!(rows_in(&open(&disk.crash_exact(1 << 20, &mut |_| false))), 2);
}

#[test]
fn f01_a_put_creates_a_file_itself_if_it_cannot_take_the_prepared_one() {
    let (store, disk) = half_full();
    disk.inject(Fault::error(Op::Rename, 1, io::ErrorKind::NotFound));
    put(&store, 1);
    assert!(!has_next_file(&disk));
    assert_eq!(rows_in(&store), 2);
}

#[test]
fn f26_an_unused_file_goes_at_the_open_after_a_kill_and_at_the_close() {
    let (store, disk) = half_full();
    let killed = disk.kill();
    assert_eq!(rows_in(&open(&killed)), 1);
    assert!(!has_next_file(&killed));
    store.close().unwrap();
    assert!(!has_next_file(&disk));
}

#[test]
fn f26_a_task_prepares_the_file_and_an_idle_store_removes_it() {
    let disk = SimDisk::new(1);
    let was_created = Arc::new(AtomicBool::new(false));
    let hook = {
        let was_created = Arc::clone(&was_created);
        move |op, path: &Path| {
            was_created.fetch_or(op == Op::Allocate && path.ends_with("segment.new"), Ordering::Relaxed);
        }
    };
    let hooked = HookedDisk::new(disk.clone(), hook);
    let environment = Environment { disk: Arc::new(hooked), ..Environment::real() };
    let store = on(&disk).segment_bytes(SEGMENT_BYTES).environment(environment).open(STORE).unwrap();
    put(&store, 0);
    until("the next file", || was_created.load(Ordering::Relaxed));
    until("its removal", || !has_next_file(&disk));
}
