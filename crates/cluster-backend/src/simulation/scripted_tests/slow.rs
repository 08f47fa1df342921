//! Scripts that bound the pause of the writes, on fast and on slow disks.

use super::{check, run};
use crate::planted::Bug;
use crate::simulation::cluster::cluster;
use crate::simulation::executor::MS;
use crate::simulation::scenario::write_at;
use crate::simulation::slow::Speed;
use crate::simulation::storage::Part;
use crate::simulation::tasks::spawn_here;
use crate::simulation::timers::pass;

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
        for (seed, nodes) in (0..).zip([3, 3, 5]) {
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

/// An append was given up after 4.8 s, and its repeat had further entries to wait for.
#[test]
fn f42_a_busy_cluster_commits_on_slow_disks_and_knows_them() {
    let finding = run(0, 3, async |leader| {
        let speed = steady(6_000);
        speed.set();
        let term = leader.group().unwrap().state().term;
        for _ in 0..30 {
            write_at(&cluster().process(1)).await;
        }
        let state = leader.group().unwrap().state();
        assert!(state.term == term && state.stalled.as_secs() <= 12, "{state:?}");
        assert!(state.members.iter().all(|member| member.has_slow_disk()), "{state:?}");
        speed.end().await;
    });
    assert_eq!(finding, None);
}
