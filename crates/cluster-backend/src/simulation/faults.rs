//! Injects faults, and does what an operator may do at the worst moment. Faults overlap, and end by
//! themselves.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use pentad_engine::env::sim::{self, Op};
use pentad_protocol::wire;
use pentad_server::backend::Backend as _;

use super::cluster::{MACHINES_MAX, cluster, on_node};
use super::executor::{MS, below, chance, count, pick, time_ns};
use super::network::{Links, NarrowLink};
use super::process::Process;
use super::storage::{HANGS, TOTAL_BYTES};
use super::timers::{pass, timeout};
use crate::maintenance::snapshots::snapshot;
use crate::membership::Forwarding;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A node dies, at once or between two operations of its disk.
    Crash,
    /// All nodes die.
    Blackout,
    /// A node shuts down in order and starts again.
    Restart,
    /// A node is cut off from all others, in one direction or both.
    Isolation,
    /// Random links are cut.
    Partition,
    Loss,
    Delay,
    Duplication,
    /// The link into a node carries only a few kilobytes per second.
    NarrowLink,
    SlowLog,
    SlowStore,
    /// The log, the store or both finish nothing, often for longer than a leader may stall.
    HungDisk,
    FullDisk,
    /// One write or sync fails.
    DiskError,
    /// A process stands still while its clocks run.
    Pause,
    /// A machine stands still with the clock of its timers.
    Suspension,
    /// A wall clock is set, up to five hours ahead or behind.
    ClockJump,
    Snapshot,
    Transfer,
    Join,
    Removal,
}

impl Fault {
    pub(super) const ALL: [Self; 21] = [
        Self::Crash,
        Self::Blackout,
        Self::Restart,
        Self::Isolation,
        Self::Partition,
        Self::Loss,
        Self::Delay,
        Self::Duplication,
        Self::NarrowLink,
        Self::SlowLog,
        Self::SlowStore,
        Self::HungDisk,
        Self::FullDisk,
        Self::DiskError,
        Self::Pause,
        Self::Suspension,
        Self::ClockJump,
        Self::Snapshot,
        Self::Transfer,
        Self::Join,
        Self::Removal,
    ];

    /// Strikes the leader or any node. Returns when the fault is over.
    pub(super) async fn strike(self) {
        let cluster = cluster();
        let victim = match cluster.leader() {
            Some(leader) if chance(400) => leader,
            _ => cluster.any(),
        };
        if !victim.is_alive() {
            return;
        }
        let machine = victim.machine;
        let storage = &victim.storage;
        let lasts_ns = below(4_000 * MS);
        tracing::info!(machine, ms = lasts_ns / MS, "fault: {self:?}");
        count("faults");
        match self {
            Self::Crash => {
                storage.turn_off_after(below(pick(&[1, 8, 60])));
                pass(lasts_ns / 4).await;
                victim.halt();
            }
            Self::Blackout => {
                for process in &cluster.processes() {
                    process.halt();
                }
            }
            Self::Restart => {
                let stopped = on_node(&victim, async |node| node.stop(Duration::from_secs(1)).await);
                drop(timeout(Duration::from_secs(3), stopped).await);
                victim.halt();
            }
            Self::Isolation => {
                let (mute, deaf) = pick(&[(true, true), (true, true), (true, false), (false, true)]);
                cut(|from, to| (mute && from == machine) || (deaf && to == machine), lasts_ns).await;
            }
            Self::Partition if chance(500) => cut(|_, _| chance(300), lasts_ns).await,
            Self::Partition => {
                let sides = below(u64::MAX);
                cut(|from, to| (sides >> from) & 1 != (sides >> to) & 1, lasts_ns).await;
            }
            Self::Loss => degrade(|links| &mut links.lost_per_mille, lasts_ns).await,
            Self::Delay => degrade(|links| &mut links.late_per_mille, lasts_ns).await,
            Self::Duplication => degrade(|links| &mut links.duplicated_per_mille, lasts_ns).await,
            Self::NarrowLink => {
                let link = NarrowLink { bytes_per_ms: pick(&[2, 20]), carried_bytes: 0 };
                cluster.links.borrow_mut().narrow.insert(machine, link);
                pass(2 * lasts_ns).await;
                cluster.links.borrow_mut().narrow.remove(&machine);
            }
            Self::SlowLog => slow_down(&storage.log_latency_ns, lasts_ns).await,
            Self::SlowStore => slow_down(&storage.store_latency_ns, lasts_ns).await,
            Self::HungDisk => {
                storage.hang(pick(&HANGS));
                pass(2_500 * MS + lasts_ns).await;
                storage.hang(&[]);
            }
            Self::FullDisk => {
                // A node that has not started yet may refuse to, so the disk fills only under a member.
                if victim.node().is_some_and(|node| node.node.me.is_member()) && victim.group().is_some() {
                    storage.leave_free(pick(&[0, 1 << 20]));
                }
                pass(lasts_ns).await;
                storage.leave_free(TOTAL_BYTES);
            }
            Self::DiskError => {
                storage.is_faulty.set(true);
                storage.disk.inject(sim::Fault::error(
                    pick(&[Op::Sync, Op::Write]),
                    1 + below(8),
                    io::ErrorKind::Other,
                ));
                pass(lasts_ns).await;
                storage.disk.take_faults();
            }
            Self::Pause | Self::Suspension if victim.paused_until_ns.get() > time_ns() => {}
            Self::Pause | Self::Suspension => {
                victim.paused_until_ns.set(time_ns() + lasts_ns);
                if self == Self::Suspension {
                    victim.clock.suspended_ns.update(|before| before + lasts_ns);
                }
                pass(lasts_ns).await;
            }
            Self::ClockJump => {
                let error_ns = below(pick(&[5_000, 18_000_000]) * MS).cast_signed();
                victim.clock.wall_error_ns.set(pick(&[error_ns, -error_ns]));
            }
            Self::Join if cluster.processes().len() == MACHINES_MAX => {}
            Self::Join => cluster.add_machine(),
            Self::Snapshot | Self::Transfer | Self::Removal => self.operate(&victim).await,
        }
    }

