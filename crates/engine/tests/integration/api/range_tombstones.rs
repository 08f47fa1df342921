//! Range tombstones from the user's view: counts, deadlines, versions, watches, backups, repair, and
//! reclaimed space.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::{
    Batch, ErrorKind, Expiry, Options, Retention, Sequence, Store, WatchEvent, WatchFilter, key_hash, repair,
};

const START_NS: u64 = 1_700_000_000_000_000_000;
const TOMBSTONES: &str = "pentad/range/";

/// Options that delete every range by a tombstone, with their clock and disk.
fn simulated() -> (Options, SimClock, SimDisk) {
    let (clock, disk) = (SimClock::new(START_NS), SimDisk::new(1));
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().environment(environment).segment_bytes(4096).retention(Retention::All);
    (options.range_tombstone_keys(1), clock, disk)
}

fn fill(store: &Store, keys: u32) {
    let mut batch = Batch::new();
    for n in 0..keys {
        batch.put(format!("log:{n:04}"), "a line");
    }
    batch.put("other", "stays");
    store.commit(batch).unwrap();
}

fn keys(store: &Store) -> Vec<String> {
    store.range::<&str>(..).keys().map(|key| String::from_utf8(key.unwrap().to_vec()).unwrap()).collect()
}

fn put_for_a_minute(store: &Store, key: &str) {
    let mut batch = Batch::new();
    batch.put_expiring(key, "1", Expiry::After(Duration::from_secs(60)));
    store.commit(batch).unwrap();
}

/// The format version in the identity file.
fn version(disk: &SimDisk) -> u8 {
    disk.image()[std::path::Path::new("/store/identity")][16]
}

