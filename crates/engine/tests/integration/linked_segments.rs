//! A store that refers to values in the segments of a record log: space, retention, fallbacks and damage.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Fault, Op, Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::replica::{RecordLog, RecordLogOptions};
use pentad_engine::{
    Alignment, Backups, Batch, Compression, Durability, ErrorKind, Expect, Options, Retention, Sequence,
    Store, VerifyReads,
};

use crate::continuous_backup::{DAY, INTERVAL, copy_parts};

const SEGMENT_BYTES: u64 = 256 << 10;
const VALUE_BYTES: u64 = 8 << 10;

fn value(number: u64, length: u64) -> Bytes {
    let mut bytes = vec![0; usize::try_from(length).unwrap()];
    Rng::new(number).fill(&mut bytes);
    bytes.into()
}

fn environment(disk: &SimDisk, seed: u64) -> Environment {
    let (clock, random) = (Arc::new(SimClock::new(1)), Arc::new(SimRandom::new(seed)));
    Environment { disk: Arc::new(disk.clone()), clock, random, background: false }
}

fn options(disk: &SimDisk) -> Options {
    let options = Options::new().durability(Durability::Os).segment_bytes(SEGMENT_BYTES);
    options.environment(environment(disk, 1))
}

/// A log, and a store that applies its records.
struct Replica {
    disk: SimDisk,
    log: RecordLog,
    store: Store,
    next: u64,
}

impl Replica {
    fn with(change: impl FnOnce(Options) -> Options) -> Self {
        let disk = SimDisk::new(0);
        disk.set_linking(true);
        let log = RecordLogOptions::new().segment_bytes(SEGMENT_BYTES).environment(environment(&disk, 2));
        let (log, store) = (log.open("/log").unwrap(), change(options(&disk)).open("/store").unwrap());
        Self { disk, log, store, next: 0 }
    }

    /// Has applied `count` long values, each under its number.
    fn loaded(count: u64) -> Self {
        let mut replica = Self::with(|options| options);
        (0..count).for_each(|number| replica.put(number, VALUE_BYTES));
        replica
    }

    /// Appends the next value, puts it, and purges it. Offers it only if it is long.
    fn put(&mut self, key: u64, length: u64) {
        let (number, value) = (self.next, value(self.next, length));
        self.log.append(number, vec![value.clone()], drop).unwrap();
        let shared = if length >= VALUE_BYTES { self.log.share(number, length).unwrap() } else { None };
        let value = shared.map_or(value.into(), |shared| shared.part(shared.bytes()));
        self.store.put(key.to_string(), value).unwrap();
        self.log.purge(number).unwrap();
        self.next += 1;
    }

    /// The file of the store that has this value, and its offset there.
    fn place_of(&self, value: &[u8]) -> (PathBuf, usize) {
        let files = self.disk.image().into_iter().filter(|(path, _)| path.starts_with("/store"));
        let find =
            |(path, bytes): (_, Vec<u8>)| Some((path, bytes.windows(32).position(|at| at == &value[..32])?));
        let found: Vec<_> = files.filter_map(find).collect();
        <[_; 1]>::try_from(found).map(|[place]| place).unwrap()
    }
}

fn has_all(store: &Store, count: u64) -> bool {
    (0..count).all(|number| store.get(number.to_string()).unwrap().unwrap() == value(number, VALUE_BYTES))
}

#[test]
fn long_values_are_written_once_and_outlive_the_log() {
    let Replica { disk, log, store, .. } = Replica::loaded(300);
    let (stats, bytes) = (store.stats(), 300 * VALUE_BYTES);
    assert!(stats.written_bytes < bytes / 20 && stats.live_bytes > bytes, "{stats:?}");
    store.maintain().unwrap();
    assert_eq!(store.stats().compactions, 0, "a load leaves too little garbage for that");
    log.close().unwrap();
    store.close().unwrap();

    let mut image = disk.image();
    image.retain(|path, _| path.starts_with("/store"));
    for has_checkpoint in [true, false] {
        image.retain(|path, _| has_checkpoint || path.extension().is_none_or(|kind| kind != "checkpoint"));
        let store = options(&SimDisk::from_image(0, &image)).open("/store").unwrap();
        assert!(has_all(&store, 300));
        assert_eq!(store.stats().live_bytes, stats.live_bytes);
        let commit = store.commits(Sequence(200)).unwrap().next().unwrap().unwrap();
        assert!(*commit.changes[0].1.as_ref().unwrap() == value(199, VALUE_BYTES));
        store.prune(Sequence(301)).unwrap();
        store.compact().unwrap();
        assert!(has_all(&store, 300) && store.stats().linked_bytes == 0);
    }
}

