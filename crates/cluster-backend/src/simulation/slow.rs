//! A period in which all disks and links are slow. Unlike the other faults, it must not stop the writes.

use std::time::Duration;

use pentad_protocol::wire::complete as wire;
use pentad_server::backend::Backend as _;

use super::client::put;
use super::cluster::{cluster, machine_at, on_node};
use super::executor::{MS, below, chance, count, fail, pick, time_ns};
use super::faults::cut_only;
use super::timers::{pass, timeout};

/// The speed of all disks and links.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Speed {
    /// The shortest and the longest sync.
    pub(super) sync_ms: [u64; 2],
    /// The time that each message takes in addition.
    pub(super) link_ms: u64,
}

impl Speed {
    pub(super) fn set(self) {
        let [shortest, longest] = self.sync_ms.map(|ms| ms * MS);
        for process in cluster().processes() {
            process.storage.log_delay_ns.set(shortest);
            process.storage.log_latency_ns.set(longest - shortest + MS);
        }
        cluster().links.borrow_mut().delay_ns = self.link_ms * MS;
    }

    /// Fails the run unless `machine` acknowledges a put within ten syncs, or within the 3 s of a fast failover.
    pub(super) async fn demand_write(self, machine: usize) {
        let [_, sync_ms] = self.sync_ms;
        let limit_ms = (10 * sync_ms).max(3_000 + 7 * sync_ms) + 20 * self.link_ms;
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

    /// Writes through another node, at this speed and after the loss of the leader.
    pub(super) async fn demand_failover(self) {
        let Some(state) = cluster().leader().and_then(|leader| leader.group()).map(|group| group.state())
        else {
            return;
        };
        let machines = Vec::from_iter(state.members.iter().map(|member| machine_at(&member.info.address)));
        self.set();
        self.demand_write(pick(&machines)).await;
        pass(below(400 * MS)).await;
        if let Some(leader) = cluster().leader().map(|leader| leader.machine)
            && machines.len() > 2
        {
            let others = Vec::from_iter(machines.into_iter().filter(|machine| *machine != leader));
            cut_only(&Vec::from_iter(others.iter().flat_map(|other| [(leader, *other), (*other, leader)])));
            self.demand_write(pick(&others)).await;
            cut_only(&[]);
        }
        self.end().await;
    }

    /// Makes everything fast again, and waits for the last slow syncs.
    pub(super) async fn end(self) {
        Self::default().set();
        pass(self.sync_ms[1] * MS).await;
    }
}

/// Slows a recovered cluster down.
pub(super) async fn random_period() {
    count("slow periods");
    let longest = pick(&[1_000, 2_000, 6_000]);
    let shortest = if chance(500) { longest } else { longest / 6 };
    Speed { sync_ms: [shortest, longest], link_ms: pick(&[0, 50, 150]) }.demand_failover().await;
}