#[test]
fn f18_deadlines_of_a_deleted_range_are_no_expiries() {
    let (options, clock, _) = simulated();
    let store = options.open("/store").unwrap();
    (0..10).for_each(|n| put_for_a_minute(&store, &format!("session:{n}")));
    put_for_a_minute(&store, "another");
    let mut watch = store.watch(WatchFilter::All, None).unwrap();
    assert_eq!((store.delete_prefix("session:").unwrap(), store.len()), (10, 1));
    put_for_a_minute(&store, "session:3");
    assert_eq!(store.len(), 2);
    clock.advance(61_000_000_000);
    assert_eq!(store.len(), 0);
    let mut reported = Vec::new();
    while let Some(event) = watch.try_next().unwrap() {
        reported.push(match event {
            WatchEvent::Commit(commit) => format!("{} changes", commit.changes.len()),
            WatchEvent::Expired { key, .. } => String::from_utf8(key.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        });
    }
    reported[2..].sort();
    assert_eq!(reported, ["10 changes", "1 changes", "another", "session:3"]);
    store.maintain().unwrap();
    assert_eq!((store.len(), keys(&store)), (0, Vec::new()));
}

#[test]
fn a_deleted_key_starts_a_new_revision_and_is_not_found_by_hash() {
    let (options, ..) = simulated();
    let store = options.open("/store").unwrap();
    store.put("log:0001", "before").unwrap();
    fill(&store, 3);
    assert_eq!(store.entry_info("log:0001").unwrap().unwrap().versions, Some(2));
    let mut batch = Batch::new();
    batch.put_hashed(key_hash(b"log:0002"), "by its hash");
    store.commit(batch).unwrap();
    assert_eq!(store.delete_range("log:".."log;").unwrap(), 3);
    let hash = key_hash(b"log:0001");
    assert_eq!(store.get_hashed(hash).unwrap(), None);
    let mut batch = Batch::new();
    batch.delete_hashed(hash);
    assert_eq!(store.commit(batch).unwrap().sequence, None, "there is nothing with this hash");
    assert!(store.get_hashed(key_hash(b"log:0002")).unwrap().is_some(), "an entry without a key stays");
    let again = store.put("log:0001", "anew").unwrap().sequence;
    let info = store.entry_info("log:0001").unwrap().unwrap();
    assert_eq!((info.versions, info.created), (Some(1), again));
    assert_eq!(store.last_entry().unwrap().as_deref(), Some(&b"anew"[..]));
    let mut batch = Batch::new();
    batch.delete_prefix("log:").put("log:0001", "by the same commit");
    assert_eq!(store.commit(batch).unwrap().deleted, 1);
    let info = store.entry_info("log:0001").unwrap().unwrap();
    assert_eq!((info.versions, info.created), (Some(1), Some(store.sequence())));
    assert_eq!(keys(&store), ["log:0001", "other"]);
}

/// The first range tombstone raises the store's format version; nothing else does.
#[test]
fn f05_only_a_deleted_range_raises_the_version() {
    let (options, _, disk) = simulated();
    let store = options.open("/store").unwrap();
    fill(&store, 5);
    store.delete("log:0000").unwrap();
    store.compact().unwrap();
    assert_eq!(version(&disk), 2);
    assert_eq!(store.delete_prefix("nothing").unwrap(), 0);
    assert_eq!(version(&disk), 2);
    store.delete_prefix("log:").unwrap();
    assert_eq!(version(&disk), 3);
    store.close().unwrap();
    assert_eq!(keys(&options.open("/store").unwrap()), ["other"]);
}

/// The tombstone stays exactly as long as a segment may hold entries that it deletes.
#[test]
fn f11_a_range_tombstone_goes_with_the_last_segment_that_held_what_it_deletes() {
    let (options, ..) = simulated();
    let store = options.open("/store").unwrap();
    fill(&store, 100);
    store.delete_prefix("log:").unwrap();
    let tombstones = |store: &Store| store.system_entries(TOMBSTONES).unwrap().len();
    store.maintain().unwrap();
    store.compact().unwrap();
    assert_eq!(tombstones(&store), 1, "the batch log keeps the segment");
    assert_eq!(store.at(Sequence(1)).unwrap().range::<&str>(..).count(), 101);
    store.prune(Sequence(u64::MAX)).unwrap();
    store.compact().unwrap();
    assert_eq!(tombstones(&store), 0);
    assert_eq!((keys(&store), store.stats().held_bytes), (vec!["other".to_owned()], 0));
    store.close().unwrap();
    assert_eq!(keys(&options.open("/store").unwrap()), ["other"]);
}

#[test]
fn f25_backups_and_repairs_know_what_was_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let options = Options::new().range_tombstone_keys(1);
    let store = options.open(at("store")).unwrap();
    fill(&store, 50);
    let snapshot = store.snapshot().unwrap();
    store.delete_prefix("log:").unwrap();
    store.put("log:0007", "anew").unwrap();
    store.backup(at("backups"), &mut |_| ()).unwrap();
    let left = ["log:0007", "other"];
    assert_eq!(keys(&store), left);
    drop(snapshot);
    store.close().unwrap();
    let backups = options.open_backups(at("backups")).unwrap();
    backups.restore(None, at("restored"), &mut |_| ()).unwrap();
    assert_eq!(keys(&Store::open(at("restored")).unwrap()), left);
    repair(&at("store"), &at("repaired"), &options, &mut |_| ()).unwrap();
    let repaired = Store::open(at("repaired")).unwrap();
    assert_eq!(keys(&repaired), left);
    assert!(
        repaired.system_entries(TOMBSTONES).unwrap().is_empty(),
        "it is about commits of the other store"
    );
    // The repaired store counts sequences from the start, and the old tombstones must not delete its new
    // entries.
    fill(&repaired, 5);
    assert_eq!(repaired.len(), 7);
}

#[test]
fn f19_a_transaction_that_read_a_deleted_range_is_a_conflict() {
    let (options, ..) = simulated();
    let store = options.open("/store").unwrap();
    fill(&store, 5);
    let begin = |read: &dyn Fn(&mut pentad_engine::Transaction)| {
        let mut transaction = store.transaction().unwrap();
        read(&mut transaction);
        transaction.put("result", "1");
        transaction
    };
    let of_key = begin(&|transaction| drop(transaction.get("log:0003").unwrap()));
    let of_range = begin(&|transaction| assert_eq!(transaction.prefix("log:000").count(), 5));
    let of_another = begin(&|transaction| drop(transaction.get("other").unwrap()));
    let of_none = begin(&|transaction| drop(transaction.get("log:7").unwrap()));
    store.delete_prefix("log:").unwrap();
    for transaction in [of_key, of_range] {
        assert_eq!(transaction.commit().unwrap_err().kind(), ErrorKind::Conflict);
    }
    of_another.commit().unwrap();
    of_none.commit().unwrap();
}
