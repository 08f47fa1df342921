//! Short values shrink with the dictionary of their segment.

use std::io::Read as _;
use std::time::Duration;

use pentad_engine::env::sim::SimDisk;
use pentad_engine::{
    Alignment, Batch, Compression, ErrorKind, Expect, Expiry, Options, Retention, SizeBound, Store, key_hash,
};

use crate::harness::records::{assert_has, key, load, noise, options, record, with_dictionary};
use crate::harness::world::{STORE, World};

fn segment_bytes(store: &Store) -> u64 {
    let stats = store.stats();
    stats.log_bytes + stats.compacted_bytes
}

#[test]
fn an_idle_store_shrinks_once_and_by_itself() {
    // The first load stays in the active segment, and the second needs a sort with runs.
    for count in [1200, 8000] {
        let disk = SimDisk::new(1);
        let store = options(&disk).auto_sort(false).open(STORE).unwrap();
        load(&store, 0..count, record);
        let before = segment_bytes(&store);
        (0..3).for_each(|_| store.maintain().unwrap());
        let stats = store.stats();
        assert!(segment_bytes(&store) < before * 3 / 5 && stats.compactions == 1, "{before}: {stats:?}");
        assert!(stats.dead_bytes < 10_000, "a dictionary is no garbage: {stats:?}");
        store.close().unwrap();

        let store = options(&disk).open(STORE).unwrap();
        store.maintain().unwrap();
        assert_eq!(store.stats().compactions, 0);
        assert_has(&store, 0..count);
        assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
    }
}

#[test]
fn an_idle_store_keeps_its_batch_log_and_compresses_older_compacted_segments() {
    let disk = SimDisk::new(1);
    let store = options(&disk).compression(Compression::None).open(STORE).unwrap();
    load(&store, 0..2000, record);
    let before = store.compact().unwrap().bytes_after;
    store.close().unwrap();
    assert!(with_dictionary(&disk).is_empty());

    let store = options(&disk).retention(Retention::All).open(STORE).unwrap();
    load(&store, 2000..4000, record);
    store.maintain().unwrap();
    assert!(store.stats().compacted_bytes < before / 2);
    assert_eq!(store.commits(store.oldest_batch().unwrap()).unwrap().count(), 10);
    assert_has(&store, 0..4000);
}

#[test]
fn random_values_neither_grow_nor_cause_work() {
    let sizes = [Compression::None, Compression::Lz4].map(|compression| {
        let disk = SimDisk::new(1);
        let store = options(&disk).segment_bytes(1 << 20).compression(compression).open(STORE).unwrap();
        load(&store, 0..3000, noise);
        store.maintain().unwrap();
        assert_eq!(store.stats().compactions, 0);
        store.compact().unwrap().bytes_after
    });
    assert_eq!(sizes[0] + 64, sizes[1], "only the record of the setting differs");
}

/// Each table has values of its own shape, and all shapes together exceed a dictionary.
#[test]
fn each_segment_samples_its_own_keys() {
    let value = |number: u64| [noise(number / 100), number.to_le_bytes().into()].concat();
    let store = options(&SimDisk::new(1)).open(STORE).unwrap();
    load(&store, 0..24_000, value);
    let report = store.compact().unwrap();
    assert!(report.bytes_after < report.bytes_before * 2 / 5 && report.segments_after > 3, "{report:?}");
    assert!(store.iter().zip(0..).all(|(row, number)| row.unwrap().1 == value(number)));
}

#[test]
fn later_compactions_keep_the_values_small_and_erase_deleted_ones() {
    for (compression, index_bytes) in
        [(Compression::None, 0), (Compression::Lz4, 0), (Compression::None, u64::MAX)]
    {
        let disk = SimDisk::new(1);
        let store = options(&disk).open(STORE).unwrap();
        load(
            &store,
            0..8000,
            |number| if number % 2 == 0 { record(number) } else { record(number) + "secret" },
        );
        let before = store.compact().unwrap().bytes_after;
        store.close().unwrap();
        let has_secret = || disk.image().values().any(|file| file.windows(6).any(|part| part == b"secret"));
        assert!(has_secret());

        let store =
            options(&disk).compression(compression).index_memory_bytes(index_bytes).open(STORE).unwrap();
        let mut batch = Batch::new();
        for number in 0..4000 {
            batch.delete(key(number * 1237 % 4000 * 2 + 1));
        }
        store.commit(batch).unwrap();
        assert!(store.compact().unwrap().bytes_after < before * 3 / 5);
        assert_has(&store, (0..8000).step_by(2));
        assert!(!has_secret());

        store.delete_range(key(20)..).unwrap();
        store.compact().unwrap();
        assert!(with_dictionary(&disk).is_empty(), "ten values do not pay for a dictionary");
        assert_has(&store, (0..20).step_by(2));
    }
}

