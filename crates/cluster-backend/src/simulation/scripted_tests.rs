//! Scripts of faults for defects that the node once had, and for those that random faults seldom expose. This
//! file has the functions that run a script, and the scripts about crashes, members and leases.
//!
//! A *script* is an async function that drives a simulated cluster. It begins when the cluster works and
//! machine 1 leads. Afterwards every member must write and read again. The run checks all invariants
//! meanwhile. It ends with a *finding* if a check fails, and a failed assertion in the script is a finding of
//! the check "no panic".
//!
//! `check` runs a script twice. The run has to fail with the defect *planted*, which means switched on in the
//! node's code, and to pass without it. Defects of openraft cannot be planted, so their scripts only have to
//! pass.
//!
//! In a script, `pass` lets simulated time pass, and `on_node` runs a closure on a node. A link `(a, b)`
//! carries the messages from machine `a` to machine `b`. A node's id is normally the number of its machine.
//! The comment of a test tells how the defect showed.

mod catch_up;
mod founding;
mod lagging;
mod removal;
mod slow;
mod stall;
mod turn;
mod upload;

use std::rc::Rc;

use futures_util::future::join_all;
use pentad_protocol::wire;

use super::cluster::{address_of, cluster, on_node};
use super::executor::{Finding, MS, below, time_ns};
use super::faults::cut;
use super::plan::Plan;
use super::process::Process;
use super::scenario::{in_time, recover, run_script, write_at};
use super::tasks::spawn_here;
use super::tests::with_logs;
use super::timers::pass;
use crate::maintenance::snapshots::snapshot;
use crate::membership::Forwarding;
use crate::planted::{Bug, PLANTED};
use crate::raft::Certainty;

/// Runs `script` on a working cluster of `nodes` nodes, and returns the finding. The script gets the process
/// of the leader, which is machine 1.
pub(super) fn run(seed: u64, nodes: usize, script: impl AsyncFn(Rc<Process>) + 'static) -> Option<Finding> {
    run_with(calm_plan(seed, nodes), script)
}

/// A plan with fast links and disks, and without snapshots.
pub(super) fn calm_plan(seed: u64, nodes: usize) -> Plan {
    Plan {
        nodes,
        network_latency_ns: MS,
        disk_latency_ns: MS,
        drift_per_mille: 0,
        snapshot_bytes: u64::MAX,
        log_kept: 0,
        recovery_ns: 4_000 * MS,
        ..Plan::of(seed)
    }
}

/// Runs `script` on a working cluster of `plan`. It gets the process of machine 1.
pub(super) fn run_with(plan: Plan, script: impl AsyncFn(Rc<Process>) + 'static) -> Option<Finding> {
    let script = async move {
        recover().await;
        script(cluster().process(1)).await;
        recover().await;
    };
    let simulate = || run_script(plan, script);
    let report = if std::env::var_os("RUST_LOG").is_some() { with_logs(simulate) } else { simulate() };
    report.finding
}

/// Demands that `script` fails the check `failing_check` with `bug` planted, and passes without it.
pub(super) fn check(
    bug: Bug,
    failing_check: &str,
    nodes: usize,
    script: impl AsyncFn(Rc<Process>) + Copy + 'static,
) {
    check_with(bug, failing_check, |seed| calm_plan(seed, nodes), script);
}

/// Does what `check` does, on the plans that `plan` makes from seeds.
pub(super) fn check_with(
    bug: Bug,
    failing_check: &str,
    plan: impl Fn(u64) -> Plan,
    script: impl AsyncFn(Rc<Process>) + Copy + 'static,
) {
    PLANTED.set(Some(bug));
    // A script does not fix the order of all tasks, so the defect may need a few seeds to show.
    let exposed = (0..10).find_map(|seed| Some((seed, run_with(plan(seed), script)?)));
    let (seed, finding) = exposed.expect("the script exposes the defect");
    println!("{bug:?}: {}", finding.text);
    assert_eq!(finding.check, failing_check);

    PLANTED.set(None);
    assert_eq!(run_with(plan(seed), script), None);
}

