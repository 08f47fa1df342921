//! Tests the tests: each deliberate bug of `pentad_engine::planted` must make some crash scenario fail, and
//! the same scenarios must pass without it.
//!
//! `PENTAD_PLANTED=Name` tests one bug alone; `PENTAD_SIM_SEEDS=n` sets the number of seeds.

use std::cell::Cell;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, Once};

use crate::harness::scenarios::{
    backups, busy, full_segments, linked, namespace_corruption, namespaces, ranges, record_log_faults,
    sorting, system_entries, transactions,
};
use crate::harness::{forged, record_logs, scenarios};
use pentad_engine::planted::{Bug, names, with, with_named};

type Scenario = fn(u64);

/// Every scenario, by name.
const SCENARIOS: [(&str, Scenario); 27] = [
    ("power_cuts", scenarios::power_cuts),
    ("kills_and_power_cuts", scenarios::kills_and_power_cuts),
    ("failing_disk", scenarios::failing_disk),
    ("torn_tail", scenarios::torn_tail),
    ("recycled_tail", forged::recycled_tail),
    ("stale_epoch", forged::stale_epoch),
    ("stale_catalog", forged::stale_catalog),
    ("cut_after_close", scenarios::cut_after_close),
    ("bit_flips", scenarios::bit_flips),
    ("corrupt_checkpoint", scenarios::corrupt_checkpoint),
    ("gaps", scenarios::gaps),
    ("cuts_in_maintenance", scenarios::cuts_in_maintenance),
    ("without_checkpoints", scenarios::without_checkpoints),
    ("backups", backups::backups),
    ("transactions", transactions::transactions),
    ("record_log_cuts", record_logs::cuts),
    ("record_log_on_a_failing_disk", record_log_faults::failing_disk),
    ("system_entries", system_entries::system_entries),
    ("namespaces", namespaces::namespaces),
    ("namespace_corruption", namespace_corruption::namespace_corruption),
    ("ranges", ranges::ranges),
    ("sorting", sorting::sorting),
    ("linked", linked::cuts),
    ("busy", busy::cuts),
    ("busy_deleted_range", busy::deleted_range),
    ("full_segments", full_segments::cuts),
    ("failed_writeback_of_streams", scenarios::failed_writeback_of_streams),
];

/// How many seeds to try with each scenario before a bug counts as missed. `PENTAD_SIM_SEEDS` overrides it.
const SEEDS: u64 = 300;
/// How many seeds of each scenario must pass without a bug. The crash tests run more of them.
const SOUND_SEEDS: u64 = 2;

/// The seeds that catch the bugs which the first scenarios and seeds miss. The hunt tries them first and then
/// all others, in case the random draws have changed.
const MET_LATER: &[(&str, &str, u64)] = &[
    ("BackupRecordFirst", "backups", 0),
    ("CheckpointAboveMark", "full_segments", 0),
    ("CompactionDropsPinned", "busy", 1),
    ("CoveredKeysBelieved", "corrupt_checkpoint", 1),
    ("CutBeforeSmall", "record_log_on_a_failing_disk", 6),
    ("DeleteMissed", "transactions", 9),
    ("ExpiredUncoversOlder", "without_checkpoints", 6),
    ("SpanOutlivesPut", "ranges", 1),
    ("IndexBeforeLog", "failing_disk", 1),
    ("LinkedSegmentCut", "linked", 1),
    ("NamespaceNumberReused", "namespaces", 1),
    ("NamespaceSweptTooEarly", "namespaces", 4),
    ("NoSyncAfterRecovery", "linked", 0),
    ("ObsoleteRemovedEarly", "busy", 0),
    ("PartLosesTombstones", "without_checkpoints", 7),
    ("PhantomMissed", "transactions", 0),
    ("PublishBeforeWrite", "failing_disk", 1),
    ("RangeForgotten", "ranges", 0),
    ("RangeRetiredTooEarly", "namespaces", 1),
    ("RangeRetiredWhilePending", "busy_deleted_range", 0),
    ("RangeSweptTooEarly", "ranges", 0),
    ("RegistrationPassedOver", "namespace_corruption", 1),
    ("SealedBeforeSynced", "full_segments", 0),
    ("SmallLeftOut", "record_log_cuts", 79),
    ("SortLosesTombstones", "sorting", 0),
    ("StaleCheckpointBelieved", "ranges", 2),
    ("StreamNotWrittenAgain", "failed_writeback_of_streams", 32),
    ("SystemEntriesApart", "ranges", 1),
    ("TruncationNotLogged", "record_log_cuts", 0),
    ("UnlistedSegmentNotSettled", "full_segments", 0),
];

