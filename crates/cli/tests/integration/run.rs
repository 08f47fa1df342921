//! Runs commands to their end, and removes the varying parts of their output.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Output, Stdio};
use std::thread;

use crate::support::Sandbox;

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) bytes: Vec<u8>,
    pub(crate) errors: String,
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        let code = output.status.code().unwrap_or_else(|| panic!("ended by a signal: {output:?}"));
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(!errors.contains("panicked"), "{errors}");
        Self { code, bytes: output.stdout, errors }
    }
}

impl Ran {
    pub(crate) fn text(&self) -> &str {
        str::from_utf8(&self.bytes).unwrap()
    }

    /// The parts that are comparable between runs: exit code, output and messages.
    pub(crate) fn all(&self) -> String {
        format!(
            "exit {}\n--- output\n{}--- messages\n{}",
            self.code,
            settled(self.text()),
            settled(&self.errors)
        )
    }

    /// The lines of standard output as JSON.
    pub(crate) fn json(&self) -> Vec<serde_json::Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl Sandbox {
    /// Runs a command without input.
    pub(crate) fn run(&self, arguments: &[&str]) -> Ran {
        self.pentad(arguments).output().unwrap().into()
    }

    /// Runs a command that must succeed.
    pub(crate) fn done(&self, arguments: &[&str]) -> Ran {
        let ran = self.run(arguments);
        assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.errors);
        ran
    }

    pub(crate) fn run_with(&self, arguments: &[&str], input: &[u8]) -> Ran {
        let mut child = self.pentad(arguments).stdin(Stdio::piped()).spawn().unwrap();
        let mut pipe = child.stdin.take().unwrap();
        let input = input.to_vec();
        // The command may stop reading before the end of its input.
        let feeder = thread::spawn(move || drop(pipe.write_all(&input)));
        let ran = child.wait_with_output().unwrap().into();
        feeder.join().unwrap();
        ran
    }

    /// Writes a file and creates its directories.
    pub(crate) fn write(&self, path: impl AsRef<Path>, contents: impl AsRef<[u8]>) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }

    pub(crate) fn read(&self, path: impl AsRef<Path>) -> Vec<u8> {
        fs::read(self.path(path)).unwrap()
    }
}

/// Removes times, rates and the path of the binary from `text`.
fn settled(text: &str) -> String {
    let mut settled = String::new();
    for line in text.replace(env!("CARGO_BIN_EXE_pentad"), "pentad").lines() {
        let kept = match line.find(" in ") {
            Some(at) if line.ends_with("/s") && line.contains("entries/s") => &line[..at],
            _ => line,
        };
        settled.push_str(kept);
        settled.push_str(if kept.len() < line.len() { " in TIME: RATES\n" } else { "\n" });
    }
    settled
}
