//! F34: a file goes bad after its first read, under an open store.
//!
//! A store once trusted verified bytes until its close. The next checkpoint gave a bad sector a fresh checksum,
//! `verify` found nothing, and compactions removed the keys that the index had lost.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pentad_engine::env::Disk;
use pentad_engine::env::sim::SimDisk;
use pentad_engine::{Batch, Damage, Durability, ErrorKind, Options, Result, Retention, Store, verify};

use crate::crash::seeds::each_seed;
use crate::harness::program::step;
use crate::harness::scenarios::world_of;
use crate::harness::world::{STORE, World};

/// Kinds of sections, as in `docs/format.md`.
const SLOTS: usize = 1;
const RUN: usize = 2;
const DEADLINES: usize = 4;

const SECTOR: [u8; 512] = [0; 512];
const KEYS: usize = 2000;
/// Enough for many pages, so that one commit copies only some.
const MANY_KEYS: usize = 14_000;
/// Offsets in a run: among its keys, and among its addresses.
const IN_KEYS: usize = 9 * KEYS + 1024;
const IN_ADDRESSES: usize = 8192;

type Work = fn(&Store) -> Result<()>;
const COMPACT: Work = |store| store.compact().map(drop);
const MERGE: Work = |store| store.put("x", "merged").and_then(|_| store.maintain());
const COPIES: [Work; 3] = [Store::checkpoint, COMPACT, MERGE];

fn key(number: usize) -> String {
    format!("key{number:05}")
}

fn put_all(store: &Store, numbers: Range<usize>, value: &[u8]) {
    let mut batch = Batch::new();
    for number in numbers {
        batch.put(key(number), value);
    }
    store.commit(batch).unwrap();
}

/// A closed store with a checkpoint.
struct Fixture {
    disk: SimDisk,
    options: Options,
    keys: usize,
}

impl Fixture {
    fn new(keys: usize) -> Self {
        let world = World::new(1);
        world.disk.allow_late_damage();
        let options = world.options_on(&world.disk).segment_bytes(64 << 10).checkpoint_bytes(1 << 20);
        let options = options.retention(Retention::Commits(0)).history_bytes(0).auto_compact(false);
        let options = options.index_memory_bytes(u64::MAX).compression(pentad_engine::Compression::None);
        put_all(&options.open(STORE).unwrap(), 0..keys, b"value");
        Self { disk: world.disk.clone(), options, keys }
    }

    /// Opens the store. An estimate loads the runs of the checkpoint, which the store uses from then on.
    fn writer(&self) -> Store {
        let store = self.options.open(STORE).unwrap();
        store.snapshot().unwrap().estimate("k"..).unwrap();
        store.put("x", "first").unwrap();
        store
    }

    fn checkpoint(&self) -> Option<Checkpoint> {
        let mut files = self.disk.image().into_iter();
        let (path, bytes) = files.find(|(path, _)| path.extension().is_some_and(|it| it == "checkpoint"))?;
        Some(Checkpoint { path, bytes })
    }

    fn zero_sector(&self, kind: usize, offset: usize) {
        let file = self.checkpoint().unwrap();
        self.disk.damage(&file.path, file.start_of(kind) + offset, &SECTOR).unwrap();
    }

    /// Replaces the newest occurrence of a text in the log.
    fn damage_log(&self, old: &str, new: &str) {
        let files = self.disk.image();
        let mut logs = files.iter().rev().filter(|(path, _)| path.extension().is_some_and(|it| it == "log"));
        let position = |bytes: &[u8]| bytes.windows(old.len()).rposition(|it| it == old.as_bytes());
        let (path, offset) = logs.find_map(|(path, bytes)| Some((path, position(bytes)?))).unwrap();
        self.disk.damage(path, offset, new.as_bytes()).unwrap();
    }

    /// Changes the checkpoint and gives it fresh checksums, as an earlier release could.
    fn forge(&self, change: fn(&mut Checkpoint)) {
        let mut file = self.checkpoint().unwrap();
        change(&mut file);
        file.renew_checksums();
        self.disk.damage(&file.path, 0, &file.bytes).unwrap();
    }

