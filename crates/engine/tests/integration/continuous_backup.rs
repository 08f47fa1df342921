//! F37: continuous backups beside a writer, and restores to the points that they cover.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::replica::{ArrivingBackup, LentBackup};
use pentad_engine::{
    BackupInfo, Backups, Batch, ErrorKind, Options, RestorePoint, Result, Retention, Sequence, Store,
    Timestamp,
};

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// The value and the deadline of each key, by namespace.
pub(crate) type State = BTreeMap<String, BTreeMap<Vec<u8>, (Vec<u8>, Option<Timestamp>)>>;

pub(crate) fn state_of(store: &Store) -> State {
    let entries = |keyspace: Store| {
        let entry = |row: Result<(bytes::Bytes, pentad_engine::Value)>| {
            let (key, value) = row.unwrap();
            (key.to_vec(), (value.to_vec(), keyspace.entry_info(&*key).unwrap().unwrap().deadline))
        };
        keyspace.range::<&[u8]>(..).map(entry).collect()
    };
    let named = store.namespaces().into_iter().map(|name| (name.clone(), store.namespace(&name).unwrap()));
    named.chain([(String::new(), store.clone())]).map(|(name, keyspace)| (name, entries(keyspace))).collect()
}

/// Options under which a compaction drops every commit that no backup holds.
fn forgetful() -> Options {
    Options::new()
        .segment_bytes(4096)
        .retention(Retention::Commits(0))
        .range_tombstone_keys(1)
        .auto_compact(false)
}

pub(crate) fn simulated(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    let (disk, clock, random) =
        (Arc::new(disk.clone()), Arc::new(clock.clone()), Arc::new(SimRandom::new(seed)));
    forgetful().environment(Environment { disk, clock, random, background: false })
}

/// Makes exactly one commit, of any kind.
pub(crate) fn commit(store: &Store, random: &mut Rng) {
    let before = store.sequence();
    let keyspace = if random.chance(300) { store.namespace("shop").unwrap() } else { store.clone() };
    let key = format!("{}:{}", random.below(3), random.below(8));
    let value = vec![random.bits().to_le_bytes()[0]; random.index(600)];
    let mut batch = Batch::new();
    match random.below(12) {
        0 => batch.delete_prefix(&key[..1]),
        1 => batch.delete(key),
        2 => batch.put_expiring(key, value, 400 * DAY),
        3 => {
            let mut stream = keyspace.stream().unwrap();
            stream.write_all(&value.repeat(9)).unwrap();
            batch.put(key, stream.finish().unwrap())
        }
        4 if keyspace.namespace_name().is_none() && random.chance(300) => batch.drop_namespace("shop"),
        _ => batch.put(key, value),
    };
    batch.always();
    keyspace.commit(batch).unwrap();
    assert_eq!(store.sequence(), before.next());
}

/// Writes the missing parts, in pieces that end inside the frames.
pub(crate) fn copy_parts(lent: &LentBackup, arriving: &mut ArrivingBackup) -> Result<()> {
    let parts = Vec::from_iter(arriving.missing().cloned());
    lent.unpin_except(&parts)?;
    for (number, part) in parts.iter().enumerate() {
        let mut bytes = vec![0; usize::try_from(part.end - part.start).unwrap()];
        lent.read(&part.name, part.start, &mut bytes)?;
        bytes.chunks(3_001).try_for_each(|piece| arriving.write(number, piece))?;
    }
    Ok(())
}

/// Copies a round. Returns the backup that it could not continue.
fn round(lent: &LentBackup, to: &Path, options: &Options, span_max: Duration) -> Result<Option<BackupInfo>> {
    let owner = lent.position().incarnation;
    let mut arriving = Backups::receive_round(to, owner, &[], lent.record(), options, span_max, INTERVAL)?;
    copy_parts(lent, &mut arriving)?;
    let interrupted = arriving.interrupted();
    arriving.finish().map(|_| interrupted)
}