fn seeds(otherwise: u64) -> u64 {
    std::env::var("PENTAD_SIM_SEEDS").map_or(otherwise, |text| {
        text.parse().unwrap_or_else(|error| panic!("PENTAD_SIM_SEEDS is {text:?}: {error}"))
    })
}

thread_local! {
    static HUNTING: Cell<bool> = const { Cell::new(false) };
}

/// Suppresses the output of panics on the searching threads: they are expected, and their backtraces take
/// time.
fn silence_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let loud = take_hook();
        set_hook(Box::new(move |panic| {
            if !HUNTING.get() {
                loud(panic);
            }
        }));
    });
}

/// The panic message if the scenario fails.
fn failure(scenario: Scenario, seed: u64) -> Option<String> {
    silence_panics();
    HUNTING.set(true);
    let result = catch_unwind(AssertUnwindSafe(|| scenario(seed)));
    HUNTING.set(false);
    let panic = result.err()?;
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    Some(text.unwrap_or_else(|| "a panic without words".to_owned()))
}

/// The first failure that the bug causes. Tries each seed with all scenarios before the next seed, because
/// most bugs show at an early seed of some scenario.
fn first_failure(bug: &str) -> Option<String> {
    let hints = MET_LATER.iter().filter(|(met, ..)| *met == bug).map(|(_, name, seed)| (*seed, Some(*name)));
    for (seed, only) in hints.chain((0..seeds(SEEDS)).map(|seed| (seed, None))) {
        for (name, scenario) in
            SCENARIOS.into_iter().filter(|(name, _)| only.is_none_or(|only| only == *name))
        {
            if let Some(text) = with_named(bug, || failure(scenario, seed)) {
                if seed >= SOUND_SEEDS {
                    assert_eq!(failure(scenario, seed), None, "{name}, seed {seed}, nothing planted");
                }
                let line = text.lines().next().unwrap_or_default();
                return Some(format!("{name}, seed {seed}: {line}"));
            }
        }
    }
    None
}

/// Hunts the bugs on several threads and returns those that no scenario caught.
fn missed_of(bugs: &[&'static str]) -> Vec<&'static str> {
    let (next, missed) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(&bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let caught = first_failure(bug);
            println!("{bug}: {}", caught.as_deref().unwrap_or("NOT CAUGHT"));
            if caught.is_none() {
                missed.lock().expect("no hunter panics while it holds the list").push(bug);
            }
        }
    };
    let hunters = std::thread::available_parallelism().map_or(1, NonZero::get);
    std::thread::scope(|scope| {
        for _ in 0..hunters {
            scope.spawn(work);
        }
    });
    missed.into_inner().expect("no hunter panics while it holds the list")
}

#[test]
fn every_planted_bug_is_caught() {
    let wanted = std::env::var("PENTAD_PLANTED").ok();
    let is_wanted = |bug: &&str| wanted.as_ref().is_none_or(|name| name == bug);
    let bugs: Vec<&str> = names().filter(is_wanted).collect();
    assert!(!bugs.is_empty(), "there is no bug {wanted:?}");
    let missed = missed_of(&bugs);
    assert!(missed.is_empty(), "no scenario notices {missed:?}");
}

#[test]
fn no_scenario_fails_without_a_bug() {
    for (name, scenario) in SCENARIOS {
        for seed in 0..SOUND_SEEDS {
            if let Some(text) = failure(scenario, seed) {
                panic!("{name}, seed {seed}, nothing planted: {text}");
            }
        }
    }
}

/// Some bugs are in code that the record log shares with the store. The record log's own scenarios must catch
/// them too.
#[test]
fn f20_the_scenarios_of_the_record_log_catch_its_planted_bugs() {
    let bugs = [
        Bug::AckBeforeSync,
        Bug::TruncationNotLogged,
        Bug::CutBeforeSmall,
        Bug::SmallLeftOut,
        Bug::RollWithoutSync,
        Bug::NoSyncAfterRecovery,
        Bug::NoDirectorySync,
        Bug::NoSyncBeforeRename,
        Bug::TrimOnAnyError,
        Bug::RefuseOnAnyGap,
        Bug::ZerosValid,
        Bug::OrphanRemovedTooEarly,
        Bug::LostMark,
    ];
    let notices = |bug, seed| {
        let scenarios: [Scenario; 2] = [record_logs::cuts, record_log_faults::bit_flips];
        scenarios.into_iter().any(|scenario| with(bug, || failure(scenario, seed)).is_some())
    };
    let missed: Vec<Bug> =
        bugs.into_iter().filter(|&bug| !(0..seeds(SEEDS)).any(|seed| notices(bug, seed))).collect();
    assert!(missed.is_empty(), "no scenario of the record log notices {missed:?}");
}