    fn damage(&self) -> Vec<Damage> {
        verify(Path::new(STORE), &self.options, &mut |_| ()).unwrap().damage
    }

    fn assert_has_all_keys(&self) {
        let store = self.options.open_read_only(STORE).unwrap();
        let values = store.get_many(&Vec::from_iter((0..self.keys).map(key))).unwrap();
        assert_eq!(values.iter().flatten().count(), self.keys, "gets");
        assert_eq!(store.snapshot().unwrap().count("key".."kez").unwrap(), self.keys as u64, "a range");
    }

    fn assert_log_has_all_keys(&self) {
        if let Some(file) = self.checkpoint() {
            self.disk.remove_file(&file.path).unwrap();
        }
        self.assert_has_all_keys();
    }

    /// The store has every key, and keeps it through a compaction.
    fn assert_nothing_is_lost(&self) {
        self.assert_has_all_keys();
        self.writer().compact().unwrap();
        assert_eq!(self.damage(), []);
        self.assert_log_has_all_keys();
    }
}

/// The file of `docs/format.md`, section 13.
struct Checkpoint {
    path: PathBuf,
    bytes: Vec<u8>,
}

struct Chunk {
    kind: usize,
    bytes: Range<usize>,
    checksum_at: usize,
}

impl Checkpoint {
    fn number(&self, at: usize) -> usize {
        u32::from_le_bytes(*self.bytes[at..].first_chunk().unwrap()) as usize
    }

    fn chunks(&self) -> Vec<Chunk> {
        let sections = self.number(32) + 72 * self.number(156);
        let mut record = sections + 64 * self.number(160);
        let mut chunks = Vec::new();
        for section in (sections..record).step_by(64) {
            let mut start = self.number(section + 8);
            for _ in 0..self.number(section + 4) {
                let end = start + self.number(record);
                chunks.push(Chunk { kind: self.number(section), bytes: start..end, checksum_at: record + 4 });
                start = end;
                record += 8;
            }
        }
        chunks
    }

    /// The start of the longest section of a kind.
    fn start_of(&self, kind: usize) -> usize {
        let rows =
            (0..self.number(160)).map(|section| self.number(32) + 72 * self.number(156) + 64 * section);
        let longest = rows.filter(|row| self.number(*row) == kind).max_by_key(|row| self.number(row + 16));
        self.number(longest.unwrap() + 8)
    }

    fn bytes_from(&mut self, kind: usize, offset: usize) -> &mut [u8] {
        let start = self.start_of(kind) + offset;
        &mut self.bytes[start..]
    }

    fn renew_checksums(&mut self) {
        let chunks = self.chunks().into_iter().map(|chunk| (chunk.bytes, chunk.checksum_at));
        for (bytes, at) in chunks.chain([(self.number(32)..self.bytes.len(), 164), (0..252, 252)]) {
            let sum = crc32fast::hash(&self.bytes[bytes]);
            self.bytes[at..at + 4].copy_from_slice(&sum.to_le_bytes());
        }
    }
}

/// The work finds the damage, and the store answers no further call.
fn assert_stops(store: Store, work: Work) {
    for error in [work(&store).unwrap_err(), store.get(key(0)).unwrap_err(), store.close().unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
        assert!(error.to_string().contains("open the store again"), "{error}");
    }
}

#[test]
fn f34_the_log_replaces_pages_of_the_hash_index_that_go_bad() {
    for work in [Store::checkpoint, COMPACT] {
        let fixture = Fixture::new(MANY_KEYS);
        let store = fixture.writer();
        let file = fixture.checkpoint().unwrap();
        for page in file.chunks().iter().filter(|chunk| chunk.kind == SLOTS) {
            fixture.disk.damage(&file.path, page.bytes.start + 512, &[0x11; 512]).unwrap();
        }
        work(&store).unwrap();
        store.close().unwrap();
        fixture.assert_nothing_is_lost();
    }
}

