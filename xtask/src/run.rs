//! Runs other programs. Prints each command before it runs, forwards its output, and names the command in
//! errors.
//!
//! Invariant: no program gets our standard input, so none waits for an answer.

use std::env;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use crate::commands::build::BUILT;
use crate::error::{Error, Result};
use crate::workspace;

/// Begins the line of a skipped test; see `testing/testkit/src/skip.rs`.
const SKIPPED: &str = "skipped: ";
/// So many lines at the end of a failed program's output usually include the cause.
const LAST_LINES: usize = 30;

/// A program with its arguments, ready to run.
#[derive(Debug)]
pub(crate) struct Task {
    command: Command,
    shown: String,
}

/// The number of tests in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tests {
    /// Tests that ran and succeeded.
    pub(crate) passed: u64,
    /// Tests that `#[ignore]` has left out.
    pub(crate) ignored: u64,
    /// Tests that could not run on this machine, with their reasons. They do not count as passed.
    pub(crate) skipped: Vec<String>,
}

impl Tests {
    /// Adds the numbers of another run.
    pub(crate) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.ignored += other.ignored;
        self.skipped.extend(other.skipped);
    }

    /// A note for the summary of `ci`.
    pub(crate) fn note(&self) -> String {
        let mut note = if self.passed == 1 { "1 test".to_owned() } else { format!("{} tests", self.passed) };
        if self.ignored > 0 {
            note += &format!(", {} ignored", self.ignored);
        }
        note + &self.skips()
    }

    /// The end of a note: the skipped tests, if there are any.
    pub(crate) fn skips(&self) -> String {
        match self.skipped.len() {
            0 => String::new(),
            count => format!(", {count} {SKIPPED}{}", self.skipped.join("; ")),
        }
    }

    /// Whether `note` names skipped tests. A check in another process returns only its note.
    pub(crate) fn has_skips(note: &str) -> bool {
        note.contains(SKIPPED)
    }
}

impl Task {
    /// A program on the path, or with its own path.
    pub(crate) fn program(program: impl AsRef<OsStr>, arguments: &[&str]) -> Self {
        let mut command = Command::new(program.as_ref());
        command.args(arguments).stdin(Stdio::null());
        // No check may reach the developer's own store.
        command.env_remove("PENTAD_STORE");
        let name = Path::new(program.as_ref()).file_name().unwrap_or(program.as_ref()).to_string_lossy();
        let mut shown = quoted(&name);
        for argument in arguments {
            shown.push(' ');
            shown.push_str(&quoted(argument));
        }
        Self { command, shown }
    }

    pub(crate) fn cargo(arguments: &[&str]) -> Self {
        let mut task = Self::program(workspace::cargo(), arguments);
        // Beside tests, a compiler gets only the time in which they wait.
        if env::var_os(BUILT).is_some() && !matches!(arguments.first(), Some(&("test" | "run"))) {
            task.command = Self::program("nice", &[]).command;
            task.command.arg(workspace::cargo()).args(arguments);
        }
        task.for_cargo()
    }

