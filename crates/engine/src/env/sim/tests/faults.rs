//! Tests injected faults, a machine that is turned off, a full disk, and the locks of the simulated disk.
//!
//! The helper `create` writes a new file and syncs nothing. `settle` also syncs the file and its directory.
//! `content` reads a file without an operation on the disk, so no fault affects it.

use std::io;
use std::path::Path;

use super::shorthand::{content, create, settle};
use crate::env::sim::{Effect, Fault, Op, Repeat, SimDisk};
use crate::env::{Access, Disk, LockMode};

#[test]
fn a_fault_strikes_the_nth_operation_once() {
    let disk = SimDisk::new(1);
    let file = create(&disk, "/a", b"");
    disk.inject(Fault::error(Op::Write, 2, io::ErrorKind::Other));
    file.write_at(b"a", 0).unwrap();
    assert_eq!(file.write_at(b"b", 1).unwrap_err().kind(), io::ErrorKind::Other);
    assert_eq!(content(&disk, "/a").unwrap(), b"a", "a failed write changed nothing");
    file.write_at(b"c", 1).unwrap();
    assert_eq!(content(&disk, "/a").unwrap(), b"ac");
}

#[test]
fn a_lasting_fault_strikes_until_it_is_cleared() {
    let disk = SimDisk::new(1);
    disk.inject(Fault::error(Op::Create, 1, io::ErrorKind::PermissionDenied).always());
    for _ in 0..3 {
        let error = disk.open(Path::new("/a"), Access::CreateNew).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    }
    disk.take_faults();
    create(&disk, "/a", b"");
}

#[test]
fn short_and_interrupted_writes_are_completed_by_write_all_at() {
    let disk = SimDisk::new(1);
    let file = create(&disk, "/a", b"");
    for (nth, effect) in [(1, Effect::Short), (2, Effect::Interrupted), (3, Effect::Short)] {
        disk.inject(Fault { on: Op::Write, nth, effect, repeat: Repeat::Once });
    }
    file.write_all_at(b"0123456789", 0).unwrap();
    assert_eq!(content(&disk, "/a").unwrap(), b"0123456789");
    // The four calls write 5 bytes, nothing, 2 bytes and the last 3 bytes.
    assert_eq!(disk.trace().iter().filter(|traced| traced.op == Op::Write).count(), 4);

    // A short read returns half of the bytes too.
    disk.inject(Fault { on: Op::Read, nth: 1, effect: Effect::Short, repeat: Repeat::Once });
    assert_eq!(file.read_at(&mut [0; 10], 0).unwrap(), 5);
}

#[test]
fn an_interrupted_sync_can_be_repeated() {
    let disk = SimDisk::new(1);
    let file = settle(&disk, "/a", b"old");
    file.write_all_at(b"new", 0).unwrap();
    disk.inject(Fault { on: Op::Sync, nth: 1, effect: Effect::Interrupted, repeat: Repeat::Once });
    assert_eq!(file.sync().unwrap_err().kind(), io::ErrorKind::Interrupted);
    file.sync().unwrap();

    // This crash loses everything that is not durable.
    assert_eq!(content(&disk.crash_exact(512, &mut |_| false), "/a").unwrap(), b"new");
}

#[test]
fn f46_a_failed_writeback_is_reported_once_to_each_handle_that_was_open() {
    let mut losses = 0;
    for seed in 0..10 {
        let disk = SimDisk::new(seed);
        let writer = settle(&disk, "/a", b"old");
        let reader = disk.open(Path::new("/a"), Access::Read).unwrap();
        let effect = Effect::FailedWriteback(io::ErrorKind::StorageFull);
        disk.inject(Fault { on: Op::Write, nth: 1, effect, repeat: Repeat::Once });
        writer.write_all_at(b"new", 0).unwrap();

        disk.open(Path::new("/a"), Access::Write).unwrap().sync().expect("a later handle learns nothing");
        for handle in [writer, reader] {
            assert_eq!(handle.sync().unwrap_err().kind(), io::ErrorKind::StorageFull);
            handle.sync().unwrap();
        }
        assert_eq!(content(&disk, "/a").unwrap(), b"new", "the page cache has the right bytes");
        let durable = content(&disk.crash_exact(512, &mut |_| true), "/a").unwrap();
        losses += u32::from(durable == b"old");
    }
    assert!(losses > 0);
}

