//! Tests that partial compactions leave other segments in place, and that no deleted entry in them returns.
//!
//! Most tests begin with `Store::compact`, a full compaction, which puts the first keys into cold compacted
//! segments. They then write more, and call `compact_parts` for the partial compactions that an idle store
//! would run in the background. The stores retain no commits, so every sealed segment can be compacted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::api::store::Store;
use crate::env::sim::{HookedDisk, SimClock, SimDisk, SimRandom};
use crate::env::{Clock, Environment};
use crate::format::segment_header::SegmentKind;
use crate::maintenance::compaction::picker::{Choice, GarbageLimit};
use crate::options::{Durability, Options, Retention};
use crate::write::batch::{Batch, Expiry};

const STORE: &str = "/store";
const SEGMENT_BYTES: u64 = 64 << 10;

/// The options of a store on a simulated disk, without threads or automatic compaction, and its clock.
struct Fixture {
    options: Options,
    clock: SimClock,
}

fn fixture() -> Fixture {
    let clock = SimClock::new(1_000_000_000);
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options =
        Options::new().segment_bytes(SEGMENT_BYTES).retention(Retention::Commits(0)).auto_compact(false);
    Fixture { options: options.durability(Durability::Os).environment(environment), clock }
}

fn key(number: u32) -> String {
    format!("key {number:05}")
}

/// Puts the keys with these numbers, ten to a commit. Each value consists of 400 copies of `value`.
fn fill(store: &Store, numbers: std::ops::Range<u32>, value: u8) {
    for first in numbers.clone().step_by(10) {
        let mut batch = Batch::new();
        for number in first..(first + 10).min(numbers.end) {
            batch.put(key(number), vec![value; 400]);
        }
        store.commit(batch).unwrap();
    }
}

fn delete(store: &Store, numbers: std::ops::Range<u32>) {
    for number in numbers {
        store.delete(key(number)).unwrap();
    }
}

/// Checks the contents of the store with gets, a forward scan and a backward scan. For each key number below
/// `key_count`, `expected` gives the byte of its value, or `None` if the key must be absent.
fn check(store: &Store, expected: &dyn Fn(u32) -> Option<u8>, key_count: u32) {
    let rows: Vec<(String, u8)> =
        (0..key_count).filter_map(|number| Some((key(number), expected(number)?))).collect();
    for number in 0..key_count {
        let value = store.get(key(number)).unwrap();
        assert_eq!(value.as_deref().map(|value| value[0]), expected(number), "{}", key(number));
    }
    let key_and_byte = |row: crate::Result<(bytes::Bytes, crate::Value)>| {
        let (key, value) = row.unwrap();
        (String::from_utf8(key.to_vec()).unwrap(), value[0])
    };
    assert_eq!(store.range::<&[u8]>(..).map(key_and_byte).collect::<Vec<_>>(), rows);
    let mut backward: Vec<_> = store.range::<&[u8]>(..).rev().map(key_and_byte).collect();
    backward.reverse();
    assert_eq!(backward, rows);
    assert_eq!(store.len(), rows.len() as u64);
}

fn compacted_ids(store: &Store) -> Vec<u64> {
    let all = store.locked().state.log.segments.all();
    all.iter().filter(|segment| segment.kind == SegmentKind::Compacted).map(|segment| segment.id.0).collect()
}

/// The bytes of the tombstones that stay only to hide older entries in other segments.
fn hiding_bytes(store: &Store) -> u64 {
    let segments = store.locked().state.log.segments.all();
    segments.iter().map(|segment| segment.hiding_bytes()).sum()
}

/// The size of the store on the disk, without the blocks that it reserves for a full disk.
fn written_bytes(store: &Store) -> u64 {
    let stats = store.stats();
    stats.disk_bytes - stats.reserve_bytes
}

/// Does the work of the sealer task, which a store without threads lacks.
fn seal(store: &Store) {
    store.locked().maintenance.committer.seal_full_segments().unwrap();
    store.locked().state.log.reserve.replenish();
}

