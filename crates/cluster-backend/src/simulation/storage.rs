//! `Storage`: the disk of a simulated machine. It adds latencies and a fill level to the engine's simulated
//! disk.
//!
//! In a real node the Raft log and the store have threads of their own, so each can lag behind the other. The
//! simulation has one thread, and its disk answers at once. So the node calls `delay_writes` before each
//! write of the log, and `store_latency` before each job of the store. Faults and scripts set the fields of
//! `Storage`, and those two functions delay the work accordingly. A restart keeps the files, and gets a new
//! `Storage` with these fields at their defaults.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use futures_util::FutureExt;
use pentad_engine::env::sim::SimDisk;
use pentad_engine::replica::RecordLog;

use super::executor::{self, MS, below, here, process};
use super::timers::pass;
use crate::env::DiskPath;

/// The size that the disk reports.
pub(super) const TOTAL_BYTES: u64 = 64 << 20;

/// A part of a node that uses the disk, and can hang by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Log,
    Store,
}

/// The ways in which a disk can hang.
pub(super) const HANGS: [&[Part]; 3] = [&[Part::Log], &[Part::Store], &[Part::Log, Part::Store]];

pub(crate) struct Storage {
    pub(super) disk: SimDisk,
    /// The size of the node's segment files.
    pub(crate) segment_bytes: u64,
    /// Whether the store refers to every value in the log, however short.
    pub(super) shares_every_value: Cell<bool>,
    /// A group of writes to the log takes a random time below this one.
    pub(super) log_latency_ns: Cell<u64>,
    /// A fixed time that each such group takes in addition.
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
    /// The free space that the disk reports. The node's own files do not change it.
    free_bytes: Cell<u64>,
    /// The disk turns off when it has done this many operations.
    off_at: Cell<Option<u64>>,
    /// Whether a task of `delay_writes` holds back the writes of the log.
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

    /// Pretends that another program takes all but `free_bytes`. Only with 0 do writes that need a block
    /// fail.
    pub(super) fn leave_free(&self, free_bytes: u64) {
        self.free_bytes.set(free_bytes);
        let capacity = if free_bytes == 0 { Some(0) } else { None };
        self.disk.set_capacity(capacity);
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

    /// Whether the disk has turned off after `turn_off_after`. The executor then ends the process.
    pub(super) fn is_off(&self) -> bool {
        self.off_at.get().is_some_and(|at| self.disk.operations() >= at)
    }

    /// Whether the waiting writes of `log` must wait longer. A full disk makes them wait too, instead of
    /// failing them. Before these writes, the log ended at `last_index_before`, so a lower end means that
    /// they truncate the log.
    fn blocks_writes(&self, log: &RecordLog, last_index_before: Option<u64>) -> bool {
        let is_full = self.free_bytes.get() == 0;
        if is_full || self.is_log_stalled.get() {
            return true;
        }
        self.stalls_at_truncation.get() && log.last_index() < last_index_before
    }
}

/// Whether the caller's store refers to every value in the Raft log. A real node does so only for long
/// values.
pub(crate) fn shares_every_value() -> bool {
    process().is_some_and(|process| process.storage.shares_every_value.get())
}

/// Stands in for the thread of the log. Holds back the next writes of `log`, and lets them go as one group
/// after the latency of the disk. Does nothing outside a simulation.
pub(crate) fn delay_writes(log: &RecordLog) {
    let Some(process) = process() else { return };
    let was_held = process.storage.is_log_held.replace(true);
    // The write joins the group that is waiting already.
    if was_held {
        return;
    }

    let log = log.clone();
    let owner = Rc::clone(&process);
    let mut writing = Box::pin(async move {
        // The log collects its writes while this guard lives, and does them when the guard is dropped.
        let _group = log.group();
        let last_index_before = log.last_index();
        // The wait is at least 1 ns, so the first poll never finishes it.
        pass(1 + owner.storage.log_delay_ns.get() + below(owner.storage.log_latency_ns.get())).await;
        while owner.storage.blocks_writes(&log, last_index_before) {
            pass(100 * MS).await;
        }
        owner.storage.is_log_held.set(false);
    });
    // The caller writes as soon as this function returns, so the task must take its guard now.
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
