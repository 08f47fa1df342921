//! F04 and F48: short runs on a large checkpoint. They save deltas, and their scans verify only what they read.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::PathBuf;

use pentad_engine::env::sim::SimDisk;
use pentad_engine::{Batch, Options, Store};
use pentad_testkit::Random;

use super::f04_first_use::damaged;
use crate::crash::seeds::each_seed;
use crate::harness::images::{Image, edited};
use crate::harness::world::{STORE, World};

/// With this many keys the hash index is about to split its pages.
const KEYS: u64 = 23_400;
/// Kinds of sections, as in `docs/format.md`.
const SLOTS: usize = 1;
const KEY_RUN: usize = 2;
const FENCES: usize = 15;
const SLOT_CHANGES: usize = 16;

/// A closed store, and its rows.
struct Runs {
    world: World,
    disk: SimDisk,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    random: Random,
    /// The keys from this number on are longer than a run can hold, and differ only at their ends.
    long_from: u64,
}

impl Runs {
    fn load(seed: u64, long_from: u64) -> Self {
        let world = World::new(seed);
        let disk = world.disk.clone();
        let mut runs = Self { world, disk, rows: BTreeMap::new(), random: Random::new(seed), long_from };
        let store = runs.open();
        for first in (0..KEYS).step_by(100) {
            let rows =
                Vec::from_iter((first..first + 100).map(|number| (runs.key(2 * number), b"loaded".to_vec())));
            let mut batch = Batch::new();
            batch.put_all(&rows);
            store.commit(batch).unwrap();
            runs.rows.extend(rows);
        }
        store.close().unwrap();
        runs
    }

    fn key(&self, number: u64) -> Vec<u8> {
        let prefix = if number < self.long_from { String::new() } else { "z".repeat(130) };
        format!("{prefix}{number:05}").into_bytes()
    }

    fn any_key(&mut self) -> Vec<u8> {
        let number = self.random.below(2 * KEYS);
        self.key(number)
    }

    /// Each close writes a checkpoint, and the runs are loaded after some hundred scans.
    fn options(&self) -> Options {
        let options = self.world.options_on(&self.disk).segment_bytes(1 << 20).checkpoint_bytes(1);
        options.whole_history(false).auto_compact(false)
    }

    fn open(&self) -> Store {
        self.options().open(STORE).unwrap()
    }

    /// Adds, replaces and deletes keys.
    fn change(&mut self, store: &Store, count: u64) {
        for _ in 0..count {
            let key = self.any_key();
            if self.random.percent(25) {
                store.delete(&key).unwrap();
                self.rows.remove(&key);
            } else {
                let value = self.random.bytes(4);
                store.put(&key, &value).unwrap();
                self.rows.insert(key, value);
            }
        }
    }

    fn run(&mut self, changes: u64) {
        let store = self.open();
        self.change(&store, changes);
        store.close().unwrap();
    }

    /// Compares a random range with the model, in a random direction.
    fn check_range(&mut self, store: &Store) {
        let mut keys = [self.any_key(), self.any_key()];
        keys.sort();
        let [lower, upper] = keys;
        let is_empty = lower == upper;
        let mut bound = |key| match self.random.below(3) {
            0 => Bound::Unbounded,
            1 if !is_empty => Bound::Excluded(key),
            _ => Bound::Included(key),
        };
        let bounds = (bound(lower), bound(upper));
        let limit = self.random.pick(&[1, 100, 300, 2000]);
        let found = store
            .range(bounds.clone())
            .map(Result::unwrap)
            .map(|(key, value)| (key.to_vec(), value.to_vec()));
        let keys = store.range(bounds.clone()).keys().map(|key| key.unwrap().to_vec());
        let expected = self.rows.range(bounds.clone()).map(|(key, value)| (key.clone(), value.clone()));
        let expected_keys = expected.clone().map(|(key, _)| key);
        let is_equal = if self.random.percent(50) {
            found.take(limit).eq(expected.take(limit)) && keys.take(limit).eq(expected_keys.take(limit))
        } else {
            let are_rows_equal = found.rev().take(limit).eq(expected.rev().take(limit));
            are_rows_equal && keys.rev().take(limit).eq(expected_keys.rev().take(limit))
        };
        assert!(is_equal, "{limit} rows of {bounds:?}");
    }