/// A round as a server makes it, into `/backups`.
fn served_round(store: &Store, options: &Options, span_max: Duration) -> Result<Option<BackupInfo>> {
    store.lend_backup(|lent| {
        let interrupted = round(&lent, Path::new("/backups"), options, span_max)?;
        store.hold_log("test", lent.position().segment);
        Ok(interrupted)
    })?
}

/// Restores a point, and checks that the new store has `state`, also after a commit and a compaction.
fn check(options: &Options, backups: &Path, point: RestorePoint, sequence: Sequence, state: &State) {
    let to = backups.with_file_name(format!("restored {point:?}"));
    let report = options.open_backups(backups).unwrap().restore_at(None, point, &to, &mut |_| ()).unwrap();
    let store = options.open(&to).unwrap();
    assert_eq!((report.sequence, store.sequence()), (sequence, sequence), "{point:?}");
    assert!(state_of(&store) == *state, "{point:?}");
    store.delete("absent").unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    assert!(state_of(&options.open(&to).unwrap()) == *state, "{point:?} after a compaction");
}

fn check_refused(options: &Options, backups: &Path, point: RestorePoint) {
    let to = backups.with_file_name("refused");
    let refused =
        options.open_backups(backups).unwrap().restore_at(None, point, &to, &mut |_| ()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::NotRetained, "{refused}");
}

/// The compactions remove range tombstones whose keys the base of the backup still has.
#[test]
fn f37_every_commit_and_time_comes_back_through_compactions_and_new_bases() {
    for seed in 1..=3 {
        let (disk, clock) = (SimDisk::new(seed), SimClock::new(1_700_000_000 * SECOND_NS));
        let (options, backups) = (simulated(&disk, &clock, seed), Path::new("/backups"));
        let (store, mut random) = (options.open("/store").unwrap(), Rng::new(seed));
        let span_max = Duration::from_secs(70);
        commit(&store, &mut random);
        served_round(&store, &options, span_max).unwrap();
        let mut states = Vec::new();
        for _ in 0..90 {
            clock.advance(SECOND_NS);
            states.push((store.sequence(), store.now(), state_of(&store)));
            clock.advance(SECOND_NS);
            commit(&store, &mut random);
            if random.chance(250) {
                store.compact().unwrap();
            }
            if random.chance(200) {
                assert_eq!(served_round(&store, &options, span_max).unwrap(), None);
            }
        }
        assert_eq!(served_round(&store, &options, span_max).unwrap(), None);
        assert!(options.open_backups(backups).unwrap().list().unwrap().len() > 1);
        for (sequence, time, state) in &states {
            let is_by_time = random.chance(500);
            let point =
                if is_by_time { RestorePoint::Time(*time) } else { RestorePoint::Sequence(*sequence) };
            check(&options, backups, point, *sequence, state);
        }
        check_refused(&options, backups, RestorePoint::Sequence(Sequence(0)));
        check_refused(&options, backups, RestorePoint::Sequence(store.sequence().next()));
        check_refused(&options, backups, RestorePoint::Time(Timestamp(store.now().0 + 1)));
    }
}

#[test]
fn f37_a_round_that_is_cut_at_any_operation_leaves_the_backup_whole() {
    for operations in 0.. {
        let (disk, clock) = (SimDisk::new(1), SimClock::new(1_700_000_000 * SECOND_NS));
        let (target, mut random) = (SimDisk::new(2), Rng::new(7));
        let store = simulated(&disk, &clock, 1).open("/store").unwrap();
        let mut states = vec![state_of(&store)];
        served_round(&store, &simulated(&target, &clock, 2), DAY).unwrap();
        for _ in 0..12 {
            commit(&store, &mut random);
            states.push(state_of(&store));
        }
        target.fail_after(operations);
        let is_done = served_round(&store, &simulated(&target, &clock, 3), Duration::ZERO).is_ok();
        let options = simulated(&target.crash(operations), &clock, 4);
        let last = options.open_backups("/backups").unwrap().list().unwrap().pop().unwrap().sequence;
        assert!(last == Sequence(12) || (last == Sequence(0) && !is_done), "{operations}: {last}");
        let state = &states[usize::try_from(last.0).unwrap()];
        check(&options, Path::new("/backups"), RestorePoint::Sequence(last), last, state);
        // The cut may have torn the one partial file. A round removes that file, and its caller tries again.
        let next_round = match served_round(&store, &options, DAY) {
            Err(error) if error.to_string().contains(".new is damaged") => {
                served_round(&store, &options, DAY)
            }
            result => result,
        };
        assert_eq!(next_round.unwrap(), None);
        check(&options, Path::new("/backups"), RestorePoint::Sequence(Sequence(7)), Sequence(7), &states[7]);
        if is_done {
            break;
        }
    }
}

