//! F09: the disk fills up. Commits are refused with a clear error before anything is visible, and the store
//! is not poisoned. Deletes and compaction still work, and then there is space again without a restart.

use std::io;

use pentad_engine::env::Disk;
use pentad_engine::env::sim::{Fault, Op, Traced};
use pentad_engine::{Batch, Durability, ErrorKind, Store};

use crate::harness::request::{Change, Request};
use crate::harness::stop::Stop;
use crate::harness::world::{Cut, World};

/// Fills the disk with values of 2 KB until a commit is refused. Returns how many are in the store.
fn fill(world: &mut World, value: u8) -> (u64, Stop) {
    for n in 0..1000 {
        if let Err(stop) =
            world.commit(&Request::put(Durability::Disk, format!("fill {n:03}"), &[value; 2000]))
        {
            return (n, stop);
        }
    }
    panic!("two megabytes fit on a disk of 512 KiB");
}

fn full_world() -> World {
    let mut world = World::new(1);
    world.segment_bytes = 16_384;
    world.disk.set_capacity(Some(512 << 10));
    world.open().unwrap();
    let (count, stop) = fill(&mut world, b'1');
    assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
    assert!(count >= 20, "only {count} values of 2 KB fit on 512 KiB");
    world
}

fn try_empty_out(world: &mut World) -> Result<(), Stop> {
    for n in 0..1000 {
        let key = format!("fill {n:03}");
        if world.past.state().keyed.contains_key(key.as_bytes()) {
            world.commit(&Request::delete(Durability::Disk, key))?;
        }
    }
    let next = world.past.sequence() + 1;
    world.prune(next)?;
    world.compact()
}

fn empty_out(world: &mut World) {
    try_empty_out(world).unwrap_or_else(|stop| panic!("emptying a full disk: {stop}"));
}

#[test]
fn f09_full_disk_refuses_writes_visibly_and_poisons_nothing() {
    let mut world = full_world();
    let sequence = world.store().sequence();
    assert!(!world.store().stats().poisoned);
    let stop = world.commit(&Request::put(Durability::Disk, "big", &[b'x'; 60_000])).unwrap_err();
    assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
    assert_eq!(world.store().sequence(), sequence);
    world.check();
}

#[test]
fn f09_full_disk_is_emptied_and_used_again_without_a_restart() {
    let mut world = full_world();
    empty_out(&mut world);
    let (count, stop) = fill(&mut world, b'2');
    assert!(count >= 20, "after deleting everything only {count} values fit: {stop}");
    world.check();
}

#[test]
fn f09_full_disk_is_opened_after_a_power_cut_and_emptied() {
    for cut in [Cut::Power, Cut::Kill] {
        let mut world = full_world();
        world.cut(cut);
        world.open().unwrap_or_else(|stop| panic!("{cut:?}, opening a full disk: {stop}"));
        empty_out(&mut world);
        let (count, stop) = fill(&mut world, b'2');
        assert!(count >= 20, "{cut:?}: after deleting everything only {count} values fit: {stop}");
        world.close().unwrap();
        world.open().unwrap();
    }
}

#[test]
fn f09_full_disk_refuses_a_stream_and_keeps_nothing_of_it() {
    let mut world = full_world();
    let used = world.disk.used_bytes();
    let change = Change::PutStreamed { key: b"s".to_vec(), value: vec![7; 200_000].into() };
    let stop = world.commit(&Request::of(Durability::Disk, vec![change])).unwrap_err();
    assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
    assert!(world.disk.used_bytes() <= used + 8192, "the blocks of the refused stream are free again");
    world.check();
}

