//! The test of combinations. Each seed draws a place, a subset of the options, a shape of data and a subset of the
//! events that real stores meet. The [random program](crate::program) runs between the events.
//!
//! This is swarm testing (A. Groce and others, 2012). A seed fixes the calls, but not the timing of the background
//! work. `cargo xtask stress combinations` runs more seeds, or repeats one.
//!
//! A seed has twelve events, such as a kill, a repair or a tight disk. At the end, the test prints which
//! pairs of features have met in a passing run.
//!
//! After each event, the rows, deadlines and table types must equal those of a store in memory. So must the
//! size under a bound. Events also check their own promises: a restored store has all recorded settings,
//! files stay in proportion to the data, and a promised undo works. Any error that the test has not caused
//! fails the seed.
//!
//! The nodes run inside the test, so a killed node is only dropped without a shutdown. A tight disk is a
//! `tmpfs`, and needs `unshare`.

pub(crate) mod command;
mod copies;
mod data;
mod events;
mod feed;
mod migration;
mod plain_ranges;
mod processes;
mod promises;
mod run;
mod thresholds;
mod undo;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use pentad_testkit::{PATIENCE, Process, skip, this_program, until_within};

use self::run::{Plan, Run};

/// Between them, these seeds draw every place, and a bucket with and without a key. The quick tests have no buckets.
/// Seed 12 commits more than its retention.
const SEEDS: &[u64] =
    if cfg!(feature = "object") { &[0, 1, 2, 3, 4, 5, 6, 7, 11, 12, 15] } else { &[0, 1, 2, 3] };
/// The runs mostly wait.
const RUNS_AT_ONCE: usize = 3;
/// Mounts a small disk at `$TMPDIR`, and runs the arguments.
const MOUNT: &str = r#"mount -t tmpfs -o size=512m tmpfs "$TMPDIR" && exec "$@""#;

fn number(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable} is no number")))
}

fn on_a_small_disk() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount", "sh", "-c", MOUNT, "sh"]);
    command
}

/// Runs a seed in a process of its own. The error is the output of that process.
fn run_apart(plan: &Plan) -> Result<(), String> {
    let disk = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = this_program();
    if plan.needs_small_disk() {
        command = on_a_small_disk();
        command.arg(env::current_exe().unwrap());
    }
    command.args(["combinations::one_seed", "--exact", "--ignored", "--nocapture"]);
    command.env("PENTAD_SEED", plan.setup.seed.to_string()).env("TMPDIR", disk.path());
    command.stdout(Stdio::null()).stderr(log.reopen().unwrap());
    let mut process = Process::spawn(&mut command).unwrap();
    let expected = format!("seed {} ends", plan.setup.seed);
    let status = until_within(10 * PATIENCE, &expected, || process.try_wait().unwrap());
    let output = fs::read_to_string(log.path()).unwrap();
    if status.success() && output.ends_with("finished\n") { Ok(()) } else { Err(output) }
}

#[test]
#[ignore = "a child process of the next test"]
fn one_seed() {
    Run::perform(Plan::draw(number("PENTAD_SEED").unwrap()));
    eprintln!("finished");
}

#[test]
fn f41_features_work_together() {
    const NAME: &str = "f41_features_work_together";
    if !command::path().exists() {
        return skip(NAME, "needs the command; run `cargo xtask stress combinations`");
    }
    let disk = tempfile::tempdir().unwrap();
    let mounted = on_a_small_disk().arg("true").env("TMPDIR", disk.path()).output();
    let can_mount = mounted.is_ok_and(|output| output.status.success());
    if !can_mount {
        skip(NAME, "the seeds with a tight disk need `unshare` and the right to mount");
    }
    let end = number("PENTAD_MINUTES").map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let seeds: Box<dyn Iterator<Item = u64> + Send> = match number("PENTAD_SEED") {
        Some(first) if end.is_some() => Box::new(first..),
        Some(only) => Box::new(only..=only),
        None => Box::new(SEEDS.iter().copied()),
    };
    let plans = seeds.take_while(|_| end.is_none_or(|end| Instant::now() < end)).map(Plan::draw);
    let plans = Mutex::new(plans.filter(|plan| can_mount || !plan.needs_small_disk()));
    let next_plan = || plans.lock().unwrap().next();
    let passed = Mutex::new(Vec::new());
    let failed = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..RUNS_AT_ONCE {
            scope.spawn(|| {
                while let Some(plan) = next_plan() {
                    if let Err(output) = run_apart(&plan) {
                        println!("{output}");
                        failed.lock().unwrap().push(plan.setup.seed);
                    } else {
                        passed.lock().unwrap().push(plan);
                    }
                }
            });
        }
    });
    print_pairs(&passed.into_inner().unwrap());
    let failed = failed.into_inner().unwrap();
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} failed; `cargo xtask stress combinations --seed S` repeats one"
    );
}

/// Prints a row and a column for each feature.
fn print_pairs(passed: &[Plan]) {
    let covered = BTreeSet::from_iter(passed.iter().flat_map(Plan::pairs));
    // Not every place has every feature.
    let mut possible = covered.clone();
    possible.extend((0..1000).flat_map(|seed| Plan::draw(seed).pairs()));
    let features = BTreeSet::from_iter(possible.iter().map(|(feature, _)| *feature));
    for row in &features {
        let mark = |column: &&'static str| match (*row, *column) {
            pair if covered.contains(&pair) => '#',
            pair if possible.contains(&pair) => '.',
            _ => ' ',
        };
        println!("{row:>24} {}", String::from_iter(features.iter().map(mark)));
    }
    println!(
        "{} seeds covered {} of {} pairs (#); the columns have the order of the rows",
        passed.len(),
        covered.len() / 2,
        possible.len() / 2
    );
}
