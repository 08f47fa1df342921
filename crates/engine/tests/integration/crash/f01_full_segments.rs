//! F01 for commits that go on in a new segment before the full one is synced, sealed and followed in the catalog.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::{io, thread};

use pentad_engine::env::Environment;
#[cfg(unix)]
use pentad_engine::env::RealDisk;
use pentad_engine::env::sim::{Fault, HookedDisk, Op, SimDisk};
use pentad_engine::{Batch, Durability, ErrorKind, Retention, Store};
use pentad_testkit::until;

use crate::harness::scenarios::full_segments::{STORE, VALUE_BYTES, fill, on, prefix_in, put, small};

fn store_with(rows: u8) -> (Store, SimDisk) {
    let disk = SimDisk::new(1);
    (fill(&disk, rows), disk)
}

fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "log")
}

fn log_files(disk: &SimDisk) -> usize {
    disk.image().keys().filter(|path| is_log(path)).count()
}

fn listed_segments(disk: &SimDisk) -> usize {
    (disk.image()[&Path::new(STORE).join("catalog.0")].len() - 264) / 96
}

#[test]
fn f01_a_kill_loses_no_commit_of_an_unlisted_segment_and_the_open_makes_them_durable() {
    let (_store, disk) = store_with(11);
    assert_eq!((log_files(&disk), listed_segments(&disk)), (4, 1));
    let killed = disk.kill();
    assert_eq!(prefix_in(&on(&killed).open_read_only(STORE).unwrap()), 11);
    assert_eq!(prefix_in(&on(&killed).open_damaged(STORE).unwrap()), 11);
    let report = pentad_engine::verify(Path::new(STORE), &on(&killed), &mut |_| ()).unwrap();
    assert!(report.damage.is_empty() && report.bytes > 11 * VALUE_BYTES as u64, "{report:?}");
    let reopened = on(&killed).open(STORE).unwrap();
    assert_eq!(prefix_in(&reopened), 11);
    assert!(reopened.verify(&mut |_| ()).unwrap().damage.is_empty());
    let cut = killed.crash_exact(512, &mut |_| false);
    assert_eq!(prefix_in(&on(&cut).open(STORE).unwrap()), 11);
}

#[test]
fn f01_the_loss_of_any_sector_of_unsealed_segments_leaves_a_prefix() {
    let (_store, disk) = store_with(8);
    let mut prefixes = std::collections::BTreeSet::new();
    // A cut asks for the sectors of a new file only if it keeps the name.
    let mut parts = Vec::new();
    disk.crash_exact(512, &mut |part| {
        parts.push(part.clone());
        true
    });
    for lost in parts {
        let cut = disk.crash_exact(512, &mut |part| *part != lost);
        let store = on(&cut).open(STORE).unwrap_or_else(|error| panic!("without {lost:?}: {error}"));
        let rows = prefix_in(&store);
        prefixes.insert(rows);
        // The segments behind the hole must not return.
        put(&store, rows).unwrap();
        assert_eq!(prefix_in(&on(&cut.kill()).open(STORE).unwrap()), rows + 1, "without {lost:?}");
    }
    assert!((0..8).all(|rows| prefixes.contains(&rows)), "{prefixes:?}");
}

#[test]
fn f01_a_recovery_of_unlisted_segments_may_be_killed_or_cut_off_at_any_operation() {
    let (_store, disk) = store_with(8);
    for operations in 0.. {
        let first = disk.kill();
        first.fail_after(operations);
        let opened = on(&first).open(STORE);
        assert_eq!(prefix_in(&on(&first.kill()).open(STORE).unwrap()), 8, "after {operations}");
        let rows = prefix_in(&on(&first.crash(operations)).open(STORE).unwrap());
        if opened.is_ok() {
            assert_eq!(rows, 8);
            return;
        }
    }
}

/// The only frame that says how far the log is durable may be the first one of an unlisted segment.
#[test]
fn f03_damage_at_the_synced_end_of_a_full_segment_is_no_torn_write() {
    let (store, disk) = store_with(3);
    store.sync().unwrap();
    put(&store, 3).unwrap();
    let killed = disk.kill();
    assert_eq!((log_files(&killed), listed_segments(&killed)), (2, 1));
    let first_log = killed.image().into_keys().find(|path| is_log(path)).unwrap();
    killed.edit(first_log, |bytes| {
        let last_value = bytes.windows(VALUE_BYTES).position(|part| part == [2; VALUE_BYTES]).unwrap();
        bytes[last_value - 8] ^= 1;
    });
    assert_eq!(on(&killed).open(STORE).unwrap_err().kind(), ErrorKind::Damaged);
    assert_ne!(pentad_engine::verify(Path::new(STORE), &on(&killed), &mut |_| ()).unwrap().damage, []);
}