#[test]
fn overwritten_values_give_their_space_back_and_the_batch_log_keeps_its_window() {
    let window = 2 * SEGMENT_BYTES;
    let mut replica = Replica::with(|options| options.retention(Retention::Bytes(window)).history_bytes(0));
    for number in 0..2_000 {
        replica.put(number % 20, VALUE_BYTES);
        replica.store.maintain().unwrap();
        let retained = (number + 2 - replica.store.oldest_batch().unwrap().0) * VALUE_BYTES;
        assert!(retained >= (window * 9 / 10).min(number * VALUE_BYTES), "{retained} at {number}");
        assert!(retained <= window + SEGMENT_BYTES, "{retained} at {number}");
        assert!(replica.disk.used_bytes() < 12 * SEGMENT_BYTES, "{} at {number}", replica.disk.used_bytes());
    }
    let stats = replica.store.stats();
    assert!(stats.written_bytes + stats.compaction_written_bytes < 100 * VALUE_BYTES, "{stats:?}");
}

#[test]
fn sharing_follows_the_mix_of_records() {
    let mut replica = Replica::with(|options| options);
    for number in 0..3_000 {
        replica.put(number, if number % 30 == 0 { VALUE_BYTES } else { 100 });
    }
    assert_eq!(replica.store.stats().linked_bytes, 0, "most bytes of the segments would be garbage");
    let before = replica.store.stats();
    (0..20).for_each(|number| replica.put(number + 3_000, VALUE_BYTES));
    let after = replica.store.stats();
    assert!(after.written_bytes - before.written_bytes < 4 * VALUE_BYTES, "it began late: {after:?}");
    assert!(after.linked_bytes < 24 * VALUE_BYTES, "it took the short records along: {after:?}");
}

#[test]
fn a_store_that_cannot_refer_to_a_value_copies_it() {
    let other_disk = SimDisk::new(1);
    for (mut replica, is_refused) in [
        (Replica::with(|options| options.alignment(Alignment::CacheLine)), false),
        (Replica::with(|options| options.compression(Compression::Lz4)), false),
        (Replica::with(|_| options(&other_disk)), true),
    ] {
        (0..40).for_each(|number| replica.put(number, VALUE_BYTES));
        let stats = replica.store.stats();
        assert!(has_all(&replica.store, 40) && stats.linked_bytes == 0);
        assert_eq!(stats.upkeep_failures.concat().contains("cannot link"), is_refused, "{stats:?}");
    }

    let Replica { log, store, next, .. } = Replica::loaded(5);
    log.append(next, vec![value(0, VALUE_BYTES)], drop).unwrap();
    let shared = log.share(next, VALUE_BYTES).unwrap().unwrap();
    let bytes = shared.bytes();
    for part in [bytes.slice(3..), bytes.slice(8..8), value(9, 800), bytes.slice(8..13)] {
        let mut batch = Batch::new();
        batch.put("part", shared.part(&part));
        store.commit(batch).unwrap();
        let found = store.get("part").unwrap().unwrap();
        assert!(found == part);
        assert!(part.is_empty() || found.as_ptr().cast::<u64>().is_aligned());
    }
    let (mut first, mut second) = (Batch::new(), Batch::new());
    first.put("seen", shared.part(bytes));
    second.when("seen", Expect::Value(bytes.clone())).put("seen", "by the next commit of the group");
    assert!(
        store.commit_all(vec![first, second]).unwrap().into_iter().all(|outcome| outcome.unwrap().applied)
    );
}

#[test]
fn f07_a_record_is_not_shared_before_its_sync() {
    let Replica { disk, log, next, .. } = Replica::loaded(5);
    let group = log.group();
    log.append(next, vec![value(0, VALUE_BYTES)], drop).unwrap();
    assert!(log.share(next, VALUE_BYTES).unwrap().is_none());
    drop(group);
    assert!(log.is_durable(next));
    log.truncate_after(Some(next - 1)).unwrap();
    disk.inject(Fault::error(Op::Sync, 1, io::ErrorKind::Other));
    log.append(next, vec![value(1, VALUE_BYTES)], |result| assert!(result.is_err())).unwrap();
    assert!(!log.is_durable(next) && log.share(next, VALUE_BYTES).unwrap().is_none());
}

#[test]
fn a_linked_value_of_several_mebibytes_is_read_renamed_and_compacted() {
    let mut replica = Replica::with(|options| options.verify_reads(VerifyReads::Always));
    (0..4).for_each(|number| replica.put(number, 3 << 20));
    let store = &replica.store;
    assert!(replica.place_of(&value(3, 32)).0.extension().unwrap() == "linked");
    let mut read = Vec::new();
    store.reader("3").unwrap().unwrap().read_to_end(&mut read).unwrap();
    assert!(read == value(3, 3 << 20));
    let mut batch = Batch::new();
    batch.rename("2", "renamed");
    store.commit(batch).unwrap();
    store.prune(store.sequence().next()).unwrap();
    store.compact().unwrap();
    assert!(
        store.get("3").unwrap().unwrap() == read
            && store.get("renamed").unwrap().unwrap() == value(2, 3 << 20)
    );
    assert!(store.verify(&mut |_| ()).unwrap().damage.is_empty());
}

