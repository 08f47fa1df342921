//! `Process`: one life of a node on a simulated machine, from its start to its end.
//!
//! Every task of the simulation belongs to a process, and uses the clock and the disk of that process. `halt`
//! ends a process as a crash would. A restart is a new process with the disk and the clock of the old one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimDisk, SimRandom};

use super::clock::{Clock, EngineClock};
use super::executor::{self, below, fingerprint, process};
use super::storage::Storage;
use crate::backend::RaftBackend;
use crate::env::real;
use crate::error::Error;
use crate::raft::Group;

/// The number of the machine that runs the clients, the faults and the checks. No fault strikes it.
pub(super) const OBSERVER: usize = 0;

pub(crate) struct Process {
    /// The number of the machine. The machines of nodes count from 1.
    pub(super) machine: usize,
    pub(crate) clock: Clock,
    pub(crate) storage: Storage,
    /// No task of this process runs before this time. It is the simulation's true time, which no clock error
    /// affects.
    pub(super) paused_until_ns: Cell<u64>,
    /// Set while the node serves.
    pub(super) node: RefCell<Option<Arc<RaftBackend>>>,
    /// Set if the start of the node has failed.
    pub(super) start_error: RefCell<Option<Error>>,
    /// The disk, the clock and the randomness in the form that the engine takes.
    environment: Environment,
    is_alive: Cell<bool>,
}

impl Process {
    pub(super) fn new(machine: usize, clock: Clock, storage: Storage) -> Rc<Self> {
        let environment = Environment {
            disk: Arc::new(storage.disk.clone()),
            clock: Arc::new(EngineClock),
            random: Arc::new(SimRandom::new(below(u64::MAX))),
            // Threads would make the run depend on more than its seed.
            background: false,
        };
        Rc::new(Self {
            machine,
            clock,
            storage,
            paused_until_ns: Cell::new(0),
            node: RefCell::default(),
            start_error: RefCell::default(),
            environment,
            is_alive: Cell::new(true),
        })
    }

    /// The process of the machine `OBSERVER`. It runs no node.
    pub(super) fn observer() -> Rc<Self> {
        let exact_clock = Clock::new(1_000);
        let unused_storage = Storage::new(SimDisk::new(0), 0, 0);
        Self::new(OBSERVER, exact_clock, unused_storage)
    }

    pub(super) fn is_alive(&self) -> bool {
        self.is_alive.get()
    }

    /// The node; `None` before it serves, and after the process has ended.
    pub(super) fn node(&self) -> Option<Arc<RaftBackend>> {
        self.node.borrow().clone()
    }

    /// The node's instance of Raft; `None` unless the node serves, belongs to a cluster and has not failed.
    pub(super) fn group(&self) -> Option<Group> {
        self.node()?.node.group().ok()
    }

    /// The error with which a real process would exit.
    pub(super) fn failure(&self) -> Option<Error> {
        // A fault may stop a node while it starts, which fails the start. That error does not count, because
        // a real node cannot be stopped before it has started.
        let is_stopping = self.node().is_some_and(|node| node.node.host.is_closing());
        if !is_stopping && let Some(error) = &*self.start_error.borrow() {
            return Some(error.clone());
        }
        self.node()?.node.host.check_not_failed().err().map(Error::from)
    }

    /// Ends the process at once, unless it has ended already.
    pub(super) fn halt(self: &Rc<Self>) {
        let was_alive = self.is_alive.replace(false);
        if !was_alive {
            return;
        }
        tracing::info!(machine = self.machine, "the process ends");
        // The disk turns off first, so that the destructors of the tasks cannot write any more.
        self.storage.disk.fail_after(0);
        // Two runs of one seed must do the same operations on the disk. The fingerprint of the run shows
        // whether they do.
        for traced in self.storage.disk.trace() {
            fingerprint((traced.op, traced.offset, traced.length, traced.check));
        }
        executor::drop_tasks(self, self.node.take());
    }
}

/// The disk, the clock and the randomness of the caller's process. Outside a simulation they are the real
/// ones.
pub(crate) fn environment() -> Environment {
    process().map_or_else(real::environment, |process| process.environment.clone())
}
