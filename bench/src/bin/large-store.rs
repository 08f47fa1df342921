//! Measures memory, bytes and reads of a store before and after it sorts its rows, and an open without its
//! checkpoint: `large-store DIR ROWS [INDEX_MIB [RETAINED_MIB]]`.
//!
//! Rows have random 16-byte keys and 100-byte values. A directory that has them already is not loaded again.
#![forbid(unsafe_code)]

use std::hint::black_box;
use std::ops::ControlFlow;
use std::time::Instant;

use pentad_bench::key_of;
use pentad_engine::{Batch, Durability, Options, Retention, Store};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Runs `work`, and prints its time for each of `count` items.
fn timed<T>(name: &str, count: u64, work: impl FnOnce() -> pentad_engine::Result<T>) -> Result<T> {
    let begun = Instant::now();
    let result = work()?;
    println!("{name:<24}{:>8} ns", begun.elapsed().as_nanos() / u128::from(count));
    Ok(result)
}

fn load(store: &Store, rows: u64) -> pentad_engine::Result<()> {
    for first in (store.len()..rows).step_by(1000) {
        let mut batch = Batch::new();
        for number in first..rows.min(first + 1000) {
            batch.put(key_of(number), &[7_u8; 100][..]);
        }
        store.commit(batch)?;
    }
    Ok(())
}

fn read(store: &Store, rows: u64) -> Result {
    let gets =
        |first: u64| (0..200_000).try_for_each(|n| store.get(key_of(first + n * 7919 % rows)).map(drop));
    timed("get", 200_000, || gets(0))?;
    timed("get of an absent key", 200_000, || gets(rows))?;
    let visit = |_: &[u8], value: &[u8]| {
        black_box(value[0]);
        ControlFlow::<()>::Continue(())
    };
    timed("row of the first visit", rows, || store.iter().visit(visit))?;
    timed("row of the next visit", rows, || store.iter().visit(visit))?;
    timed("row of an iterator", rows, || store.iter().try_for_each(|row| row.map(drop)))?;
    let range = |n| store.range(key_of(n)..).take(100).try_for_each(|row| row.map(drop));
    timed("range of 100", 5000, || (0..5000).try_for_each(range))?;
    let stats = store.stats();
    for (name, bytes) in [
        ("index in memory", stats.index_bytes),
        ("index in files", stats.index_file_bytes),
        ("segments", stats.log_bytes + stats.compacted_bytes),
        ("written by compaction", stats.compaction_written_bytes),
    ] {
        println!("{name:<24}{:>8} KiB", bytes >> 10);
    }
    // Only Linux has this file.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().filter(|line| line.starts_with("RssAnon")).for_each(|line| println!("{line}"));
    stats.upkeep_failures.iter().for_each(|failure| println!("{failure}"));
    Ok(())
}

fn main() -> Result {
    const USAGE: &str = "usage: large-store DIR ROWS [INDEX_MIB [RETAINED_MIB]]";
    let mut arguments = std::env::args().skip(1);
    let dir = arguments.next().ok_or(USAGE)?;
    let mut number = || arguments.next().map(|text| text.parse::<u64>().map_err(|_| USAGE)).transpose();
    let rows = number()?.filter(|rows| *rows > 0).ok_or(USAGE)?;
    let mut options = Options::new().durability(Durability::Os);
    if let Some(mib) = number()? {
        options = options.index_memory_bytes(mib << 20);
    }
    if let Some(mib) = number()? {
        options = options.retention(Retention::Bytes(mib << 20));
    }
    let store = timed("row of the open", rows, || options.clone().auto_sort(false).open(&dir))?;
    timed("row of the load", rows, || load(&store, rows))?;
    store.maintain()?;
    read(&store, rows)?;
    store.close()?;
    drop(store);

    println!();
    let store = options.open(&dir)?;
    timed("row of the sort", rows, || store.maintain())?;
    read(&store, rows)?;
    store.close()?;
    drop(store);

    println!();
    let store = timed("row of a rebuild", rows, || options.whole_history(true).open(&dir))?;
    Ok(store.close()?)
}