/// Runs partial compactions until the garbage is within the limit of an idle store.
fn compact_parts(store: &Store) -> crate::CompactReport {
    store.locked().maintenance.compact_garbage(GarbageLimit::Idle, None).unwrap()
}

/// A part was bounded only by its live bytes. So it took any number of mostly dead segments, read them twice from
/// the disk, and freed nothing until its end.
#[test]
fn f48_a_part_of_dead_segments_fits_into_the_page_cache() {
    let store = fixture().options.open("/store").unwrap();
    for value in 0..20 {
        fill(&store, 0..100, value);
        seal(&store);
    }
    let maintenance = &store.locked().maintenance;
    maintenance.release_old_versions();
    let inputs = maintenance.inputs(&std::collections::BTreeSet::new());
    let length_with = |memory_bytes| super::super::picker::part_length(&inputs, SEGMENT_BYTES, memory_bytes);
    assert!(length_with(1 << 30) > 8, "{} of {}", length_with(1 << 30), inputs.len());
    assert_eq!([length_with(12 * SEGMENT_BYTES), length_with(SEGMENT_BYTES)], [3, 1]);
}

/// Nothing slowed a writer that was faster than compaction, so the garbage grew to three times the live data.
#[test]
fn f48_a_writer_pauses_until_compaction_has_caught_up() {
    let Fixture { options, clock } = fixture();
    let store = options.open("/store").unwrap();
    for first in (0..1000).step_by(10) {
        for value in 0..4 {
            fill(&store, first..first + 10, value);
        }
    }
    seal(&store);
    // A write makes the pause that the previous one owes. The simulated clock moves only while a thread sleeps.
    let paused_ns = || {
        let start_ns = clock.monotonic_ns();
        fill(&store, 0..20, 9);
        clock.monotonic_ns() - start_ns
    };
    assert_eq!(paused_ns(), 0, "no compaction is at work");

    let maintenance = &store.locked().maintenance;
    let wait = |_| true;
    // A simulated part takes no time, so an earlier part of a second gives the cost.
    let delay = maintenance.write_delay().unwrap();
    delay.begin_part(&clock, maintenance.garbage().backlog(SEGMENT_BYTES));
    clock.advance(1_000_000_000);
    delay.finish_part(&clock);
    delay.end();

    let limit = GarbageLimit::Busy;
    let yielded = maintenance.compact_garbage_until(limit, Some(&wait), &|| true);
    assert_eq!(yielded.unwrap_err().kind(), crate::ErrorKind::Cancelled);
    assert!(paused_ns() > 0, "compaction is behind");

    maintenance.compact_garbage(limit, Some(&wait)).unwrap();
    assert_eq!(paused_ns(), 0, "compaction has caught up");
}

#[test]
fn cold_segments_are_not_rewritten() {
    let Fixture { options, .. } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..3000, 1);
    store.compact().unwrap();
    let cold = compacted_ids(&store);
    assert!(cold.len() > 4, "{} segments", cold.len());

    // Overwrite 300 other keys again and again, and compact whenever that is due.
    let mut moved = 0;
    let mut written = 0;
    for round in 0..40 {
        fill(&store, 3000..3300, round);
        seal(&store);
        written += 300 * 400;
        if store.locked().maintenance.compaction_is_due(GarbageLimit::Idle) {
            moved += compact_parts(&store).bytes_after;
        }
    }

    // The cold segments are still there, little was copied, and yet the garbage is gone.
    let remaining = compacted_ids(&store);
    assert!(cold.iter().all(|id| remaining.contains(id)), "of {cold:?} only {remaining:?} is left");
    assert!(moved < written / 4, "{moved} bytes were moved for {written} bytes of writes");
    let live = store.stats().live_bytes;
    let disk = written_bytes(&store);
    assert!(disk < live * 5 / 4, "{disk} bytes for {live}");
    // The last round wrote the byte 39.
    check(&store, &|number| Some(if number < 3000 { 1 } else { 39 }), 3300);
}

