//! `Cluster`: the machines of one simulated run, and a supervisor that restarts their nodes. Every part of
//! the simulation reaches it through `cluster()`.
//!
//! Machines count from 1, and the first `plan.nodes` of them are the founders of the cluster.
//!
//! 1. `add_machine` starts a process on an empty disk, and a task that supervises the machine.
//! 2. The supervisor checks the node every 100 ms, and fails the run if the node misbehaves.
//! 3. When a fault has ended the process, the supervisor starts a new one on what is left of the disk.
//!
//! All random draws come from the seed. `below(n)` is a number below `n`, and `chance` counts in thousandths.
//! `pass` waits in simulated time, and `here()` is the process of the running task.
//!
//! Invariant: a node fails only after an injected error of its disk, and then starts again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::Retention;
use pentad_engine::env::sim::SimDisk;

use super::clock::Clock;
use super::executor::{MS, below, chance, count, fail, here, pick};
use super::invariants::Ledger;
use super::network::Links;
use super::plan::Plan;
use super::process::Process;
use super::storage::Storage;
use super::tasks::{spawn_here, spawn_in};
use super::timers::pass;
use crate::backend::RaftBackend;
use crate::node::Node;

/// The directory of every node, each on its own disk.
const DIRECTORY: &str = "/simulated";
/// The directory of a node's Raft log.
pub(super) const LOG: &str = "/simulated/group/log";
/// The most machines in a run, including those of removed members.
pub(super) const MACHINES_MAX: usize = 7;

thread_local! {
    static CLUSTER: RefCell<Option<Rc<Cluster>>> = const { RefCell::new(None) };
}

pub(super) struct Cluster {
    /// The sizes, limits and kinds of faults of this run.
    pub(super) plan: Plan,
    /// The present faults of the network.
    pub(super) links: RefCell<Links>,
    /// Everything that any node has appended or applied. The checks compare the nodes with it.
    pub(super) ledger: RefCell<Ledger>,
    /// Whether the phase with faults is over.
    pub(super) is_calm: Cell<bool>,
    /// Whether a script plays a node of an older version, which reports uncommitted removals.
    pub(super) has_older_nodes: Cell<bool>,
    /// The disks with which machines start the next time, in place of their own. A script puts an older copy
    /// here to make a machine lose data.
    pub(super) images: RefCell<BTreeMap<usize, SimDisk>>,
    /// Whether any machine has started with a disk from `images`. Only then may a node lose acknowledged
    /// entries.
    has_started_from_image: Cell<bool>,
    /// The newest process of each machine, which may have ended. Machine 1 is at index 0.
    processes: RefCell<Vec<Rc<Process>>>,
}

/// The cluster of the run on this thread.
pub(super) fn cluster() -> Rc<Cluster> {
    CLUSTER.with_borrow(Clone::clone).expect("a simulation runs on this thread")
}

/// The address of a machine. Its port is the number of the machine.
pub(super) fn address_of(machine: usize) -> String {
    format!("simulated.invalid:{machine}")
}

pub(super) fn machine_at(address: &str) -> usize {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("the address of a machine")
}

impl Cluster {
    /// Creates a cluster without machines, which `cluster()` returns on this thread while `run` runs.
    pub(super) fn with<T>(plan: Plan, run: impl FnOnce() -> T) -> T {
        CLUSTER.set(Some(Rc::new(Self {
            plan,
            links: RefCell::default(),
            ledger: RefCell::default(),
            is_calm: Cell::new(false),
            has_older_nodes: Cell::new(false),
            images: RefCell::default(),
            has_started_from_image: Cell::new(false),
            processes: RefCell::default(),
        })));
        let result = run();
        CLUSTER.take();
        result
    }

    pub(super) fn process(&self, machine: usize) -> Rc<Process> {
        Rc::clone(&self.processes.borrow()[machine - 1])
    }

    pub(super) fn processes(&self) -> Vec<Rc<Process>> {
        self.processes.borrow().clone()
    }

    /// The process of a random machine. It may have ended.
    pub(super) fn any(&self) -> Rc<Process> {
        pick(&self.processes.borrow())
    }

    /// Among the nodes that take themselves for the leader, the one with the highest term.
    pub(super) fn leader(&self) -> Option<Rc<Process>> {
        let term_as_leader = |process: &Rc<Process>| {
            let group = process.group()?;
            if group.is_leader() { Some(group.state().term) } else { None }
        };
        // `None` sorts below every term, so it wins only if no node leads.
        let highest = self.processes().into_iter().max_by_key(term_as_leader);
        highest.filter(|process| term_as_leader(process).is_some())
    }

    /// Adds a machine with an empty disk. A founder waits for the bootstrap, and a later node joins.
    pub(super) fn add_machine(&self) {
        let machine = self.processes.borrow().len() + 1;
        let drift = self.plan.drift_per_mille;
        // The clock runs slow, right or fast. A speed of 1,000 is right.
        let clock = Clock::new(pick(&[1_000 - drift, 1_000, 1_000 + drift]));
        let process = self.start(machine, clock, SimDisk::new(below(u64::MAX)));
        self.processes.borrow_mut().push(process);
        spawn_here(supervise(machine));
    }

