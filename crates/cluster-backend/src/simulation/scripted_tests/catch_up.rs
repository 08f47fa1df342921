//! Scripts for a new member behind a slow link, while clients go on writing.
//!
//! Each script begins with one node, the leader on machine 1, and loads 4 MB into it. Machine 2 then joins as
//! a learner. It receives a snapshot over a link that needs 20 simulated seconds for it, catches up from the
//! log, and becomes a voter. The scripts count the bytes on that link, to see what was sent twice.
//!
//! `check_with` demands that a script fails with the named bug planted in the node, and passes without it.
//! `run_with` runs a script once, and returns the check that has failed, if any.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use pentad_protocol::wire;
use pentad_server::backend::Backend as _;

use super::lagging::writability_at;
use super::{calm_plan, check_with, run_with, until};
use crate::maintenance::snapshots::snapshot;
use crate::planted::Bug;
use crate::simulation::client::put;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::{MS, time_ns};
use crate::simulation::faults::cut_only;
use crate::simulation::network::NarrowLink;
use crate::simulation::plan::Plan;
use crate::simulation::process::Process;
use crate::simulation::storage::TOTAL_BYTES;
use crate::simulation::timers::pass;

const VALUE_BYTES: u64 = 4_000;
const ROWS: u64 = 1_000;
const STORE_BYTES: u64 = ROWS * VALUE_BYTES;
/// At this speed, the transfer of the whole store takes 20 seconds.
const LINK_BYTES_PER_MS: u64 = 200;

/// One node with small limits. If clients write at a tenth of the link's speed, the leader takes three
/// snapshots during one transfer.
fn plan(seed: u64) -> Plan {
    Plan {
        segment_bytes: 256 << 10,
        snapshot_bytes: 128 << 10,
        shares_every_value: false,
        recovery_ns: 120_000 * MS,
        ..calm_plan(seed, 1)
    }
}

/// Puts a value of `VALUE_BYTES`.
async fn write(leader: &Rc<Process>, key: String) {
    let value = Vec::from_iter(key.bytes().cycle().take(usize::try_from(VALUE_BYTES).unwrap()));
    let write = wire::Write { operations: vec![put(key.into(), value.into(), None)], ..Default::default() };
    let written = on_node(leader, async |node| node.write(write.into(), Duration::from_secs(10)).await).await;
    written.unwrap().unwrap();
}

/// Loads the store, slows down the link into machine 2, and starts that machine.
async fn join_behind_a_slow_link(leader: &Rc<Process>) {
    for row in 0..ROWS {
        write(leader, format!("row:{row}")).await;
    }
    let link = NarrowLink { bytes_per_ms: LINK_BYTES_PER_MS, carried_bytes: 0 };
    cluster().links.borrow_mut().narrow.insert(2, link);
    cluster().add_machine();
}

/// The bytes that the slow link has carried into machine 2.
fn carried_bytes() -> u64 {
    cluster().links.borrow().narrow[&2].carried_bytes
}

/// Whether the leader has promoted node 2.
fn is_joiner_voter(leader: &Process) -> bool {
    leader.group().unwrap().state().member(2).is_some_and(|member| member.is_voter)
}

/// Each transfer ended behind the leader's log, so the member received one snapshot after the other.
#[test]
fn f45_a_new_member_catches_up_beside_writes_with_one_snapshot() {
    check_with(Bug::PurgeIgnoresTransfer, "no panic", plan, async |leader| {
        join_behind_a_slow_link(&leader).await;

        // Write until the member is a voter, for at most the time of two transfers.
        let deadline_ns = time_ns() + 40_000 * MS;
        let mut written_bytes = 0;
        let mut has_shown_progress = false;
        while !is_joiner_voter(&leader) {
            assert!(time_ns() < deadline_ns, "the member is still a learner");
            write(&leader, "hot".to_owned()).await;
            written_bytes += VALUE_BYTES;
            // This pause keeps the writes at a tenth of the link's speed.
            pass(10 * VALUE_BYTES / LINK_BYTES_PER_MS * MS).await;

            // The leader never reports that the writes outrun the member. Its report shows the progress in
            // MiB.
            let member = leader.group().unwrap().state().member(2).cloned().unwrap_or_default();
            assert!(member.replication.catch_up.is_none_or(|catch_up| !catch_up.is_outrun));
            has_shown_progress |=
                crate::health::problem(&member).is_some_and(|problem| problem.contains("(3 of "));
        }

        assert_eq!(installs(), 1);
        assert!(carried_bytes() < (STORE_BYTES + written_bytes) * 3 / 2, "{} bytes", carried_bytes());
        assert!(has_shown_progress);
    });
}

/// Cuts machine 2 off, which ends a running transfer. Meanwhile the leader takes a newer snapshot, and purges
/// the log that the member lacks.
async fn take_snapshot_during_a_cut(leader: &Rc<Process>) {
    // A connection gives up on a cut link within about five seconds.
    cut_only(&[(1, 2), (2, 1)]);
    pass(6_000 * MS).await;
    write(leader, "later".to_owned()).await;
    on_node(leader, async |node| snapshot(&node.node).await.unwrap()).await;
    pass(6_000 * MS).await;
    cut_only(&[]);
}

/// How many snapshots the second machine has installed.
fn installs() -> u64 {
    cluster().process(2).group().unwrap().replica().progress().installs
}

/// Adds a third voter, so that the cluster stays writable while machine 2 is cut off.
async fn add_third_voter(leader: &Process) {
    cluster().add_machine();
    until(|| leader.group().unwrap().state().member(3).is_some_and(|member| member.is_voter)).await;
}