/// The older entries of the deleted keys lie in cold segments, which the compaction does not take. Without
/// the tombstones, these entries would come back: in ranges at once, and in lookups after the next open.
#[test]
fn f11_deleted_keys_stay_deleted_when_only_the_segments_of_their_tombstones_are_compacted() {
    let Fixture { options, .. } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..3000, 1);
    store.compact().unwrap();
    let cold = compacted_ids(&store);

    // Delete 60 keys: only a few in each cold segment, so that none of those is worth a compaction.
    for number in (0..3000).step_by(50) {
        delete(&store, number..number + 1);
    }
    // Fill the log with garbage, so that a partial compaction takes the log segments with the tombstones.
    for value in 0..20 {
        fill(&store, 3000..3200, value);
    }
    std::assert_matches!(
        store.locked().maintenance.choose(GarbageLimit::Idle, &Default::default()),
        Choice::Roll | Choice::Part(_)
    );
    compact_parts(&store);
    let remaining = compacted_ids(&store);
    assert!(cold.iter().all(|id| remaining.contains(id)), "of {cold:?} only {remaining:?} is left");
    assert!(store.locked().state.log.segments.now().logs().len() <= 2, "the log was compacted");
    // Each of the 60 tombstones takes at least 24 bytes.
    let hiding = hiding_bytes(&store);
    assert!(hiding >= 60 * 24, "{hiding} bytes of tombstones are kept");

    // The keys stay deleted: at once, after the index has merged its runs, and after a new open.
    let expected = |number: u32| match number {
        3000.. => Some(19),
        _ if number.is_multiple_of(50) => None,
        _ => Some(1),
    };
    check(&store, &expected, 3200);
    while store.locked().maintenance.maintain_index(Duration::MAX) {}
    check(&store, &expected, 3200);
    store.close().unwrap();
    let store = options.open(STORE).unwrap();
    check(&store, &expected, 3200);
    assert_eq!(hiding_bytes(&store), hiding);

    // The deleted key 0 can be put again, and a new delete beside it holds too.
    fill(&store, 0..10, 2);
    delete(&store, 1..2);
    fill(&store, 3000..3200, 19);
    compact_parts(&store);
    let expected = |number: u32| match number {
        1 => None,
        0..10 => Some(2),
        _ => expected(number),
    };
    check(&store, &expected, 3200);

    // A full compaction leaves nothing to hide.
    store.compact().unwrap();
    assert_eq!(hiding_bytes(&store), 0);
    check(&store, &expected, 3200);
    store.close().unwrap();
    check(&options.open(STORE).unwrap(), &expected, 3200);
}

#[test]
fn f11_f17_expired_keys_stay_expired_and_their_space_comes_back_by_itself() {
    let Fixture { options, clock } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..2000, 1);
    store.compact().unwrap();

    // Put values that expire after ten seconds: 50 replace cold entries, and 400 have new keys.
    for number in (0..2000).step_by(40).chain(2000..2400) {
        let mut batch = Batch::new();
        batch.put_expiring(key(number), vec![2; 400], Expiry::After(Duration::from_secs(10)));
        store.commit(batch).unwrap();
    }
    seal(&store);
    let before = store.disk_bytes();
    assert!(!store.locked().maintenance.compaction_is_due(GarbageLimit::Idle));

    // Eleven seconds later, the expiry alone makes a compaction due. It frees at least 350 of the values.
    clock.advance(11_000_000_000);
    assert!(store.locked().maintenance.compaction_is_due(GarbageLimit::Idle));
    compact_parts(&store);
    assert!(store.disk_bytes() < before - 350 * 400, "{} bytes instead of {before}", store.disk_bytes());

    // The replaced cold entries do not come back, not even after a new open.
    let expected = |number: u32| (number < 2000 && !number.is_multiple_of(40)).then_some(1);
    check(&store, &expected, 2400);
    store.close().unwrap();
    check(&options.open(STORE).unwrap(), &expected, 2400);
}