/// Waits until the condition holds. Fails the run if that takes longer than the plan allows for a recovery.
pub(super) async fn until(holds: impl Fn() -> bool) {
    in_time("a step of the script", async {
        while !holds() {
            pass(MS).await;
        }
    })
    .await;
}

/// The index of the last entry that the store of a node has applied.
pub(super) fn applied(process: &Process) -> Option<u64> {
    Some(process.group()?.replica().progress().applied?.index)
}

/// A former leader applied the entries of its successor, and died before its log had dropped its own
/// uncommitted ones. It took that for damage, and never started again.
#[test]
fn f20_a_node_starts_with_a_store_that_is_ahead_of_a_conflicting_log() {
    check(Bug::ConflictingLogKept, "nodes run", 3, die_with_a_store_ahead_of_the_log);
}

/// Ends the leader at a moment at which its store has entries of the next term, and its log on disk has not.
async fn die_with_a_store_ahead_of_the_log(old_leader: Rc<Process>) {
    // The isolated leader appends writes that never commit, while the other nodes elect a successor.
    let isolation = spawn_here(cut(|from, to| from == 1 || to == 1, 4_000 * MS));
    join_all((0..8).map(|_| write_at(&old_leader))).await;

    // After the isolation the old leader applies its successor's entries. Its log hangs at the truncation.
    let before = applied(&old_leader);
    old_leader.storage.stalls_at_truncation.set(true);
    isolation.await.unwrap();
    until(|| applied(&old_leader) > before).await;

    on_node(&old_leader, async |node| node.node.group().unwrap().replica().store().sync().unwrap()).await;
    old_leader.halt();
}

/// After a crash the log of a node began behind its store, and so after its newest snapshot. As a leader it
/// could update a new member neither from the log nor from the snapshot.
#[test]
fn f20_f23_a_node_whose_log_begins_after_its_snapshot_takes_a_new_one() {
    check(Bug::SnapshotOlderThanPurge, "progress", 3, async |old_leader| {
        on_node(&old_leader, async |node| snapshot(&node.node).await.unwrap()).await;
        die_with_a_store_ahead_of_the_log(old_leader).await;
        until(|| cluster().process(1).group().is_some()).await;
        recover().await;

        // The restarted node leads again, and has to update a new member.
        on_node(&cluster().leader().unwrap(), async |node| node.membership.transfer(Some(1)).await.unwrap())
            .await;
        cluster().add_machine();
        pass(1_000 * MS).await;
    });
}

/// A founder died before its first entry was on the disk. It took its empty log for damage, and never started
/// again.
#[test]
fn f20_a_founder_starts_after_a_crash_right_behind_the_bootstrap() {
    // The script begins right after the bootstrap, and the slow disk delays the first entry.
    let report = run_script(Plan { nodes: 1, disk_latency_ns: 30 * MS, ..Plan::of(0) }, async {
        cluster().process(1).halt();
        recover().await;
    });
    assert_eq!(report.finding, None);
}

/// A new node saw itself among the members, and died before that entry was on its disk. After the restart it
/// found the members of an older snapshot, took itself for removed, and refused all calls.
#[test]
fn f23_a_node_that_lost_the_entry_of_its_joining_is_not_removed() {
    check(Bug::OlderMembersMeanRemoval, "membership", 1, async |leader| {
        on_node(&leader, async |node| snapshot(&node.node).await.unwrap()).await;
        cluster().add_machine();
        let joiner = cluster().process(2);
        until(|| applied(&joiner).is_some()).await;

        // The joiner has installed the snapshot. From here on neither its log nor its store reaches the disk.
        joiner.storage.log_latency_ns.set(u64::MAX / 2);
        joiner.storage.is_store_stalled.set(true);
        until(|| joiner.node().unwrap().node.me.is_member()).await;

        // After its restart the joiner hears from no other node for a while.
        joiner.halt();
        cut(|_, _| true, 4_000 * MS).await;
    });
}