/// While some callers delete, others keep trying to put. They must not use up the space for the deletes.
#[test]
fn f09_commits_that_add_something_do_not_get_the_reserve() {
    let mut world = full_world();
    for n in 0..150 {
        world
            .commit(&Request::delete(Durability::Disk, format!("fill {n:03}")))
            .unwrap_or_else(|stop| panic!("delete {n}: {stop}"));
        let big = world.commit(&Request::put(Durability::Disk, "new", &[b'x'; 3000])).unwrap_err();
        assert_eq!(big.kind, Some(ErrorKind::DiskFull), "put {n}: {big}");
        // A small put may still fit into a segment that existed before the disk was full.
        let mut small = Request::put(Durability::Disk, "small", b"v");
        small.changes.push(Change::Delete { key: format!("fill {n:03}").into() });
        if let Err(stop) = world.commit(&small) {
            assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "small put {n}: {stop}");
        }
    }
    empty_out(&mut world);
    let (count, stop) = fill(&mut world, b'2');
    assert!(count >= 20, "after deleting everything only {count} values fit: {stop}");
}

/// The live data does not fit into the reserve. So compaction frees almost nothing, and must leave the
/// reserve to the deletes.
#[test]
fn f09_compaction_without_space_for_the_live_data_takes_none_and_the_store_goes_on() {
    let mut world = full_world();
    let next = world.past.sequence() + 1;
    world.prune(next).unwrap();
    let mut used = 0;
    for round in 0..5 {
        if let Err(stop) = world.compact() {
            assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
        }
        assert!(!world.store().stats().poisoned);
        let left = world.disk.used_bytes();
        assert!(round == 0 || left <= used, "what was written in vain is gone: {left}, not {used}");
        used = left;
    }
    world.check();
    let kept = ["fill 003", "fill 050", "fill 099"];
    for n in (0..1000).map(|n| format!("fill {n:03}")).filter(|key| !kept.contains(&&**key)) {
        if world.past.state().keyed.contains_key(n.as_bytes()) {
            world.commit(&Request::delete(Durability::Disk, n)).unwrap();
        }
    }
    let next = world.past.sequence() + 1;
    world.prune(next).unwrap();
    world.compact().unwrap();
    assert!(world.disk.used_bytes() < used / 2, "{} of {used} bytes are still used", world.disk.used_bytes());
    world.check();
}

/// A store on a full disk can be closed, opened and emptied any number of times.
#[test]
fn f09_full_disk_is_closed_opened_and_filled_again() {
    let mut world = full_world();
    for round in 0..5 {
        world.close().unwrap_or_else(|stop| panic!("round {round}, close: {stop}"));
        world.open().unwrap_or_else(|stop| panic!("round {round}, open: {stop}"));
        if round % 2 == 1 {
            empty_out(&mut world);
            let (count, stop) = fill(&mut world, b'2');
            assert!(count >= 20, "round {round}: only {count} values fit: {stop}");
        }
    }
}

