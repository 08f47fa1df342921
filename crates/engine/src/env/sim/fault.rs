//! Faults that tests inject into the simulated disk: which operation fails, when, how, and how often.
//!
//! For example, `disk.inject(Fault::error(Op::Sync, 2, kind))` lets the next sync succeed, and fails the sync
//! after it. Each fault counts the operations of its kind down, and occurs when its count reaches 0.

use std::io;

/// The kind of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Opening an existing file.
    Open,
    /// Creating a file.
    Create,
    /// Creating a directory.
    CreateDir,
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// Reserving blocks.
    Allocate,
    /// Setting a length.
    SetLength,
    /// Syncing a file.
    Sync,
    /// Mapping a file.
    Map,
    /// Renaming.
    Rename,
    /// Removing a file or directory.
    Remove,
    /// Syncing a directory.
    SyncDir,
    /// Taking a lock.
    Lock,
    /// Reading metadata: `kind`, `list`, `canonicalize`, `length`.
    Look,
}

impl Op {
    /// Whether the operation changes something or makes a change durable. Only these are crash points.
    pub fn is_mutating(self) -> bool {
        !matches!(self, Self::Open | Self::Read | Self::Map | Self::Lock | Self::Look)
    }
}

/// The effect of a fault on its operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Fails with this error. A failed write, allocation, rename or removal has changed nothing. After a
    /// failed sync, a random part of the pending changes is durable, and the others are lost for ever.
    Error(io::ErrorKind),
    /// A read or write processes half of the bytes, at least one, and reports that. No effect on other
    /// operations.
    Short,
    /// Fails with `Interrupted` and changes nothing. Pending changes of a sync stay pending.
    Interrupted,
    /// A write succeeds, and then the writeback of its file fails with this error. The pending changes fare as
    /// in a failed sync. Only the handles that are open now learn of it, each at its next sync. No effect on
    /// other operations.
    FailedWriteback(io::ErrorKind),
}

/// How often a fault occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// One time.
    Once,
    /// From then on, every time.
    Always,
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The affected kind of operation.
    pub on: Op,
    /// The number of the affected operation, counted from 1 after the injection.
    pub nth: u64,
    /// The effect.
    pub effect: Effect,
    /// Whether the fault occurs once or every time.
    pub repeat: Repeat,
}

impl Fault {
    /// Makes the `nth` operation `on` from now fail once with `kind`.
    pub fn error(on: Op, nth: u64, kind: io::ErrorKind) -> Self {
        Self { on, nth, effect: Effect::Error(kind), repeat: Repeat::Once }
    }

    /// Makes all later operations of this kind fail too.
    pub fn always(mut self) -> Self {
        self.repeat = Repeat::Always;
        self
    }
}

/// The injected faults that have not occurred yet or that repeat, in the order of their injection. The `nth`
/// of each fault is its remaining count.
#[derive(Debug, Default)]
pub(super) struct Faults {
    waiting: Vec<Fault>,
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        self.waiting.push(fault);
    }

    pub(super) fn take(&mut self) -> Vec<Fault> {
        std::mem::take(&mut self.waiting)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Counts a starting operation against every fault of its kind, and returns the effect on the operation.
    /// If several faults are due, the first one takes effect, and the others count as having occurred too.
    pub(super) fn next_effect(&mut self, op: Op) -> Option<Effect> {
        for fault in &mut self.waiting {
            if fault.on == op {
                fault.nth = fault.nth.saturating_sub(1);
            }
        }
        let is_due = |fault: &Fault| fault.on == op && fault.nth == 0;
        let effect = self.waiting.iter().find(|fault| is_due(fault)).map(|fault| fault.effect);
        self.waiting.retain(|fault| !is_due(fault) || fault.repeat == Repeat::Always);
        effect
    }
}
