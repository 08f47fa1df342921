//! Runs the real binary in a temporary directory per test.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(crate) struct Sandbox {
    directory: tempfile::TempDir,
}

impl Sandbox {
    pub(crate) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    /// The real path of the directory, or of a file in it.
    pub(crate) fn path(&self, inside: impl AsRef<Path>) -> PathBuf {
        self.directory.path().canonicalize().unwrap().join(inside)
    }

    /// `pentad` on the store `store` in the directory, not started yet. No input; outputs are captured.
    pub(crate) fn pentad(&self, arguments: &[&str]) -> Command {
        self.pentad_on("store", arguments)
    }

    /// The same on another store.
    pub(crate) fn pentad_on(&self, store: &str, arguments: &[&str]) -> Command {
        let mut command = self.program(env!("CARGO_BIN_EXE_pentad"));
        command.args(["--store", store]).args(arguments);
        command
    }

    /// Any program in the directory. It does not see the developer's own store.
    pub(crate) fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command.current_dir(self.directory.path()).env_remove("PENTAD_STORE");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}
