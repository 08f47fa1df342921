//! The process of one node.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use pentad_testkit::{Process, until};
use rustix::process::{Pid, Signal, kill_process};

use crate::machine::Machine;
use crate::settings::{self};

/// The limits are small, so that a node that was away for seconds needs a snapshot.
const SERVE: &str =
    "--store disk/node --certs certs serve --no-tokens --snapshot-bytes 16384 --log-entries-kept 50";

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) address: String,
    /// `None` if the node runs on the loopback of the host.
    pub(crate) machine: Option<Machine>,
    /// Holds `certs`, `disk` and `log`.
    home: PathBuf,
    process: Option<Process>,
}

impl Node {
    pub(crate) fn new(address: String, machine: Option<Machine>, home: PathBuf) -> Self {
        Self { address, machine, home, process: None }
    }

    pub(crate) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the process with further options.
    pub(crate) fn start(&mut self, options: &[String]) {
        assert!(!self.is_started(), "{} runs already", self.address);
        let program = settings::program();
        let mut command =
            self.machine.as_ref().map_or_else(|| Command::new(&program), |it| it.command(&program));
        command
            .current_dir(&self.home)
            .args(SERVE.split(' '))
            .args(["--listen", &self.address])
            .args(options);
        let log = File::options().create(true).append(true).open(self.home.join("log")).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(Process::spawn(&mut command).unwrap());
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().expect("the node runs")), signal).unwrap();
    }

    /// Sends a signal, and waits for the end of the process.
    pub(crate) fn stop(&mut self, signal: Signal) {
        self.signal(signal);
        until(&format!("{} ends after {signal:?}", self.address), || self.exit_status());
    }

    /// The status of a process that has ended since the last call.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().unwrap()?;
        self.process = None;
        Some(status)
    }

    /// Removes the data of a stopped node.
    pub(crate) fn wipe(&self) {
        fs::remove_dir_all(self.home.join("disk/node")).unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            let log = fs::read_to_string(self.home.join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}\n{}", self.address, lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}