#[test]
fn f01_dropped_unlisted_segments_count_as_a_torn_tail() {
    let (_store, disk) = store_with(8);
    let killed = disk.kill();
    let second_log = killed.image().into_keys().filter(|path| is_log(path)).nth(1).unwrap();
    // The file has lost all its frames, so nothing in the first segment looks torn.
    killed.edit(second_log, |bytes| bytes[128..].fill(0));
    let reopened = on(&killed).open(STORE).unwrap();
    assert_eq!(prefix_in(&reopened), 3);
    assert!(reopened.stats().recovered_tail_bytes > 2 * VALUE_BYTES as u64);
}

#[test]
fn f04_a_damaged_store_names_the_unlisted_segments_behind_a_missing_one() {
    let (_store, disk) = store_with(8);
    let mut image = disk.kill().image();
    let logs = Vec::from_iter(image.keys().filter(|path| is_log(path)).cloned());
    image.remove(&logs[0]);
    let damaged = on(&SimDisk::from_image(1, &image)).open_damaged(STORE).unwrap();
    for log in &logs {
        assert!(damaged.skipped().iter().any(|part| part.file == *log), "{log:?}: {:?}", damaged.skipped());
    }
}

/// The earlier writer would go on in the replaced file, and its synced commits would be lost.
#[test]
#[cfg(unix)]
#[expect(clippy::disallowed_methods, reason = "the test writes the files of a store")]
fn f43_an_open_stops_the_writer_on_another_mount_before_it_replaces_an_unlisted_segment() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().canonicalize().unwrap();
    for (file, bytes) in store_with(4).1.kill().image() {
        std::fs::write(path.join(file.file_name().unwrap()), bytes).unwrap();
    }
    let token = path.join("writer");
    std::fs::write(&token, [1; 16]).unwrap();
    let has_replaced = Arc::new(AtomicBool::new(false));
    let hook = {
        let has_replaced = Arc::clone(&has_replaced);
        move |op, path: &Path| {
            if op == Op::Create && path.ends_with("segment.new") {
                assert!(!token.exists(), "the other writer still owns the store");
                has_replaced.store(true, Ordering::Relaxed);
            }
        }
    };
    let disk = HookedDisk::new(RealDisk, hook).sharing(&path, "identity").unwrap();
    let environment = Environment { disk: Arc::new(disk), ..Environment::real() };
    assert_eq!(prefix_in(&small().environment(environment).open(&path).unwrap()), 4);
    assert!(has_replaced.load(Ordering::Relaxed));
}

#[test]
fn a_compaction_erases_a_secret_in_a_segment_that_is_full_and_not_sealed() {
    let disk = SimDisk::new(1);
    let store = on(&disk).retention(Retention::Commits(1)).open(STORE).unwrap();
    store.put("password", "swordfish").unwrap();
    store.delete("password").unwrap();
    for row in 0..5 {
        put(&store, row).unwrap();
    }
    assert_eq!((log_files(&disk), listed_segments(&disk)), (2, 1));
    store.compact().unwrap();
    assert!(!disk.image().values().any(|bytes| bytes.windows(9).any(|part| part == b"swordfish")));
}

#[test]
fn f07_a_failed_sync_of_a_full_segment_stops_all_writes() {
    let (store, disk) = store_with(5);
    disk.inject(Fault::error(Op::Sync, 1, io::ErrorKind::Other));
    assert_eq!(store.maintain().unwrap_err().kind(), ErrorKind::Poisoned);
    assert_eq!(put(&store, 5).unwrap_err().kind(), ErrorKind::Poisoned);
    let killed = disk.kill();
    let reopened = on(&killed).open(STORE).unwrap();
    let cut = killed.crash_exact(512, &mut |_| false);
    assert_eq!(prefix_in(&on(&cut).open(STORE).unwrap()), prefix_in(&reopened));
}

/// The open once listed segments whose names a failed sync had dropped, and a power cut then left a damaged store.
#[test]
fn f07_unlisted_segments_get_durable_names_after_a_failed_sync_of_the_directory() {
    let (store, disk) = store_with(8);
    disk.inject(Fault::error(Op::SyncDir, 1, io::ErrorKind::Other));
    store.sync().unwrap_err();
    let killed = disk.kill();
    assert_eq!(prefix_in(&on(&killed).open(STORE).unwrap()), 8);
    assert_eq!(prefix_in(&on(&killed.crash_exact(512, &mut |_| false)).open(STORE).unwrap()), 8);
}

