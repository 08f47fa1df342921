//! The faults of the simulation, including the commands that an operator may give at the worst moment.
//!
//! A random run starts `Fault::strike` as a task of its own for each fault, so faults overlap. `strike` picks
//! a victim and a duration, injects the fault, waits, and takes a temporary fault back. A supervisor restarts
//! the nodes that a fault has ended. Scripts cut links directly, with `cut` and `cut_only`.
//!
//! Overlapping faults do not add up: the first fault that ends takes back a setting or a cut link that both
//! share. The victim is a process, so a restart ends a pause and a slow or hung disk early, while the faults
//! of links and clocks stay with the machine.
//!
//! All random draws come from the seed. `below(n)` is a number below `n`, and `chance` counts in thousandths.
//! `pass` waits in simulated time.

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
use super::storage::{HANGS, Storage, TOTAL_BYTES};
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
    /// The network loses some messages.
    Loss,
    /// Some messages take up to a second.
    Delay,
    /// Some messages of Raft arrive a second time.
    Duplication,
    /// The link into a node carries only a few kilobytes per second.
    NarrowLink,
    /// The writes of a node's Raft log are slow.
    SlowLog,
    /// The jobs of a node's store are slow.
    SlowStore,
    /// The log, the store or both finish nothing, often for longer than a leader may stall.
    HungDisk,
    /// A disk has little or no free space.
    FullDisk,
    /// One write or sync fails.
    DiskError,
    /// A process stands still while its clocks run.
    Pause,
    /// A machine stands still with the clock of its timers.
    Suspension,
    /// A wall clock is set, up to five hours ahead or behind.
    ClockJump,
    /// An operator asks for a snapshot.
    Snapshot,
    /// An operator moves the leadership.
    Transfer,
    /// A new machine joins the cluster.
    Join,
    /// An operator removes a member.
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
        let duration_ns = below(4_000 * MS);
        tracing::info!(machine, ms = duration_ns / MS, "fault: {self:?}");
        count("faults");

        match self {
            Self::Crash => {
                // The process dies within its next operations on the disk, and at the latest after the wait.
                storage.turn_off_after(below(pick(&[1, 8, 60])));
                pass(duration_ns / 4).await;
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
            Self::Isolation => isolate(machine, duration_ns).await,
            Self::Partition => partition(duration_ns).await,
            Self::Loss => degrade(|links| &mut links.lost_per_mille, duration_ns).await,
            Self::Delay => degrade(|links| &mut links.late_per_mille, duration_ns).await,
            Self::Duplication => degrade(|links| &mut links.duplicated_per_mille, duration_ns).await,
            Self::NarrowLink => narrow_link_into(machine, 2 * duration_ns).await,
            Self::SlowLog => slow_down(&storage.log_latency_ns, duration_ns).await,
            Self::SlowStore => slow_down(&storage.store_latency_ns, duration_ns).await,
            Self::HungDisk => {
                storage.hang(pick(&HANGS));
                pass(2_500 * MS + duration_ns).await;
                storage.hang(&[]);
            }
            Self::FullDisk => fill_disk(&victim, duration_ns).await,
            Self::DiskError => inject_disk_error(storage, duration_ns).await,
            // The victim stands still already.
            Self::Pause | Self::Suspension if victim.paused_until_ns.get() > time_ns() => {}
            Self::Pause | Self::Suspension => {
                victim.paused_until_ns.set(time_ns() + duration_ns);
                // The clock of the timers loses the whole duration now. No task of the victim runs before the
                // pause ends, so none sees that clock go back.
                if self == Self::Suspension {
                    victim.clock.suspended_ns.update(|before| before + duration_ns);
                }
                pass(duration_ns).await;
            }
            Self::ClockJump => {
                // The error is below five seconds or below five hours.
                let error_ns = below(pick(&[5_000, 18_000_000]) * MS).cast_signed();
                victim.clock.wall_error_ns.set(pick(&[error_ns, -error_ns]));
            }
            Self::Join if cluster.processes().len() == MACHINES_MAX => {}
            Self::Join => cluster.add_machine(),
            Self::Snapshot | Self::Transfer | Self::Removal => self.operate(&victim).await,
        }
    }

    /// Gives the command of an operator to the node of `process`. The cluster may refuse the command.
    async fn operate(self, process: &Rc<Process>) {
        let command = on_node(process, async move |node| {
            let members = node.node.group()?.state().members;
            let Some(newest) = members.last() else { return Ok(()) };
            // A transfer or a removal concerns this member.
            let id = if chance(300) { newest.info.id } else { pick(&members).info.id };
            match self {
                Self::Transfer => {
                    // Without a target, the leader chooses its successor.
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

/// Cuts the links of one machine: all of them in half of the cases, and else those of one direction.
async fn isolate(machine: usize, duration_ns: u64) {
    #[derive(Clone, Copy)]
    enum Direction {
        Both,
        Outgoing,
        Incoming,
    }

    let direction = pick(&[Direction::Both, Direction::Both, Direction::Outgoing, Direction::Incoming]);
    let is_cut = |from: usize, to: usize| match direction {
        Direction::Both => from == machine || to == machine,
        Direction::Outgoing => from == machine,
        Direction::Incoming => to == machine,
    };
    cut(is_cut, duration_ns).await;
}

/// Cuts random single links, or splits the machines into two sides that cannot reach each other.
async fn partition(duration_ns: u64) {
    if chance(500) {
        cut(|_, _| chance(300), duration_ns).await;
    } else {
        // Bit `n` of this number is the side of machine `n`.
        let sides = below(u64::MAX);
        let side_of = |machine: usize| (sides >> machine) & 1;
        cut(|from, to| side_of(from) != side_of(to), duration_ns).await;
    }
}

/// Limits the speed at which a machine receives data.
async fn narrow_link_into(machine: usize, duration_ns: u64) {
    let link = NarrowLink { bytes_per_ms: pick(&[2, 20]), carried_bytes: 0 };
    cluster().links.borrow_mut().narrow.insert(machine, link);
    pass(duration_ns).await;
    cluster().links.borrow_mut().narrow.remove(&machine);
}

/// Leaves no free space on the victim's disk, or 1 MiB.
async fn fill_disk(victim: &Process, duration_ns: u64) {
    // A node may refuse to start on a full disk, so the disk fills only under a running member.
    let is_member = victim.node().is_some_and(|backend| backend.node.me.is_member());
    if is_member && victim.group().is_some() {
        victim.storage.leave_free(pick(&[0, 1 << 20]));
    }
    pass(duration_ns).await;
    victim.storage.leave_free(TOTAL_BYTES);
}

/// Lets one of the next eight syncs or writes fail, or the writeback after such a write, if it happens within the
/// duration.
async fn inject_disk_error(storage: &Storage, duration_ns: u64) {
    storage.is_faulty.set(true);
    let operation = pick(&[Op::Sync, Op::Write]);
    let nth = 1 + below(8);
    let mut fault = sim::Fault::error(operation, nth, io::ErrorKind::Other);
    if operation == Op::Write && nth.is_multiple_of(2) {
        fault.effect = sim::Effect::FailedWriteback(io::ErrorKind::Other);
    }
    storage.disk.inject(fault);
    pass(duration_ns).await;
    storage.disk.take_faults();
}

/// Cuts each link for which `is_cut(sender, receiver)` is true, and heals those links after the duration.
pub(super) async fn cut(is_cut: impl Fn(usize, usize) -> bool, duration_ns: u64) {
    let all = (1..=MACHINES_MAX).flat_map(|from| (1..=MACHINES_MAX).map(move |to| (from, to)));
    let links: Vec<_> = all.filter(|&(from, to)| is_cut(from, to)).collect();
    cluster().links.borrow_mut().cut.extend(&links);
    pass(duration_ns).await;
    cluster().links.borrow_mut().cut.retain(|link| !links.contains(link));
}

/// Makes some of all messages lost, late or duplicated. `per_mille` selects the field with that rate.
async fn degrade(per_mille: fn(&mut Links) -> &mut u64, duration_ns: u64) {
    *per_mille(&mut cluster().links.borrow_mut()) = pick(&[30, 100, 300]);
    pass(duration_ns).await;
    *per_mille(&mut cluster().links.borrow_mut()) = 0;
}

/// Raises the longest latency of a log or a store to 200 ms or 2 s, and then returns to the plan's latency.
async fn slow_down(latency_ns: &Cell<u64>, duration_ns: u64) {
    latency_ns.set(pick(&[200, 2_000]) * MS);
    pass(duration_ns).await;
    latency_ns.set(cluster().plan.disk_latency_ns);
}

/// Cuts exactly these links, and heals all others. Each link is a pair of a sender and a receiver.
pub(super) fn cut_only(links: &[(usize, usize)]) {
    cluster().links.borrow_mut().cut = links.iter().copied().collect();
}