    fn check_all(&self, store: &Store) {
        let found = store.iter().map(Result::unwrap).map(|(key, value)| (key.to_vec(), value.to_vec()));
        assert!(found.eq(self.rows.clone()), "the rows differ");
        for key in (0..2 * KEYS).map(|number| self.key(number)) {
            assert_eq!(store.get(&key).unwrap().as_deref(), self.rows.get(&key).map(Vec::as_slice));
        }
        assert_eq!(store.len(), self.rows.len() as u64);
    }

    /// The checkpoint files, oldest first.
    fn checkpoints(&self) -> Image {
        let mut image = self.disk.image();
        image.retain(|path, _| path.extension().is_some_and(|it| it == "checkpoint"));
        image
    }

    fn base(&self) -> PathBuf {
        self.checkpoints().into_keys().next().unwrap()
    }
}

/// Each short run either rewrote both indexes, or made all later runs replay its changes.
#[test]
fn f48_short_runs_write_their_own_changes_and_share_a_new_base() {
    let mut runs = Runs::load(1, u64::MAX);
    let first_base = runs.base();
    let base_bytes = runs.checkpoints()[&first_base].len();
    let mut count = 0;
    while runs.base() == first_base {
        let files = runs.checkpoints();
        let delta_bytes: usize = files.values().skip(1).map(Vec::len).sum();
        assert!(
            files.len() <= 6 && delta_bytes < base_bytes / 12,
            "{} files, {delta_bytes} bytes",
            files.len()
        );
        let store = runs.open();
        assert!(store.stats().replayed_bytes < 200, "{:?}", store.stats());
        assert_eq!(store.stats().checkpoint_bytes, (base_bytes + delta_bytes) as u64);
        runs.change(&store, 10);
        store.close().unwrap();
        count += 1;
    }
    assert!(count > 15 && runs.checkpoints().len() == 1, "{count} runs");
    runs.check_all(&runs.open());
}

#[test]
fn f48_random_short_runs_agree_with_a_model() {
    each_seed("f04_deltas::f48_random_short_runs_agree_with_a_model", 6, |seed| {
        let long_from = if seed % 3 == 0 { 2 * KEYS - 1000 } else { u64::MAX };
        let mut runs = Runs::load(seed, long_from);
        let mut files_max = 0;
        for _ in 0..30 {
            let store = runs.open();
            for _ in 0..runs.random.below(6) {
                let changes = runs.random.pick(&[0, 1, 5, 30]);
                runs.change(&store, changes);
                runs.check_range(&store);
            }
            match runs.random.below(20) {
                // An estimate loads the runs.
                0..4 => drop(store.snapshot().unwrap().estimate("1"..).unwrap()),
                4 => store.maintain().unwrap(),
                _ => {}
            }
            store.close().unwrap();
            files_max = files_max.max(runs.checkpoints().len());
        }
        let store = runs.open();
        runs.check_all(&store);
        assert!(files_max > 1 && store.verify(&mut |_| ()).unwrap().damage.is_empty());
    });
}

/// The first scan verified all runs of the checkpoint.
#[test]
fn f48_a_scan_verifies_only_its_own_records_and_survives_damage_ahead() {
    let mut runs = Runs::load(1, u64::MAX);
    let image = runs.disk.image();
    // The entry pointers take the first ten sixteenths of a run, and the keys the last four.
    for sixteenths in [5, 14] {
        for (is_forward, has_values) in [(true, true), (true, false), (false, true), (false, false)] {
            runs.disk = SimDisk::from_image(0, &damaged(&image, &[KEY_RUN], sixteenths));
            let store = runs.options().open_read_only(STORE).unwrap();
            let keys: Box<dyn DoubleEndedIterator<Item = Vec<u8>>> = if has_values {
                Box::new(store.iter().map(|row| row.unwrap().0.to_vec()))
            } else {
                Box::new(store.iter().keys().map(|key| key.unwrap().to_vec()))
            };
            let mut expected = Vec::from_iter(runs.rows.keys().cloned());
            let mut keys: Box<dyn Iterator<Item = Vec<u8>>> = if is_forward {
                keys
            } else {
                expected.reverse();
                Box::new(keys.rev())
            };
            assert!(keys.by_ref().take(100).eq(expected.drain(..100)));
            assert_eq!(store.stats().checkpoint_failure, None);
            assert!(keys.eq(expected));
            // A scan with values takes its keys from the log.
            assert!(store.stats().checkpoint_failure.is_some() || (has_values && sixteenths == 14));
        }
    }
}