#[test]
fn f34_a_mapped_run_that_goes_bad_is_not_copied() {
    for offset in [IN_KEYS, IN_ADDRESSES] {
        for work in COPIES {
            let fixture = Fixture::new(KEYS);
            let store = fixture.writer();
            fixture.zero_sector(RUN, offset);
            assert_stops(store, work);
            fixture.assert_nothing_is_lost();
        }
    }
}

#[test]
fn f34_a_run_that_an_idle_store_has_mapped_is_not_copied_with_damage() {
    let fixture = Fixture::new(KEYS);
    let store = fixture.writer();
    for work in [MERGE, Store::checkpoint, Store::maintain] {
        work(&store).unwrap();
    }
    fixture.zero_sector(RUN, IN_KEYS);
    assert_stops(store, Store::checkpoint);
    fixture.assert_nothing_is_lost();
}

#[test]
fn f34_a_spilled_run_that_goes_bad_is_not_copied() {
    for work in COPIES {
        let mut fixture = Fixture::new(KEYS);
        fixture.options = fixture.options.index_memory_bytes(0);
        let store = fixture.writer();
        // The run is spilled, and its addresses have changed since.
        store.compact().unwrap();
        store.put("x", "garbage").unwrap();
        fixture.disk.damage_scratch(512, &SECTOR).unwrap();
        assert_stops(store, work);
        fixture.assert_nothing_is_lost();
    }
}

#[test]
fn f34_deadlines_that_go_bad_are_not_copied() {
    let fixture = Fixture::new(KEYS);
    let store = fixture.writer();
    for number in 0..200 {
        store.put_expiring(key(number), "expires", Duration::from_hours(1)).unwrap();
    }
    store.close().unwrap();
    let store = fixture.writer();
    fixture.zero_sector(DEADLINES, 512);
    assert_stops(store, Store::checkpoint);
    fixture.assert_nothing_is_lost();
}

#[test]
fn f34_verify_finds_a_bad_spilled_run() {
    let mut fixture = Fixture::new(KEYS);
    fixture.options = fixture.options.index_memory_bytes(0);
    let store = fixture.writer();
    MERGE(&store).unwrap();
    fixture.disk.damage_scratch(512, &SECTOR).unwrap();
    assert_eq!(store.verify(&mut |_| ()).unwrap().damage.len(), 1);
    assert_stops(store, COMPACT);
}

#[test]
fn f34_verify_compares_both_indexes_with_the_log_and_names_the_remedy() {
    let changes: [fn(&mut Checkpoint); 4] = [
        |file| file.bytes_from(SLOTS, 512)[0] ^= 4,
        |file| file.bytes_from(RUN, IN_KEYS)[..512].fill(0),
        |file| file.bytes_from(RUN, IN_ADDRESSES)[4] ^= 1,
        // The flag of a tombstone.
        |file| file.bytes_from(RUN, IN_ADDRESSES)[6] ^= 1 << 1,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let fixture = Fixture::new(KEYS);
        fixture.forge(change);
        let path = fixture.checkpoint().unwrap().path;
        for found in [fixture.damage(), fixture.writer().verify(&mut |_| ()).unwrap().damage] {
            let [damage] = &found[..] else { panic!("change {number}: {found:?}") };
            assert!(damage.file == path && damage.what.contains("remove"), "{damage:?}");
        }
        fixture.assert_log_has_all_keys();
        assert_eq!(fixture.damage(), []);
    }
}

#[test]
fn f34_a_zeroed_sector_under_a_fresh_checksum_costs_no_key() {
    let changes: [fn(&mut Checkpoint); 3] = [
        |file| file.bytes_from(SLOTS, 512)[..512].fill(0),
        |file| file.bytes_from(RUN, IN_ADDRESSES)[..512].fill(0),
        // A writer that had copied the group wrote fewer slots than it counted.
        |file| file.bytes[137] += 1,
    ];
    for change in changes {
        let fixture = Fixture::new(KEYS);
        fixture.forge(change);
        // Only the releases with checkpoints of version 1 had this fault.
        fixture.forge(|file| file.bytes[16] = 1);
        fixture.assert_nothing_is_lost();
    }
}

