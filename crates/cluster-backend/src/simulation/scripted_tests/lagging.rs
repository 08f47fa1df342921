//! Scripts for members that answer but stay behind: restored from an older disk image, refusing snapshots, or
//! slow to apply.
//!
//! `check(bug, failing_check, nodes, script)` runs a script on a simulated cluster whose leader is machine 1.
//! The run has to fail with the bug planted in the nodes, and to pass without it. A failed assertion counts
//! as the check "no panic". `cut_only` cuts exactly the given links, each a pair of a sender and a receiver.

use std::rc::Rc;

use pentad_protocol::wire;

use super::{applied, check, until};
use crate::maintenance::snapshots::snapshot;
use crate::planted::Bug;
use crate::raft::Replication;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::MS;
use crate::simulation::faults::cut_only;
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::storage::{Part, TOTAL_BYTES};
use crate::simulation::timers::pass;

/// Makes `count` writes, and gives the followers time to apply them.
async fn write(leader: &Rc<Process>, count: usize) {
    for _ in 0..count {
        assert!(write_at(leader).await);
    }
    pass(50 * MS).await;
}

/// Copies the disk of a machine. At its next start the machine gets this copy, and so loses all later data.
fn take_image(machine: usize) {
    cluster().images.borrow_mut().insert(machine, cluster().process(machine).storage.disk.kill());
}

/// Ends the process of a machine, and waits until its successor runs Raft.
async fn restart(machine: usize) {
    let old = cluster().process(machine);
    old.halt();
    let has_restarted = || {
        let present = cluster().process(machine);
        !Rc::ptr_eq(&old, &present) && present.group().is_some()
    };
    until(has_restarted).await;
}

/// The progress of the member `id`, as the node on `machine` sees it. A member *is set back* while it lacks
/// entries that it has acknowledged and lost.
fn seen_by(machine: usize, id: u32) -> Replication {
    let state = cluster().process(machine).group().unwrap().state();
    state.member(id).map(|member| member.replication.clone()).unwrap_or_default()
}

/// The report of a node on whether the cluster accepts writes, with its reasons and warnings.
pub(super) async fn writability_at(machine: usize) -> wire::Writability {
    let members = on_node(&cluster().process(machine), async |node| node.health.members().await).await;
    members.unwrap().unwrap().writability.unwrap()
}

/// Asks the leader, through the node on `machine`, whether it commits.
async fn sees_commits(machine: usize) -> bool {
    on_node(&cluster().process(machine), async |node| node.health.check_commits().await)
        .await
        .unwrap()
        .is_ok()
}

/// A follower came back from an older image of its disk. The leader never sent it the lost entries again, and
/// nobody said so.
#[test]
fn f28_a_follower_from_an_older_image_is_noticed_and_catches_up() {
    for is_purged in [false, true] {
        check(Bug::LostEntriesNotResent, "no panic", 3, async move |leader| {
            // Node 2 loses 20 entries. If the leader has purged them, node 2 needs a snapshot.
            take_image(2);
            write(&leader, 20).await;
            if is_purged {
                on_node(&leader, async |node| snapshot(&node.node).await.unwrap()).await;
            }
            restart(2).await;

            // Node 2 catches up without any further write.
            until(|| applied(&cluster().process(2)) == applied(&leader)).await;
            pass(500 * MS).await;
            // The leader and node 2 itself have both noticed one loss, and its repair.
            for seen in [seen_by(1, 2), seen_by(2, 2)] {
                assert_eq!((seen.log_losses, seen.is_set_back), (1, false));
            }
            assert_eq!(
                cluster().process(2).group().unwrap().replica().progress().installs,
                u64::from(is_purged)
            );
            assert_eq!(
                writability_at(3).await,
                wire::Writability { is_writable: true, ..Default::default() }
            );
        });
    }
}

/// Only the leader and one follower had some writes. That follower was restored from an older image, and the
/// leader was cut off. The two followers then elected one of themselves, and the writes were gone.
#[test]
fn f20_f28_a_node_that_lost_entries_helps_to_elect_no_leader_without_them() {
    // Of the two followers, the one with the longer log is the candidate. That is node 3 if the image of node
    // 2 lacks a write that node 3 has. It is node 2 if the image has a write that node 3 has missed.
    for is_candidate in [false, true] {
        check(Bug::VoteIgnoresLostEntries, "leader completeness", 3, async move |leader| {
            if !is_candidate {
                take_image(2);
                write(&leader, 1).await;
            }
            cut_only(&[(1, 3), (3, 2), (2, 3)]);
            if is_candidate {
                write(&leader, 1).await;
                take_image(2);
            }
            // Only the leader and node 2 get these writes, and the image lacks them.
            write(&leader, 5).await;

            // Node 2 starts from the image. It hears the leader, and so learns of its loss. Its answers are
            // lost, so it does not catch up.
            cut_only(&[(1, 3), (3, 2), (2, 3), (2, 1)]);
            restart(2).await;
            until(|| seen_by(2, 2).is_set_back).await;

            // The leader is cut off. Even after another restart, node 2 helps to elect no leader.
            cut_only(&[(1, 2), (2, 1), (1, 3), (3, 1)]);
            pass(50 * MS).await;
            restart(2).await;
            pass(8_000 * MS).await;
            let why_not = writability_at(3).await.why_not;
            assert!(why_not.contains("node 2 at simulated.invalid:2 has lost log entries"), "{why_not}");

            cut_only(&[]);
            pass(4_000 * MS).await;
        });
    }
}

