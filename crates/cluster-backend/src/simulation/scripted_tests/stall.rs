//! Scripts for a disk that hangs, and for calls that wait for a former leader.
//!
//! A node counts as stalled after three seconds. A stalled leader hands over to another node, and a stalled
//! follower does not campaign.
//!
//! Each script runs on three simulated nodes, whose leader is machine 1. `storage.hang(parts)` lets the log,
//! the store or both hang, and an empty list ends that. `check` demands that a script fails with the named
//! bug planted in the nodes, and passes without it. `run` returns the check that has failed, if any.

use std::rc::Rc;
use std::time::Duration;

use pentad_engine::SizeBound;
use pentad_protocol::wire;
use pentad_server::backend::Backend as _;

use super::lagging::writability_at;
use super::{check, run, until};
use crate::env;
use crate::planted::Bug;
use crate::requests::SizeAdmission;
use crate::simulation::client::put;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::{MS, time_ns};
use crate::simulation::faults::cut_only;
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::storage::{HANGS, Part};
use crate::simulation::timers::pass;

/// A put of the key `probe`.
fn probe_write() -> wire::Write {
    wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() }
}

/// Demands that a node acknowledges one put within `limit`, as a client without retries would.
async fn write_within(machine: usize, limit: Duration) {
    let write = probe_write();
    let written =
        on_node(&cluster().process(machine), async move |node| node.write(write.into(), limit).await).await;
    written.unwrap().unwrap();
}

/// Asks `leader` to hand over to the node `to`, or to a node of its choice. Returns the id of the new leader.
async fn transfer(leader: &Rc<Process>, to: Option<u32>) -> crate::Result<u32> {
    let answer = on_node(leader, async move |node| node.membership.transfer(to).await).await;
    Ok(answer.unwrap()?.id)
}

#[test]
fn f40_a_leader_whose_disk_hangs_hands_over_and_all_nodes_write() {
    // The log hangs, then the store, then both. Each time the write goes through another machine.
    for (parts, writing_machine) in HANGS.into_iter().zip([3, 2, 1]) {
        check(Bug::StalledLeaderStays, "no panic", 3, async move |leader| {
            let sequence = || cluster().process(2).node().unwrap().sequence();
            let before = sequence();
            leader.storage.hang(parts);
            write_within(writing_machine, Duration::from_secs(5)).await;
            pass(4_500 * MS).await;
            assert_eq!(sequence(), before + 1, "a repeated write is applied once");
            assert!(!leader.group().unwrap().is_leader());

            // All nodes accept writes, and warn of node 1.
            for machine in 1..=3 {
                write_within(machine, Duration::from_secs(1)).await;
                let state = writability_at(machine).await;
                let is_named = state.warning.starts_with("node 1 at simulated.invalid:1 is stalled");
                assert!(state.is_writable && is_named, "{state:?}");
            }

            // With a working disk, node 1 can lead again.
            leader.storage.hang(&[]);
            pass(2_000 * MS).await;
            assert_eq!(transfer(&cluster().leader().unwrap(), Some(1)).await.unwrap(), 1);
        });
    }
}

/// Under a size bound, all puts waited for a measurement of the store. No put reached the log, so the leader
/// took itself for idle.
#[test]
fn f40_a_leader_hands_over_if_its_disk_hangs_during_a_measurement() {
    check(Bug::MeasurementHidesStall, "no panic", 3, async |leader| {
        pass(2_000 * MS).await;
        leader.storage.hang(&[Part::Log, Part::Store]);

        // One write asks for space under a bound of 1 MiB. It waits for the measurement, and gives up.
        let gave_up = on_node(&leader, async |node| {
            let write = probe_write();
            let group = node.node.group().unwrap();
            let size = SizeAdmission::default();
            let admission = size.admit(&group, SizeBound::evicting(1 << 20), &write);
            env::timeout(Duration::from_millis(100), admission).await.is_err()
        });
        assert!(gave_up.await.unwrap());

        pass(5_000 * MS).await;
        assert!(!leader.group().unwrap().is_leader());
        write_within(2, Duration::from_secs(1)).await;
        leader.storage.hang(&[]);
    });
}

#[test]
fn f40_a_stalled_node_does_not_become_the_leader() {
    check(Bug::StalledNodeCampaigns, "no panic", 3, async |leader| {
        let stalled = cluster().process(2);
        stalled.storage.hang(&[Part::Store]);
        // The write gives the store of node 2 work that it cannot finish.
        assert!(write_at(&leader).await);
        pass(4_000 * MS).await;

        let refusal = transfer(&leader, Some(2)).await.unwrap_err().to_string();
        assert!(refusal.contains("node 2 lags behind"), "{refusal}");

        // A leader of an older version would ask node 2 all the same. Even so, node 3 succeeds the leader.
        on_node(&leader, async |node| node.node.group().unwrap().request_takeover(2).await.unwrap()).await;
        pass(50 * MS).await;
        cut_only(&[(1, 2), (2, 1), (1, 3), (3, 1)]);
        until(|| cluster().leader().is_some_and(|leader| leader.machine != 1)).await;
        assert_eq!(cluster().leader().unwrap().machine, 3);
        cut_only(&[]);
        stalled.storage.hang(&[]);
    });
}

#[test]
fn f40_a_transfer_away_from_a_hung_disk_reports_its_success() {
    check(Bug::LeaderKnownAfterSync, "no panic", 3, async |leader| {
        leader.storage.hang(&[Part::Log, Part::Store]);
        assert_eq!(transfer(&leader, None).await.unwrap() as usize, cluster().leader().unwrap().machine);
        leader.storage.hang(&[]);
    });
}

#[test]
fn f40_a_write_of_a_follower_leaves_a_paused_leader_for_its_successor() {
    check(Bug::WaitsForFormerLeader, "no panic", 3, async |leader| {
        leader.paused_until_ns.set(time_ns() + 5_000 * MS);
        // The write must succeed before the pause ends.
        write_within(2, Duration::from_secs(3)).await;
        pass(3_000 * MS).await;
    });
}

#[test]
fn f40_a_follower_whose_disk_hangs_sends_its_watches_elsewhere() {
    let finding = run(0, 3, async |leader| {
        let follower = cluster().process(2);
        let check_member = async || on_node(&follower, async |node| node.check_member()).await.unwrap();

        // After a stall of ten seconds, the follower tells its clients to go elsewhere.
        follower.storage.hang(&[Part::Log, Part::Store]);
        assert!(write_at(&leader).await);
        pass(11_000 * MS).await;
        assert!(check_member().await.unwrap_err().message.contains("is stalled"));

        follower.storage.hang(&[]);
        pass(1_000 * MS).await;
        check_member().await.unwrap();
    });
    assert_eq!(finding, None);
}
