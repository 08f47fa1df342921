//! Scripts that bound the pause of the writes, on fast and on slow disks.
//!
//! Each script runs on a simulated cluster whose leader is machine 1. A `Speed` slows down all disks and
//! links. Its `demand_write(machine)` fails the run unless that machine acknowledges a put within about ten
//! syncs, and its `demand_failover` demands the same after it has cut off the leader.
//!
//! `run(seed, nodes, script)` returns the check that has failed, if any. `check` demands that a script fails
//! with the named bug planted in the nodes, and passes without it.

use std::time::Duration;

use pentad_protocol::wire::RemoveRequest;
use pentad_server::backend::Backend as _;

use super::{check, run, until};
use crate::membership::Forwarding;
use crate::planted::Bug;
use crate::simulation::cluster::{cluster, on_node};
use crate::simulation::executor::MS;
use crate::simulation::faults::cut_only;
use crate::simulation::process::Process;
use crate::simulation::scenario::write_at;
use crate::simulation::slow::Speed;
use crate::simulation::storage::Part;
use crate::simulation::tasks::spawn_here;
use crate::simulation::timers::pass;

/// The runs for each speed: a seed, and the number of nodes.
const SEEDS_AND_NODES: [(u64, usize); 3] = [(0, 3), (1, 3), (2, 5)];

/// The Raft term of a node. Each election raises it by one.
fn term_of(process: &Process) -> u64 {
    process.group().unwrap().state().term
}

/// Every sync takes this long, and the links are fast.
fn steady(sync_ms: u64) -> Speed {
    Speed { sync_ms: [sync_ms; 2], link_ms: 0 }
}

#[test]
fn f21_writes_go_on_within_three_seconds_after_the_loss_of_the_leader() {
    for seed in 0..20 {
        assert_eq!(run(seed, 3, async |_| Speed::default().demand_failover().await), None, "seed {seed}");
    }
}

/// Each election ended before its votes were on the disks, so the cluster stayed without a leader.
#[test]
fn f42_slow_disks_and_links_elect_a_leader_within_ten_syncs() {
    check(Bug::ElectionIgnoresDisk, "progress", 3, async |_| steady(1_500).demand_failover().await);

    let uneven = Speed { sync_ms: [1_000, 6_000], link_ms: 150 };
    for speed in [steady(300), steady(1_000), steady(6_000), uneven] {
        for (seed, nodes) in SEEDS_AND_NODES {
            assert_eq!(run(seed, nodes, async move |_| speed.demand_failover().await), None, "seed {seed}");
        }
    }
}

#[test]
fn f42_a_leader_stays_through_one_long_sync_and_leaves_a_hung_disk() {
    check(Bug::HandsOverToSlowDisk, "no panic", 3, async |leader| {
        let speed = steady(1_000);
        speed.set();
        speed.demand_write(2).await;

        // All syncs take a second. The leader stays if its log hangs for six of them, and hands over at
        // thirteen.
        for (hang_ms, stays) in [(6_000, true), (13_000, false)] {
            leader.storage.hang(&[Part::Log]);
            spawn_here(speed.demand_write(2));
            pass(hang_ms * MS).await;
            leader.storage.hang(&[]);
            speed.demand_write(2).await;
            assert_eq!(leader.group().unwrap().is_leader(), stays);
            pass(2_000 * MS).await;
        }
        speed.end().await;
    });
}

/// The leader gave up an append after 4.8 s, before the slow disk had finished. The repeated append then had
/// further entries to wait for.
#[test]
fn f42_a_busy_cluster_commits_on_slow_disks_and_knows_them() {
    let finding = run(0, 3, async |leader| {
        let speed = steady(6_000);
        speed.set();
        let term = term_of(&leader);
        for _ in 0..30 {
            write_at(&cluster().process(1)).await;
        }

        // There was no election, and the leader has not stood still for more than two syncs.
        let state = leader.group().unwrap().state();
        assert!(state.term == term && state.stalled.as_secs() <= 12, "{state:?}");
        assert!(state.members.iter().all(|member| member.has_slow_disk()), "{state:?}");
        speed.end().await;
    });
    assert_eq!(finding, None);
}