/// Cuts the power at any operation while the store is being emptied. After the next open, it can still be
/// emptied completely.
#[test]
fn f09_emptying_cut_off_at_any_operation_goes_on_after_the_open() {
    for (operations, cut) in (0..60).flat_map(|step| [(step * 23, Cut::Power), (step * 23 + 11, Cut::Kill)]) {
        let mut world = full_world();
        world.power_off_after(operations);
        let emptied = try_empty_out(&mut world);
        if let Err(stop) = emptied {
            world.accept_if_off(&stop);
        }
        world.cut(cut);
        world.open().unwrap_or_else(|stop| panic!("{cut:?} after {operations} operations: open: {stop}"));
        try_empty_out(&mut world)
            .unwrap_or_else(|stop| panic!("{cut:?} after {operations} operations: {stop}"));
        let (count, stop) = fill(&mut world, b'2');
        assert!(count >= 20, "{cut:?} after {operations} operations: only {count} values fit: {stop}");
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the reserve is removed behind the store's back")]
#[cfg(unix)]
fn f09_reserve_has_blocks_on_a_real_disk_and_grows_with_the_store() {
    use std::os::unix::fs::MetadataExt;
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("store");
    let mut lengths = Vec::new();
    for value in [1, 8 << 20, 1] {
        let store = pentad_engine::Store::open(&path).unwrap();
        store.put("a", vec![b'v'; value]).unwrap();
        store.put("b", "").unwrap();
        store.close().unwrap();
        let reserve = std::fs::metadata(path.join("reserve")).unwrap();
        assert!(reserve.blocks() * 512 >= reserve.len(), "{} blocks hold nothing back", reserve.blocks());
        lengths.push(reserve.len());
    }
    // In a slow second run, a background task grows the reserve already.
    assert_eq!([lengths[0], lengths[2]], [64 << 10, 1 << 20]);
    std::fs::remove_file(path.join("reserve")).unwrap();
    let store = pentad_engine::Options::new().open(&path).unwrap();
    assert_eq!(store.get("b").unwrap().as_deref(), Some(&b""[..]), "a store without a reserve opens");
}

/// A new store once took 64 MiB, and a node took twice as much.
#[test]
fn f09_small_store_takes_little() {
    let mut world = World::new(1);
    world.segment_bytes = 64 << 20;
    world.open().unwrap();
    world.commit(&Request::put(Durability::Disk, "a", b"v")).unwrap();
    let mapped = if world.disk.truncates_mapped_files() { 0 } else { 4 << 20 };
    assert!(world.disk.used_bytes() <= mapped + (256 << 10), "{} bytes for one key", world.disk.used_bytes());
    for n in 0..1000 {
        world.commit(&Request::put(Durability::Os, format!("{n}"), &[b'v'; 1000])).unwrap();
    }
    assert!(
        world.disk.used_bytes() <= mapped + (2 << 20),
        "{} bytes for a megabyte",
        world.disk.used_bytes()
    );
}

#[test]
fn f09_a_segment_after_a_full_one_gets_all_its_blocks_only_on_a_disk_with_much_space() {
    const SEGMENT: u64 = 64 << 20;
    for (capacity, is_whole) in [(40 * SEGMENT, true), (33 * SEGMENT, false)] {
        let mut world = World::new(1);
        world.segment_bytes = SEGMENT;
        world.disk.set_capacity(Some(capacity));
        world.open().unwrap();
        let value = vec![7; 1 << 20];
        (0..66).for_each(|key: u8| _ = world.store().put([key], &value[..]).unwrap());
        let used = world.disk.used_bytes();
        assert!(
            !world.disk.truncates_mapped_files() || (used > 2 * SEGMENT - (2 << 20)) == is_whole,
            "{used} bytes"
        );
    }
}

#[test]
fn f01_zeros_ahead_of_the_log_cost_no_commit_in_a_power_cut() {
    for seed in 0..8 {
        let mut world = World::new(seed);
        world.segment_bytes = 1 << 20;
        world.open().unwrap();
        let put = |key: u64| Request::put(Durability::Disk, format!("{key}"), &[b'v'; 3_000]);
        (0..60).for_each(|key| world.commit(&put(key)).unwrap());
        let is_fill = |write: &Traced| write.op == Op::Write && write.length > 16 << 10;
        assert!(world.disk.trace().iter().any(is_fill), "seed {seed}");
        world.power_off_after(7 * seed);
        let stop = (60..200).find_map(|key| world.commit(&put(key)).err()).unwrap();
        world.accept_if_off(&stop);
        world.cut(Cut::Power);
        world.open().unwrap();
        world.check();
    }
}

/// On ext4 and XFS, such syncs make the writer fill the next blocks with zeros.
#[test]
fn f09_synced_groups_of_a_few_blocks_survive_on_a_real_disk() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let value = |key: u8| vec![key; 3_000 + 17 * usize::from(key)];
    (1..=u8::MAX).for_each(|key| _ = store.put([key], value(key)).unwrap());
    store.close().unwrap();
    let store = Store::open(directory.path()).unwrap();
    (1..=u8::MAX).for_each(|key| assert_eq!(*store.get([key]).unwrap().unwrap(), value(key)));
}

/// If the disk had less space than a segment, the first open kept the remains of a refused allocation, and
/// from the second put on the disk was permanently full.
#[test]
fn f09_store_lives_on_a_disk_that_is_smaller_than_a_segment() {
    let mut world = World::new(1);
    world.segment_bytes = 64 << 20;
    world.disk.set_capacity(Some(1 << 20));
    for n in 0..5 {
        world.open().unwrap_or_else(|stop| panic!("open {n}: {stop}"));
        let put = Request::put(Durability::Disk, format!("{n}"), b"v");
        world.commit(&put).unwrap_or_else(|stop| panic!("put {n}: {stop}"));
        world.close().unwrap();
    }
}

/// An exhausted quota once prevented opens and deletes.
#[test]
fn f09_a_quota_that_is_reached_is_a_full_disk() {
    let mut world = full_world();
    world.close().unwrap();
    let quota = io::ErrorKind::QuotaExceeded;
    world.disk.inject(Fault::error(Op::Allocate, 1, quota));
    world.open().unwrap();
    world.disk.take_faults();
    world.disk.inject(Fault::error(Op::Allocate, 1, quota));
    world.commit(&Request::delete(Durability::Disk, "fill 000")).unwrap();
    assert!(!world.store().stats().poisoned);
}

/// If blocks cannot be reserved, as on ext2, the reserve was once sparse, and a write into the hole of a
/// segment poisoned the store.
#[test]
fn f09_disk_that_reserves_no_blocks_fills_up_and_is_emptied() {
    let mut world = World::new(1);
    world.segment_bytes = 16_384;
    world.disk.set_capacity(Some(512 << 10));
    world.disk.set_reserving(false);
    world.open().unwrap();
    for value in *b"12" {
        let (count, stop) = fill(&mut world, value);
        assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
        assert!(!world.store().stats().poisoned);
        assert!(count >= 20, "only {count} values of 2 KB fit on 512 KiB");
        empty_out(&mut world);
    }
}

/// Empties a full disk as `docs/operations/store.md` describes: delete what can be spared, prune, compact,
/// and continue. This once needed 64 MB of free space for a store of 24 MB.
#[test]
fn f09_stores_of_any_size_come_out_of_a_full_disk() {
    let mut too_few = Vec::new();
    for (capacity, value) in [(512 << 10, 100), (2 << 20, 100), (2 << 20, 3000), (8 << 20, 1000)] {
        for (every, newest_first) in [(1, false), (2, false), (3, false), (1, true), (3, true)] {
            let case = format!("{capacity} bytes, values of {value}, {every}, {newest_first}");
            let mut world = World::new(1);
            world.segment_bytes = 64 << 20;
            world.disk.set_capacity(Some(capacity));
            world.open().unwrap();
            let store = world.store().clone();
            let key = |n: usize| format!("key {n:06}");
            let count = fill_by_batches(&store, value, &key);
            let bytes = count * (value + 40);
            assert!(bytes as u64 > capacity / 2, "{case}: only {count} values fit");
            let mut left: Vec<usize> = (0..count).step_by(every).collect();
            if !newest_first {
                left.reverse();
            }
            let mut rounds = 0;
            while !left.is_empty() {
                let before = left.len();
                while !left.is_empty() {
                    let mut batch = Batch::new();
                    let some = left.len().saturating_sub(50);
                    for n in &left[some..] {
                        batch.delete(key(*n));
                    }
                    match store.commit(batch) {
                        Ok(_) => left.truncate(some),
                        Err(error) => {
                            assert_eq!(error.kind(), ErrorKind::DiskFull, "{case}: {error}");
                            break;
                        }
                    }
                }
                rounds += 1;
                assert!(left.len() < before, "{case}, round {rounds}: no delete went through");
                store.prune(store.sequence().next()).unwrap_or_else(|e| panic!("{case}, prune: {e}"));
                store.compact().unwrap_or_else(|e| panic!("{case}, round {rounds}, compact: {e}"));
            }
            assert_eq!(store.len(), (count - count.div_ceil(every)) as u64, "{case}");
            let again = fill_by_batches(&store, value, &|n| format!("new {n:06}"));
            if again < count / every / 4 {
                too_few.push(format!("{case}: {again} of {count} values fit after {rounds} rounds"));
            }
            assert!(!store.stats().poisoned);
            assert!(store.verify(&mut |_| ()).unwrap().damage.is_empty(), "{case}");
        }
    }
    assert!(too_few.is_empty(), "{too_few:#?}");
}

/// Puts values in batches of ten until the disk is full. Returns how many are in the store.
fn fill_by_batches(store: &Store, value: usize, key: &dyn Fn(usize) -> String) -> usize {
    for first in (0..).step_by(10) {
        let mut batch = Batch::new();
        for n in first..first + 10 {
            batch.put(key(n), vec![b'v'; value]);
        }
        if let Err(error) = store.commit(batch) {
            assert_eq!(error.kind(), ErrorKind::DiskFull, "{error}");
            return first;
        }
    }
    unreachable!("a disk has an end")
}

/// Deletes of many small values need more than the whole reserve. They once used it up, and then nothing was
/// left for pruning and compacting, so the store could not be emptied at all.
#[test]
fn f09_deletes_leave_enough_of_the_reserve_to_prune_and_compact() {
    let mut world = World::new(1);
    world.segment_bytes = 16_384;
    world.disk.set_capacity(Some(512 << 10));
    world.open().unwrap();
    let key = |n: usize| format!("small {n:04}{}", "-".repeat(100));
    let put = |n| Request::put(Durability::Disk, key(n), b"v");
    let count = (0..10_000).take_while(|n| world.commit(&put(*n)).is_ok()).count();
    assert!(count > 500, "only {count} small values fit on 512 KiB");
    let mut deleted = 0;
    let mut rounds = 0;
    while deleted < count {
        let before = deleted;
        while deleted < count {
            match world.commit(&Request::delete(Durability::Disk, key(deleted))) {
                Ok(_) => deleted += 1,
                Err(stop) => {
                    assert_eq!(stop.kind, Some(ErrorKind::DiskFull), "{stop}");
                    break;
                }
            }
        }
        rounds += 1;
        assert!(deleted > before, "round {rounds}: no delete went through");
        let next = world.past.sequence() + 1;
        world.prune(next).unwrap_or_else(|stop| panic!("round {rounds}, prune: {stop}"));
        world.compact().unwrap_or_else(|stop| panic!("round {rounds}, compact: {stop}"));
    }
    assert!(rounds > 1, "the deletes did not fill the reserve, so this shows nothing");
    world.check();
}

/// Half of the store is dead, and there is no space for a second copy of the other half. Segments that are
/// completely dead once stayed too.
#[test]
fn f09_compaction_with_little_space_frees_nearly_dead_segments() {
    let mut world = full_world();
    let count = world.past.state().keyed.len();
    for n in 0..count / 2 {
        world.commit(&Request::delete(Durability::Disk, format!("fill {n:03}"))).unwrap();
    }
    let used = world.disk.used_bytes();
    let next = world.past.sequence() + 1;
    world.prune(next).unwrap();
    world.compact().unwrap_or_else(|stop| panic!("compact: {stop}"));
    // Windows keeps the unused ends of the other segments.
    let limit = if world.disk.truncates_mapped_files() { used * 2 / 3 } else { used * 3 / 4 };
    assert!(world.disk.used_bytes() < limit, "{} of {used} bytes are still used", world.disk.used_bytes());
    world.check();
    world.cut(Cut::Power);
    world.open().unwrap();
    world.check();
}
