//! The process that executes the load, and the parent's end of the pipe.
//!
//! Invariant: the child reports an acknowledgement only after the store has given it. So the parent expects
//! exactly what a user could rely on.

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use pentad_engine::{Options, Retention, Sequence, Store};
use pentad_testkit::{PATIENCE, Random};

use super::program::{Step, THREADS};

const DIR: &str = "PENTAD_CRASH_CHILD_DIR";
const ROUND: &str = "PENTAD_CRASH_CHILD_ROUND";
const CHILD: &str = "load::process::child_process_that_does_the_load";
/// How many commits the maintenance thread leaves in the batch log.
const COMMITS_KEPT: u64 = 300;
const KILLED: i32 = 9;

/// The options of both processes. Segments are small, so that everything that happens to segments happens
/// often.
pub(crate) fn options() -> Options {
    Options::new().segment_bytes(256 << 10).retention(Retention::All)
}

fn report(words: &str) {
    // A single write per line, so that a line arrives completely or not at all.
    let mut line = String::from(words);
    line.push('\n');
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes()).and_then(|()| out.flush()).expect("the parent listens");
}

/// Not a test by itself, but the process that the parent starts and kills.
#[test]
#[ignore = "started by the tests that kill it"]
fn child_process_that_does_the_load() {
    let Some(dir) = env::var_os(DIR).map(PathBuf::from) else { return };
    let numbers = env::var(ROUND).unwrap();
    let (seed, round) = numbers.split_once('/').unwrap();
    let (seed, round) = (seed.parse().unwrap(), round.parse().unwrap());
    let store = options().open(&dir).unwrap();
    report("\nopened");
    thread::scope(|scope| {
        for thread in 0..THREADS {
            let store = &store;
            scope.spawn(move || write(store, seed, round, thread));
        }
        scope.spawn(|| maintain(&store, &mut Random::of(&[seed, round])));
    });
}

/// Executes steps until the process is killed.
fn write(store: &Store, seed: u64, round: u64, thread: u64) {
    // An error of the store ends the process, and the parent then fails because it did not kill the child.
    let stop = |number: u64, error| -> ! {
        eprintln!("thread {thread}, step {number}: {error}");
        std::process::exit(1)
    };
    for number in 1..=u64::MAX {
        let step = Step::of(seed, round, thread, number);
        let outcome = step.batch(store).and_then(|batch| store.commit(batch));
        let outcome = outcome.unwrap_or_else(|error| stop(number, error));
        report(&format!("done {thread} {number} {}", outcome.sequence.unwrap_or_default()));
    }
}

/// Prunes and compacts.
fn maintain(store: &Store, random: &mut Random) {
    let run = |random: &mut Random| -> pentad_engine::Result<()> {
        thread::sleep(Duration::from_millis(random.below(15)));
        let retained_from = Sequence(store.sequence().0.saturating_sub(COMMITS_KEPT));
        report(&format!("pruning {retained_from}"));
        store.prune(retained_from)?;
        report(&format!("pruned {retained_from}"));
        if random.percent(50) {
            report(&format!("compacted {}", store.compact()?.segments_before));
        }
        Ok(())
    };
    loop {
        run(random).unwrap_or_else(|error| {
            eprintln!("keeping house: {error}");
            std::process::exit(1)
        });
    }
}

/// The reports of a child.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) opened: bool,
    /// The sequences of the steps of each thread; 0 for a step that changed nothing.
    pub(crate) steps: Vec<Vec<u64>>,
    /// The lowest and the highest start of the batch log that are possible.
    pub(crate) prune_bounds: (u64, u64),
    /// Compactions that found something to compact.
    pub(crate) compactions: u64,
}

impl Reports {
    /// The steps of all threads.
    pub(crate) fn acknowledged(&self) -> usize {
        self.steps.iter().map(Vec::len).sum()
    }

    fn record(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let number =
            |word: &str| word.parse::<u64>().unwrap_or_else(|_| panic!("the child reported {line:?}"));
        match words[..] {
            ["opened"] => self.opened = true,
            ["done", thread, step, sequence] => {
                let steps = &mut self.steps[usize::try_from(number(thread)).unwrap()];
                steps.push(number(sequence));
                assert_eq!(steps.len() as u64, number(step), "steps are reported in order");
            }
            ["pruning", retained_from] => {
                self.prune_bounds.1 = self.prune_bounds.1.max(number(retained_from))
            }
            ["pruned", retained_from] => self.prune_bounds.0 = self.prune_bounds.0.max(number(retained_from)),
            ["compacted", segments] => self.compactions += u64::from(number(segments) > 0),
            // Output of the test runner.
            _ => {}
        }
    }
}

pub(crate) struct Load {
    child: Child,
    lines: Receiver<String>,
    reports: Reports,
}

impl Load {
    /// Starts the load of a round on the store at `path`.
    pub(crate) fn start(path: &Path, seed: u64, round: u64) -> Self {
        let mut child = Command::new(env::current_exe().unwrap())
            .args([CHILD, "--exact", "--ignored", "--nocapture", "--test-threads=1"])
            .env(DIR, path)
            .env(ROUND, format!("{seed}/{round}"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let pipe = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        // The thread ends with the pipe. A last line without a newline was cut off by the kill and reports
        // nothing.
        thread::spawn(move || {
            for line in pipe.split(b'\n') {
                let line = String::from_utf8(line.unwrap()).unwrap();
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let reports =
            Reports { steps: vec![Vec::new(); usize::try_from(THREADS).unwrap()], ..Reports::default() };
        Self { child, lines, reports }
    }

    /// Waits until the child has acknowledged this many steps, however slow the machine is.
    pub(crate) fn after_steps(mut self, steps: usize) -> Self {
        let begun = Instant::now();
        while self.reports.acknowledged() < steps {
            let line =
                PATIENCE.checked_sub(begun.elapsed()).and_then(|left| self.lines.recv_timeout(left).ok());
            let Some(line) = line else {
                let done = self.kill_after(Duration::ZERO).acknowledged();
                panic!("the load acknowledged only {done} of {steps} steps in {PATIENCE:?}");
            };
            self.reports.record(&line);
        }
        self
    }

    /// Kills the child after `delay`. Returns its reports.
    pub(crate) fn kill_after(mut self, delay: Duration) -> Reports {
        let begun = Instant::now();
        while let Some(left) = delay.checked_sub(begun.elapsed()) {
            match self.lines.recv_timeout(left) {
                Ok(line) => self.reports.record(&line),
                Err(mpsc::RecvTimeoutError::Timeout) => break,
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
        }
        self.child.kill().unwrap();
        let status = self.child.wait().unwrap();
        for line in &self.lines {
            self.reports.record(&line);
        }
        assert_eq!(
            status.signal(),
            Some(KILLED),
            "the load ended by itself, with {status}; its words are above"
        );
        self.reports
    }
}
