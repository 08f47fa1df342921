//! The machines of a run, and a supervisor that restarts their nodes.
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

/// The directory of every node, and its Raft log.
const DIRECTORY: &str = "/simulated";
pub(super) const LOG: &str = "/simulated/group/log";
/// The most machines in a run, including those of removed members.
pub(super) const MACHINES_MAX: usize = 7;

thread_local! {
    static CLUSTER: RefCell<Option<Rc<Cluster>>> = const { RefCell::new(None) };
}

pub(super) struct Cluster {
    pub(super) plan: Plan,
    pub(super) links: RefCell<Links>,
    pub(super) ledger: RefCell<Ledger>,
    /// Whether the phase with faults is over.
    pub(super) is_calm: Cell<bool>,
    /// Whether a script plays a node of an older version, which reports uncommitted removals.
    pub(super) has_older_nodes: Cell<bool>,
    /// The older disks with which machines start the next time.
    pub(super) images: RefCell<BTreeMap<usize, SimDisk>>,
    /// Whether a machine has started with such a disk.
    is_set_back: Cell<bool>,
    /// The newest process of each machine. Machines count from 1.
    processes: RefCell<Vec<Rc<Process>>>,
}

/// The cluster of the run on this thread.
pub(super) fn cluster() -> Rc<Cluster> {
    CLUSTER.with_borrow(Clone::clone).expect("a simulation runs on this thread")
}

pub(super) fn address_of(machine: usize) -> String {
    format!("simulated.invalid:{machine}")
}

pub(super) fn machine_at(address: &str) -> usize {
    address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("the address of a machine")
}

impl Cluster {
    /// Makes an empty cluster the one of this thread, for the duration of `run`.
    pub(super) fn with<T>(plan: Plan, run: impl FnOnce() -> T) -> T {
        CLUSTER.set(Some(Rc::new(Self {
            plan,
            links: RefCell::default(),
            ledger: RefCell::default(),
            is_calm: Cell::new(false),
            has_older_nodes: Cell::new(false),
            images: RefCell::default(),
            is_set_back: Cell::new(false),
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

    pub(super) fn any(&self) -> Rc<Process> {
        pick(&self.processes.borrow())
    }

    /// The node that leads in the highest term, to its own knowledge.
    pub(super) fn leader(&self) -> Option<Rc<Process>> {
        let term =
            |process: &Rc<Process>| Some(process.group().filter(|group| group.is_leader())?.state().term);
        self.processes().into_iter().max_by_key(term).filter(|process| term(process).is_some())
    }

    /// Adds a machine with an empty disk. A founder waits for the bootstrap, and a later node joins.
    pub(super) fn add_machine(&self) {
        let machine = self.processes.borrow().len() + 1;
        let drift = self.plan.drift_per_mille;
        let clock = Clock::new(pick(&[1_000 - drift, 1_000, 1_000 + drift]));
        let process = self.start(machine, clock, SimDisk::new(below(u64::MAX)));
        self.processes.borrow_mut().push(process);
        spawn_here(supervise(machine));
    }

    /// Starts the node of a machine again, after a power cut or after the death of its process alone.
    fn restart(&self, old: &Process) {
        let (event, disk) = match self.images.borrow_mut().remove(&old.machine) {
            Some(image) => {
                self.is_set_back.set(true);
                ("starts from an older image", image)
            }
            None if chance(600) => ("starts after a power cut", old.storage.disk.crash(below(u64::MAX))),
            None => ("starts after a kill", old.storage.disk.kill()),
        };
        tracing::info!(machine = old.machine, "{event}");
        count(event);
        let process = self.start(old.machine, old.clock.clone(), disk);
        if !self.is_calm.get() && chance(100) {
            // The recovery itself is interrupted.
            process.storage.turn_off_after(below(25));
        }
        self.processes.borrow_mut()[old.machine - 1] = process;
    }

    fn start(&self, machine: usize, clock: Clock, disk: SimDisk) -> Rc<Process> {
        let plan = &self.plan;
        let process =
            Process::new(machine, clock, Storage::new(disk, plan.segment_bytes, plan.disk_latency_ns));
        process.storage.disk.set_linking(plan.shares_every_value);
        process.storage.shares_every_value.set(plan.shares_every_value);
        let mut builder = Node::builder(DIRECTORY)
            .wait()
            .snapshot_bytes(plan.snapshot_bytes)
            .log_entries_kept(plan.log_kept)
            .log_bytes_kept(plan.log_bytes_kept)
            .retention(Retention::Bytes(plan.segment_bytes))
            .compare_replicas(Duration::from_secs(3));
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
            let listen = |node| drop(here().node.replace(Some(node)));
            let started = builder.start_simulated(&address_of(machine), listen).await;
            here().start_error.replace(started.err());
            // Stands in for the threads of the store, which compact and write checkpoints.
            loop {
                pass(below(6_000 * MS)).await;
                if let Some(Err(error)) = here().group().map(|group| group.view().store().maintain()) {
                    tracing::info!(%error, "the maintenance of the store has failed");
                }
            }
        });
        process
    }
}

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
            process.halt();
        }
        let members = process.group().map(|group| group.state().members).unwrap_or_default();
        if members.iter().any(|member| member.replication.log_losses > 0) && !cluster.is_set_back.get() {
            return fail("durability", format!("machine {machine} reports the loss of acknowledged entries"));
        }
        if let Some(node) = process.node().filter(|node| node.node.check_not_removed().is_err())
            && !cluster.has_older_nodes.get()
            && !cluster.ledger.borrow().has_removed(node.node.me.now().node_id)
        {
            return fail("membership", format!("machine {machine} takes itself for removed, and is not"));
        }
        if !process.is_alive() {
            pass(below(pick(&[10, 500, 3_000]) * MS)).await;
            cluster.restart(&process);
        }
    }
}

/// Runs `work` on the node of a process. `None` if the node does not serve, or ends meanwhile.
pub(super) async fn on_node<T: 'static>(
    process: &Rc<Process>,
    work: impl AsyncFnOnce(Arc<RaftBackend>) -> T + 'static,
) -> Option<T> {
    let node = process.node()?;
    spawn_in(process, async move { work(node).await }).await.ok()
}
