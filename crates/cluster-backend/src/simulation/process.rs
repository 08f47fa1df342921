//! One run of a node on a machine. A restart is a new process with the disk and the clock of the old one.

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

/// The machine of the clients, the faults and the checks. It has no faults itself.
pub(super) const OBSERVER: usize = 0;

pub(crate) struct Process {
    pub(super) machine: usize,
    pub(crate) clock: Clock,
    pub(crate) storage: Storage,
    /// No task runs before this true time.
    pub(super) paused_until_ns: Cell<u64>,
    /// Set while the node serves.
    pub(super) node: RefCell<Option<Arc<RaftBackend>>>,
    pub(super) start_error: RefCell<Option<Error>>,
    environment: Environment,
    is_alive: Cell<bool>,
}

impl Process {
    pub(super) fn new(machine: usize, clock: Clock, storage: Storage) -> Rc<Self> {
        let environment = Environment {
            disk: Arc::new(storage.disk.clone()),
            clock: Arc::new(EngineClock),
            random: Arc::new(SimRandom::new(below(u64::MAX))),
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

    pub(super) fn observer() -> Rc<Self> {
        Self::new(OBSERVER, Clock::new(1_000), Storage::new(SimDisk::new(0), 0, 0))
    }

    pub(super) fn is_alive(&self) -> bool {
        self.is_alive.get()
    }

    pub(super) fn node(&self) -> Option<Arc<RaftBackend>> {
        self.node.borrow().clone()
    }

    pub(super) fn group(&self) -> Option<Group> {
        self.node()?.node.group().ok()
    }

    /// The error with which a real process would exit.
    pub(super) fn failure(&self) -> Option<Error> {
        // A real node cannot be stopped before it has started.
        let is_stopping = self.node().is_some_and(|node| node.node.host.is_closing());
        if !is_stopping && let Some(error) = &*self.start_error.borrow() {
            return Some(error.clone());
        }
        self.node()?.node.host.check_not_failed().err().map(Error::from)
    }

    /// Ends the process at once. Its destructors cannot write any more.
    pub(super) fn halt(self: &Rc<Self>) {
        if !self.is_alive.replace(false) {
            return;
        }
        tracing::info!(machine = self.machine, "the process ends");
        self.storage.disk.fail_after(0);
        for traced in self.storage.disk.trace() {
            fingerprint((traced.op, traced.offset, traced.length, traced.check));
        }
        executor::drop_tasks(self, self.node.take());
    }
}

/// The disk, the clock and the randomness of the caller's machine.
pub(crate) fn environment() -> Environment {
    process().map_or_else(real::environment, |process| process.environment.clone())
}