#[test]
fn f09_a_durable_commit_is_refused_whole_if_the_catalog_cannot_list_its_segment() {
    let (store, disk) = store_with(4);
    disk.inject(Fault::error(Op::Create, 1, io::ErrorKind::StorageFull).always());
    let mut batch = Batch::new();
    batch.put([4], vec![4; VALUE_BYTES]).durability(Durability::Disk);
    assert_eq!(store.commit(batch.clone()).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!(prefix_in(&store), 4);
    disk.take_faults();
    store.commit(batch).unwrap();
    assert_eq!(prefix_in(&on(&disk.crash_exact(512, &mut |_| false)).open(STORE).unwrap()), 5);
}

#[test]
fn f26_the_unsealed_segments_have_a_bound() {
    let (_store, disk) = store_with(200);
    let unlisted = log_files(&disk) - listed_segments(&disk);
    assert!((8..=11).contains(&unlisted), "{unlisted}");
}

/// Holds up all syncs while it is closed.
#[derive(Default)]
struct Gate {
    is_closed: Mutex<bool>,
    changed: Condvar,
    has_held_up: AtomicBool,
}

impl Gate {
    fn set(&self, is_closed: bool) {
        *self.is_closed.lock().unwrap() = is_closed;
        self.changed.notify_all();
    }

    fn pass(&self) {
        let mut is_closed = self.is_closed.lock().unwrap();
        while *is_closed {
            self.has_held_up.store(true, Ordering::Relaxed);
            is_closed = self.changed.wait(is_closed).unwrap();
        }
    }
}

/// Runs `work` on a thread while `gate` is closed, and fails if that hangs.
fn finishes_before(gate: &Gate, work: impl FnOnce() + Send) {
    struct OpenOnDrop<'g>(&'g Gate);
    impl Drop for OpenOnDrop<'_> {
        fn drop(&mut self) {
            self.0.set(false);
        }
    }
    thread::scope(|scope| {
        let _open = OpenOnDrop(gate);
        let worker = scope.spawn(work);
        until("the end of the puts", || worker.is_finished());
    });
}

/// The put that filled a segment once waited for six syncs, and all puts waited for the sync of a checkpoint.
#[test]
fn a_put_without_a_sync_waits_neither_for_a_seal_nor_for_a_checkpoint() {
    let disk = SimDisk::new(1);
    let gate = Arc::new(Gate::default());
    let hook = {
        let gate = Arc::clone(&gate);
        move |op, path: &Path| {
            if op == Op::SyncDir || (op == Op::Sync && is_log(path)) {
                gate.pass();
            }
        }
    };
    let environment =
        Environment { disk: Arc::new(HookedDisk::new(disk.clone(), hook)), ..Environment::real() };
    let store = small().environment(environment).open(STORE).unwrap();
    put(&store, 0).unwrap();
    gate.set(true);
    thread::scope(|scope| {
        scope.spawn(|| store.checkpoint().unwrap());
        finishes_before(&gate, || {
            until("the sync of the checkpoint", || gate.has_held_up.load(Ordering::Relaxed));
            for row in 1..11 {
                put(&store, row).unwrap();
            }
            assert_eq!((log_files(&disk), listed_segments(&disk)), (4, 1));
        });
    });
    until("the seals", || listed_segments(&disk) == 4);
    assert!(prefix_in(&on(&disk.crash_exact(512, &mut |_| false)).open(STORE).unwrap()) >= 9);
}

/// A server asks for them on the thread that serves its clients.
#[test]
fn f35_the_statistics_wait_for_no_sync_of_the_catalog_or_the_reserve() {
    for name in ["catalog.0.new", "reserve"] {
        let gate = Arc::new(Gate::default());
        let hook = {
            let gate = Arc::clone(&gate);
            move |op, path: &Path| {
                if op == Op::Sync && path.ends_with(name) {
                    gate.pass();
                }
            }
        };
        let environment =
            Environment { disk: Arc::new(HookedDisk::new(SimDisk::new(1), hook)), ..Environment::real() };
        let store = small().segment_bytes(1 << 20).environment(environment).open(STORE).unwrap();
        gate.set(true);
        thread::scope(|scope| {
            // Each of these puts needs a new segment, and lets the reserve grow.
            scope.spawn(|| {
                for key in ["first", "second", "third"] {
                    store.put(key, vec![7; 2 << 20]).unwrap();
                }
            });
            finishes_before(&gate, || {
                until("the sync", || gate.has_held_up.load(Ordering::Relaxed));
                assert!(store.stats().disk_bytes > 0);
                assert!(!store.disk_space().is_full);
            });
        });
    }
}
