//! A store with a size bound refuses or evicts.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::{
    Batch, Compression, Durability, ErrorKind, Expect, Options, Retention, Sequence, SizeBound, Store,
};

const BOUND: u64 = 256 << 10;
const VALUE: [u8; 1000] = [7; 1000];

fn simulated() -> (Options, SimClock) {
    let clock = SimClock::new(1_700_000_000_000_000_000);
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    (Options::new().environment(environment).durability(Durability::Os).segment_bytes(64 << 10), clock)
}

fn bounded(bound: SizeBound) -> Store {
    simulated().0.size_bound(bound).open("/store").unwrap()
}

fn key(number: u64) -> String {
    format!("key {number:06}")
}

/// Puts new keys until the store refuses one. Checks that it is then full, and returns their number.
fn fill(store: &Store, prefix: &str) -> u64 {
    let refusal = |number| Some((number, store.put(format!("{prefix}{}", key(number)), &VALUE).err()?));
    let (count, error) = (0..1000).find_map(refusal).expect("the store refuses a put");
    assert_eq!(error.kind(), ErrorKind::DiskFull);
    assert!(error.to_string().contains("size bound of 262144 bytes"), "{error}");
    let size = store.size_bytes().unwrap();
    assert!((BOUND - 1100..=BOUND).contains(&size), "{size}");
    count
}

fn put_stream(store: &Store, key: &str, length: usize) -> pentad_engine::Result<()> {
    let mut stream = store.stream()?;
    stream.write_all(&vec![1; length]).unwrap();
    store.put(key, stream.finish()?).map(drop)
}

#[test]
fn at_the_size_bound_only_writes_that_add_data_fail() {
    let store = bounded(SizeBound::refusing(BOUND));
    let count = fill(&store, "");
    assert!((245..262).contains(&count), "{count}");
    store.put(key(0), &VALUE).unwrap();
    assert_eq!(store.put(key(0), vec![0; 3000]).unwrap_err().kind(), ErrorKind::DiskFull);
    let mut batch = Batch::new();
    batch.rename(key(1), key(999)).set_expiry(key(2), Duration::from_secs(60));
    batch.delete(key(3)).put(key(998), &VALUE);
    store.commit(batch).unwrap();
    let mut batch = Batch::new();
    batch.delete(key(4)).delete(key(4)).put("double", vec![0; 3500]);
    assert_eq!(store.commit(batch).unwrap_err().kind(), ErrorKind::DiskFull);
    store.namespace("pentad-tokens").unwrap().put("token", vec![0; 3000]).unwrap();
    assert_eq!(store.len(), count, "nothing was evicted");
}

#[test]
fn every_kind_of_delete_makes_room_below_the_size_bound_at_once() {
    let (options, clock) = simulated();
    let options = options.range_tombstone_keys(100).checkpoint_bytes(0).retention(Retention::All);
    let store = options.clone().size_bound(SizeBound::refusing(BOUND)).open("/store").unwrap();
    let count = fill(&store, "a");
    (0..count).for_each(|number| _ = store.delete(format!("a{}", key(number))).unwrap());
    assert_eq!(fill(&store, "b"), count);
    store.delete_prefix("b").unwrap();
    assert!(fill(&store.namespace("cache").unwrap(), "") > 240);
    store.drop_namespace("cache").unwrap();
    // An expired entry that a put replaces once counted twice among the older versions.
    for _ in 0..3 {
        (0..200).for_each(|number| {
            drop(store.put_expiring(key(number), &VALUE, Duration::from_secs(1)).unwrap())
        });
        assert!(store.size_bytes().unwrap() > 200_000);
        clock.advance(2_000_000_000);
        assert_eq!(store.size_bytes().unwrap(), 0);
    }
    put_stream(&store, "long", 200_000).unwrap();
    assert_eq!(put_stream(&store, "longer", 100_000).unwrap_err().kind(), ErrorKind::DiskFull);
    store.delete("long").unwrap();
    assert_eq!(fill(&store, "c"), count);
    store.delete_prefix("c").unwrap();
    store.close().unwrap();
    assert_eq!(fill(&options.open("/store").unwrap(), "d"), count, "the store has recorded the bound");
}

