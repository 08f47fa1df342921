//! Faults that tests inject: which operation fails, when, how, and how often.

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

/// The waiting faults.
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

    /// The effect on the operation that is starting. The first due fault wins.
    pub(super) fn next_effect(&mut self, op: Op) -> Option<Effect> {
        let mut effect = None;
        self.waiting.retain_mut(|fault| {
            if fault.on != op {
                return true;
            }
            fault.nth = fault.nth.saturating_sub(1);
            if fault.nth > 0 {
                return true;
            }
            effect = effect.or(Some(fault.effect));
            fault.repeat == Repeat::Always
        });
        effect
    }
}