#[test]
fn f12_what_a_snapshot_sees_is_kept_by_compactions_of_parts() {
    let Fixture { options, .. } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..1000, 1);
    store.compact().unwrap();
    fill(&store, 0..300, 2);
    let snapshot = store.snapshot().unwrap();

    // Overwrite and delete the keys that the snapshot sees, with compactions in between.
    for value in 3..10 {
        fill(&store, 0..300, value);
        delete(&store, 0..50);
        compact_parts(&store);
    }
    for number in 0..1000 {
        let expected = if number < 300 { 2 } else { 1 };
        assert_eq!(snapshot.get(key(number)).unwrap().unwrap()[0], expected, "{}", key(number));
    }
    assert_eq!(snapshot.range::<&[u8]>(..).count(), 1000);

    // Once the snapshot has ended, a compaction frees the versions that only it has needed.
    drop(snapshot);
    let expected = |number: u32| match number {
        0..50 => None,
        50..300 => Some(9),
        _ => Some(1),
    };
    check(&store, &expected, 1000);
    compact_parts(&store);
    check(&store, &expected, 1000);
    let live = store.stats().live_bytes;
    let disk = written_bytes(&store);
    assert!(disk < live * 5 / 4, "{disk} bytes for {live}");
}

/// An error in the counts of live bytes would grow with every compaction.
#[test]
fn live_bytes_stay_true_over_many_compactions_of_parts() {
    let Fixture { options, .. } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..1500, 0);
    // Each round overwrites 100 keys at another position, and deletes 20 of them. Every third compaction runs
    // beside a snapshot.
    for round in 1..30_u8 {
        let from = u32::from(round) * 37 % 1400;
        fill(&store, from..from + 100, round);
        delete(&store, from + 20..from + 40);
        let snapshot = (round % 3 == 0).then(|| store.snapshot().unwrap());
        compact_parts(&store);
        drop(snapshot);
    }
    compact_parts(&store);

    // A new open must arrive at the same counts.
    let counted = store.stats();
    store.close().unwrap();
    let fresh = options.open(STORE).unwrap().stats();
    assert_eq!((counted.live_bytes, counted.keys), (fresh.live_bytes, fresh.keys));
}

/// A moved entry has to record its commit. That must take no additional space, whatever the lengths of the
/// key and the value.
#[test]
fn compaction_does_not_make_a_store_larger() {
    for (key_bytes, value_bytes) in [(4, 0), (16, 64), (20, 104), (300, 8), (12, 5000)] {
        let store = fixture().options.segment_bytes(4 << 20).open(STORE).unwrap();
        for commit in 0..30 {
            let mut batch = Batch::new();
            // The 600 puts go to 590 keys in a scattered order, so the last ten overwrite the first ten.
            for number in (commit * 20..).take(20) {
                batch.put(format!("{:0key_bytes$}", number * 7 % 590), vec![1; value_bytes]);
            }
            store.commit(batch).unwrap();
        }
        let live = store.stats().live_bytes;
        let report = store.compact().unwrap();
        assert_eq!(report.entries, 590);
        assert!(report.bytes_after <= report.bytes_before, "{key_bytes} and {value_bytes}: {report:?}");
        assert!(store.stats().live_bytes <= live, "{key_bytes} and {value_bytes}: entries grew");
    }
}

/// A compaction copies a deleted value for a snapshot, and the snapshot ends before the compaction reaches
/// the tombstone. The tombstone must stay all the same, or the next open without a checkpoint finds the value
/// again.
#[cfg(feature = "sim")]
#[test]
fn f11_f12_a_key_stays_deleted_when_its_last_reader_leaves_during_a_compaction() {
    enum Kind {
        Partial,
        Full,
    }

    // Returns whether the deleted key exists again after the compaction and a new open.
    let comes_back = |kind: Kind| {
        let options = fixture().options.checkpoint_bytes(u64::MAX);
        let store = options.open(STORE).unwrap();
        fill(&store, 0..200, 1);
        let mut snapshot = Some(store.snapshot().unwrap());
        delete(&store, 0..1);
        let maintenance = &store.locked().maintenance;
        maintenance.roll_if_compactable().unwrap();

        // The first report of progress ends the snapshot, in the middle of the compaction.
        let mut end_snapshot = |_| {
            drop(snapshot.take());
            maintenance.release_old_versions();
            std::ops::ControlFlow::Continue(())
        };
        let compact = match kind {
            Kind::Full => super::Maintenance::compact_inputs,
            Kind::Partial => super::Maintenance::compact_part,
        };
        let mut damaged = std::collections::BTreeSet::new();
        compact(
            maintenance,
            &maintenance.inputs(&damaged),
            &mut damaged,
            &super::RateLimiter::with_progress(&maintenance.state, &mut end_snapshot),
        )
        .unwrap();
        store.close().unwrap();
        options.open(STORE).unwrap().contains_key(key(0)).unwrap()
    };
    assert!(!comes_back(Kind::Partial));
    assert!(!comes_back(Kind::Full));

    // With a planted bug that drops the tombstone, the key must come back. That proves the setup.
    let without_tombstone =
        crate::planted::with(crate::planted::Bug::PartLosesTombstones, || comes_back(Kind::Partial));
    assert!(without_tombstone, "the snapshot did not end between the value and its tombstone");
}