#[test]
fn the_size_bound_ignores_system_entries_and_survives_compactions() {
    let store = bounded(SizeBound::refusing(BOUND));
    let count = fill(&store, "");
    let size = store.size_bytes().unwrap();
    for round in 0..3 {
        let mut batch = Batch::new();
        (0..100).for_each(|number| _ = batch.put_system(key(number + 50 * round), VALUE));
        store.commit(batch).unwrap();
        assert!(store.size_bytes().unwrap().abs_diff(size) <= 8 * count);
        store.prune(Sequence(u64::MAX)).unwrap();
        store.compact().unwrap();
        assert!(store.size_bytes().unwrap().abs_diff(size) <= 8 * count);
    }
}

#[test]
fn a_size_bound_is_checked_recorded_and_removed() {
    let (options, _) = simulated();
    let open = |bound| options.clone().size_bound(bound).open("/store");
    assert_eq!(open(SizeBound::refusing(100)).unwrap_err().kind(), ErrorKind::InvalidInput);
    drop(open(SizeBound::evicting(BOUND)).unwrap());
    assert_eq!(options.open("/store").unwrap().size_bound(), Some(SizeBound::evicting(BOUND)));
    let replica = options.clone().without_size_checks().open("/store").unwrap();
    (0..300).for_each(|number| drop(replica.put(key(number), &VALUE).unwrap()));
    assert_eq!(replica.len(), 300, "a replica decides nothing");
    drop(replica);
    drop(open(SizeBound::NONE).unwrap());
    assert_eq!(options.open("/store").unwrap().size_bound(), None);
}