    /// Gives a command of an operator, which the cluster may refuse.
    async fn operate(self, asked: &Rc<Process>) {
        let command = on_node(asked, async move |node| {
            let members = node.node.group()?.state().members;
            let Some(newest) = members.last() else { return Ok(()) };
            let id = if chance(300) { newest.info.id } else { pick(&members).info.id };
            match self {
                Self::Transfer => {
                    let request = wire::TransferLeadershipRequest { to: chance(500).then_some(id) };
                    node.membership.ask_transfer(request, Forwarding::Allowed).await.map(drop)
                }
                Self::Removal => {
                    let request = wire::RemoveRequest { id };
                    node.membership.ask_remove(request, Forwarding::Allowed).await.map(drop)
                }
                _ => snapshot(&node.node).await.map(drop),
            }
        });
        let answer = timeout(Duration::from_secs(5), command).await;
        tracing::info!(?answer, "the end of {self:?}");
    }
}

/// Cuts the links from one machine to another that `is_cut` selects.
pub(super) async fn cut(is_cut: impl Fn(usize, usize) -> bool, lasts_ns: u64) {
    let all = (1..=MACHINES_MAX).flat_map(|from| (1..=MACHINES_MAX).map(move |to| (from, to)));
    let links: Vec<_> = all.filter(|&(from, to)| is_cut(from, to)).collect();
    cluster().links.borrow_mut().cut.extend(&links);
    pass(lasts_ns).await;
    cluster().links.borrow_mut().cut.retain(|link| !links.contains(link));
}

async fn degrade(per_mille: fn(&mut Links) -> &mut u64, lasts_ns: u64) {
    *per_mille(&mut cluster().links.borrow_mut()) = pick(&[30, 100, 300]);
    pass(lasts_ns).await;
    *per_mille(&mut cluster().links.borrow_mut()) = 0;
}

async fn slow_down(latency_ns: &Cell<u64>, lasts_ns: u64) {
    latency_ns.set(pick(&[200, 2_000]) * MS);
    pass(lasts_ns).await;
    latency_ns.set(cluster().plan.disk_latency_ns);
}

/// Cuts exactly these links.
pub(super) fn cut_only(links: &[(usize, usize)]) {
    cluster().links.borrow_mut().cut = links.iter().copied().collect();
}