#[test]
fn f03_a_damaged_linked_value_is_refused_by_name_and_the_others_are_saved() {
    let replica = Replica::loaded(40);
    replica.store.close().unwrap();
    let (path, offset) = replica.place_of(&value(39, VALUE_BYTES));
    assert_eq!(path.extension().unwrap(), "linked");
    for damage in ["flipped", "cut", "flipped, without catalogs"] {
        let mut image = replica.disk.image();
        let file = image.get_mut(&path).unwrap();
        if damage == "cut" {
            file.truncate(offset + 100)
        } else {
            file[offset + 100] ^= 1
        }
        let has_catalogs = !damage.ends_with("catalogs");
        image.retain(|path, _| has_catalogs || path.file_stem().unwrap() != "catalog");
        let options = options(&SimDisk::from_image(0, &image));
        if has_catalogs {
            let store = options.open("/store").unwrap();
            let error = store.get("39").unwrap_err();
            assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains(".linked"), "{error}");
            let found = store.verify(&mut |_| ()).unwrap().damage;
            let found: Vec<_> = found.into_iter().map(|at| (at.file, at.key, at.sequence)).collect();
            assert_eq!(found, [(path.clone(), Some("39".into()), Some(Sequence(40)))], "{damage}");
            store.prune(Sequence(41)).unwrap();
            assert_eq!(store.compact().unwrap().damaged_segments, 1, "{damage}");
            assert!(has_all(&store, 39));
        }
        let report =
            pentad_engine::repair("/store".as_ref(), "/repaired".as_ref(), &options, &mut |_| ()).unwrap();
        assert_eq!((report.entries, report.left_out.len()), (39, 1), "{damage}");
        assert!(has_all(&options.open("/repaired").unwrap(), 39));
    }

    let mut image = replica.disk.image();
    image.remove(&path);
    let error = options(&SimDisk::from_image(0, &image)).open("/store").unwrap_err();
    assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains(".linked"), "{error}");
}

#[test]
fn backups_link_the_segment_that_the_log_still_writes_to() {
    let mut replica = Replica::loaded(40);
    for count in [40, 45] {
        (replica.next..count).for_each(|number| replica.put(number, VALUE_BYTES));
        let report = replica.store.backup_with_hard_links("/backups", &mut |_| ()).unwrap();
        assert!(report.copied_bytes < VALUE_BYTES, "{report:?}");
    }
    replica.store.close().unwrap();
    let options = options(&replica.disk);
    options.open_read_only("/store").unwrap().backup("/backups", &mut |_| ()).unwrap();
    for (number, count) in [(1, 40), (2, 45), (3, 45)] {
        let to = format!("/restored-{number}");
        options.open_backups("/backups").unwrap().restore(Some(number), &to, &mut |_| ()).unwrap();
        let store = options.open(&to).unwrap();
        assert!(has_all(&store, count) && store.len() == count);
        // A backup of the restored store has the values too.
        store.backup(format!("/backups-{number}"), &mut |_| ()).unwrap();
        let again = options.open_backups(format!("/backups-{number}")).unwrap();
        again.restore(None, format!("/again-{number}"), &mut |_| ()).unwrap();
    }
}

/// Backups of a replica took its linked segments unread, although only the log has the checksums of their values.
#[test]
fn f38_a_damaged_linked_value_fails_every_kind_of_backup() {
    let mut replica = Replica::loaded(36);
    let options = options(&replica.disk);
    let round = |store: &Store, to: &str| {
        store.lend_backup(|lent| {
            let mut arriving =
                Backups::receive_round(to.as_ref(), [7; 16], &[], lent.record(), &options, DAY, INTERVAL)?;
            copy_parts(&lent, &mut arriving)?;
            arriving.finish()
        })?
    };
    for number in 36..40 {
        let report = round(&replica.store, "/rounds").unwrap();
        assert!(number == 36 || report.copied_bytes < 2 * VALUE_BYTES, "{report:?}");
        replica.put(number, VALUE_BYTES);
    }
    let (path, at) = replica.place_of(&value(39, VALUE_BYTES));
    assert_eq!(path.extension().unwrap(), "linked");
    replica.disk.edit(path, |bytes| bytes[at] ^= 1);
    let store = &replica.store;
    for result in [
        round(store, "/rounds"),
        round(store, "/rounds"),
        round(store, "/base"),
        store.backup("/local", &mut |_| ()),
        store.backup_with_hard_links("/links", &mut |_| ()),
    ] {
        let error = result.unwrap_err();
        assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains("\"39\""), "{error}");
    }
    assert_eq!(options.open_backups("/rounds").unwrap().verify(None, &mut |_| ()).unwrap()[0].damage, []);
}