#[test]
fn every_read_expands_every_kind_of_entry() {
    let disk = SimDisk::new(1);
    let root = options(&disk).alignment(Alignment::CacheLine).open(STORE).unwrap();
    for store in [&root, &root.namespace("other").unwrap()] {
        load(store, 0..1000, record);
        let snapshot = store.snapshot().unwrap();
        let mut batch = Batch::new();
        batch.put(key(1), record(1)).delete(key(999)).put_hashed(7, record(7));
        batch.put_expiring(key(2), record(2), Expiry::After(Duration::from_secs(60)));
        store.commit(batch).unwrap();
        root.compact().unwrap();
        assert!(!with_dictionary(&disk).is_empty());

        assert_has(store, 0..999);
        assert_eq!(snapshot.get(key(999)).unwrap().unwrap(), record(999));
        assert_eq!(store.get_hashed(7).unwrap().unwrap(), record(7));
        assert_eq!(store.iter().next_back().unwrap().unwrap().1, record(998));
        assert_eq!(store.entry_info(key(1)).unwrap().unwrap().versions, Some(2));
        for (key, value) in (0..3).map(|number| (key(number), record(number))) {
            assert!(store.get(&key).unwrap().unwrap().as_ptr().addr().is_multiple_of(64));
            assert_eq!(store.get_many(&[&key]).unwrap()[0].as_ref().unwrap(), &value);
            assert_eq!(store.get_hashed(key_hash(key.as_bytes())).unwrap().unwrap(), value);
            let mut read = String::new();
            store.iter().readers().next().unwrap().unwrap().1.read_to_string(&mut read).unwrap();
            assert_eq!(read, value);
            let info = store.entry_info(&key).unwrap().unwrap();
            assert_eq!(info.length, value.len() as u64);
            assert_eq!(info.checksum, crc32fast::hash(value.as_bytes()).to_le_bytes());
            let mut batch = Batch::new();
            batch.when(&key, Expect::Value(value.clone().into())).rename(&key, "renamed");
            assert!(store.commit(batch).unwrap().applied);
            assert_eq!(store.take("renamed").unwrap().unwrap(), value);
        }
    }
}

/// These values shrink by a fifth, which does not pay for a dictionary in each segment. Every open rewrote them.
#[test]
fn short_segments_are_not_rewritten_in_vain() {
    let store = options(&SimDisk::new(1)).segment_bytes(128 << 10).open(STORE).unwrap();
    load(&store, 0..4000, |number| [&noise(u64::MAX)[..56], &noise(number)].concat());
    (0..3).for_each(|_| store.maintain().unwrap());
    assert_eq!(store.stats().compactions, 0);
}

/// The size counted compressed lengths. A commit cannot use a dictionary, so the same values evicted half of the store.
#[test]
fn f41_the_same_values_fit_a_compressed_store_at_its_bound() {
    for policy in [SizeBound::refusing, SizeBound::evicting] {
        let size = (0..2000).map(|number| (12 + key(number).len() + record(number).len()) as u64).sum();
        let disk = SimDisk::new(1);
        for checkpoint_bytes in [u64::MAX, 0, 0] {
            let options = options(&disk).size_bound(policy(size)).checkpoint_bytes(checkpoint_bytes);
            let store = options.open(STORE).unwrap();
            load(&store, 0..2000, record);
            assert!(store.compact().unwrap().bytes_after < size * 2 / 3);
            assert!(store.set_expiry(key(0), Expiry::After(Duration::from_secs(60))).unwrap());
            assert_eq!(store.size_bytes().unwrap(), size);
            assert_has(&store, 0..2000);
            if !policy(size).evicts() {
                assert_eq!(store.put(key(0), record(0) + "x").unwrap_err().kind(), ErrorKind::DiskFull);
            }
        }
    }
}

/// A file with a dictionary counted as compressed, although an open without compression had added plain values to it.
#[test]
fn f41_compression_lasts_until_an_open_switches_it_off_and_then_catches_up() {
    let disk = SimDisk::new(1);
    let plain = || Options::new().environment(World::new(disk.operations()).environment_on(&disk));
    load(&options(&disk).open(STORE).unwrap(), 0..2000, record);
    let small = plain().open(STORE).unwrap().compact().unwrap().bytes_after;
    assert_eq!(with_dictionary(&disk).len(), 1);

    plain().compression(Compression::None).open(STORE).unwrap();
    load(&plain().open(STORE).unwrap(), 2000..4000, record);
    assert!(plain().open(STORE).unwrap().compact().unwrap().bytes_after > 3 * small);

    let store = plain().compression(Compression::Lz4).open(STORE).unwrap();
    store.maintain().unwrap();
    assert!(segment_bytes(&store) < 2 * small);
    assert_has(&store, 0..4000);
}

/// A repair took moved system entries for later commits, and so lost the names of namespaces. It also dropped the bound.
#[test]
fn f41_a_repair_of_a_compacted_store_keeps_its_namespaces_and_settings() {
    let disk = SimDisk::new(1);
    let bound = SizeBound::evicting(1 << 20);
    let store = options(&disk).size_bound(bound).open(STORE).unwrap();
    load(&store.namespace("shop").unwrap(), 0..10, record);
    store.compact().unwrap();
    store.close().unwrap();
    let plain = Options::new().environment(World::new(2).environment_on(&disk));
    assert!(
        pentad_engine::repair(STORE.as_ref(), "/new".as_ref(), &plain, &mut |_| ()).unwrap().is_complete()
    );
    let store = plain.open("/new").unwrap();
    assert_has(&store.namespace("shop").unwrap(), 0..10);
    assert_eq!((store.size_bound(), store.compression()), (Some(bound), Compression::Lz4));
}
