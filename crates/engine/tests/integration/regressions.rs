//! Defects found in review, each described as the sequence of events in which it did harm.

use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pentad_engine::env::sim::{HookedDisk, Op, SimClock, SimDisk, SimRandom};
use pentad_engine::env::{Access, Disk, Environment, RealDisk};
use pentad_engine::{Batch, ErrorKind, Expiry, Options, Retention, StagedStream, Store};

const STORE: &str = "/store";
const SECOND: u64 = 1_000_000_000;

/// Options of a store on a simulated disk, without background threads and with the smallest segments.
fn simulated(disk: &SimDisk, clock: &SimClock) -> Options {
    static SEED: AtomicU64 = AtomicU64::new(100);
    // A new seed for each process, so that no two draw the same names.
    let seed = SEED.fetch_add(1, Ordering::Relaxed);
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(seed)),
        background: false,
    };
    Options::new()
        .environment(environment)
        .segment_bytes(4096)
        .stream_files_above(0)
        .default_retention(Retention::Commits(1))
}

fn staged(store: &Store, value: &[u8]) -> StagedStream {
    let mut stream = store.stream().unwrap();
    stream.write_all(value).unwrap();
    stream.finish().unwrap()
}

/// A value in the oldest segment was damaged and the store compacted. Compaction rewrote and removed the
/// segments after it, which left a gap in the log, and the next open refused the whole store for a missing
/// segment.
#[test]
fn f03_compaction_beside_a_damaged_segment_leaves_no_hole_in_the_log() {
    let disk = SimDisk::new(1);
    let options = simulated(&disk, &SimClock::new(SECOND));
    let store = options.open(STORE).unwrap();
    store.put("rotten", &[b'r'; 1000]).unwrap();
    for n in 0..12 {
        store.put(format!("key {n}"), &[b'v'; 1000]).unwrap();
    }
    store.close().unwrap();
    let first = disk.image().into_keys().find(|path| path.extension().is_some_and(|e| e == "log")).unwrap();
    disk.edit(&first, |bytes| {
        let at = bytes.windows(100).position(|window| window == [b'r'; 100]).unwrap();
        bytes[at] ^= 1;
    });

    let store = options.open(STORE).unwrap();
    let report = store.compact().unwrap();
    assert_eq!(report.damaged_segments, 1);
    store.close().unwrap();
    let store = options.open(STORE).unwrap();
    for n in 0..12 {
        assert_eq!(store.get(format!("key {n}")).unwrap().unwrap(), [b'v'; 1000], "key {n}");
    }
    assert_eq!(store.get("rotten").unwrap_err().kind(), ErrorKind::Damaged);
}

/// A staged stream was cloned and put. Its entry was deleted, compaction removed the unused stream, and the
/// clone was put again. That commit was acknowledged, but its value was gone.
#[test]
fn a_staged_stream_can_be_put_again_after_compaction() {
    let disk = SimDisk::new(1);
    let options = simulated(&disk, &SimClock::new(SECOND));
    let store = options.open(STORE).unwrap();
    let stream = staged(&store, b"streamed");
    store.put("first", stream.clone()).unwrap();
    store.delete("first").unwrap();
    store.put("other", "value").unwrap();
    store.prune(store.sequence().next()).unwrap();
    store.compact().unwrap();
    store.put("second", stream).unwrap();
    assert_eq!(store.get("second").unwrap().unwrap(), b"streamed");
    store.close().unwrap();
    let store = options.open(STORE).unwrap();
    assert_eq!(store.get("second").unwrap().unwrap(), b"streamed");
    store.delete("second").unwrap();
    store.prune(store.sequence().next()).unwrap();
    store.compact().unwrap();
    assert_eq!(store.stats().stream_segments, 0, "nothing holds it any more");
}

/// A stream was staged, and the store closed and reopened, which removed the unreferenced file. The reopened
/// store still accepted the staged stream and acknowledged a commit without a value.
#[test]
fn a_staged_stream_does_not_outlive_its_open_store() {
    let disk = SimDisk::new(1);
    let options = simulated(&disk, &SimClock::new(SECOND));
    let store = options.open(STORE).unwrap();
    let stream = staged(&store, b"streamed");
    store.close().unwrap();
    let store = options.open(STORE).unwrap();
    let refused = store.put("key", stream).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidInput, "{refused}");
    assert!(store.get("key").unwrap().is_none());
}