#[test]
fn f34_a_compaction_drops_no_key_that_only_the_ordered_index_has_lost() {
    let fixture = Fixture::new(KEYS);
    fixture.forge(|file| file.bytes_from(RUN, IN_ADDRESSES)[4] ^= 1);
    assert_stops(fixture.writer(), COMPACT);
    fixture.assert_log_has_all_keys();
}

#[test]
fn f34_a_key_that_goes_bad_during_a_compaction_gets_no_fresh_checksum() {
    let fixture = Fixture::new(KEYS);
    let store = fixture.writer();
    put_all(&store, 0..KEYS, &[7; 1000]);
    let mut is_damaged = false;
    let report = store.compact_with(&mut |progress| {
        if progress.done_bytes > 0 && !is_damaged {
            fixture.damage_log("key01999", "key0199X");
            is_damaged = true;
        }
    });
    assert!(is_damaged);
    assert_eq!(report.unwrap().damaged_segments, 1);
    assert_ne!(store.verify(&mut |_| ()).unwrap().damage, []);
}

#[test]
fn f34_a_value_that_goes_bad_after_a_read_gets_no_fresh_checksum() {
    let fixture = Fixture::new(1);
    let store = fixture.writer();
    store.put("counter", "1234567").unwrap();
    store.get("counter").unwrap();
    fixture.damage_log("1234567", "7654321");
    let mut rename = Batch::new();
    rename.rename("counter", "other");
    let errors = [
        store.set_expiry("counter", Duration::from_hours(1)).err(),
        store.increment("counter", 1).err(),
        store.commit(rename).err(),
    ];
    assert_eq!(errors.map(|error| error.map(|it| it.kind())), [Some(ErrorKind::Damaged); 3]);
    assert_eq!(store.compact().unwrap().damaged_segments, 1);
    assert_eq!(store.backup("/backups", &mut |_| ()).unwrap_err().kind(), ErrorKind::Damaged);
    // The snapshot of a node keeps the old checksums.
    store.backup_noting("/backups", || (), &mut |_| ()).unwrap();
    let backups = fixture.options.open_backups("/backups").unwrap();
    assert_eq!(backups.restore(None, "/restored", &mut |_| ()).unwrap_err().kind(), ErrorKind::Damaged);
}

/// A false alarm would stop a sound store.
#[test]
fn f34_verify_accepts_the_indexes_of_random_work() {
    each_seed("f34_late_damage::f34_verify_accepts_the_indexes_of_random_work", 16, |seed| {
        let (mut world, mix) = world_of(seed);
        for _ in 0..3 {
            world.open().unwrap();
            for _ in 0..30 {
                step(&mut world, mix).unwrap();
                assert_eq!(world.store().verify(&mut |_| ()).unwrap().damage, [], "seed {seed}");
            }
            world.close().unwrap();
        }
    });
}

#[test]
fn f34_verify_accepts_the_indexes_beside_commits_and_merges() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().segment_bytes(16 << 10).index_memory_bytes(0).range_tombstone_keys(2);
    let options = options.retention(Retention::Commits(0)).history_bytes(0).durability(Durability::Os);
    let store = options.open(dir.path()).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..300 {
                let first = round * 37 % 500;
                for keyspace in [&store, &store.namespace("named").unwrap()] {
                    put_all(keyspace, first..first + 50, b"value");
                    keyspace.delete(key(first)).unwrap();
                    keyspace.delete_range(key(first + 10)..key(first + 20)).unwrap();
                    keyspace.put_expiring(key(first + 15), "expires", Duration::from_millis(5)).unwrap();
                }
                if round % 7 == 0 {
                    store.drop_namespace("named").unwrap();
                }
            }
        });
        while !writer.is_finished() {
            assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
            store.compact().unwrap();
        }
    });
}