/// Flips a bit in the longest segment file of machine 2 in `folder`. The folder `incoming` has the files of
/// an unfinished transfer, and `snapshots` has those of finished snapshots.
fn damage_segment_in(folder: &str) {
    let disk = &cluster().process(2).storage.disk;
    let folder = Path::new("/simulated/group").join(folder);
    let files = disk.image().into_iter().filter(|(path, _)| path.starts_with(&folder));
    let segments = files.filter(|(path, _)| path.parent().is_some_and(|parent| parent.ends_with("segments")));
    let (path, bytes) = segments.max_by_key(|(_, bytes)| bytes.len()).unwrap();
    disk.edit(path, |stored| stored[bytes.len() / 2] ^= 1);
}

/// After a newer snapshot, an interrupted transfer began again.
#[test]
fn f45_a_later_transfer_reuses_the_files_that_the_member_has() {
    check_with(Bug::SnapshotFilesNotReused, "no panic", plan, async |leader| {
        // Interrupt the transfer after three quarters. The next transfer sends little more than the rest.
        join_behind_a_slow_link(&leader).await;
        until(|| carried_bytes() > STORE_BYTES * 3 / 4).await;
        take_snapshot_during_a_cut(&leader).await;
        until(|| is_joiner_voter(&leader)).await;
        assert_eq!(installs(), 1);
        assert!(carried_bytes() < STORE_BYTES * 3 / 2, "{} bytes", carried_bytes());

        // Later the member needs another snapshot, and takes most of the files from its last one.
        add_third_voter(&leader).await;
        let before = carried_bytes();
        take_snapshot_during_a_cut(&leader).await;
        until(|| installs() == 2).await;
        assert!(carried_bytes() - before < STORE_BYTES / 4, "{} bytes", carried_bytes() - before);
    });
}

#[test]
fn f45_a_damaged_segment_is_sent_again_instead_of_being_reused() {
    let finding = run_with(plan(0), async |leader| {
        // Damage a file of an interrupted transfer. The link carries the three quarters, and then a whole
        // store.
        join_behind_a_slow_link(&leader).await;
        until(|| carried_bytes() > STORE_BYTES * 3 / 4).await;
        damage_segment_in("incoming");
        take_snapshot_during_a_cut(&leader).await;
        until(|| is_joiner_voter(&leader)).await;
        assert!(carried_bytes() > STORE_BYTES * 7 / 4, "{} bytes", carried_bytes());

        // Damage a file of the member's own snapshot. The link again carries a whole store.
        add_third_voter(&leader).await;
        let before = carried_bytes();
        damage_segment_in("snapshots");
        take_snapshot_during_a_cut(&leader).await;
        until(|| installs() == 2).await;
        assert!(carried_bytes() - before >= STORE_BYTES, "{} bytes", carried_bytes() - before);
    });
    assert_eq!(finding, None);
}

#[test]
fn f45_the_log_that_stays_for_a_transfer_is_no_longer_than_the_snapshot() {
    let finding = run_with(Plan { log_bytes_kept: 0, ..plan(0) }, async |leader| {
        // Writes this many values and takes a snapshot. Returns whether the log keeps entries that the
        // snapshot covers.
        let is_log_kept_after = async |writes| {
            for _ in 0..writes {
                write(&leader, "hot".to_owned()).await;
            }
            on_node(&leader, async |node| snapshot(&node.node).await.unwrap()).await;
            pass(1_000 * MS).await;
            assert_eq!(installs(), 0, "the transfer still runs");
            let state = leader.group().unwrap().state();
            state.purged < state.snapshot
        };

        join_behind_a_slow_link(&leader).await;
        until(|| carried_bytes() > STORE_BYTES / 20).await;
        // The log grows to half the size of the snapshot under way, and then to one and a half times that
        // size.
        assert!(is_log_kept_after(ROWS / 2).await);
        assert!(!is_log_kept_after(ROWS).await);
        until(|| is_joiner_voter(&leader)).await;
    });
    assert_eq!(finding, None);
}

#[test]
fn f45_a_link_that_is_slower_than_the_writes_is_reported() {
    let finding = run_with(plan(0), async |leader| {
        join_behind_a_slow_link(&leader).await;

        // Write 40 kB in each round, while the link carries about 10 kB, until the leader warns.
        let mut rounds = 0;
        while !writability_at(1).await.warning.contains("cannot keep up with the writes") {
            rounds += 1;
            assert!(rounds < 300, "{}", writability_at(1).await.warning);
            for _ in 0..10 {
                write(&leader, "hot".to_owned()).await;
            }
            pass(50 * MS).await;
        }

        // Without further writes the member catches up, and the warning ends.
        until(|| is_joiner_voter(&leader)).await;
        pass(1_000 * MS).await;
        assert_eq!(writability_at(1).await.warning, "");
    });
    assert_eq!(finding, None);
}

#[test]
fn f45_a_leader_whose_disk_fills_up_keeps_no_log_for_a_transfer() {
    let finding = run_with(plan(0), async |leader| {
        join_behind_a_slow_link(&leader).await;
        until(|| carried_bytes() > STORE_BYTES / 4).await;
        write(&leader, "later".to_owned()).await;
        on_node(&leader, async |node| snapshot(&node.node).await.unwrap()).await;
        pass(1_000 * MS).await;
        let state = || leader.group().unwrap().state();
        assert!(state().purged < state().snapshot, "the log stays for the transfer");

        // On a nearly full disk, the leader purges that log although the transfer still runs.
        leader.storage.leave_free(TOTAL_BYTES / 16);
        pass(3_000 * MS).await;
        assert_eq!(state().purged, state().snapshot);
        leader.storage.leave_free(TOTAL_BYTES);
        until(|| is_joiner_voter(&leader)).await;
    });
    assert_eq!(finding, None);
}
