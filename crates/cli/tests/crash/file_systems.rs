//! Faults that only XFS, Btrfs or overlayfs have shown. `cargo xtask stress file-systems` runs these tests on
//! each of them.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::{env, fs, thread};

use pentad_engine::env::Environment;
use pentad_engine::{ErrorKind, Options, Retention, Store, WatchEvent, WatchFilter};
use pentad_testkit::PATIENCE;

use crate::disk::{ELSEWHERE, file_system, free_bytes, on_a_small_disk, on_a_small_disk_with};
use crate::full_node::fill_up;
use crate::health;
use crate::support::Sandbox;

static VALUE: [u8; 200_000] = [b'v'; 200_000];

/// XFS wants free space for the whole range of an `fallocate`, so the reserve never counted as whole again.
#[test]
fn f36_a_nearly_full_store_takes_puts_after_a_restart() {
    on_a_small_disk("file_systems::restart", "file_systems::restart_nearly_full");
}

/// Btrfs needed a new block for the end of the log and for the head. The store was poisoned, or ended by SIGBUS.
#[test]
fn f36_deletes_reach_a_reader_while_another_program_takes_every_free_block() {
    on_a_small_disk("file_systems::deletes", "file_systems::delete_without_a_free_block");
}

/// The files of a copy, like those of an older version, copy on write on Btrfs. On XFS the reserve of a small store was
/// less than the creation of a file needs.
#[test]
fn f36_a_small_copied_store_is_emptied_on_a_full_disk() {
    on_a_small_disk("file_systems::copy", "file_systems::empty_a_copy");
}

/// After a snapshot of Btrfs every write needs a new block, and the reserve frees none. A store to the head was a SIGBUS.
#[test]
fn f09_a_full_disk_with_a_snapshot_raises_no_signal_and_loses_nothing() {
    on_a_small_disk("file_systems::snapshot", "file_systems::write_after_a_snapshot");
}

/// Btrfs frees only whole extents, so each close lost the unused end of the active segment.
#[test]
fn f36_short_sessions_lose_no_space() {
    on_a_small_disk("file_systems::sessions", "file_systems::open_put_and_close");
}

/// A reader of a store in a container's image kept its maps of the lower layer, and returned old values.
#[test]
fn f29_a_reader_of_a_lower_layer_sees_every_commit() {
    on_a_small_disk_with("tmpfs", "file_systems::layers", "file_systems::read_a_lower_layer");
}

/// `None` unless the test runs on a disk of its own.
fn sandbox() -> Option<Sandbox> {
    env::var_os(ELSEWHERE).map(|_| Sandbox::new())
}

fn run(sandbox: &Sandbox, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(sandbox.path("")).status().unwrap();
    assert!(status.success(), "{script}");
}

/// Opens a store without threads, which could release the reserve while the disk is being filled.
fn open(path: &Path) -> Store {
    let environment = Environment { background: false, ..Environment::real() };
    Options::new()
        .environment(environment)
        .default_retention(Retention::Commits(1))
        .auto_compact(false)
        .open(path)
        .unwrap()
}

fn put_rows(store: &Store, rows: std::ops::Range<usize>) {
    for row in rows {
        store.put(row.to_string(), &VALUE[..]).unwrap();
    }
}

#[test]
#[ignore = "started on a disk of its own"]
fn restart_nearly_full() {
    let Some(sandbox) = sandbox() else { return };
    let path = sandbox.path("store");
    let store = open(&path);
    let mut rows = 0;
    while free_bytes(&path) > 5 << 20 {
        put_rows(&store, rows..rows + 5);
        rows += 5;
    }
    store.close().unwrap();
    put_rows(&open(&path), rows..rows + 10);
    println!("\nfinished: a store with {rows} rows took ten more");
}

#[test]
#[ignore = "started on a disk of its own"]
fn delete_without_a_free_block() {
    let Some(sandbox) = sandbox() else { return };
    let path = sandbox.path("store");
    let store = open(&path);
    let reader = Store::open_read_only(&path).unwrap();
    let mut rows = 0..10_000;
    for value in [&VALUE[..], &VALUE[..2_000]] {
        let refusal = rows.find_map(|row| store.put(row.to_string(), value).err()).unwrap();
        assert_eq!(refusal.kind(), ErrorKind::DiskFull, "{refusal}");
    }
    for row in 0..20 {
        fill_up(&sandbox);
        store.delete(row.to_string()).unwrap();
        assert!(reader.get(row.to_string()).unwrap().is_none());
    }
    store.close().unwrap();
    health::verify(&path, "after the deletes");
    println!("\nfinished: 20 deletes without a free block");
}

