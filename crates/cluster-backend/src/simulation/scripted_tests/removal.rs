//! Scripts for the removal of a member that a leader begins, and that the next leader drops.

use std::rc::Rc;

use super::{check, until};
use crate::identity::removed;
use crate::planted::Bug;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::MS;
use crate::simulation::faults::cut_only;
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::tasks::spawn_here;
use crate::simulation::timers::pass;

/// Returns when the log of the leader has the removal of node `id`.
async fn begin_removal(leader: &Rc<Process>, id: u32) {
    let asked = Rc::clone(leader);
    spawn_here(async move { on_node(&asked, async move |node| node.node.group()?.remove(id).await).await });
    until(|| leader.group().unwrap().state().member(id).is_none()).await;
}

/// A leader refused a voter as removed, and died before any disk had the removal. The voter refused all calls for
/// ever, while the cluster counted on it.
#[test]
fn f40_a_voter_outlives_a_removal_that_only_its_leader_had() {
    check(Bug::UncommittedRemovalReported, "membership", 3, async |leader| {
        cut_only(&[(1, 2), (2, 1)]);
        leader.storage.log_latency_ns.set(u64::MAX / 2);
        begin_removal(&leader, 3).await;
        spawn_here(async { write_at(&cluster().process(3)).await });
        pass(200 * MS).await;
        leader.halt();
        pass(5_500 * MS).await;
        cut_only(&[]);
        until(|| cluster().leader().is_some()).await;
        assert_eq!(cluster().leader().unwrap().group().unwrap().state().members.len(), 3);
    });
}

/// The voter became the next leader. The former one still had the removal in its log, and refused the very appends
/// that would have replaced it.
#[test]
fn f40_a_former_leader_follows_the_member_that_it_had_begun_to_remove() {
    check(Bug::LeavingMemberRefused, "progress", 3, async |leader| {
        cut_only(&[(1, 2), (2, 1), (1, 3), (3, 1)]);
        begin_removal(&leader, 3).await;
        pass(6_000 * MS).await;
        let next = cluster().leader().unwrap();
        on_node(&next, async |node| node.membership.transfer(Some(3)).await.unwrap()).await;
        // Delayed appends of node 2 would replace the entry too.
        cut_only(&[(1, 2), (2, 1)]);
    });
}

#[test]
fn f40_a_member_serves_again_after_a_false_report_by_an_older_node() {
    for machine in [1, 2] {
        check(Bug::FalseRemovalKept, "progress", 3, async move |_| {
            cluster().has_older_nodes.set(true);
            let node = cluster().process(machine).node().unwrap();
            node.node.me.note_refused(&removed(&node.node.me.now().to_wire()));
            node.node.check_not_removed().unwrap_err();
        });
    }
}
