//! Segments with dictionaries: power cuts, damage, a full disk, and backups.

use std::path::{Path, PathBuf};

use pentad_engine::env::sim::SimDisk;
use pentad_engine::{Batch, Compression, Durability, ErrorKind, Store, repair};

use crate::harness::records::{assert_has, key, load, options, record, with_dictionary};
use crate::harness::request::{Change, End, Request};
use crate::harness::scenarios::cut_everywhere;
use crate::harness::world::{STORE, World};

const COUNT: u64 = 600;

/// A closed store, and its segment with a dictionary.
fn compacted(checkpoint_bytes: u64) -> (SimDisk, PathBuf) {
    let disk = SimDisk::new(1);
    let store = options(&disk).checkpoint_bytes(checkpoint_bytes).open(STORE).unwrap();
    load(&store, 0..COUNT, record);
    store.put("~short", "value").unwrap();
    store.compact().unwrap();
    store.delete("~short").unwrap();
    store.close().unwrap();
    let [segment] = with_dictionary(&disk).try_into().unwrap();
    (disk, segment)
}

#[test]
fn f11_the_first_dictionary_and_the_next_cut_at_every_operation() {
    let mut base = World::new(1);
    base.segment_bytes = 256 << 10;
    base.checkpoint_bytes = 0;
    base.compresses = true;
    base.open().unwrap();
    let put = |number: u64| {
        let value = [record(number), record(0).to_uppercase(), record(1).chars().rev().collect()].concat();
        Change::Put { key: key(number).into(), value: value.as_bytes().into(), end: End::Never }
    };
    base.commit(&Request::of(Durability::Disk, (0..300).map(put).collect())).unwrap();
    base.close().unwrap();
    let compact_twice = |world: &mut World| {
        world.prune(world.past.sequence() + 1)?;
        world.rearrange("maintain", Store::maintain)?;
        assert!(world.is_off() || with_dictionary(&world.disk).len() == 1);
        world.commit(&Request::delete(Durability::Os, key(7)))?;
        world.prune(world.past.sequence() + 1)?;
        world.compact()
    };
    assert!(cut_everywhere(&base, compact_twice, |operations| vec![operations]) > 50);
}

#[test]
fn f03_a_damaged_page_of_a_dictionary_costs_no_data_and_a_compaction_replaces_it() {
    for checkpoint_bytes in [0, u64::MAX] {
        let (sound, segment) = compacted(checkpoint_bytes);
        let last_copy = sound.image()[&segment].len() - 16_256;
        let pages = [128, last_copy].into_iter().flat_map(|copy| [0, 4096, 8192, 12_160].map(|at| copy + at));
        for page in pages {
            let disk = SimDisk::from_image(page as u64, &sound.image());
            disk.edit(&segment, |bytes| bytes[page..][..4096].fill(0xaa));
            let report =
                repair(Path::new(STORE), Path::new("/repaired"), &options(&disk), &mut |_| ()).unwrap();
            assert!(
                report.is_complete() && report.entries == COUNT && !report.skipped.is_empty(),
                "{report:?}"
            );

            let store = options(&disk).compression(Compression::None).open(STORE).unwrap();
            assert_has(&store, 0..COUNT);
            let damage = store.verify(&mut |_| ()).unwrap().damage;
            assert!(
                damage.iter().any(|damage| damage.what.contains("no data is lost")),
                "{page}: {damage:?}"
            );
            store.backup("/backups", &mut |_| ()).unwrap();
            options(&disk).open_backups("/backups").unwrap().restore(None, "/restored", &mut |_| ()).unwrap();
            assert_has(&options(&disk).open("/restored").unwrap(), 0..COUNT);
            assert_eq!(store.compact().unwrap().damaged_segments, 0);
            assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
            assert_has(&store, 0..COUNT);
        }
    }
}