#[test]
fn f37_a_stalled_backup_gives_way_to_writes_and_reports_its_gap() {
    let (disk, clock) = (SimDisk::new(1), SimClock::new(1_700_000_000 * SECOND_NS));
    let store = simulated(&disk, &clock, 1).open("/store").unwrap();
    let (options, backups) = (simulated(&SimDisk::new(2), &clock, 2), Path::new("/backups"));
    disk.set_capacity(Some(400 << 10));
    served_round(&store, &options, DAY).unwrap();
    for number in 0..600_u32 {
        store.put("key", number.to_le_bytes().repeat(300)).unwrap();
        if number % 20 == 0 {
            store.compact().unwrap();
        }
    }
    clock.advance(SECOND_NS);
    let interrupted = served_round(&store, &options, DAY).unwrap().unwrap();
    assert_eq!((interrupted.number, interrupted.sequence), (1, Sequence(0)));
    check_refused(&options, backups, RestorePoint::Sequence(Sequence(300)));
    check(&options, backups, RestorePoint::Sequence(Sequence(600)), Sequence(600), &state_of(&store));

    let backups = options.open_backups(backups).unwrap();
    assert_eq!(backups.keep_younger_than(Duration::from_secs(2)).unwrap(), 0);
    clock.advance(10 * SECOND_NS);
    assert_eq!(backups.keep_younger_than(Duration::from_secs(2)).unwrap(), 1);
    assert_eq!(Vec::from_iter(backups.list().unwrap().iter().map(|backup| backup.number)), [2]);
}

/// A restore without a point takes the highest number, so an older continuous backup must not go on.
#[test]
fn f37_the_newest_state_is_restored_beside_single_backups_and_is_marked() {
    let (disk, clock) = (SimDisk::new(1), SimClock::new(1_700_000_000 * SECOND_NS));
    let options = simulated(&disk, &clock, 1);
    let store = options.open("/store").unwrap();
    served_round(&store, &options, DAY).unwrap();
    store.put("key", "1").unwrap();
    store.backup("/backups", &mut |_| ()).unwrap();
    store.put("key", "2").unwrap();
    assert_eq!(served_round(&store, &options, DAY).unwrap(), None);
    options.open_backups("/backups").unwrap().restore(None, "/new", &mut |_| ()).unwrap();
    let restored = options.open("/new").unwrap();
    assert!(state_of(&restored) == state_of(&store));
    assert_eq!((store.restored_at(), restored.restored_at()), (None, Some(store.now())));

    restored.backup("/snapshot", &mut |_| ()).unwrap();
    clock.advance(SECOND_NS);
    options.open_backups("/snapshot").unwrap().restore_replica(Path::new("/replica")).unwrap();
    assert_eq!(options.open("/replica").unwrap().restored_at(), restored.restored_at());
}

