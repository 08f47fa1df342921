//! The disk of a simulated machine: the engine's simulated disk, with latencies and a fill level.
//!
//! The log and the store have threads of their own in a real node, so each can lag behind the other.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use futures_util::FutureExt;
use pentad_engine::RecordLog;
use pentad_engine::env::sim::SimDisk;

use super::executor::{self, MS, below, here, process};
use super::timers::pass;
use crate::env::DiskPath;

/// The size that the disk reports.
pub(super) const TOTAL_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Log,
    Store,
}

/// The ways in which a disk can hang.
pub(super) const HANGS: [&[Part]; 3] = [&[Part::Log], &[Part::Store], &[Part::Log, Part::Store]];

pub(crate) struct Storage {
    pub(super) disk: SimDisk,
    pub(crate) segment_bytes: u64,
    /// Whether the store refers to every value in the log, however short.
    pub(super) shares_every_value: Cell<bool>,
    /// The longest time for a group of writes to the log.
    pub(super) log_latency_ns: Cell<u64>,
    /// A time that each such group takes in addition.
    pub(super) log_delay_ns: Cell<u64>,
    /// The longest time for a job of the store.
    pub(super) store_latency_ns: Cell<u64>,
    /// Whether an injected error of the disk may end the node.
    pub(super) is_faulty: Cell<bool>,
    /// Whether jobs of the store wait.
    pub(super) is_store_stalled: Cell<bool>,
    /// Whether writes of the log wait.
    is_log_stalled: Cell<bool>,
    /// Whether the log stops writing as soon as it has to drop entries from its end.
    pub(super) stalls_at_truncation: Cell<bool>,
    free_bytes: Cell<u64>,
    off_at: Cell<Option<u64>>,
    is_log_held: Cell<bool>,
}

impl Storage {
    pub(super) fn new(disk: SimDisk, segment_bytes: u64, latency_ns: u64) -> Self {
        disk.set_capacity(None);
        Self {
            disk,
            segment_bytes,
            shares_every_value: Cell::new(false),
            log_latency_ns: Cell::new(latency_ns),
            log_delay_ns: Cell::new(0),
            store_latency_ns: Cell::new(latency_ns),
            is_faulty: Cell::new(false),
            free_bytes: Cell::new(TOTAL_BYTES),
            off_at: Cell::new(None),
            is_store_stalled: Cell::new(false),
            is_log_stalled: Cell::new(false),
            stalls_at_truncation: Cell::new(false),
            is_log_held: Cell::new(false),
        }
    }

    /// The size that the disk reports.
    pub(crate) fn total_bytes(&self) -> u64 {
        TOTAL_BYTES
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.get()
    }

    /// Lets another program take all but `free_bytes`. With 0, writes that need a block fail.
    pub(super) fn leave_free(&self, free_bytes: u64) {
        self.free_bytes.set(free_bytes);
        self.disk.set_capacity((free_bytes == 0).then_some(0));
    }

    /// Lets these parts hang, and the others work.
    pub(super) fn hang(&self, parts: &[Part]) {
        self.is_log_stalled.set(parts.contains(&Part::Log));
        self.is_store_stalled.set(parts.contains(&Part::Store));
    }

    /// Ends the process in the middle of its work, after this many further operations of the disk.
    pub(super) fn turn_off_after(&self, operations: u64) {
        let at = self.disk.operations() + operations;
        self.disk.fail_after(at);
        self.off_at.set(Some(at));
    }

    pub(super) fn is_off(&self) -> bool {
        self.off_at.get().is_some_and(|at| self.disk.operations() >= at)
    }
}

/// Whether the running node treats all values as long ones, and shares them whatever else its log holds.
pub(crate) fn shares_every_value() -> bool {
    process().is_some_and(|process| process.storage.shares_every_value.get())
}

/// Stands in for the thread of the log: the next calls are written together, later, and once there is space.
pub(crate) fn delay_writes(log: &RecordLog) {
    let Some(process) = process() else { return };
    let was_held = process.storage.is_log_held.replace(true);
    if was_held {
        return;
    }
    let log = log.clone();
    let owner = Rc::clone(&process);
    let mut writing = Box::pin(async move {
        let _held = log.group();
        let last = log.last_index();
        pass(1 + owner.storage.log_delay_ns.get() + below(owner.storage.log_latency_ns.get())).await;
        while owner.storage.free_bytes.get() == 0
            || owner.storage.is_log_stalled.get()
            || (owner.storage.stalls_at_truncation.get() && log.last_index() < last)
        {
            pass(100 * MS).await;
        }
        owner.storage.is_log_held.set(false);
    });
    assert!(writing.as_mut().now_or_never().is_none(), "the first poll holds the log, and waits");
    executor::start(&process, writing);
}

/// Waits as long as a thread may take to get to a job on the store or on other files.
pub(crate) async fn store_latency() {
    let latency_ns = below(here().storage.store_latency_ns.get());
    pass(latency_ns).await;
    while here().storage.is_store_stalled.get() {
        pass(10 * MS).await;
    }
}

/// Moves a tree into another directory. The simulated disk renames only within one, so this renames a copy.
pub(crate) fn move_tree(from: &DiskPath, to: &DiskPath) -> io::Result<()> {
    let copy = DiskPath::new(to.with_extension("part"));
    copy_tree(from, &copy)?;
    copy.rename(to)?;
    from.remove()
}

fn copy_tree(from: &DiskPath, to: &DiskPath) -> io::Result<()> {
    if !from.is_dir() {
        let bytes = from.read()?;
        let file = to.create()?;
        return file.write_all_at(&bytes, 0).and_then(|()| file.sync());
    }
    to.create_dir_all().map_err(io::Error::other)?;
    for name in from.list().map_err(io::Error::other)? {
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    to.sync_dir().map_err(io::Error::other)
}
