//! A period in which all disks and links are slow. Unlike the other faults, it must not stop the writes.
//!
//! A caller slows the simulated cluster down with `Speed::set`, checks the progress with `demand_write`, and
//! finishes with `end`. `demand_failover` does all three, and also cuts off the leader in between. Scripts
//! choose their own speeds, and a few random runs call `random_period`.

use std::time::Duration;

use pentad_protocol::wire;
use pentad_server::backend::Backend as _;

use super::client::put;
use super::cluster::{cluster, machine_at, on_node};
use super::executor::{MS, below, chance, count, fail, pick, time_ns};
use super::faults::cut_only;
use super::timers::{pass, timeout};

/// The speed of all disks and links. The default is fast.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Speed {
    /// The shortest and the longest time for a sync of a Raft log.
    pub(super) sync_ms: [u64; 2],
    /// The time that each message takes in addition.
    pub(super) link_ms: u64,
}

impl Speed {
    /// Gives this speed to all running processes and all links.
    pub(super) fn set(self) {
        let [shortest, longest] = self.sync_ms.map(|ms| ms * MS);
        // A sync takes the fixed delay, and a random time below the latency.
        for process in cluster().processes() {
            process.storage.log_delay_ns.set(shortest);
            process.storage.log_latency_ns.set(longest - shortest + MS);
        }
        cluster().links.borrow_mut().delay_ns = self.link_ms * MS;
    }

    /// Repeats a put on `machine`, and fails the run unless the node acknowledges one in time.
    pub(super) async fn demand_write(self, machine: usize) {
        // The limit is ten syncs, or seven syncs and the 3 s of a fast failover if that is longer. Slow links
        // add the time of twenty messages.
        let [_, longest_sync_ms] = self.sync_ms;
        let limit_ms = (10 * longest_sync_ms).max(3_000 + 7 * longest_sync_ms) + 20 * self.link_ms;
        let limit = Duration::from_millis(limit_ms);

        let attempt = async || {
            let write =
                wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() };
            on_node(&cluster().process(machine), async move |node| node.write(write.into(), limit).await)
                .await
        };
        let written = async {
            while !matches!(attempt().await, Some(Ok(_))) {
                pass(20 * MS).await;
            }
        };
        if timeout(limit, written).await.is_err() {
            fail("progress", format!("no write within {limit:?} at {self:?}, until {} ms", time_ns() / MS));
        }
    }

    /// Demands a write at this speed. Then cuts off the leader, and demands a write through another member.
    /// Does nothing if the cluster has no leader.
    pub(super) async fn demand_failover(self) {
        let Some(state) = cluster().leader().and_then(|leader| leader.group()).map(|group| group.state())
        else {
            return;
        };
        let machines = Vec::from_iter(state.members.iter().map(|member| machine_at(&member.info.address)));
        self.set();
        self.demand_write(pick(&machines)).await;
        pass(below(400 * MS)).await;

        // Only three or more members have a majority without their leader.
        if let Some(leader) = cluster().leader().map(|leader| leader.machine)
            && machines.len() > 2
        {
            let followers = Vec::from_iter(machines.into_iter().filter(|machine| *machine != leader));
            let leader_links =
                followers.iter().flat_map(|&follower| [(leader, follower), (follower, leader)]);
            cut_only(&Vec::from_iter(leader_links));
            self.demand_write(pick(&followers)).await;
            cut_only(&[]);
        }
        self.end().await;
    }

    /// Makes everything fast again, and waits for the last slow syncs.
    pub(super) async fn end(self) {
        Self::default().set();
        let [_, longest_sync_ms] = self.sync_ms;
        pass(longest_sync_ms * MS).await;
    }
}

/// Demands a failover at a random slow speed. The cluster must have recovered from all other faults.
pub(super) async fn random_period() {
    count("slow periods");
    let longest = pick(&[1_000, 2_000, 6_000]);
    let shortest = if chance(500) { longest } else { longest / 6 };
    Speed { sync_ms: [shortest, longest], link_ms: pick(&[0, 50, 150]) }.demand_failover().await;
}