#[test]
fn after_the_machine_is_off_everything_fails() {
    let disk = SimDisk::new(1);
    let file = settle(&disk, "/a", b"x");
    let done = disk.operations();
    assert_eq!(done, 4, "create, write, sync, directory sync");

    // One more operation succeeds.
    disk.fail_after(done + 1);
    file.write_at(b"y", 0).unwrap();
    assert!(file.write_at(b"z", 0).is_err());
    assert!(file.read_at(&mut [0], 0).is_err());
    assert!(file.sync().is_err());
    assert!(file.map(1).is_err());
    assert!(disk.sync_dir(Path::new("/")).is_err());
    assert!(disk.kind(Path::new("/a")).is_err());
    assert!(disk.lock(Path::new("/a"), LockMode::Shared).is_err());

    // The refused operations were not counted, and changed nothing.
    assert_eq!(disk.operations(), done + 1);
    assert_eq!(content(&disk, "/a").unwrap(), b"y");
    assert!(disk.crash(1).kind(Path::new("/a")).unwrap().is_some(), "the next boot works");
}

#[test]
fn a_full_disk_refuses_blocks_and_takes_them_again_when_there_is_room() {
    let disk = SimDisk::new(1);
    // The disk has four blocks of 4096 bytes, and the file takes two of them.
    disk.set_capacity(Some(16_384));
    let file = create(&disk, "/a", &[1; 8192]);

    // An allocation of five blocks fails, but takes the two free blocks.
    let error = file.allocate(20_000).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(file.length().unwrap(), 16_384, "a refused allocation keeps what there was, as on ext4");
    assert_eq!(disk.used_bytes(), 16_384);
    file.set_length(8192).unwrap();

    // `allocate_whole(end of the contents, new length)` takes all blocks or none, whether the file system
    // reserves them or they are filled with zeros.
    for reserves in [true, false] {
        disk.set_reserving(reserves);
        let error = file.allocate_whole(8192, 20_000).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!((file.length().unwrap(), disk.used_bytes()), (8192, 8192), "it is given back");
    }
    file.allocate_whole(8192, 12_288).unwrap();
    assert_eq!(disk.used_bytes(), 12_288, "zeros take blocks where none can be reserved");

    // One block is free. A second file gets it, and no more.
    let other = create(&disk, "/b", b"");
    let taken = other.write_at(&[2; 8192], 0).unwrap();
    assert!(taken > 0 && taken <= 4096, "a short write of what fits: {taken}");
    assert_eq!(other.write_at(&[2; 8192], 4096).unwrap_err().kind(), io::ErrorKind::StorageFull);

    // The first file can still write to the block that it has allocated.
    file.write_all_at(&[3; 4096], 8192).unwrap();

    // Its blocks become free when it is removed and closed.
    disk.remove_file(Path::new("/a")).unwrap();
    assert_eq!(disk.used_bytes(), 16_384, "an open file keeps its blocks");
    drop(file);
    assert_eq!(disk.used_bytes(), 4096);
    other.write_all_at(&[2; 8192], 4096).unwrap();
}

#[test]
fn a_lock_excludes_as_flock_does_and_goes_with_its_holder() {
    let disk = SimDisk::new(1);
    settle(&disk, "/lock", b"");
    let path = Path::new("/lock");

    // `lock` returns `None` if another holder prevents the lock. Shared locks exclude only an exclusive lock.
    let first = disk.lock(path, LockMode::Shared).unwrap().unwrap();
    let second = disk.lock(path, LockMode::Shared).unwrap().unwrap();
    assert!(disk.lock(path, LockMode::Exclusive).unwrap().is_none());
    drop((first, second));

    // An exclusive lock excludes all others.
    let sole = disk.lock(path, LockMode::Exclusive).unwrap().unwrap();
    assert!(disk.lock(path, LockMode::Shared).unwrap().is_none());
    assert!(disk.lock(path, LockMode::Exclusive).unwrap().is_none());

    // The lock ends with its holder.
    assert!(disk.crash(1).lock(path, LockMode::Exclusive).unwrap().is_some(), "not after a crash");
    assert!(disk.kill().lock(path, LockMode::Exclusive).unwrap().is_some(), "nor after a kill");
    drop(sole);
    assert!(disk.lock(path, LockMode::Exclusive).unwrap().is_some());
}
