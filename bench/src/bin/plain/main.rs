//! Measures a plain program with text keys: calls beside simd-r-drive and emdb, gets with features, and a
//! compaction beside LMDB. With the argument `sizes`, it measures values of other lengths instead, and with `feeds` feeds.
//!
//! Invariant: each store has a process of its own, and gets no warm-up and no pause within a row. A ratio divides two
//! times of the same pass.
#![forbid(unsafe_code)]

mod calls;
mod compaction;
mod features;
mod feeds;
mod reads;
mod rows;
mod singles;
mod sizes;

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::time::ClockId;
use pentad_bench::{Publication, scratch_directory};
use pentad_bench_results::{Goal, Heading, Results, Unit, show, table};

use crate::feeds::Side;
use crate::singles::Order;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const PASSES: usize = 5;
/// The stage of Pentad, and the stage of its rival.
const GROUPS: [[&str; 2]; 6] = [
    ["calls", "simd-r-drive"],
    ["reads", "reads of simd-r-drive"],
    ["singles", "emdb"],
    ["singles", "emdb, ordered"],
    ["features", "a plain get"],
    ["compaction", "LMDB"],
];
const FEED_GROUPS: [[&str; 2]; 2] = [["beside feeds", "no feed"], ["backlogs", "their writer"]];

fn main() -> Result {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => measure(&GROUPS).map(drop),
        ["--publish"] => publish(&GROUPS, "plain"),
        ["feeds"] => measure(&FEED_GROUPS).map(drop),
        ["feeds", "--publish"] => publish(&FEED_GROUPS, "feeds"),
        ["sizes"] => sizes::measure("", scratch_directory()?.path()).map(drop),
        ["sizes", "--publish"] => {
            let publication = Publication::begin(PASSES)?;
            let figures = sizes::measure("", scratch_directory()?.path())?;
            Ok(publication.write("docs/benchmarks.md", "sizes", &figures)?)
        }
        ["sizes", filter] => sizes::measure(filter, scratch_directory()?.path()).map(drop),
        ["sizes", store, load, directory] => {
            sizes::stage(store, load, tempfile::tempdir_in(directory)?.path())
        }
        ["calls", directory] => calls::pentad(tempfile::tempdir_in(directory)?.path()),
        ["simd-r-drive", directory] => calls::simd_r_drive(tempfile::tempdir_in(directory)?.path()),
        ["reads", directory] => reads::pentad(tempfile::tempdir_in(directory)?.path()),
        ["reads of simd-r-drive", directory] => reads::simd_r_drive(tempfile::tempdir_in(directory)?.path()),
        ["singles", directory] => singles::pentad(tempfile::tempdir_in(directory)?.path()),
        ["emdb", directory] => singles::emdb(tempfile::tempdir_in(directory)?.path(), Order::None),
        ["emdb, ordered", directory] => singles::emdb(tempfile::tempdir_in(directory)?.path(), Order::Keys),
        ["features", directory] => features::with_features(tempfile::tempdir_in(directory)?.path()),
        ["a plain get", directory] => features::without_features(tempfile::tempdir_in(directory)?.path()),
        ["beside feeds", directory] => feeds::writers(directory.as_ref(), Side::Feed),
        ["no feed", directory] => feeds::writers(directory.as_ref(), Side::Writer),
        ["backlogs", directory] => feeds::backlogs(directory.as_ref(), Side::Feed),
        ["their writer", directory] => feeds::backlogs(directory.as_ref(), Side::Writer),
        ["compaction", directory] => compaction::pentad(tempfile::tempdir_in(directory)?.path()),
        ["LMDB", directory] => compaction::lmdb(directory.as_ref()),
        _ => Err("the arguments are `[feeds | sizes] [--publish]`, or `sizes LOAD`, such as `sizes batches`"
            .into()),
    }
}

fn publish(groups: &[[&str; 2]], name: &str) -> Result {
    let publication = Publication::begin(PASSES)?;
    let figures = measure(groups)?;
    Ok(publication.write("docs/benchmarks/store.md", name, &figures)?)
}

/// Runs all passes. Prints their table, and returns it.
fn measure(groups: &[[&str; 2]]) -> Result<String> {
    let directory = scratch_directory()?;
    let mut results = [Results::default(), Results::default()];
    for stages @ [_, rival] in groups {
        let rival = rival.trim_start_matches("reads of ");
        for pass in 0..PASSES {
            let mut rows = [Vec::new(), Vec::new()];
            for side in [pass % 2, 1 - pass % 2] {
                rows[side] = run_stage(&[stages[side]], directory.path())?;
            }
            for ((name, ours), (_, theirs)) in rows[0].iter().zip(&rows[1]) {
                for (clock, goal) in [Goal::None, Goal::Cost].into_iter().enumerate() {
                    let (ours, theirs) = (ours[clock], Some(theirs[clock]));
                    let sample = Heading("", goal).sample(name, Unit::Milliseconds, ours, rival, theirs);
                    results[clock].add(rival, sample);
                }
            }
        }
    }
    let lines = results[0].rows.iter().zip(&results[1].rows).map(|(row, processor)| {
        let [speed, cost] = [row, processor].map(|row| row.ratios().map_or("-".into(), |it| it.show(2)));
        let ours = show(row.values().median, Unit::Milliseconds);
        format!("{} | {} | {ours} | {speed} | {cost}", row.first().name, row.group)
    });
    let header = "row | beside | Pentad | ratio of speed | ratio of processor time";
    let figures = table("", header, lines);
    println!("{figures}");
    Ok(figures)
}

/// Runs a stage in a new process, and returns the rows that [`timed`] has printed there.
fn run_stage(stage: &[&str], directory: &Path) -> Result<Vec<(String, [f64; 2])>> {
    nix::unistd::syncfs(File::open(directory)?)?;
    let output = Command::new(std::env::current_exe()?)
        .args(stage)
        .arg(directory)
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("the stage {stage:?} failed: {}", output.status).into());
    }
    let row = |line: &str| match Vec::from_iter(line.split('\t'))[..] {
        [wall, processor, name] => Ok((name.to_owned(), [wall.parse()?, processor.parse()?])),
        _ => Err(format!("the stage {stage:?} printed {line:?}").into()),
    };
    String::from_utf8(output.stdout)?.lines().map(row).collect()
}

/// Prints the milliseconds that `work` takes: on the clock, and on the processors in all threads.
fn timed(name: &str, work: impl FnOnce() -> Result) -> Result {
    let processor = || ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map(Duration::from);
    let (start, before) = (Instant::now(), processor()?);
    work()?;
    let [wall, processor] = [start.elapsed(), processor()? - before].map(|time| time.as_secs_f64() * 1e3);
    println!("{wall}\t{processor}\t{name}");
    Ok(())
}