/// A member came and went while the store of the next leader lagged behind its log. That leader looked up the
/// highest id in its store, and gave the same id again.
#[test]
fn f23_a_leader_with_a_slow_store_gives_no_id_twice() {
    check(Bug::IdFromLaggingStore, "membership", 2, async |leader| {
        let successor = cluster().process(2);
        successor.storage.is_store_stalled.set(true);

        // Node 3 joins and is removed. The stalled store of node 2 sees neither change.
        cluster().add_machine();
        let is_voter = || leader.group().unwrap().state().member(3).is_some_and(|member| member.is_voter);
        until(is_voter).await;
        on_node(&leader, async |node| {
            node.membership.ask_remove(wire::RemoveRequest { id: 3 }, Forwarding::Allowed).await.unwrap();
            node.membership.transfer(Some(2)).await.unwrap();
        })
        .await;

        // Node 2 leads, and must not give the id 3 to the next machine.
        cluster().add_machine();
        pass(1_000 * MS).await;
        successor.storage.is_store_stalled.set(false);
    });
}

/// A leader completed its own removal, which its predecessor had begun. The only remaining voter elected itself
/// without waiting, while the lease of the removed leader still lasted. Nodes of older versions still do so.
#[test]
fn f21_f23_a_leader_that_is_being_removed_holds_no_lease() {
    check(Bug::LeaseOfLeavingLeader, "no panic", 2, async |leader| {
        let successor = cluster().process(2);
        successor.storage.log_latency_ns.set(30 * MS);
        spawn_here(async move { on_node(&leader, async |node| node.node.group()?.remove(1).await).await });
        until(|| successor.group().unwrap().is_alone()).await;

        // Node 2 has the removal in its log, and is the only voter. Node 1 must refuse a lease read.
        on_node(&cluster().process(1), async |node| {
            node.node.group().unwrap().read_index(Certainty::Lease).await.unwrap_err();
        })
        .await;
        cut(|_, _| true, 1_000 * MS).await;
    });
}

/// A leader had committed its own removal, and removed another member before it stepped down. openraft does not
/// allow that.
#[test]
fn f23_a_removed_leader_changes_no_members() {
    check(Bug::RemovedLeaderChangesMembers, "no panic", 3, async |leader| {
        on_node(&leader, async |node| {
            // The leader is node 1.
            node.node.group().unwrap().remove(1).await.unwrap();
            node.node.group().unwrap().remove(3).await.unwrap_err();
        })
        .await;
    });
}

/// The acknowledgements of a follower were lost, so it got a snapshot of entries that it had. openraft then lost
/// track of the entries behind the snapshot.
#[test]
fn f22_a_follower_keeps_a_log_that_reaches_beyond_the_snapshot() {
    let finding = run(0, 3, async |leader| {
        let before = applied(&leader);
        // The leader hears no acknowledgement.
        cluster().links.borrow_mut().cut.extend([(2, 1), (3, 1), (3, 2)]);

        // The leader writes twice. Node 2 is cut off after the first entry, and node 3 after the second.
        for follower in [2, 3] {
            spawn_here(async { write_at(&cluster().process(1)).await });
            pass(20 * MS).await;
            cluster().links.borrow_mut().cut.insert((1, follower));
        }

        // The acknowledgement of node 2 commits only the first entry, and the snapshot ends there.
        cluster().links.borrow_mut().cut.remove(&(2, 1));
        until(|| applied(&leader) > before).await;
        on_node(&leader, async |node| snapshot(&node.node).await.unwrap()).await;

        // Send the leader's snapshot to node 3, from machine 2. From the leader's machine, the snapshot would
        // seldom overtake all heartbeats.
        cluster().links.borrow_mut().cut.remove(&(3, 2));
        let group = leader.group().unwrap();
        on_node(&cluster().process(2), async move |_| group.send_snapshot(3, &address_of(3)).await).await;
        assert_eq!(applied(&cluster().process(3)), applied(&leader));
        cluster().links.borrow_mut().cut.clear();
    });
    assert_eq!(finding, None);
}