/// An entry expired while its store was closed. The next open reported it as expired but did not record the
/// time. After a kill, with the clock set back, the entry was there again.
#[test]
fn f17_what_expired_before_an_open_stays_expired() {
    let disk = SimDisk::new(1);
    let clock = SimClock::new(SECOND);
    let options = simulated(&disk, &clock);
    let store = options.open(STORE).unwrap();
    let mut batch = Batch::new();
    batch.put_expiring("key", "value", Expiry::After(Duration::from_secs(10)));
    store.commit(batch).unwrap();
    store.close().unwrap();

    clock.advance(100 * SECOND);
    let store = options.open(STORE).unwrap();
    assert!(store.get("key").unwrap().is_none());
    store.maintain().unwrap();
    let killed = disk.crash(2);
    let store = simulated(&killed, &SimClock::new(2 * SECOND)).open(STORE).unwrap();
    assert!(store.get("key").unwrap().is_none(), "it was seen expired");
}

/// A limit on the number of keys was the first to count an entry as expired. The commit was refused, so
/// nothing recorded the time at which the entry had expired.
#[test]
fn f17_what_a_limit_on_keys_counts_as_expired_stays_expired() {
    let disk = SimDisk::new(1);
    let clock = SimClock::new(SECOND);
    let store = simulated(&disk, &clock).open(STORE).unwrap();
    let mut batch = Batch::new();
    batch.put_expiring("key", "value", Expiry::After(Duration::from_secs(10))).put("other", "value");
    store.commit(batch).unwrap();
    clock.advance(100 * SECOND);
    let mut refused = Batch::new();
    refused.put("a", "1").put("b", "2").limit_keys(2);
    assert_eq!(store.commit(refused).unwrap_err().kind(), ErrorKind::LimitExceeded);
    assert!(store.get("key").unwrap().is_none());
    store.maintain().unwrap();
    let killed = disk.crash(2);
    let store = simulated(&killed, &SimClock::new(2 * SECOND)).open(STORE).unwrap();
    assert!(store.get("key").unwrap().is_none(), "it was seen expired");
}

/// Compaction records the time in the catalog, because it removes the entries expired by then. The next new
/// segment overwrote it with the time of the last frame, which may be much earlier, so a power cut set store
/// time back.
#[test]
fn f17_a_roll_does_not_put_the_recorded_time_back() {
    let disk = SimDisk::new(1);
    let clock = SimClock::new(SECOND);
    let store = simulated(&disk, &clock).open(STORE).unwrap();
    for n in 0..6 {
        store.put(format!("key {n}"), &[b'v'; 1000]).unwrap();
    }
    clock.advance(100 * SECOND);
    assert!(store.compact().unwrap().segments_before > 0);
    let mut rolling = Batch::new();
    rolling.put("big", &[b'v'; 4000]).durability(pentad_engine::Durability::Os);
    store.commit(rolling).unwrap();
    let cut = disk.crash_exact(512, &mut |_| false);
    let store = simulated(&cut, &SimClock::new(2 * SECOND)).open(STORE).unwrap();
    assert!(store.now().0 >= 101 * SECOND, "store time went back to {}", store.now());
}

/// The actions of another process, and the store that it keeps open.
type Meanwhile = fn(&SimDisk) -> Option<Store>;

/// A disk on which another process gets in first: `meanwhile` runs just before the first file is created or
/// the first lock is taken.
fn racing_disk(disk: &SimDisk, meanwhile: Meanwhile) -> HookedDisk {
    let (theirs, alive) = (disk.clone(), OnceLock::new());
    HookedDisk::new(disk.clone(), move |op, _| {
        if matches!(op, Op::Create | Op::Lock) {
            alive.get_or_init(|| meanwhile(&theirs));
        }
    })
}

/// One process read the identity file and waited for the lock. Meanwhile another one set the feature flag of
/// namespaces in the identity and closed the store. The first process then overwrote that flag with its own,
/// so older versions would have taken the namespace entries for damage.
#[test]
fn f06_a_feature_flag_set_while_an_open_waits_for_the_lock_stays_set() {
    let disk = SimDisk::new(1);
    let clock = SimClock::new(SECOND);
    simulated(&disk, &clock).open(STORE).unwrap().close().unwrap();
    let identity = |disk: &SimDisk| disk.image()[&Path::new(STORE).join("identity")].clone();
    let before = identity(&disk);
    let meanwhile: Meanwhile = |disk| {
        let store = simulated(disk, &SimClock::new(SECOND)).open(STORE).unwrap();
        store.namespace("theirs").unwrap().put("key", "acknowledged").unwrap();
        store.close().unwrap();
        None
    };
    let racing_disk = racing_disk(&disk, meanwhile);
    let environment = Environment {
        disk: Arc::new(racing_disk),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(8)),
        background: false,
    };
    let store = simulated(&disk, &clock).environment(environment).open(STORE).unwrap();
    assert_ne!(identity(&disk), before, "the other process announced nothing, so this shows nothing");
    let announced = identity(&disk);
    store.namespace("ours").unwrap().put("key", "value").unwrap();
    store.close().unwrap();
    assert_eq!(identity(&disk), announced);
    let store = simulated(&disk, &clock).open(STORE).unwrap();
    assert_eq!(store.namespace("theirs").unwrap().get("key").unwrap().unwrap(), b"acknowledged");
}