    /// Prepares the variables for cargo, or for a program that starts it.
    pub(crate) fn for_cargo(mut self) -> Self {
        // `cargo run` sets variables about the package xtask. Build scripts must not see them: otherwise a
        // build from here would differ from the same command in a shell, and run twice.
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                self.command.env_remove(&name);
            }
        }
        // Incremental builds are slower the first time, and so is the engine that they make.
        if env::var_os("CARGO_INCREMENTAL").is_none() {
            self.command.env("CARGO_INCREMENTAL", "0");
        }
        // The compiler's allocator then takes huge pages, which saves up to a tenth of its time.
        if cfg!(target_os = "linux") && env::var_os("MALLOC_CONF").is_none() {
            self.command.env("MALLOC_CONF", "thp:always,metadata_thp:always");
        }
        self
    }

    /// Lets clippy compile the members of the workspace, and makes its warnings errors. `cargo clippy` sets
    /// the same variables, but cannot use the dependencies of a build and would compile them a second time.
    pub(crate) fn with_clippy(self) -> Self {
        self.variable("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").variable("CLIPPY_ARGS", "--deny=warnings")
    }

    /// Sets the working directory.
    pub(crate) fn directory(mut self, directory: &Path) -> Self {
        self.command.current_dir(directory);
        self
    }

    /// Sets a variable, and shows it before the command.
    pub(crate) fn variable(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        self.shown = format!("{name}={} {}", quoted(value), self.shown);
        self
    }

    /// The command as typed in a shell.
    pub(crate) fn shown(&self) -> &str {
        &self.shown
    }

    /// Runs the command and forwards its output.
    pub(crate) fn run(mut self) -> Result<()> {
        println!("+ {}", self.shown);
        let status = self.command.status().map_err(|source| self.cannot_start(source))?;
        if status.success() { Ok(()) } else { Err(Error::Failed { command: self.shown, status }) }
    }

    /// Runs a test command, forwards its output, and counts the tests. Fails if no test ran.
    pub(crate) fn run_tests(self) -> Result<Tests> {
        self.watch_tests(&mut |_| {})
    }

    /// Runs a test command like [`Self::run_tests`], and passes each line of standard output to `watch`.
    pub(crate) fn watch_tests(mut self, watch: &mut dyn FnMut(&str)) -> Result<Tests> {
        println!("+ {}", self.shown);
        let mut child =
            self.command.stdout(Stdio::piped()).spawn().map_err(|source| self.cannot_start(source))?;
        let output = child.stdout.take().expect("standard output was asked for as a pipe");
        let passed_on = pass_on(output, &mut io::stdout().lock(), watch);
        let status = child.wait().map_err(|source| self.lost_output(source))?;
        let tests = passed_on.map_err(|source| self.lost_output(source))?;
        if !status.success() {
            return Err(Error::Failed { command: self.shown, status });
        }
        if tests.passed == 0 && tests.skipped.is_empty() {
            return Err(Error::NoTest { command: self.shown });
        }
        Ok(tests)
    }

    /// Runs a test command without forwarding, for programs that run in parallel. Returns the output, standard
    /// error first.
    pub(crate) fn run_tests_apart(mut self) -> (String, Result<Tests>) {
        let output = match self.command.output() {
            Ok(output) => output,
            Err(source) => return (String::new(), Err(self.cannot_start(source))),
        };
        let mut text = format!("+ {}\n{}", self.shown, String::from_utf8_lossy(&output.stderr)).into_bytes();
        let tests = match pass_on(&output.stdout[..], &mut text, &mut |_| {}) {
            Err(source) => Err(self.lost_output(source)),
            Ok(_) if !output.status.success() => {
                Err(Error::Failed { command: self.shown, status: output.status })
            }
            Ok(tests) if tests.passed == 0 && tests.skipped.is_empty() => {
                Err(Error::NoTest { command: self.shown })
            }
            Ok(tests) => Ok(tests),
        };
        (String::from_utf8_lossy(&text).into_owned(), tests)
    }

    /// Runs the command, and prints both of its outputs in one piece when it has ended. Returns them too.
    pub(crate) fn run_apart(mut self) -> Result<String> {
        let mut run = || {
            let file = tempfile::NamedTempFile::new()?;
            let status = self
                .command
                .stdout(file.as_file().try_clone()?)
                .stderr(file.as_file().try_clone()?)
                .status()?;
            Ok((status, String::from_utf8_lossy(&std::fs::read(file)?).into_owned()))
        };
        let (status, output) = run().map_err(|source| self.cannot_start(source))?;
        print!("\n+ {}\n{output}", self.shown);
        if status.success() {
            return Ok(output);
        }
        Err(Error::FailedApart { command: self.shown, status, last_lines: last_lines(&output) })
    }

    /// Runs the command and forwards its output. Stops it after `limit`.
    pub(crate) fn run_with_timeout(mut self, limit: Duration) -> Result<()> {
        println!("+ {}", self.shown);
        let started = Instant::now();
        let mut child = self.command.spawn().map_err(|source| self.cannot_start(source))?;
        loop {
            if let Some(status) = child.try_wait().map_err(|source| self.lost_output(source))? {
                return if status.success() {
                    Ok(())
                } else {
                    Err(Error::Failed { command: self.shown, status })
                };
            }
            if started.elapsed() > limit {
                child.kill().and_then(|()| child.wait()).map_err(|source| self.lost_output(source))?;
                return Err(Error::Timeout { command: self.shown, seconds: limit.as_secs() });
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Runs the command silently and returns its standard output.
    pub(crate) fn answer(mut self) -> Result<String> {
        let output = self.command.output().map_err(|source| self.cannot_start(source))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(Error::Answer { command: self.shown, status: output.status, output: said })
    }

    fn cannot_start(&self, source: io::Error) -> Error {
        Error::Start { command: self.shown.clone(), source }
    }

    fn lost_output(&self, source: io::Error) -> Error {
        Error::Output { command: self.shown.clone(), source }
    }
}

/// Calls `work` for each item, in their order and on `threads` threads.
pub(crate) fn side_by_side<T: Send, R: Send>(
    threads: usize,
    items: Vec<T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let queue = Mutex::new(items.into_iter());
    let next = || queue.lock().expect("no thread panics with the queue").next();
    thread::scope(|scope| {
        let worker = || Vec::from_iter(std::iter::from_fn(next).map(&work));
        let workers = Vec::from_iter((0..threads).map(|_| scope.spawn(worker)));
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    })
}

/// Forwards every line and adds up the summaries of the test runners: those of Rust, and pytest.
fn pass_on(from: impl Read, to: &mut impl Write, watch: &mut dyn FnMut(&str)) -> io::Result<Tests> {
    let mut from = BufReader::new(from);
    let mut tests = Tests::default();
    let mut skipped = 0;
    let mut line = Vec::new();
    loop {
        line.clear();
        if from.read_until(b'\n', &mut line)? == 0 {
            to.flush()?;
            return Ok(tests);
        }
        to.write_all(&line)?;
        let text = String::from_utf8_lossy(&line);
        watch(text.trim_end());
        if let Some(counts) = text.strip_prefix("test result: ") {
            tests.passed += count_before(counts, " passed");
            tests.ignored += count_before(counts, " ignored");
            // The test runner counts a skipped test as passed.
            tests.passed = tests.passed.saturating_sub(std::mem::take(&mut skipped));
        } else if let Some(why) = text.strip_prefix(SKIPPED) {
            tests.skipped.push(why.trim_end().to_owned());
            skipped += 1;
        } else if let Some(why) = text.strip_prefix("SKIPPED ").or_else(|| text.strip_prefix("XFAIL ")) {
            // From the summary of `pytest -ra`.
            tests.skipped.push(why.trim_end().to_owned());
        } else if text.starts_with('=') && text.contains(" passed") {
            tests.passed += count_before(&text, " passed");
        }
    }
}

/// The last [`LAST_LINES`] lines of `output` that are not empty.
fn last_lines(output: &str) -> String {
    let lines = Vec::from_iter(output.lines().filter(|line| !line.trim().is_empty()));
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

/// The number right before `word`; 0 if there is none.
fn count_before(text: &str, word: &str) -> u64 {
    let digits = text.split(word).next().and_then(|before| before.rsplit(' ').next());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Quotes `text` for a shell, if necessary.
pub(crate) fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,+@%".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests;
