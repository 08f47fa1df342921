//! Measures several processes on one store, beside LMDB and SQLite. The only argument is the number of rows, or `--publish`.
//!
//! Invariant: a ratio divides two figures of the same pass. The tables give the median and the range.
#![forbid(unsafe_code)]

mod stores;
mod worker;

use std::path::Path;
use std::time::Duration;

use pentad_bench::{Publication, scratch_directory};
use pentad_bench_results::{Goal, Heading, Results, Spread, Unit, table};

use crate::stores::Store;
use crate::worker::Worker;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ROWS: u64 = 1_000_000;
const PASSES: usize = 5;
/// The stores take this many turns in a pass.
const TURNS: u32 = 4;
const PROCESSES: usize = 8;
/// The sides of a row after the first.
const RIVALS: [&str; 3] = ["one process", "LMDB", "SQLite"];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [] => measure(ROWS).map(drop),
        [option] if option == "--publish" => {
            let publication = Publication::begin(PASSES)?;
            let figures = measure(ROWS)?;
            Ok(publication.write("docs/benchmarks/store.md", "processes", &figures)?)
        }
        [rows] => measure(rows.parse::<std::num::NonZero<u64>>()?.get()).map(drop),
        [kind, dir, rows] => worker::serve(&Store::open(kind, Path::new(dir))?, rows.parse()?),
        _ => Err("the only argument is the number of rows, or --publish".into()),
    }
}

/// Runs all passes. Prints their figures, and returns them.
fn measure(rows: u64) -> Result<String> {
    let root = scratch_directory()?;
    for kind in ["alone", "shared", "lmdb", "sqlite"] {
        std::fs::create_dir(root.path().join(kind))?;
        let store = Store::open(kind, &root.path().join(kind))?;
        (0..rows).step_by(250_000).try_for_each(|first| store.put(first..rows.min(first + 250_000)))?;
    }
    let start = |kind: &str, count: usize| -> Result<Vec<Worker>> {
        let dir = root.path().join(if kind == "reader" { "alone" } else { kind });
        (0..count).map(|_| Worker::start(kind, &dir, rows)).collect()
    };
    let (alone, reader) = (start("alone", 1)?, start("reader", 1)?);
    let (mut shared, lmdb, sqlite) =
        (start("shared", PROCESSES)?, start("lmdb", PROCESSES)?, start("sqlite", PROCESSES)?);

    let readers = [&reader[0], &alone[0], &lmdb[0], &sqlite[0]];
    readers.iter().try_for_each(|reader| reader.ask("warm").map(drop))?;
    let idle = compare("gets of a reader, idle writer", |side| readers[side].ask("get"))?;
    let busy = compare("gets of a reader, beside durable puts", |side| {
        let Some(writer) = [Some(&alone[0]), None, Some(&lmdb[1]), Some(&sqlite[1])][side] else {
            return alone[0].ask("get beside puts");
        };
        writer.send("put")?;
        let rate = readers[side].ask("get");
        writer.answer().and(rate)
    })?;
    let puts = compare("durable puts of eight processes", |side| {
        let writers = [&shared, &alone, &lmdb, &sqlite][side];
        writers
            .iter()
            .try_for_each(|writer| writer.send(if side == 1 { "put in threads" } else { "put" }))?;
        writers.iter().map(Worker::answer).sum()
    })?;
    let above = format!("{rows} rows, SQLite {}, {}", rusqlite::version(), heed::lmdb_version().string);
    let header = format!(" | Pentad, per second | ÷ {}", RIVALS.join(" | ÷ "));
    let mut figures = table(&above, &header, [idle, busy, puts]);

    let mut pauses = Vec::new();
    for _ in 0..PASSES {
        // The first process to open is the leader.
        shared.clear();
        shared = start("shared", PROCESSES)?;
        shared.iter().try_for_each(|writer| writer.send("longest put"))?;
        std::thread::sleep(Duration::from_millis(150));
        drop(shared.remove(0));
        pauses
            .push(shared.iter().try_fold(0.0, |longest, writer| writer.answer().map(|ms| ms.max(longest)))?);
    }
    let pauses = Spread::of(pauses).ok_or("there was no pass")?;
    figures += &format!("The longest put around a kill of the leader, in milliseconds: {}.", pauses.show(0));
    println!("{figures}");
    Ok(figures)
}

/// Returns a line of the table. `rate` measures one of its four sides.
fn compare(name: &'static str, rate: impl Fn(usize) -> Result<f64>) -> Result<String> {
    let (mut results, heading) = (Results::default(), Heading(name, Goal::None));
    for _ in 0..PASSES {
        let mut rates = [0.0; 4];
        for side in (0..TURNS).flat_map(|_| 0..4) {
            rates[side] += rate(side)? / f64::from(TURNS);
        }
        for (rival, theirs) in RIVALS.iter().zip(&rates[1..]) {
            results.add(name, heading.sample(name, Unit::PerSecond, rates[0], rival, Some(*theirs)));
        }
    }
    let ratios = results.rows.iter().map(|row| row.ratios().map_or("-".into(), |it| it.show(2)));
    Ok(format!("{name} | {} | {}", results.rows[0].values().show(0), Vec::from_iter(ratios).join(" | ")))
}
