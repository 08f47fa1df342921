//! A process with an open store. It reads the name of a load from its input, and answers with one figure.

use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use pentad_ycsb::Random;

use crate::stores::Store;
use crate::{PROCESSES, Result};

/// The length of each load.
const TURN: Duration = Duration::from_millis(300);

/// The parent's handle. Its drop kills the process.
pub(crate) struct Worker {
    child: Child,
    output: RefCell<BufReader<ChildStdout>>,
}

impl Worker {
    /// Returns when the store is open.
    pub(crate) fn start(kind: &str, dir: &Path, rows: u64) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(kind).arg(dir).arg(rows.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let worker = Self { output: BufReader::new(child.stdout.take().ok_or("no pipe")?).into(), child };
        worker.answer().map(|_| worker)
    }

    pub(crate) fn send(&self, load: &str) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_ref().ok_or("no pipe")?, "{load}")?)
    }

    pub(crate) fn answer(&self) -> Result<f64> {
        Ok((&mut *self.output.borrow_mut()).lines().next().ok_or("a worker has ended")??.parse()?)
    }

    pub(crate) fn ask(&self, load: &str) -> Result<f64> {
        self.send(load).and_then(|()| self.answer())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("a worker could not be ended: {error}");
        }
    }
}

/// Calls `call` with random rows for one turn, and returns the calls per second. Reads the clock once in `step`
/// calls.
fn rate(rows: u64, step: u32, mut call: impl FnMut(u64) -> Result<()>) -> Result<f64> {
    let (begun, mut calls, mut random) = (Instant::now(), 0, Random::new(RandomState::new().hash_one(0)));
    while begun.elapsed() < TURN {
        for _ in 0..step {
            call(random.below(rows))?;
        }
        calls += step;
    }
    Ok(f64::from(calls) / TURN.as_secs_f64())
}

pub(crate) fn serve(store: &Store, rows: u64) -> Result<()> {
    let gets = || rate(rows, 64, |row| store.get(row));
    let puts = move |store: &Store| rate(rows, 1, |row| store.put(row..row + 1));
    let start_puts = || {
        let Store::Pentad(store) = store else { unreachable!("only Pentad runs in threads") };
        let store = store.clone();
        let thread = std::thread::spawn(move || puts(&Store::Pentad(store)));
        || thread.join().map_err(|_| "a thread has panicked")?
    };
    println!("0");
    for load in std::io::stdin().lines() {
        let figure = match &*load? {
            "warm" => (0..rows).try_for_each(|row| store.get(row)).map(|()| 0.0),
            "get" => gets(),
            "put" => puts(store),
            "get beside puts" => {
                let (finish, rate) = (start_puts(), gets());
                finish().and(rate)
            }
            "put in threads" => {
                [(); PROCESSES].map(|()| start_puts()).into_iter().map(|finish| finish()).sum()
            }
            "longest put" => {
                let mut longest = Duration::ZERO;
                let timed = |row| {
                    let begun = Instant::now();
                    store.put(row..row + 1).map(|()| longest = longest.max(begun.elapsed()))
                };
                rate(rows, 1, timed).map(|_| longest.as_secs_f64() * 1e3)
            }
            other => Err(format!("there is no load {other:?}").into()),
        };
        println!("{}", figure?);
    }
    Ok(())
}