#[test]
#[ignore = "started on a disk of its own"]
fn empty_a_copy() {
    let Some(sandbox) = sandbox() else { return };
    put_rows(&open(&sandbox.path("original")), 0..5);
    run(&sandbox, "cp -r --reflink=never original store");
    let path = sandbox.path("store");
    let store = open(&path);
    put_rows(&store, 5..6);
    fill_up(&sandbox);
    for row in 0..3 {
        store.delete(row.to_string()).unwrap();
    }
    store.close().unwrap();
    drop(store);
    fill_up(&sandbox);
    for line in [&["del", "3", "4", "5"][..], &["compact", "--prune"]] {
        let output = sandbox.pentad(line).output().unwrap();
        assert!(output.status.success(), "{line:?}: {output:?}");
    }
    assert!(open(&path).stats().segments <= 2);
    assert!(open(&path).disk_space().free_bytes > Some(1 << 20));
    println!("\nfinished: a copy was emptied");
}

#[test]
#[ignore = "started on a disk of its own"]
fn write_after_a_snapshot() {
    let Some(sandbox) = sandbox() else { return };
    let path = sandbox.path("store");
    let store = open(&path);
    put_rows(&store, 0..5);
    let has_snapshots = file_system() == "btrfs";
    if has_snapshots {
        run(&sandbox, "btrfs -q subvolume snapshot .. ../snapshot");
    } else {
        run(&sandbox, "cp --reflink=auto store/*.log .");
    }
    let filler = fill_up(&sandbox);
    let deleted = store.delete("0");
    if let Err(error) = &deleted {
        assert!(has_snapshots && error.to_string().contains("No space left"), "{error}");
    }
    assert!(store.get("1").unwrap().is_some());
    drop(store);
    fs::remove_file(filler).unwrap();
    assert_eq!(open(&path).len(), if deleted.is_ok() { 4 } else { 5 });
    println!("\nfinished: the delete returned {deleted:?}");
}

#[test]
#[ignore = "started on a disk of its own"]
fn open_put_and_close() {
    let Some(sandbox) = sandbox() else { return };
    let path = sandbox.path("store");
    put_rows(&open(&path), 0..5);
    let before = free_bytes(&path);
    for _ in 0..20 {
        open(&path).put("key", &VALUE[..5_000]).unwrap();
    }
    let taken = before.saturating_sub(free_bytes(&path));
    assert!(taken < 1 << 20, "{taken} bytes");
    println!("\nfinished: 20 sessions took {taken} bytes");
}

#[test]
#[ignore = "started on a disk of its own"]
fn read_a_lower_layer() {
    let Some(sandbox) = sandbox() else { return };
    run(&sandbox, "mkdir lower upper work merged");
    let store = Store::open(sandbox.path("original")).unwrap();
    store.put("key", "old").unwrap();
    run(&sandbox, "cp -r original lower/killed");
    store.close().unwrap();
    run(
        &sandbox,
        "for name in closed shared no-head upper-head upper-log; do cp -r original lower/$name; done",
    );
    run(&sandbox, "rm lower/no-head/head");
    run(&sandbox, "mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay merged");
    run(&sandbox, "touch merged/upper-head/head merged/upper-log/*.log");
    for name in ["closed", "killed", "shared", "no-head", "upper-head", "upper-log"] {
        follow_two_writers(&sandbox.path("merged").join(name), &Options::new().shared(name == "shared"));
    }
    run(&sandbox, "umount --lazy merged");
    println!("\nfinished: reads, watches and snapshots followed six stores to the upper layer");
}

fn follow_two_writers(path: &Path, options: &Options) {
    let reader = Store::open_read_only(path).unwrap();
    let snapshot = reader.snapshot().unwrap();
    // Nobody reads this handle, so only its background task can wake the watch.
    let watched = Options::new().follow(true).open_read_only(path).unwrap();
    let mut watch = watched.watch(WatchFilter::All, None).unwrap();
    let (sender, events) = mpsc::channel();
    thread::spawn(move || watch.all(|event| sender.send(event).is_ok()));
    for round in 0..2 {
        let writer = options.open(path).unwrap();
        for number in 0..10 {
            let value = format!("{round} {number}").repeat(1_000);
            writer.put("key", value.clone()).unwrap();
            assert!(reader.get("key").unwrap().as_deref() == Some(value.as_bytes()), "{path:?} is stale");
            std::assert_matches!(events.recv_timeout(PATIENCE), Ok(Ok(WatchEvent::Commit(_))), "{path:?}");
        }
        writer.close().unwrap();
    }
    assert_eq!(snapshot.get("key").unwrap().as_deref(), Some(&b"old"[..]));
    watched.close().unwrap();
}