/// A leader was paused with an append under way. The old answers renewed its lease, although it had a successor.
#[test]
#[ignore = "too slow for ci: cargo xtask stress planted --cluster"]
fn f21_answers_from_before_a_pause_renew_no_lease() {
    let finding = |seed| {
        let plan = Plan { nodes: 3, network_latency_ns: 5 * MS, disk_latency_ns: MS, ..Plan::of(seed) };
        let script = async {
            recover().await;
            let leader = cluster().process(1);

            // Pause the leader at a random moment of a write, for long enough that the others elect a
            // successor.
            spawn_here(async { write_at(&cluster().process(1)).await });
            pass(below(8 * MS)).await;
            leader.paused_until_ns.set(time_ns() + 3_000 * MS);
            pass(3_000 * MS).await;

            // The old leader continues, and finds the old answers. It must serve no lease read beside a
            // successor.
            for _ in 0..20 {
                let lease_read =
                    on_node(&leader, async |node| node.node.group()?.read_index(Certainty::Lease).await)
                        .await;
                let is_replaced = cluster().leader().is_some_and(|leader| leader.machine != 1);
                assert!(!(is_replaced && lease_read.unwrap().is_ok()), "a stale lease");
            }
        };
        run_script(plan, script).finding
    };
    // The moment of the pause is random, so the test runs many seeds.
    assert_eq!((0..1_000).find_map(finding), None);
}

/// A request for votes ended every lease if any leader had asked for the election, also a former one.
#[test]
fn f21_only_a_transfer_by_the_present_leader_ends_its_lease() {
    use pentad_protocol::wire::{LogId, RaftVote, VoteRequest};
    // Node 2 asks node 3 for its vote, and names the leader that has asked for the transfer. Node 1 is the
    // present leader. A request that names no leader is an ordinary election.
    for (asking_leader, is_granted) in [(Some(3), false), (Some(1), true), (None, false)] {
        let script = async move {
            recover().await;
            let header = on_node(&cluster().process(2), async |node| node.node.me.header(3)).await;
            let voter = cluster().process(3);
            let answer = on_node(&voter, async move |node| {
                let group = node.node.group().unwrap();
                let term = group.term();
                let request = VoteRequest {
                    header,
                    vote: Some(RaftVote { term: term + 1, node_id: 2, committed: false }),
                    // The candidate claims a longer log, so only the lease can stand against it.
                    last_log_id: Some(LogId { term, node_id: 1, index: 1_000 }),
                    leadership_transfer: true,
                    transfer_from: asking_leader.map(|node_id| RaftVote { term, node_id, committed: true }),
                };
                group.vote(request).await.unwrap()
            });
            assert_eq!(answer.await.unwrap().granted, is_granted);
        };
        assert_eq!(run_script(Plan { nodes: 3, ..Plan::of(1) }, script).finding, None);
    }
}

#[test]
fn f21_a_follower_gives_no_vote_while_its_leader_holds_a_lease() {
    check(Bug::LeaseWithoutVoteRefusal, "one lease", 3, async |_| {
        // Node 3 loses the leader and campaigns. Node 2 still hears the leader, and must refuse its vote.
        cut(|from, to| from != 2 && to != 2, 3_000 * MS).await;
    });
}

#[test]
fn f23_a_leader_completes_a_change_that_nobody_drives() {
    check(Bug::HalfChangeLeft, "progress", 1, async |leader| {
        // Commit a joint configuration, and omit the second step. The final recovery demands the end of the
        // change.
        on_node(&leader, async |node| node.node.group().unwrap().change_by_half().await).await;
        pass(10 * MS).await;
    });
}

#[test]
fn f21_a_new_leader_finds_the_end_of_a_short_log() {
    check(Bug::ConflictCountsAsMatch, "progress", 3, async |leader| {
        // Node 3 misses the writes. Node 2 then leads, and must find out where the log of node 3 ends.
        cluster().links.borrow_mut().cut.extend([(1, 3), (2, 3)]);
        join_all((0..30).map(|_| write_at(&leader))).await;
        on_node(&leader, async |node| node.membership.transfer(Some(2)).await.unwrap()).await;
        cluster().links.borrow_mut().cut.remove(&(2, 3));
    });
}