/// Two processes opened a store in the same empty directory, and both found it empty. One created the store
/// and wrote to it, and either closed it or kept it open. The other then removed all of that and created its
/// own store.
#[test]
fn f06_two_that_make_one_store_do_not_wipe_each_others() {
    fn put(disk: &SimDisk) -> Store {
        let store = simulated(disk, &SimClock::new(SECOND)).open(STORE).unwrap();
        store.put("key", "acknowledged").unwrap();
        store
    }
    let put_and_close: Meanwhile = |disk| {
        put(disk).close().unwrap();
        None
    };
    let put_and_stay: Meanwhile = |disk| Some(put(disk));
    for (meanwhile, closes) in [(put_and_close, true), (put_and_stay, false)] {
        let disk = SimDisk::new(1);
        disk.create_dir(Path::new(STORE)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let racing_disk = racing_disk(&disk, meanwhile);
        let mut options = simulated(&disk, &SimClock::new(SECOND));
        let environment = Environment {
            disk: Arc::new(racing_disk),
            clock: Arc::new(SimClock::new(SECOND)),
            random: Arc::new(SimRandom::new(8)),
            background: false,
        };
        options = options.environment(environment);
        match options.open(STORE) {
            Ok(store) => {
                assert!(closes);
                assert_eq!(store.get("key").unwrap().unwrap(), b"acknowledged");
            }
            Err(refused) => {
                assert!(!closes, "{refused}");
                assert_eq!(refused.kind(), ErrorKind::Locked, "{refused}");
            }
        }
        let killed = disk.crash(3);
        let store = simulated(&killed, &SimClock::new(SECOND)).open(STORE).unwrap();
        assert_eq!(store.get("key").unwrap().unwrap(), b"acknowledged");
    }
}

/// A user created a directory, and a store in it acknowledged a durable commit. Nobody had synced the
/// directory's own name, so a power cut removed the directory and the store.
#[test]
fn f01_a_store_in_a_new_directory_outlives_a_power_cut() {
    let disk = SimDisk::new(1);
    disk.create_dir(Path::new(STORE)).unwrap();
    let store = simulated(&disk, &SimClock::new(SECOND)).open(STORE).unwrap();
    store.put("key", "acknowledged").unwrap();
    let cut = disk.crash_exact(512, &mut |_| false);
    let store = simulated(&cut, &SimClock::new(SECOND)).open(STORE).unwrap();
    assert_eq!(store.get("key").unwrap().unwrap(), b"acknowledged");
}

/// An unrelated program had a very long file called `identity`. The engine read all of it into memory before
/// it checked the first bytes.
#[test]
fn f14_a_huge_foreign_identity_is_refused_without_reading_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealDisk.open(&dir.path().join("identity"), Access::CreateNew).unwrap();
    file.set_length(1 << 42).unwrap();
    let refused = Store::open(dir.path()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::NotAStore, "{refused}");
}

/// Applies `change` to both catalogs and recomputes their checksums.
fn forge_catalogs(disk: &SimDisk, change: impl Fn(&mut Vec<u8>)) {
    for copy in ["catalog.0", "catalog.1"] {
        disk.edit(Path::new(STORE).join(copy), |bytes| {
            change(bytes);
            let end = bytes.len() - 4;
            let sum = crc32(&bytes[..end]);
            bytes[end..].copy_from_slice(&sum.to_le_bytes());
        });
    }
}

/// CRC-32 as in zlib, bit by bit.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |sum, &byte| {
        (0..8).fold(sum ^ u32::from(byte), |sum, _| (sum >> 1) ^ (0xedb8_8320 & (sum & 1).wrapping_neg()))
    })
}

/// The offset of the first segment record in a catalog.
const RECORD: usize = 256;

/// A catalog had a valid checksum but impossible numbers. The open calculated with them before it checked
/// them: it panicked, overflowed or allocated memory for a length of 2^60.
#[test]
fn f14_a_forged_catalog_is_refused_as_damaged() {
    let forgeries: &[(&str, usize, u64)] = &[
        ("first frame 0", RECORD + 48, 0),
        ("first frame of the end of time", RECORD + 48, u64::MAX),
        ("base of the end of the log", RECORD + 40, u64::MAX - 64),
        ("last sequence", 184, u64::MAX),
        ("last frame", 176, u64::MAX),
        ("next segment", 224, u64::MAX),
        ("floor", 216, u64::MAX),
    ];
    for &(what, at, number) in forgeries {
        let disk = SimDisk::new(1);
        let options = simulated(&disk, &SimClock::new(SECOND));
        options.open(STORE).unwrap().close().unwrap();
        forge_catalogs(&disk, |bytes| bytes[at..at + 8].copy_from_slice(&number.to_le_bytes()));
        let read_only = options.open_read_only(STORE).map(drop).unwrap_err();
        assert_eq!(read_only.kind(), ErrorKind::Damaged, "{what}: {read_only}");
        let refused = options.open(STORE).map(drop).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Damaged, "{what}: {refused}");
        let verified = pentad_engine::verify(Path::new(STORE), &options, &mut |_| {});
        assert_eq!(verified.unwrap_err().kind(), ErrorKind::Damaged, "{what}");
    }
}