#[cfg(target_os = "linux")]
#[test]
fn f37_a_directory_keeps_its_log_for_a_backup_through_compactions_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let (path, backups) = (dir.path().join("store"), dir.path().join("backups"));
    let options = forgetful().durability(pentad_engine::Durability::Os);
    let (mut store, mut random) = (options.open(&path).unwrap(), Rng::new(5));
    let mut source = pentad_engine::replica::BackupSource::open(&path, &backups, &options).unwrap();
    let mut follow = || {
        let lent = source.lend().unwrap();
        assert_eq!(round(&lent, &backups, &options, DAY).unwrap(), None);
        source.release_before(lent.position()).unwrap();
    };
    follow();
    let mut states = Vec::new();
    for number in 1..=60 {
        commit(&store, &mut random);
        if number % 7 == 0 {
            states.push((store.sequence(), state_of(&store)));
            store.compact().unwrap();
        }
        if number % 20 == 0 {
            store.close().unwrap();
            follow();
            store = options.open(&path).unwrap();
        } else if number % 9 == 0 {
            follow();
        }
    }
    follow();
    store.compact().unwrap();
    assert!(store.stats().dead_bytes < 4096, "the copied log is free: {:?}", store.stats());
    for (sequence, state) in &states {
        check(&options, &backups, RestorePoint::Sequence(*sequence), *sequence, state);
    }
}

/// The backup had commits that the store then lost. A restore by sequence gave the lost ones in silence.
#[test]
fn f37_a_sequence_that_was_lost_and_used_again_needs_the_number_of_its_backup() {
    for last_of_new_history in [4, 6, 8] {
        let (disk, clock) = (SimDisk::new(1), SimClock::new(1_700_000_000 * SECOND_NS));
        let (options, backups) = (simulated(&SimDisk::new(2), &clock, 2), Path::new("/backups"));
        let put_up_to = |store: &Store, last: u64, value: &str| {
            while store.sequence() < Sequence(last) {
                clock.advance(SECOND_NS);
                store.put("key", value).unwrap();
            }
        };
        let store = simulated(&disk, &clock, 1).open("/store").unwrap();
        served_round(&store, &options, DAY).unwrap();
        put_up_to(&store, 1, "kept");
        let kept = state_of(&store);
        put_up_to(&store, 2, "recovered");
        let after_loss = disk.crash(1);
        put_up_to(&store, 6, "lost");
        served_round(&store, &options, DAY).unwrap();

        let store = simulated(&after_loss, &clock, 3).open("/store").unwrap();
        assert_eq!(store.sequence(), Sequence(2));
        put_up_to(&store, last_of_new_history, "new");
        assert!(served_round(&store, &options, DAY).unwrap().is_some());
        put_up_to(&store, 9, "new");
        served_round(&store, &options, DAY).unwrap();

        let restore = |number, sequence| {
            let point = RestorePoint::Sequence(Sequence(sequence));
            options.open_backups(backups).unwrap().restore_at(number, point, "/new", &mut |_| ())
        };
        for sequence in 3..=6 {
            let refused = restore(None, sequence).unwrap_err();
            assert!(refused.to_string().contains("between backups 1 and 2"), "{refused}");
        }
        restore(Some(1), 3).unwrap();
        assert_eq!(options.open("/new").unwrap().get("key").unwrap().as_deref(), Some(&b"lost"[..]));
        check(&options, backups, RestorePoint::Sequence(Sequence(1)), Sequence(1), &kept);
        check(&options, backups, RestorePoint::Sequence(Sequence(9)), Sequence(9), &state_of(&store));
    }
}

/// A restarted command held nothing until it had reached its target, and then only the end of the log.
#[cfg(target_os = "linux")]
#[test]
fn f37_a_source_holds_the_whole_log_until_its_first_round() {
    let dir = tempfile::tempdir().unwrap();
    let (path, backups) = (dir.path().join("store"), dir.path().join("backups"));
    let options = forgetful().durability(pentad_engine::Durability::Os);
    let store = options.open(&path).unwrap();
    let open = || pentad_engine::replica::BackupSource::open(&path, &backups, &options).unwrap();
    round(&open().lend().unwrap(), &backups, &options, DAY).unwrap();
    for _ in 0..10 {
        store.put("key", vec![1; 2000]).unwrap();
    }
    let mut source = open();
    assert!(store.compact().unwrap().held_back_segments > 0);
    assert_eq!(round(&source.lend().unwrap(), &backups, &options, DAY).unwrap(), None);
}