/// Makes node 2 need a snapshot for which it has no space. Returns after its first refusal.
async fn refuse_snapshots(leader: &Rc<Process>) {
    cut_only(&[(1, 2)]);
    write(leader, 5).await;
    on_node(leader, async |node| snapshot(&node.node).await.unwrap()).await;
    // A cut link holds messages back for up to about five seconds. Wait until the old appends are gone.
    pass(6_000 * MS).await;
    cluster().process(2).storage.leave_free(0);
    cut_only(&[]);
    until(|| seen_by(1, 2).snapshot_refusal.is_some()).await;
}

/// A leader sent a whole snapshot twice per second to a follower that refused it each time.
#[test]
fn f22_f28_a_refused_snapshot_is_sent_again_after_longer_and_longer_pauses() {
    check(Bug::SnapshotResentAtOnce, "no panic", 3, async |leader| {
        refuse_snapshots(&leader).await;
        pass(10_000 * MS).await;
        // The pauses double from one second, so the refusals come after about 0, 1, 3 and 7 seconds.
        assert_eq!(seen_by(1, 2).snapshot_refusal.unwrap().count, 4);
        let warning = writability_at(3).await.warning;
        let cause = "node 2 at simulated.invalid:2 has a nearly full disk, and refuses the snapshot";
        assert!(warning.starts_with(cause), "{warning}");

        // With free space, the next attempt succeeds.
        cluster().process(2).storage.leave_free(TOTAL_BYTES);
        pass(8_000 * MS).await;
        assert!(seen_by(1, 2).snapshot_refusal.is_none());
    });
}

/// One follower answered heartbeats but took no entries, and the other one was gone. Puts hung, while the nodes
/// were ready and said that the cluster accepts writes.
#[test]
fn f28_a_majority_that_answers_but_takes_no_entries_accepts_no_writes() {
    check(Bug::AnswersCountAsCommits, "no panic", 3, async |leader| {
        refuse_snapshots(&leader).await;
        assert!(sees_commits(1).await);

        // Without node 3, the leader's majority depends on node 2, which takes no entries.
        cut_only(&[(1, 3), (3, 1), (3, 2)]);
        pass(3_500 * MS).await;
        assert!(!sees_commits(1).await && !sees_commits(2).await);
        let why_not = writability_at(1).await.why_not;
        assert!(why_not.starts_with("1 of 3 voters can store a write"), "{why_not}");

        cluster().process(2).storage.leave_free(TOTAL_BYTES);
        cut_only(&[]);
        pass(6_000 * MS).await;
    });
}

/// Lets these parts of all nodes hang, and the other parts work.
fn hang_all(parts: &[Part]) {
    for process in cluster().processes() {
        process.storage.hang(parts);
    }
}

/// The stores of all nodes hung. No write was acknowledged, while all nodes said that the cluster accepts writes.
#[test]
fn f28_a_leader_that_completes_no_write_says_so() {
    check(Bug::AnswersCountAsCommits, "no panic", 3, async |leader| {
        pass(4_000 * MS).await;
        assert!(sees_commits(2).await, "an idle cluster works");

        hang_all(&[Part::Store]);
        assert!(!write_at(&leader).await);
        pass(3_000 * MS).await;
        assert!(!sees_commits(2).await);
        let why_not = writability_at(2).await.why_not;
        assert!(why_not.starts_with("writes wait, and the leader has completed none"), "{why_not}");
        assert!(leader.group().unwrap().is_leader(), "no other node would do better");

        hang_all(&[]);
        pass(100 * MS).await;
        assert!(sees_commits(2).await && writability_at(2).await.is_writable);
    });
}

/// A new node became a voter as soon as it had the log, although it had applied none of it.
#[test]
fn f28_a_learner_that_has_not_applied_its_log_stays_a_learner_and_its_lag_is_reported() {
    check(Bug::PromotedBeforeApply, "no panic", 1, async |leader| {
        write(&leader, 5).await;
        cluster().add_machine();
        let joiner = cluster().process(2);
        until(|| joiner.group().is_some()).await;
        joiner.storage.is_store_stalled.set(true);
        pass(12_000 * MS).await;

        // The joiner has the whole log, and is no voter.
        let state = leader.group().unwrap().state();
        let member = state.member(2).unwrap();
        assert_eq!((member.matched, member.is_voter), (state.last_log, false));
        let warning = writability_at(1).await.warning;
        // The leader warns of a lag above ten seconds. The "1" is the first digit of the seconds.
        assert!(warning.starts_with("node 2 at simulated.invalid:2 lags 1"), "{warning}");
        joiner.storage.is_store_stalled.set(false);
    });
}