/// A scan of one run reads only its entry pointers, and would pass a record with this flag as an older version.
#[test]
fn f04_a_damaged_flag_hides_no_row() {
    let mut runs = Runs::load(1, u64::MAX);
    let image = runs.disk.image();
    let base = runs.base();
    let number = |at: usize| u32::from_le_bytes(*image[&base][at..].first_chunk().unwrap()) as usize;
    let mut rows = (0..number(160)).map(|section| number(32) + 72 * number(156) + 64 * section);
    let pointers = number(rows.find(|row| number(*row) == KEY_RUN).unwrap() + 8);
    for record in (10_000..20_000).step_by(2500) {
        runs.disk =
            SimDisk::from_image(0, &edited(&image, &base, |bytes| bytes[pointers + 8 * record + 6] ^= 1));
        let store = runs.options().open_read_only(STORE).unwrap();
        assert_eq!(store.iter().map(Result::unwrap).count(), runs.rows.len(), "record {record}");
    }
}

/// A range without a lower bound compared its end with the first key of each run before it had verified that key.
#[test]
fn f04_a_damaged_first_key_hides_no_row() {
    let mut runs = Runs::load(1, u64::MAX);
    let store = runs.open();
    for key in (0..200).map(|number| runs.key(2 * number)).collect::<Vec<_>>() {
        store.delete(&key).unwrap();
        runs.rows.remove(&key);
    }
    store.close().unwrap();
    let image = runs.disk.image();
    let layers = runs.checkpoints();
    assert_eq!(layers.len(), 2);
    for (path, bytes) in layers {
        // The first key shares no bytes, and has five.
        let first_key = bytes.windows(7).position(|found| found == b"\x00\x0500000").unwrap() + 2;
        runs.disk = SimDisk::from_image(0, &edited(&image, &path, |bytes| bytes[first_key] = 0xff));
        let store = runs.options().open_read_only(STORE).unwrap();
        assert_eq!(store.snapshot().unwrap().count(.."00010").unwrap(), 0);
        assert!(store.stats().checkpoint_failure.is_some());
        runs.check_all(&runs.options().open_read_only(STORE).unwrap());
    }
}

#[test]
fn f04_damage_in_any_layer_loses_nothing_and_gets_no_new_checksum() {
    let mut runs = Runs::load(1, u64::MAX);
    for changes in [200, 20] {
        runs.run(changes);
    }
    let layers = runs.checkpoints();
    let image = runs.disk.image();
    let rows = runs.rows.clone();
    assert_eq!(layers.len(), 3);
    for (path, bytes) in &layers {
        let layer = Image::from([(path.clone(), bytes.clone())]);
        let flipped = [SLOTS, KEY_RUN, FENCES, SLOT_CHANGES].map(|kind| damaged(&layer, &[kind], 8));
        let is_missing = Image::new();
        for replacement in flipped.into_iter().filter(|flipped| *flipped != layer).chain([is_missing]) {
            let mut image = image.clone();
            image.remove(path);
            image.extend(replacement);
            runs.disk = SimDisk::from_image(0, &image);
            runs.rows = rows.clone();
            runs.check_all(&runs.options().open_read_only(STORE).unwrap());
            // This run absorbs both deltas, and changes nearly every page.
            runs.run(250);
            runs.check_all(&runs.open());
        }
    }
}