#[test]
fn eviction_at_the_size_bound_deletes_the_oldest_writes_in_ordinary_commits() {
    let options = simulated().0.retention(Retention::All).size_bound(SizeBound::evicting(BOUND));
    let store = options.open("/store").unwrap();
    let protected =
        ["pentad-tokens", "etcd-leases", "pentad-tables"].map(|name| store.namespace(name).unwrap());
    protected.iter().for_each(|namespace| drop(namespace.put("kept", &VALUE).unwrap()));
    let other = store.namespace("other").unwrap();
    let mut batch = Batch::new();
    batch.put("first", &VALUE).put_hashed(7, &VALUE);
    other.commit(batch).unwrap();
    put_stream(&other, "long", 100_000).unwrap();
    // Descending keys, so that a compaction reverses their order.
    for number in (0..1000).rev() {
        store.put(key(number), &VALUE).unwrap();
        store.put("hot", "rewritten").unwrap();
        assert!(store.size_bytes().unwrap() <= BOUND);
        if number == 950 {
            store.prune(Sequence(u64::MAX)).unwrap();
            store.compact().unwrap();
        }
    }
    let left = store.len() - 1;
    assert!(left > 235 && (0..left).all(|number| store.contains_key(key(number)).unwrap()), "{left}");
    assert!(other.is_empty() && protected.iter().all(|namespace| namespace.len() == 1));
    let changes = store.commits(Sequence(0)).unwrap().flat_map(|commit| commit.unwrap().changes);
    let deleted = Vec::from_iter(changes.filter(|(_, value)| value.is_none()).map(|(key, _)| key));
    assert_eq!(deleted, Vec::from_iter((left..1000).rev().map(key)));
    assert_eq!(store.stats().evicted_entries, 1000 - left + 3);

    assert_eq!(store.put("huge", vec![0; 300_000]).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!(store.len(), left + 1, "a write that can never fit evicts nothing");
}

fn putting(key: &str, length: usize) -> Batch {
    let mut batch = Batch::new();
    batch.put(key, vec![b'0'; length]);
    batch
}

/// The store evicted for the gross bytes of a batch, before it knew the conditions, replacements and compression.
#[test]
fn a_write_that_fits_the_size_bound_or_writes_nothing_evicts_nothing() {
    let store = bounded(SizeBound::evicting(100_000));
    for (key, length) in [("b", 30_000), ("a", 60_000), ("a", 60_000)] {
        store.commit(putting(key, length)).unwrap();
    }
    let mut failing = putting("c", 60_000);
    failing.when("a", Expect::Absent);
    assert!(!store.commit(failing).unwrap().applied);
    let mut never_fitting = putting("c", 60_000);
    never_fitting.when("a", Expect::Present);
    assert_eq!(store.commit(never_fitting).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!((store.len(), store.stats().evicted_entries), (2, 0));

    let options = simulated().0.compression(Compression::Lz4).size_bound(SizeBound::evicting(100_000));
    let store = options.open("/store").unwrap();
    put_stream(&store, "old", 99_900).unwrap();
    assert_eq!(store.commit(putting("compressed", 200_000)).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!(store.len(), 1);
}

/// The eviction came first, so it reset a counter or failed a condition of the very write that needed the room.
#[test]
fn an_eviction_at_the_size_bound_spares_the_keys_of_its_write() {
    let store = bounded(SizeBound::evicting(100_000)).namespace("cache").unwrap();
    store.put("counter", "41").unwrap();
    store.put("guard", "").unwrap();
    store.commit(putting("old", 60_000)).unwrap();
    let mut batch = putting("new", 60_000);
    batch.when("guard", Expect::Present).increment("counter", 1);
    assert_eq!(store.commit(batch).unwrap().counter, Some(42));
    assert!(store.contains_key("guard").unwrap() && !store.contains_key("old").unwrap());
}

/// An evicting store ignored the earlier commits of a group, which can hold 8 MiB.
#[test]
fn a_large_group_stays_within_the_size_bound() {
    let store = bounded(SizeBound::evicting(BOUND));
    let calls = Arc::new(AtomicU64::new(0));
    let batch_of = |number| {
        let (mut batch, calls) = (putting(&key(number), 8000), Arc::clone(&calls));
        batch.as_request(Some(key(number).into()));
        batch.put_system_with("calls", move |_| calls.fetch_add(1, Ordering::Relaxed).to_le_bytes().into());
        batch
    };
    let results = store.commit_all((0..200).map(batch_of).collect()).unwrap();
    assert!(results.into_iter().map(|result| result.unwrap().sequence.unwrap()).is_sorted());
    assert!((BOUND * 9 / 10..=BOUND).contains(&store.size_bytes().unwrap()));
    assert_eq!(calls.load(Ordering::Relaxed), 200);
    assert!(store.commit(batch_of(199)).unwrap().applied, "no receipt has recorded a deferral");
}

/// A delete made no room for the later commits of its group, and two of them could count on the same replaced entry.
#[test]
fn a_delete_makes_room_below_the_size_bound_for_its_group_once() {
    let store = bounded(SizeBound::refusing(100_000));
    store.commit(putting("a", 60_000)).unwrap();
    let (mut delete, mut swap) = (Batch::new(), putting("c", 60_000));
    delete.delete("a");
    swap.delete("b");
    let batches = vec![delete, putting("b", 60_000), swap, putting("b", 60_000), putting("d", 10)];
    let results = store.commit_all(batches).unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(Result::is_ok)), [true, true, true, false, true]);
}

#[test]
fn rivals_stay_within_the_size_bound() {
    for bound in [SizeBound::refusing(BOUND), SizeBound::evicting(BOUND)] {
        let store = Options::new().size_bound(bound).open_in_memory().unwrap();
        std::thread::scope(|scope| {
            for thread in 0..32 {
                let store = &store;
                scope.spawn(move || {
                    for number in 0..40 {
                        let put = store.put(key(100 * thread + number), &VALUE).map_err(|error| error.kind());
                        assert!(
                            put.is_ok() || (!bound.evicts() && put == Err(ErrorKind::DiskFull)),
                            "{put:?}"
                        );
                    }
                });
            }
        });
        let size = store.size_bytes().unwrap();
        assert!((BOUND * 9 / 10..=BOUND).contains(&size), "{bound:?}: {size}");
    }
}

/// `docs/operations/size.md` states this plan. The rounds of maintenance stand in for the background task.
#[test]
fn f33_a_cache_that_takes_twenty_times_its_size_bound_stays_within_its_plan() {
    const BOUND: u64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().environment(Environment { background: false, ..Environment::real() });
    let options = options.durability(Durability::Os).size_bound(SizeBound::evicting(BOUND));
    let store = options.open(dir.path()).unwrap();
    let mut peak = 0;
    for number in 0..20 * BOUND / 8192 {
        store.put(key(number.wrapping_mul(7919) % 100_003), vec![1; 8192]).unwrap();
        if number % 256 == 0 {
            peak = peak.max(store.disk_bytes());
            store.maintain().unwrap();
        }
    }
    assert!(peak <= 3 * BOUND, "{peak} bytes");
    assert!((BOUND * 9 / 10..=BOUND).contains(&store.size_bytes().unwrap()));
}

#[test]
fn the_estimate_of_a_namespace_uses_the_size_of_its_own_entries() {
    let store = simulated().0.open("/store").unwrap();
    let [short, long] = ["short", "long"].map(|name| store.namespace(name).unwrap());
    let mut batch = Batch::new();
    (0..20_000).for_each(|number| _ = batch.put(key(number), "v"));
    short.commit(batch).unwrap();
    (0..100).for_each(|number| drop(long.put(key(number), &VALUE).unwrap()));
    put_stream(&long, "stream", 900_000).unwrap();
    let bytes = [&store, &short, &long].map(|it| it.snapshot().unwrap().estimate::<&str>(..).unwrap().bytes);
    assert!(bytes[0] == 0 && (1_000_000..1_010_000).contains(&bytes[2]), "{bytes:?}");
    assert!(bytes.iter().sum::<u64>().abs_diff(store.live_disk_bytes().unwrap()) < 200, "but for two names");
}

/// Leases and table types were never refused.
#[test]
fn only_tokens_and_the_lessor_pass_the_size_bound() {
    let store = bounded(SizeBound::refusing(BOUND));
    fill(&store.namespace("pentad-tables").unwrap(), "");
    store.namespace("pentad-tokens").unwrap().put("token", vec![0; 3000]).unwrap();
    let leases = store.namespace("etcd-leases").unwrap();
    leases.put("n", vec![0; 8]).unwrap();
    for (key, length) in [("n", 100), ("l", 8)] {
        assert_eq!(leases.commit(putting(key, length)).unwrap_err().kind(), ErrorKind::DiskFull);
    }
}

/// A held lock of etcd vanished.
#[test]
fn f39_a_key_with_a_lease_is_not_evicted() {
    let store = bounded(SizeBound::evicting(100_000));
    let leases = store.namespace("etcd-leases").unwrap();
    let mut batch = Batch::new();
    batch
        .put("lock", vec![0; 50_000])
        .put("detached", "")
        .in_namespace(&leases)
        .put("klock", "1")
        .put("kdetached", "1");
    store.commit(batch).unwrap();
    store.put("detached", "").unwrap();
    for _ in 0..2 {
        (0..30).for_each(|number| drop(store.commit(putting(&key(number), 10_000)).unwrap()));
        assert_eq!(["lock", "detached"].map(|key| store.get(key).unwrap().is_some()), [true, false]);
        store.compact().unwrap();
    }
    let keys = store.len();
    assert_eq!(store.commit(putting("too long", 60_000)).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!(store.len(), keys);
}

/// Entries that are never evicted could fill a cache, which then took no put.
#[test]
fn protected_entries_leave_a_quarter_of_the_size_bound() {
    let store = bounded(SizeBound::evicting(100_000));
    let leases = store.namespace("etcd-leases").unwrap();
    for _ in 0..3 {
        let results = leases.commit_all((0..20).map(|number| putting(&key(number), 10_000)).collect());
        assert_eq!(results.unwrap().iter().flatten().count(), 7);
        leases.commit(putting(&key(0), 10_000)).unwrap();
        (0..5).for_each(|number| drop(store.commit(putting(&key(number), 24_000)).unwrap()));
        leases.delete_prefix("key").unwrap();
    }
}

/// A put evicted every key and still failed, because the protected entries left no room for it.
#[test]
fn a_write_evicts_nothing_if_protected_entries_fill_the_size_bound() {
    for (protected_bytes, is_full) in [(60_000, false), (300_000, true)] {
        let (options, _) = simulated();
        let unbounded = options.open("/store").unwrap();
        unbounded.put("kept", "").unwrap();
        let tables = unbounded.namespace("pentad-tables").unwrap();
        tables.commit(putting("value", protected_bytes / 2)).unwrap();
        put_stream(&tables, "stream", protected_bytes / 2).unwrap();
        unbounded.close().unwrap();

        let store = options.size_bound(SizeBound::evicting(100_000)).open("/store").unwrap();
        assert_eq!(store.commit(putting("new", 50_000)).unwrap_err().kind(), ErrorKind::DiskFull);
        assert_eq!(store.len(), 1);
        assert_eq!(store.size_status().unwrap().why_full.is_some(), is_full);
        store.drop_namespace("pentad-tables").unwrap();
        (0..3).for_each(|number| drop(store.commit(putting(&key(number), 50_000)).unwrap()));
        assert_eq!(store.size_status().unwrap().why_full, None);
    }
}

#[test]
fn a_delete_of_leases_makes_room_below_the_size_bound_at_once() {
    let store = simulated().0.size_bound(SizeBound::evicting(1_000_000)).open("/store").unwrap();
    let leases = store.namespace("etcd-leases").unwrap();
    let mut batch = Batch::new();
    (0..10_000).for_each(|number| _ = batch.put(key(number), "60"));
    leases.commit(batch).unwrap();
    leases.commit(putting("long", 700_000)).unwrap_err();
    leases.delete_prefix("key").unwrap();
    leases.commit(putting("long", 700_000)).unwrap();
}

#[test]
fn counted_overhead_evicts_small_entries_earlier_and_refuses_no_large_one() {
    let options = simulated().0.size_bound(SizeBound::evicting(BOUND)).count_overhead(true);
    let store = options.open("/store").unwrap();
    for number in 0..12_000 {
        store.put(key(number), "").unwrap();
    }
    let size = store.size_bytes().unwrap();
    assert!((BOUND / 3..BOUND / 2).contains(&size), "{size}");
    store.put("large", vec![0; 250 << 10]).unwrap();
    assert!(store.size_bytes().unwrap() <= BOUND);
}

#[test]
fn counted_overhead_refuses_no_batch_and_ends_with_its_namespace() {
    let options = simulated().0.size_bound(SizeBound::evicting(BOUND)).count_overhead(true);
    let store = options.open("/store").unwrap();
    let named = store.namespace("named").unwrap();
    store.put("old", "").unwrap();
    for value in ["", "a"] {
        let mut batch = Batch::new();
        for number in 0..9_000 {
            batch.put(key(number), value);
        }
        named.commit(batch).unwrap();
        assert_eq!((store.len(), named.len()), (0, 9_000));
    }

    let _delays_the_sweep = named.snapshot().unwrap();
    store.drop_namespace("named").unwrap();
    for number in 0..200 {
        store.put(key(number), &VALUE).unwrap();
    }
    assert_eq!(store.len(), 200);
}

/// The files of a busy store grew to one and a half times its bound before a compaction was due. On a smaller disk,
/// writes failed until the store was idle.
#[test]
fn f09_an_evicting_store_on_a_tight_disk_waits_for_its_compaction() {
    const DISK_BYTES: u64 = 8 << 20;
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(DISK_BYTES));
    let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::real() };
    let options = Options::new().environment(environment).durability(Durability::Os);
    let options =
        options.retention(Retention::Commits(0)).size_bound(SizeBound::evicting(DISK_BYTES * 2 / 3));
    let store = options.open("/store").unwrap();
    std::thread::scope(|scope| {
        for thread in 0..3 {
            let store = &store;
            scope.spawn(move || {
                for number in 0..200 {
                    let key = format!("{thread} {number}");
                    match thread {
                        0 => drop(store.put(&key, vec![7; 40_000]).unwrap()),
                        1 => drop(store.put(format!("hot {}", number % 50), vec![8; 20_000]).unwrap()),
                        _ if number % 20 == 0 => put_stream(store, &key, 300_000).unwrap(),
                        _ => drop(store.delete_prefix(format!("0 {number}")).unwrap()),
                    }
                }
            });
        }
    });
    for number in 0..400 {
        store.put(key(number), vec![9; 40_000]).unwrap();
    }
    assert!(store.contains_key(key(399)).unwrap());

    // Another program takes the free space, so no compaction can make room for this value.
    disk.set_capacity(Some(disk.used_bytes().min(DISK_BYTES * 2 / 3)));
    assert_eq!(store.put("long", vec![1; 2 << 20]).unwrap_err().kind(), ErrorKind::DiskFull);
}
