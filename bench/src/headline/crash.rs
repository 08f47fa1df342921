//! The open after `kill -9` of a store that is overwritten all the time, at two sizes.
//!
//! Invariant: the kill comes after compactions have begun, and at another point in each pass.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use pentad_bench_results::{Goal, Heading};
use pentad_engine::{Durability, Options, Retention, Store};

use super::pairs::commit;
use super::session::Pass;
use crate::arguments::OverwriteArguments;
use crate::data::{Keys, Random, Shape, Values};
use crate::error::{During, Error, Result};
use crate::measure::{flush, warm};
use crate::outcome::Unit;
use crate::passes::this_program;

const NAME: &str = "pentad";
const BATCH_ROWS: u64 = 1_000;
const SIZES: [(u64, &str); 2] = [(500_000, "500,000 rows"), (2_000_000, "2 million rows")];

fn open(directory: &Path) -> Result<Store> {
    let options = Options::new().durability(Durability::Os).retention(Retention::Commits(0));
    options.open(directory).during(NAME, "opening")
}

/// Loads a store and overwrites it at random. Prints a line when the kill is due, and continues.
pub(crate) fn perform(arguments: &OverwriteArguments) -> Result<()> {
    let (store, values, rows) = (open(&arguments.directory)?, Values::new(100), arguments.rows);
    let put = |numbers: Vec<u64>| {
        let keys = Keys::of(Shape::Random16, numbers.iter().copied());
        let pairs = Vec::from_iter(keys.iter().zip(numbers).map(|(key, it)| (key, values.get(it, 0))));
        commit(&store, |batch| batch.put_all(&pairs)).map(drop).during(NAME, "committing")
    };
    let (batches, mut random) = (rows / BATCH_ROWS, Random::new(arguments.pass.into()));
    (0..batches).try_for_each(|batch| put((batch * BATCH_ROWS..(batch + 1) * BATCH_ROWS).collect()))?;
    let mut overwrite = |batches: u64| {
        (0..batches).try_for_each(|_| put((0..BATCH_ROWS).map(|_| random.below(rows)).collect()))
    };
    overwrite(batches)?;
    let limit = Instant::now() + std::time::Duration::from_secs(60);
    while store.stats().compactions == 0 {
        if Instant::now() > limit {
            return Err(Error::WrongAnswer(
                "no compaction has finished after a minute of overwrites".to_owned(),
            ));
        }
        overwrite(10)?;
    }
    overwrite(batches * u64::from(arguments.pass % 5) / 10)?;
    println!("due");
    // The limit ends a process whose parent has gone.
    overwrite(batches)
}

pub(super) fn run(pass: &mut Pass<'_>) -> Result<()> {
    let mut millis = Vec::new();
    for (rows, name) in SIZES {
        let (rows, directory) =
            (if pass.arguments.quick { rows / 10 } else { rows }, pass.directory.join(name));
        let mut command = this_program("overwrite", &directory, false)?;
        command.args([rows.to_string(), pass.number.to_string()]).stdout(Stdio::piped());
        let mut child = command.spawn().during(NAME, "starting the writer")?;
        let due = child.stdout.take().and_then(|output| BufReader::new(output).lines().next());
        child.kill().and_then(|()| child.wait()).during(NAME, "killing the writer")?;
        due.ok_or("the writer ended early").during(NAME, "overwriting")?.during(NAME, "overwriting")?;
        flush(&directory)?;
        warm(&directory)?;

        let begun = Instant::now();
        let store = open(&directory)?;
        millis.push(begun.elapsed().as_secs_f64() * 1e3);
        let stats = store.stats();
        let (read, log) = (stats.replayed_bytes.max(1), stats.log_bytes + stats.compacted_bytes);
        let heading = Heading("bytes that the open after `kill -9` reads", Goal::Cost);
        let (name, log) = (format!("log of {name}"), Some(log as f64));
        pass.samples.push(heading.sample(&name, Unit::Bytes, read as f64, "all of it", log));
        check(&store, rows)?;
        store.close().during(NAME, "closing")?;
    }
    let heading = Heading("time of the open after `kill -9`", Goal::Cost);
    pass.samples.push(heading.sample(SIZES[1].1, Unit::Milliseconds, millis[1], SIZES[0].1, Some(millis[0])));
    Ok(())
}

/// Fails unless the store has all rows, and the right values in a sample of them.
fn check(store: &Store, rows: u64) -> Result<()> {
    let (numbers, values) = ((0..rows).step_by(997), Values::new(100));
    for (key, number) in Keys::of(Shape::Random16, numbers.clone()).iter().zip(numbers) {
        let value = store.get(key).during(NAME, "getting")?;
        if store.len() != rows || value.as_deref() != Some(values.get(number, 0)) {
            return Err(Error::WrongAnswer("the store has other rows after the kill".to_owned()));
        }
    }
    Ok(())
}
