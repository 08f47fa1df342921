//! Shows that the simulation can fail: plants each bug, and demands that the right check catches it.
//!
//! A *planted bug* is a deliberate mistake in the node's code, which a test switches on for its own thread.
//! An example is a vote that is not synced. `crates/cluster-backend/src/planted.rs` lists these bugs, and
//! only the unit tests of the crate compile them in.
//!
//! A test names the faults that expose its bug, and tries seeds until one does. So no test depends on the
//! order of random draws. This file covers 23 bugs. The scripts in `scripted_tests` expose the others with
//! fixed faults.

use super::executor::MS;
use super::faults::Fault;
use super::plan::Plan;
use super::scenario::run;
use crate::planted::{Bug, PLANTED};

/// A test fails if none of this many seeds exposes its bug.
const SEEDS_MAX: u64 = 300;

/// A run on three nodes with busy clients, in which only these kinds of faults strike.
fn plan_with(faults: &[Fault], seed: u64) -> Plan {
    Plan {
        nodes: 3,
        faults: faults.to_vec(),
        faults_ns: 8_000 * MS,
        fault_pause_ns: 1_000 * MS,
        client_pause_ns: 200 * MS,
        drift_per_mille: 0,
        log_kept: 0,
        recovery_ns: 15_000 * MS,
        ..Plan::of(seed)
    }
}

/// Plants `bug`, and runs seeds until one of `checks` fails. A failure of another check does not count.
fn catch(bug: Bug, faults: &[Fault], checks: &[&str]) {
    PLANTED.set(Some(bug));
    let is_caught = (0..SEEDS_MAX).any(|seed| {
        let Some(finding) = run(plan_with(faults, seed)).finding else { return false };
        println!("{bug:?}: seed {seed} breaks \"{}\": {}", finding.check, finding.text);
        checks.contains(&finding.check)
    });
    PLANTED.set(None);
    assert!(is_caught, "{checks:?} did not catch {bug:?} in {SEEDS_MAX} seeds");
}

/// Makes a test of each row. A row has the test's name, the bug, the kinds of faults, and the checks that may
/// catch the bug. A fault that is listed twice strikes twice as often.
macro_rules! bugs {
    ($($test:ident: $bug:ident, [$($fault:ident),+], $checks:expr;)+) => {
        $(#[test]
        #[ignore = "too slow for ci: cargo xtask stress planted --cluster"]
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