#[test]
fn f03_without_both_copies_reads_fail_and_compaction_keeps_the_segment() {
    let (disk, segment) = compacted(u64::MAX);
    let flip = |offset: usize| disk.edit(&segment, |bytes| bytes[offset] ^= 1);
    let in_last_copy = disk.image()[&segment].len() - 1000;
    flip(1000);
    flip(in_last_copy);
    let report = repair(Path::new(STORE), Path::new("/repaired"), &options(&disk), &mut |_| ()).unwrap();
    assert_eq!(report.left_out.len() as u64, COUNT);

    let store = options(&disk).open(STORE).unwrap();
    for error in [store.get(key(1)).unwrap_err(), store.iter().next().unwrap().unwrap_err()] {
        assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains("dictionary"), "{error}");
    }
    assert!(store.verify(&mut |_| ()).unwrap().damage[0].what.contains("both copies"));
    assert_eq!(store.backup("/backups", &mut |_| ()).unwrap_err().kind(), ErrorKind::Damaged);
    assert_eq!(store.compact().unwrap().damaged_segments, 1);
    store.close().unwrap();
    drop(store);

    flip(in_last_copy);
    assert_has(&options(&disk).open(STORE).unwrap(), 0..COUNT);
}

#[test]
fn f04_a_repair_without_catalogs_finds_the_dictionary() {
    let (disk, _) = compacted(u64::MAX);
    for name in ["catalog.0", "catalog.1"] {
        disk.truncate(Path::new(STORE).join(name), 0);
    }
    repair(Path::new(STORE), Path::new("/repaired"), &options(&disk), &mut |_| ()).unwrap();
    assert_has(&options(&disk).open("/repaired").unwrap(), 0..COUNT);
}

#[test]
fn f38_a_restored_store_can_compact_its_dictionaries() {
    let (disk, _) = compacted(0);
    options(&disk).open(STORE).unwrap().backup("/backups", &mut |_| ()).unwrap();
    options(&disk).open_backups("/backups").unwrap().restore(None, "/restored", &mut |_| ()).unwrap();
    let store = options(&disk).compression(Compression::None).open("/restored").unwrap();
    assert_eq!(store.compact().unwrap().entries, COUNT);
    assert_has(&store, 0..COUNT);
}

#[test]
fn f09_deletes_free_a_full_disk_although_the_values_would_not_fit_expanded() {
    let disk = SimDisk::new(1);
    let store = options(&disk).open(STORE).unwrap();
    load(&store, 0..24_000, record);
    let before = store.compact().unwrap().bytes_after;
    store.close().unwrap();
    // A small store takes its whole reserve only once it sees that space is scarce.
    disk.set_capacity(Some(disk.used_bytes() + (1 << 20)));
    let store = options(&disk).compression(Compression::None).open(STORE).unwrap();
    let mut batch = Batch::new();
    for number in (0..24_000).step_by(8) {
        batch.delete(key(number));
    }
    store.commit(batch).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    store.compact().unwrap();
    assert!(store.stats().compacted_bytes < before, "{before}: {:?}", store.stats());
    assert_has(&store, (0..24_000).filter(|number| number % 8 != 0));
}

#[test]
fn f41_a_stretch_of_damage_costs_only_the_records_near_it() {
    let sound = SimDisk::new(1);
    let store = options(&sound).segment_bytes(1 << 20).open(STORE).unwrap();
    load(&store, 0..5000, record);
    store.compact().unwrap();
    store.close().unwrap();
    let [segment] = with_dictionary(&sound).try_into().unwrap();
    let last = sound.image()[&segment].len() - (64 << 10);
    for start in [0, 15_872, last / 2, last - 10_000, last] {
        let disk = SimDisk::from_image(1, &sound.image());
        disk.edit(&segment, |bytes| bytes[start..][..64 << 10].fill(0));
        let report = repair(Path::new(STORE), Path::new("/repaired"), &options(&disk), &mut |_| ()).unwrap();
        assert!(report.entries > 3200 && !report.is_complete(), "{start}: {}", report.entries);
    }
}

/// The steps took only segments with garbage.
#[test]
fn f41_a_compaction_compresses_on_a_disk_with_a_quarter_free() {
    let disk = SimDisk::new(1);
    let store = options(&disk).open(STORE).unwrap();
    load(&store, 0..24_000, record);
    let before = store.stats().log_bytes;
    disk.set_capacity(Some(disk.used_bytes() / 3 * 4));
    store.compact().unwrap();
    assert!(store.stats().live_bytes < before / 2, "{before}: {:?}", store.stats());
    assert_has(&store, 0..24_000);
}