    /// Replaces the ended process `old`. A power cut may lose unsynced writes, and a kill keeps them.
    fn restart(&self, old: &Process) {
        let (event, disk) = match self.images.borrow_mut().remove(&old.machine) {
            Some(image) => {
                self.has_started_from_image.set(true);
                ("starts from an older image", image)
            }
            None if chance(600) => ("starts after a power cut", old.storage.disk.crash(below(u64::MAX))),
            None => ("starts after a kill", old.storage.disk.kill()),
        };
        tracing::info!(machine = old.machine, "{event}");
        count(event);
        let process = self.start(old.machine, old.clock.clone(), disk);
        if !self.is_calm.get() && chance(100) {
            // The new process dies within its first operations on the disk, which interrupts the recovery
            // itself.
            process.storage.turn_off_after(below(25));
        }
        self.processes.borrow_mut()[old.machine - 1] = process;
    }

    /// Starts a process that runs a node on `disk`.
    fn start(&self, machine: usize, clock: Clock, disk: SimDisk) -> Rc<Process> {
        let plan = &self.plan;
        let process =
            Process::new(machine, clock, Storage::new(disk, plan.segment_bytes, plan.disk_latency_ns));
        // The store shares values with the Raft log through hard links.
        process.storage.disk.set_linking(plan.shares_every_value);
        process.storage.shares_every_value.set(plan.shares_every_value);
        let mut builder = Node::builder(DIRECTORY)
            .wait()
            .snapshot_bytes(plan.snapshot_bytes)
            .log_entries_kept(plan.log_kept)
            .log_bytes_kept(plan.log_bytes_kept)
            .retention(Retention::Bytes(plan.segment_bytes))
            .compare_replicas(Duration::from_secs(3));
        // A later machine joins through all other machines. Founders list each other only if the plan says
        // so.
        if machine > plan.nodes {
            let others = (1..=self.processes.borrow().len()).filter(|other| *other != machine);
            for other in others {
                builder = builder.join(address_of(other));
            }
        } else if plan.founds_by_join {
            for other in 1..=plan.nodes {
                builder = builder.join(address_of(other));
            }
        }
        spawn_in(&process, async move {
            // The start hands the node over as soon as it serves. The supervisor judges a failed start later,
            // through `start_error`.
            let publish_node = |node| drop(here().node.replace(Some(node)));
            let started = builder.start_simulated(&address_of(machine), publish_node).await;
            here().start_error.replace(started.err());
            maintain_store().await;
        });
        process
    }
}

/// Stands in for the threads of the store, which compact and write checkpoints. Ends with its process.
async fn maintain_store() {
    loop {
        pass(below(6_000 * MS)).await;
        if let Some(Err(error)) = here().group().map(|group| group.replica().store().maintain()) {
            tracing::info!(%error, "the maintenance of the store has failed");
        }
    }
}

/// Checks the node of a machine for the whole run, and restarts it some time after it has ended.
async fn supervise(machine: usize) {
    let cluster = cluster();
    loop {
        pass(100 * MS).await;
        let process = cluster.process(machine);
        if let Some(error) = process.failure()
            && process.is_alive()
        {
            if !process.storage.is_faulty.get() {
                return fail("nodes run", format!("machine {machine} has a sound disk, and fails: {error}"));
            }
            // An injected error of the disk has failed the node, and a real process would exit.
            process.halt();
        }
        if reports_lost_entries(&process) && !cluster.has_started_from_image.get() {
            return fail("durability", format!("machine {machine} reports the loss of acknowledged entries"));
        }
        if believes_in_false_removal(&cluster, &process) {
            return fail("membership", format!("machine {machine} takes itself for removed, and is not"));
        }
        if !process.is_alive() {
            pass(below(pick(&[10, 500, 3_000]) * MS)).await;
            cluster.restart(&process);
        }
    }
}

/// Whether the node has seen some member lose acknowledged entries.
fn reports_lost_entries(process: &Process) -> bool {
    let members = process.group().map(|group| group.state().members).unwrap_or_default();
    members.iter().any(|member| member.replication.log_losses > 0)
}

/// Whether the node takes itself for removed, although no node has applied its removal.
fn believes_in_false_removal(cluster: &Cluster, process: &Process) -> bool {
    let Some(backend) = process.node() else { return false };
    let believes_in_removal = backend.node.check_not_removed().is_err();
    // A node of an older version may have misled this node.
    if !believes_in_removal || cluster.has_older_nodes.get() {
        return false;
    }
    !cluster.ledger.borrow().has_removed(backend.node.me.now().node_id)
}

/// Runs `work` on the node of a process, as a task of that process. Returns `None` if the node does not
/// serve, or ends meanwhile.
pub(super) async fn on_node<T: 'static>(
    process: &Rc<Process>,
    work: impl AsyncFnOnce(Arc<RaftBackend>) -> T + 'static,
) -> Option<T> {
    let node = process.node()?;
    spawn_in(process, async move { work(node).await }).await.ok()
}
