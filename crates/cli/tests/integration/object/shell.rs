//! Runs command lines beside a store, a node and an object store.
//!
//! Invariant: a command inherits no variable, so it cannot reach a real bucket.

use std::process::Command;

use crate::both::Both;
use crate::run::Ran;

/// In a line, `URL` stands for the object store and `NODE` for the address of the node.
pub(super) struct Shell {
    pub(super) both: Both,
    pub(super) url: String,
    pub(super) variables: Vec<(&'static str, String)>,
}

impl Shell {
    /// The objects are in the directory `objects` of the sandbox.
    pub(super) fn new() -> Self {
        let both = Both::new();
        Self {
            url: format!("file://{}", both.sandbox.path("objects").display()),
            both,
            variables: Vec::new(),
        }
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let words =
            line.split(' ').map(|word| word.replace("NODE", &self.both.address).replace("URL", &self.url));
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.env_clear().envs(self.variables.clone()).current_dir(self.both.sandbox.path(""));
        command.args(words);
        command
    }

    pub(super) fn run(&self, line: &str) -> Ran {
        self.command(line).output().unwrap().into()
    }

    pub(super) fn done(&self, line: &str) -> Ran {
        self.ends(line, 0, "")
    }

    /// Checks the exit code and a part of the message.
    pub(super) fn ends(&self, line: &str, code: i32, message: &str) -> Ran {
        let ran = self.run(line);
        assert!(
            ran.code == code && ran.errors.contains(message),
            "{line}: exit {}: {}",
            ran.code,
            ran.errors
        );
        ran
    }

    /// Writes the file `tree/NAME`, and returns its bytes.
    pub(super) fn tree(&self, name: &str, mib: u32) -> Vec<u8> {
        let bytes: Vec<u8> = (0..mib << 18).flat_map(u32::to_le_bytes).collect();
        self.both.sandbox.write(format!("tree/{name}"), &bytes);
        bytes
    }
}