/// A round pinned all files until its end, so a slow target kept compactions from freeing any space.
#[cfg(target_os = "linux")]
#[test]
fn f37_a_round_pins_only_the_files_that_it_has_yet_to_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (path, backups) = (dir.path().join("store"), dir.path().join("backups"));
    let options = forgetful().durability(pentad_engine::Durability::Os);
    let store = options.open(&path).unwrap();
    for _ in 0..20 {
        store.put("key", vec![1; 2000]).unwrap();
    }
    let mut source = pentad_engine::replica::BackupSource::open(&path, &backups, &options).unwrap();
    let lent = source.lend().unwrap();
    source.release_before(lent.position()).unwrap();
    let owner = lent.position().incarnation;
    let arriving =
        Backups::receive_round(&backups, owner, &[], lent.record(), &options, DAY, INTERVAL).unwrap();
    let parts = Vec::from_iter(arriving.missing().cloned());
    lent.unpin_except(&parts[..2]).unwrap();
    lent.unpin(&parts[0].name).unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    let exists = |number: usize| lent.read(&parts[number].name, 0, &mut [0]).is_ok();
    assert_eq!([0, 1, 2].map(exists), [false, true, false]);
}

/// A source for the store at `path`, whose disk calls `hook` before each operation.
#[cfg(target_os = "linux")]
fn hooked_source(
    path: &Path,
    hook: impl Fn(pentad_engine::env::sim::Op, &Path) + Send + Sync + 'static,
) -> pentad_engine::replica::BackupSource {
    let path = path.canonicalize().unwrap();
    let disk = pentad_engine::env::sim::HookedDisk::new(pentad_engine::env::RealDisk, hook);
    let environment =
        Environment { disk: Arc::new(disk.sharing(&path, "identity").unwrap()), ..Environment::real() };
    let options = Options::new().environment(environment);
    pentad_engine::replica::BackupSource::open(&path, &path.with_file_name("backups"), &options).unwrap()
}

/// A round copied commits that a power cut could still take from the store.
#[cfg(target_os = "linux")]
#[test]
fn f37_a_source_syncs_new_log_and_leaves_an_idle_store_alone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = forgetful().durability(pentad_engine::Durability::Os).open(&path).unwrap();
    let (sender, syncs) = std::sync::mpsc::channel();
    let mut source = hooked_source(&path, move |op, _| {
        if op == pentad_engine::env::sim::Op::Sync {
            sender.send(()).unwrap();
        }
    });
    for _ in 0..2 {
        store.put("key", "1").unwrap();
        source.lend().unwrap();
        assert_eq!(syncs.try_iter().count(), 1);
        source.lend().unwrap();
        assert_eq!(syncs.try_iter().count(), 0);
    }
}

/// A reader took the newest frame with an older catalog, which lacked the stream of that frame.
#[cfg(target_os = "linux")]
#[test]
fn f37_a_stream_that_is_committed_while_the_catalog_is_read_is_in_the_backup() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    for overtaken_read in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let (path, backups) = (dir.path().join("store"), dir.path().join("backups"));
        let options = Options::new().durability(pentad_engine::Durability::Os).stream_files_above(0);
        let store = options.open(&path).unwrap();
        let (writer, reads) = (store.clone(), AtomicUsize::new(0));
        let mut source = hooked_source(&path, move |op, file| {
            let is_catalog = op == pentad_engine::env::sim::Op::Read && file.ends_with("catalog.1");
            if is_catalog && reads.fetch_add(1, Ordering::Relaxed) == overtaken_read {
                let mut stream = writer.stream().unwrap();
                stream.write_all(&[1; 5000]).unwrap();
                let mut batch = Batch::new();
                batch.put("key", stream.finish().unwrap());
                writer.commit(batch).unwrap();
            }
        });
        let lent = source.lend().unwrap();
        if store.sequence() == Sequence(0) {
            assert!(overtaken_read > 0, "the hook saw no read of the catalog");
            break;
        }
        round(&lent, &backups, &options, DAY).unwrap();
        check(&options, &backups, RestorePoint::Sequence(Sequence(1)), Sequence(1), &state_of(&store));
    }
}
