//! Counts the resources of each round, and compares the last tenth of the rounds with the first.
//!
//! Invariant: the number of rounds is fixed, and no measure is a time.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use crate::work::{HEAP, Meter};

/// The limit of a measure that has none of its own.
const GROWTH_MAX: f64 = 1.3;
/// The work repeats after this many rounds. A tenth consists of whole cycles.
pub(crate) const CYCLE: u32 = 4;
const WARM_UP_TENTHS: u32 = 3;

/// One value per round for each measure.
pub(crate) struct Measures {
    series: BTreeMap<String, Series>,
    rounds: usize,
}

struct Series {
    values: Vec<u64>,
    growth_max: f64,
}

/// Calls `round` with rising numbers, prints the comparison, and panics if a measure has grown.
pub(crate) fn soak(place: &str, mut round: impl FnMut(u32, &mut Measures)) {
    let minutes: u32 = env::var("PENTAD_SOAK_MINUTES").map_or(0, |it| it.parse().unwrap());
    let tenth = CYCLE * (1 + minutes / 6);
    let (rounds, start) = ((WARM_UP_TENTHS + 10) * tenth, Instant::now());
    let mut measures = Measures { series: BTreeMap::new(), rounds: rounds as usize };
    for number in 0..rounds {
        round(number, &mut measures);
        let due = Duration::from_mins(minutes.into()) * (number + 1) / rounds;
        thread::sleep(due.saturating_sub(start.elapsed()));
    }
    println!("\n{:<36}{:>12}{:>12} growth", format!("{place}, {rounds} rounds"), "first tenth", "last tenth");
    let mut grown = String::new();
    for (name, Series { values, growth_max }) in &measures.series {
        let tenths = Vec::from_iter(values.chunks(tenth as usize).skip(WARM_UP_TENTHS as usize));
        let (first, last, ratio) = (median(tenths[0]), median(tenths[9]), growth(tenths[0], tenths[9]));
        println!("{name:<36}{first:>12}{last:>12}{ratio:>7.2}");
        if ratio > *growth_max {
            grown += &format!("\n{name}, more than {growth_max} times; by round: {values:?}");
        }
    }
    assert!(grown.is_empty(), "{place}: these measures grew:{grown}");
}

fn median(values: &[u64]) -> u64 {
    *values.to_vec().select_nth_unstable(values.len() / 2).1
}

/// The growth that more than three quarters of the rounds show, each beside the same round of the first tenth.
/// A late compaction raises some rounds, but ageing raises all.
fn growth(first: &[u64], last: &[u64]) -> f64 {
    let ratio = |(&old, &new): (&u64, &u64)| new.max(1) as f64 / old.max(1) as f64;
    let mut ratios = Vec::from_iter(first.iter().zip(last).map(ratio));
    *ratios.select_nth_unstable_by((first.len() - 1) / 4, f64::total_cmp).1
}

impl Measures {
    pub(crate) fn record(&mut self, name: &str, value: u64) {
        self.record_with_limit(name, value, GROWTH_MAX);
    }

    /// Records a measure that may grow `growth_max` times.
    pub(crate) fn record_with_limit(&mut self, name: &str, value: u64, growth_max: f64) {
        // With its full capacity a series does not look like a leak.
        let new = || Series { values: Vec::with_capacity(self.rounds), growth_max };
        self.series.entry(name.to_owned()).or_insert_with(new).values.push(value);
    }

    /// Records the bytes that all threads allocate during a call. Background work only adds to them, so the
    /// cheapest of several calls counts.
    pub(crate) fn call(&mut self, name: &str, mut call: impl FnMut(u32)) {
        let meter = Meter::new();
        let costs = (0..3).map(|number| meter.count(|| call(number)).allocated_bytes());
        self.record(&format!("bytes allocated by {name}"), costs.min().unwrap());
    }

    /// Records the resources of this process. `stored_bytes` returns the part of the heap that stands in for a disk.
    pub(crate) fn process(&mut self, stored_bytes: impl FnOnce() -> u64) {
        Meter::new().settle();
        let heap_bytes = HEAP.allocated() as u64;
        self.record("bytes on the heap", heap_bytes.saturating_sub(stored_bytes()));
        for (name, list) in [("threads", "/proc/self/task"), ("file descriptors", "/proc/self/fd")] {
            self.record(name, fs::read_dir(list).unwrap().count() as u64);
        }
        self.record("memory maps", fs::read_to_string("/proc/self/maps").unwrap().lines().count() as u64);
    }

    /// Records the files below `directories`. Hard links count once.
    pub(crate) fn disk(&mut self, owner: &str, directories: &[PathBuf]) {
        let sizes = file_sizes(directories);
        self.record(&format!("bytes on the disk of {owner}"), sizes.values().sum());
        self.record(&format!("files of {owner}"), sizes.len() as u64);
    }
}

/// The bytes of the files below `directories`, by their inodes.
pub(crate) fn file_sizes(directories: &[PathBuf]) -> HashMap<u64, u64> {
    let mut sizes = HashMap::new();
    for directory in directories {
        add_sizes(directory, &mut sizes).unwrap();
    }
    sizes
}

fn add_sizes(path: &Path, by_inode: &mut HashMap<u64, u64>) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_dir() {
        by_inode.insert(metadata.ino(), metadata.blocks() * 512);
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| match add_sizes(&entry?.path(), by_inode) {
        // The store removes files meanwhile.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        added => added,
    })
}
