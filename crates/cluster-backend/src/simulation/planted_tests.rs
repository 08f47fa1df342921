//! Plants each bug, and demands that the right check catches it.
//!
//! A test names the faults that expose its bug, and tries seeds until one does. So no test depends on the
//! order of random draws.
//!
//! `crates/cluster-backend/src/planted.rs` lists more than 40 bugs, for example a vote that is not synced, a
//! clock read while applying, and a retry that is applied twice. Only the unit tests of the crate compile
//! them in. This file covers 23 of them. The scripts in `scripted_tests` expose the rest with fixed
//! faults.

use super::executor::MS;
use super::faults::Fault;
use super::plan::Plan;
use super::scenario::run;
use crate::planted::{Bug, PLANTED};

const SEEDS_MAX: u64 = 300;

fn catch(bug: Bug, faults: &[Fault], checks: &[&str]) {
    PLANTED.set(Some(bug));
    let caught = (0..SEEDS_MAX).find(|&seed| {
        let plan = Plan {
            nodes: 3,
            faults: faults.to_vec(),
            faults_ns: 8_000 * MS,
            fault_pause_ns: 1_000 * MS,
            client_pause_ns: 200 * MS,
            drift_per_mille: 0,
            log_kept: 0,
            recovery_ns: 15_000 * MS,
            ..Plan::of(seed)
        };
        let Some(finding) = run(plan).finding else { return false };
        println!("{bug:?}: seed {seed} breaks \"{}\": {}", finding.check, finding.text);
        checks.contains(&finding.check)
    });
    PLANTED.set(None);
    assert!(caught.is_some(), "{checks:?} did not catch {bug:?} in {SEEDS_MAX} seeds");
}

/// Makes a test of each row. `scripted_tests` has the other bugs.
macro_rules! bugs {
    ($($test:ident: $bug:ident, [$($fault:ident),+], $checks:expr;)+) => {
        $(#[test]
        #[ignore = "too slow for ci: cargo xtask planted --cluster"]
        fn $test() {
            catch(Bug::$bug, &[$(Fault::$fault),+], &$checks);
        })+
    };
}

bugs! {
    vote_not_synced: VoteNotSynced, [SlowLog, Transfer], ["election safety"];
    vote_ignores_log: VoteIgnoresLog, [Isolation, Crash], ["leader completeness"];
    acknowledged_before_sync: AcknowledgedBeforeSync, [SlowLog], ["durability"];
    suspension_ignored: SuspensionIgnored, [Suspension], ["one lease"];
    leader_reads_unconfirmed: LeaderReadsUnconfirmed, [Isolation], ["linearizability", "serializability", "expiry"];
    follower_reads_alone: FollowerReadsAlone, [Isolation], ["linearizability", "serializability", "expiry"];
    read_before_apply: ReadBeforeApply, [SlowStore], ["linearizability", "serializability", "expiry"];
    clock_read_in_apply: ClockReadInApply, [ClockJump], ["equal digests"];
    retry_applied_twice: RetryAppliedTwice, [Loss], ["bursts", "linearizability", "serializability"];
    requests_not_loaded: RequestsNotLoaded, [Restart], ["equal digests", "state machine safety"];
    position_not_committed: PositionNotCommitted, [Restart], ["equal digests", "state machine safety"];
    bundle_applied_again: BundleAppliedAgain, [Crash, Blackout], ["equal digests", "state machine safety"];
    bundle_results_swapped: BundleResultsSwapped, [SlowLog], ["bursts"];
    timeout_called_refusal: TimeoutCalledRefusal, [SlowLog], ["linearizability", "serializability"];
    first_condition_only: FirstConditionOnly, [SlowStore], ["serializability"];
    fence_always_lifted: FenceAlwaysLifted, [Transfer, Isolation], ["serializability"];
    installed_store_not_named: InstalledStoreNotNamed, [Snapshot, Snapshot, Join, Crash], ["nodes run"];
    renamed_before_sync: RenamedBeforeSync, [Blackout], ["nodes run"];
    change_overtaken: ChangeOvertaken, [SlowLog, Join, Removal], ["membership"];
    id_reused: IdReused, [Removal, Join], ["membership"];
    wall_clock_leads: WallClockLeads, [ClockJump], ["expiry"];
    no_clock_entries: NoClockEntries, [Snapshot], ["expiry"];
    watch_resumes_at_present: WatchResumesAtPresent, [Snapshot], ["watches"];
}
