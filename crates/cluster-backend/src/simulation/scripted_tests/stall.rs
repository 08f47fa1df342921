//! Scripts for a disk that hangs, and for calls that wait for a former leader.

use std::rc::Rc;
use std::time::Duration;

use pentad_engine::SizeBound;
use pentad_protocol::wire::complete as wire;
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

/// Demands that a node acknowledges one put within this time, as a client without retries would.
async fn write_within(machine: usize, seconds: u64) {
    let write = wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() };
    let limit = Duration::from_secs(seconds);
    let written =
        on_node(&cluster().process(machine), async move |node| node.write(write.into(), limit).await).await;
    written.unwrap().unwrap();
}

async fn transfer(leader: &Rc<Process>, to: Option<u32>) -> crate::Result<u32> {
    let answer = on_node(leader, async move |node| node.membership.transfer(to).await).await;
    Ok(answer.unwrap()?.id)
}

#[test]
fn f40_a_leader_whose_disk_hangs_hands_over_and_all_nodes_write() {
    for (parts, asked) in HANGS.into_iter().zip([3, 2, 1]) {
        check(Bug::StalledLeaderStays, "no panic", 3, async move |leader| {
            let sequence = || cluster().process(2).node().unwrap().sequence();
            let before = sequence();
            leader.storage.hang(parts);
            write_within(asked, 5).await;
            pass(4_500 * MS).await;
            assert_eq!(sequence(), before + 1, "a repeated write is applied once");
            assert!(!leader.group().unwrap().is_leader());
            for machine in 1..=3 {
                write_within(machine, 1).await;
                let state = writability_at(machine).await;
                let is_named = state.warning.starts_with("node 1 at simulated.invalid:1 is stalled");
                assert!(state.is_writable && is_named, "{state:?}");
            }
            leader.storage.hang(&[]);
            pass(2_000 * MS).await;
            assert_eq!(transfer(&cluster().leader().unwrap(), Some(1)).await.unwrap(), 1);
        });
    }
}

/// Regression: under a size bound all puts waited for a measurement of the store. None reached the log, so the leader
/// took itself for idle.
#[test]
fn f40_a_leader_hands_over_if_its_disk_hangs_during_a_measurement() {
    check(Bug::MeasurementHidesStall, "no panic", 3, async |leader| {
        pass(2_000 * MS).await;
        leader.storage.hang(&[Part::Log, Part::Store]);
        let gave_up = on_node(&leader, async |node| {
            let write =
                wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() };
            let group = node.node.group().unwrap();
            let size = SizeAdmission::default();
            let admission = size.admit(&group, SizeBound::evicting(1 << 20), &write);
            env::timeout(Duration::from_millis(100), admission).await.is_err()
        });
        assert!(gave_up.await.unwrap());
        pass(5_000 * MS).await;
        assert!(!leader.group().unwrap().is_leader());
        write_within(2, 1).await;
        leader.storage.hang(&[]);
    });
}

#[test]
fn f40_a_stalled_node_does_not_become_the_leader() {
    check(Bug::StalledNodeCampaigns, "no panic", 3, async |leader| {
        let stalled = cluster().process(2);
        stalled.storage.hang(&[Part::Store]);
        assert!(write_at(&leader).await);
        pass(4_000 * MS).await;
        let refusal = transfer(&leader, Some(2)).await.unwrap_err().to_string();
        assert!(refusal.contains("node 2 lags behind"), "{refusal}");
        // An older leader asks all the same.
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
        write_within(2, 3).await;
        pass(3_000 * MS).await;
    });
}

#[test]
fn f40_a_follower_whose_disk_hangs_sends_its_watches_elsewhere() {
    let finding = run(0, 3, async |leader| {
        let follower = cluster().process(2);
        let serves = async || on_node(&follower, async |node| node.check_member()).await.unwrap();
        follower.storage.hang(&[Part::Log, Part::Store]);
        assert!(write_at(&leader).await);
        pass(11_000 * MS).await;
        assert!(serves().await.unwrap_err().message.contains("is stalled"));
        follower.storage.hang(&[]);
        pass(1_000 * MS).await;
        serves().await.unwrap();
    });
    assert_eq!(finding, None);
}