/// Transfers the leadership up and down the ids, beside a write, and demands one election for each transfer.
async fn transfer_on_slow_disks(sync_ms: u64) {
    let speed = steady(sync_ms);
    speed.set();
    for target in [3, 1, 2, 1] {
        let leader = cluster().leader().unwrap();
        let term = term_of(&leader);
        speed.demand_write(leader.machine).await;

        // The transfer begins while a write is under way.
        let writing = spawn_here(speed.demand_write(2));
        pass(50 * MS).await;
        let answer = on_node(&leader, async move |node| node.membership.transfer(Some(target)).await).await;
        assert_eq!(answer.unwrap().unwrap().id, target);
        writing.await.unwrap();
        speed.demand_write(2).await;
        assert_eq!(term_of(&cluster().leader().unwrap()), term + 1);
    }
    speed.end().await;
}

/// The other voters campaigned while the target saved its vote, and the highest id won again and again.
#[test]
fn f42_a_handover_takes_one_election_in_any_direction() {
    check(Bug::HandoverIgnoresDisk, "no panic", 3, async |_| transfer_on_slow_disks(1_500).await);

    for sync_ms in [0, 300, 900, 1_500, 2_500] {
        for (seed, nodes) in SEEDS_AND_NODES {
            let finding = run(seed, nodes, async move |_| transfer_on_slow_disks(sync_ms).await);
            assert_eq!(finding, None, "seed {seed}, {sync_ms} ms");
        }
    }
}

/// The removal failed after six elections, or before the new leader had committed its first entry.
#[test]
fn f42_a_leader_is_removed_on_slow_disks() {
    for sync_ms in [900, 1_500, 4_000] {
        let finding = run(0, 3, async move |first| {
            // Node 3 leads, so that its successor has a lower id.
            on_node(&first, async |node| node.membership.transfer(Some(3)).await.unwrap()).await;
            let speed = steady(sync_ms);
            speed.set();
            speed.demand_write(3).await;
            let term = term_of(&first);

            let request = RemoveRequest { id: 3 };
            let removal = on_node(&first, async move |node| {
                node.membership.ask_remove(request, Forwarding::Allowed).await
            });
            assert_eq!(removal.await.unwrap().unwrap().members.len(), 2);
            assert_eq!(term_of(&first), term + 1);
            speed.end().await;
        });
        assert_eq!(finding, None, "{sync_ms} ms");
    }
}

#[test]
fn f42_a_stopping_leader_hands_over_in_one_election() {
    check(Bug::HandoverIgnoresDisk, "no panic", 3, async |first| {
        // Node 3 leads, so that its successor has a lower id.
        on_node(&first, async |node| node.membership.transfer(Some(3)).await.unwrap()).await;
        let speed = steady(1_500);
        speed.set();
        speed.demand_write(3).await;
        let term = term_of(&first);

        let leader = cluster().process(3);
        on_node(&leader, async |node| node.stop(Duration::from_secs(10)).await).await;
        leader.halt();
        speed.demand_write(1).await;
        assert_eq!(term_of(&first), term + 1);
        speed.end().await;
    });
}

/// A leader that was cut off took itself for the target of the transfer, and reported success.
#[test]
fn f21_a_transfer_to_a_deposed_leader_fails() {
    let finding = run(0, 3, async |old_leader| {
        cut_only(&[(1, 2), (2, 1), (1, 3), (3, 1)]);
        until(|| cluster().leader().is_some_and(|leader| leader.machine != 1)).await;

        // The old leader does not know of its successor, and is asked to transfer to itself.
        let answer = on_node(&old_leader, async |node| node.membership.transfer(Some(1)).await).await;
        assert!(answer.unwrap().is_err());
        cut_only(&[]);
    });
    assert_eq!(finding, None);
}