/// The catalog gave a stream of eight bytes a length of 2^60. An open allocated memory in proportion, and
/// verification reported each of 2^44 missing pieces.
#[test]
fn f14_a_stream_length_in_the_catalog_is_compared_with_the_file() {
    let disk = SimDisk::new(1);
    let options = simulated(&disk, &SimClock::new(SECOND));
    let store = options.open(STORE).unwrap();
    store.put("key", staged(&store, b"streamed")).unwrap();
    store.put("other", "value").unwrap();
    store.close().unwrap();
    let payload = 1u64 << 60;
    forge_catalogs(&disk, |bytes| {
        let record =
            bytes[RECORD..].as_chunks_mut::<96>().0.iter_mut().find(|record| record[8] == 2).unwrap();
        record[16..24].copy_from_slice(&(128 + payload + payload / 65_536 * 4).to_le_bytes());
        record[80..88].copy_from_slice(&payload.to_le_bytes());
    });
    let report = pentad_engine::verify(Path::new(STORE), &options, &mut |_| {}).unwrap();
    assert!((1..10).contains(&report.damage.len()), "{} places", report.damage.len());
    let store = options.open(STORE).unwrap();
    assert_eq!(store.get("key").unwrap_err().kind(), ErrorKind::Damaged);
    assert_eq!(store.get("other").unwrap().unwrap(), b"value");
    assert!(store.stats().index_bytes < 1 << 20);
}

/// A foreign file had the highest possible segment number, and the next number overflowed.
#[test]
fn f14_a_segment_file_of_the_highest_number_is_refused() {
    let disk = SimDisk::new(1);
    let options = simulated(&disk, &SimClock::new(SECOND));
    options.open(STORE).unwrap().close().unwrap();
    disk.open(&Path::new(STORE).join("ffffffffffffffff.log"), Access::CreateNew).unwrap();
    let refused = options.open(STORE).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Damaged, "{refused}");
}

/// On a nearly full disk, an open had to continue in the current segment, which had no space left. The close
/// could not write its final frame and failed. The next open took the store for a killed one and failed too.
#[test]
fn f09_a_store_on_a_full_disk_is_opened_and_closed_again_and_again() {
    let disk = SimDisk::new(1);
    let clock = SimClock::new(SECOND);
    let options = simulated(&disk, &clock).segment_bytes(256 << 10);
    let store = options.open(STORE).unwrap();
    store.put("key", "value").unwrap();
    store.close().unwrap();
    disk.set_capacity(Some(disk.used_bytes() + (8 << 10)));
    for _ in 0..3 {
        clock.advance(100 * SECOND);
        let store = options.open(STORE).unwrap();
        assert_eq!(store.get("key").unwrap().unwrap(), b"value");
        let refused = (0..1000).find_map(|n: u32| store.put(n.to_le_bytes(), &[b'v'; 1000]).err());
        assert_eq!(refused.expect("a megabyte does not fit into 8 KiB").kind(), ErrorKind::DiskFull);
        store.close().unwrap();
        let reader = simulated(&disk, &SimClock::new(SECOND)).open_read_only(STORE).unwrap();
        assert!(reader.now() >= store.now(), "closing records the time");
    }
}

/// The creation of a store was killed between the rename and the sync of the parent directory. The next open
/// found the store and acknowledged a commit. A power cut then removed the unsynced name, and the store with
/// it.
#[test]
fn f01_a_store_whose_making_was_killed_outlives_a_power_cut() {
    let whole = SimDisk::new(1);
    simulated(&whole, &SimClock::new(SECOND)).open(STORE).unwrap();
    for operations in 0..whole.operations() {
        let disk = SimDisk::new(1);
        disk.fail_after(operations);
        drop(simulated(&disk, &SimClock::new(SECOND)).open(STORE));
        let killed = disk.kill();
        let store = simulated(&killed, &SimClock::new(SECOND)).open(STORE).unwrap();
        store.put("key", "acknowledged").unwrap();
        let cut = killed.crash_exact(512, &mut |_| false);
        let store = simulated(&cut, &SimClock::new(SECOND)).open(STORE).unwrap();
        assert!(store.get("key").unwrap().is_some(), "killed after {operations} operations");
    }
}
