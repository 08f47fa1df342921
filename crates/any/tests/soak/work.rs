//! Counts the work that all threads of this process do for a call.
//!
//! Invariant: no count is a time, and the waits of the meter add nothing to a count.

use std::alloc::System;
use std::cell::Cell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};
use std::{array, io, thread};

use cap::Cap;
use pentad_engine::env::sim::steps;
use pentad_testkit::PATIENCE;

#[global_allocator]
pub(crate) static HEAP: Cap<System> = Cap::new(System, usize::MAX);

pub(crate) struct Unit {
    pub(crate) name: &'static str,
    /// Two counts may differ by this much for other reasons than growth, such as one more run in an index.
    pub(crate) negligible: u64,
    /// Whether timers add much to it, so that it grows with the duration of long work.
    pub(crate) counts_polls: bool,
}

pub(crate) const WRITTEN_BYTES: &str = "written bytes";

pub(crate) const UNITS: [Unit; 5] = [
    Unit { name: "allocated bytes", negligible: 1024, counts_polls: false },
    Unit { name: "steps", negligible: 64, counts_polls: false },
    Unit { name: WRITTEN_BYTES, negligible: 1024, counts_polls: false },
    Unit { name: "read bytes", negligible: 1024, counts_polls: true },
    Unit { name: "system calls that read or write", negligible: 8, counts_polls: true },
];

/// A count for each of the [`UNITS`].
#[derive(Clone, Copy)]
pub(crate) struct Work(pub(crate) [u64; UNITS.len()]);

impl Work {
    pub(crate) fn allocated_bytes(self) -> u64 {
        self.0[0]
    }

    pub(crate) fn least(self, other: Self) -> Self {
        Self(array::from_fn(|unit| self.0[unit].min(other.0[unit])))
    }
}

pub(crate) struct Meter {
    /// The open `stat` files of the threads of this process.
    threads: Vec<File>,
    io: File,
    own_reads: Cell<u64>,
    own_read_bytes: Cell<u64>,
}

impl Meter {
    pub(crate) fn new() -> Self {
        // A thread may end meanwhile.
        let open = |task: io::Result<fs::DirEntry>| File::open(task.ok()?.path().join("stat")).ok();
        Self {
            threads: fs::read_dir("/proc/self/task").unwrap().filter_map(open).collect(),
            io: File::open("/proc/self/io").unwrap(),
            own_reads: Cell::new(0),
            own_read_bytes: Cell::new(0),
        }
    }

    /// The work of a call, including the background work after it.
    pub(crate) fn count(&self, call: impl FnOnce()) -> Work {
        self.count_until_return(|| {
            call();
            self.settle();
        })
    }

    /// The work during a call. On a busy machine, timers would outweigh a short call during the wait after it.
    pub(crate) fn count_until_return(&self, call: impl FnOnce()) -> Work {
        self.settle();
        let before = self.totals();
        call();
        let after = self.totals();
        Work(array::from_fn(|unit| after.0[unit] - before.0[unit]))
    }

    /// Waits until no other thread wants a processor or a disk. So a call includes the work of the slowest replica,
    /// under any load.
    pub(crate) fn settle(&self) {
        let is_busy = |file: &&File| {
            let mut line = [0; 64];
            self.read(file, &mut line).is_ok() && line.windows(3).any(|it| matches!(it, b") R" | b") D"))
        };
        let start = Instant::now();
        loop {
            let bytes = HEAP.total_allocated();
            thread::sleep(Duration::from_millis(2));
            if self.threads.iter().filter(is_busy).count() <= 1 && HEAP.total_allocated() == bytes {
                return;
            }
            assert!(start.elapsed() < PATIENCE, "the background work never pauses");
        }
    }

    /// The work since the start of the process.
    fn totals(&self) -> Work {
        // The file does not count the read that shows it.
        let own_reads = self.own_reads.get();
        let own_read_bytes = self.own_read_bytes.get();
        let mut buffer = [0; 512];
        let length = self.read(&self.io, &mut buffer).unwrap();
        let text = str::from_utf8(&buffer[..length]).unwrap();
        let field =
            |name| text.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse::<u64>().unwrap();
        Work([
            HEAP.total_allocated() as u64,
            steps::of_all_threads(),
            field("wchar: "),
            field("rchar: ") - own_read_bytes,
            field("syscr: ") + field("syscw: ") - own_reads,
        ])
    }

    fn read(&self, file: &File, buffer: &mut [u8]) -> io::Result<usize> {
        self.own_reads.update(|reads| reads + 1);
        let length = file.read_at(buffer, 0)?;
        self.own_read_bytes.update(|bytes| bytes + length as u64);
        Ok(length)
    }
}