/// This store allows threads, so helper threads read ranges of keys into buffers for the compaction.
#[test]
fn f11_f12_a_full_compaction_with_helpers_moves_each_needed_version_once() {
    let options = Options::new().segment_bytes(SEGMENT_BYTES).retention(Retention::Commits(0));
    let store = options.auto_compact(false).open_in_memory().unwrap();
    fill(&store, 0..600, 1);
    delete(&store, 0..50);
    let snapshot = store.snapshot().unwrap();
    fill(&store, 100..300, 2);
    delete(&store, 250..350);
    // This value is too long for the buffers, and so long that it ends its frame in the output.
    store.put(key(400), vec![3; 60_000]).unwrap();

    // The snapshot sees 550 values. After it came 200 values, 100 tombstones and the long value.
    assert_eq!(store.compact().unwrap().entries, 550 + 200 + 100 + 1);
    let expected = |number| match number {
        0..50 | 250..350 => None,
        100..250 => Some(2),
        400 => Some(3),
        _ => Some(1),
    };
    check(&store, &expected, 600);
    for number in 50..600 {
        assert_eq!(snapshot.get(key(number)).unwrap().unwrap(), [1; 400]);
    }
}

#[test]
fn a_commit_right_after_the_roll_does_not_hold_back_the_sealed_segments() {
    let Fixture { options, .. } = fixture();
    let store = options.open(STORE).unwrap();
    fill(&store, 0..50, 1);
    fill(&store, 0..50, 2);
    let maintenance = &store.locked().maintenance;
    maintenance.roll_if_compactable().unwrap();

    // The new active segment now has only garbage, so the best prefix of the log includes it.
    fill(&store, 50..60, 1);
    delete(&store, 50..60);
    maintenance.release_old_versions();
    let damaged = Default::default();
    std::assert_matches!(maintenance.choose(GarbageLimit::Idle, &damaged), Choice::Roll);
    let choice = maintenance.choose_after_roll(GarbageLimit::Idle, &damaged);
    std::assert_matches!(choice, Choice::Part(_));
}

/// A compaction remembers the garbage that it has left, so that the next one does not try the same again.
#[test]
fn keys_that_are_deleted_during_a_compaction_make_the_next_one_due() {
    // The hook takes the store from here, and deletes its keys when the compaction creates its output.
    let target: Arc<Mutex<Option<Store>>> = Arc::default();
    let hook_target = Arc::clone(&target);
    let disk = HookedDisk::new(SimDisk::new(1), move |_, path| {
        let is_output = path.to_string_lossy().contains("compacted");
        let store = if is_output { hook_target.lock().unwrap().take() } else { None };
        if let Some(store) = store {
            delete(&store, 0..90);
        }
    });
    let environment = Environment { disk: Arc::new(disk), background: false, ..Environment::real() };
    let store = fixture().options.environment(environment).open(STORE).unwrap();
    fill(&store, 0..100, 1);
    let maintenance = &store.locked().maintenance;
    maintenance.roll_if_compactable().unwrap();

    *target.lock().unwrap() = Some(store.clone());
    store.compact().unwrap();
    assert_eq!(store.len(), 10);
    assert!(maintenance.compaction_is_due(GarbageLimit::Idle));
}
