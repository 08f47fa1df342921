//! A served directory or three nodes, as processes with the default limits.

use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use pentad_client::Client;
use pentad_client::wire::Role;
use pentad_testkit::{PATIENCE, Process, free_address, until};
use tempfile::TempDir;

use crate::Result;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Place {
    Directory,
    Cluster,
}

pub(crate) struct Servers {
    pub(crate) url: String,
    /// The first server's port for Redis.
    pub(crate) redis: String,
    client: Client,
    processes: Vec<Process>,
    /// The log of all servers. Nobody reads it.
    log: (PipeReader, PipeWriter),
    _directory: TempDir,
}

impl Servers {
    pub(crate) async fn start(command: &Path, place: Place) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let log = io::pipe()?;
        let redis = free_address();
        let (count, first) = match place {
            Place::Directory => (1, "--standalone"),
            Place::Cluster => (3, "--new-cluster"),
        };
        let addresses = Vec::from_iter((0..count).map(|_| free_address()));
        let mut processes = Vec::new();
        for (number, address) in addresses.iter().enumerate() {
            let mut serve = Command::new(command);
            serve.args(["serve", "--insecure", "--listen", address, "--store"]);
            serve.arg(directory.path().join(number.to_string())).stderr(log.1.try_clone()?);
            match number {
                0 => serve.args([first, "--redis", &redis]),
                _ => serve.args(["--join", &addresses[0]]),
            };
            processes.push(Process::serve(&mut serve).0);
        }
        let (client, begun) = (Client::connect(&addresses[..1]).await?, Instant::now());
        while client
            .cluster()
            .members()
            .await?
            .members
            .iter()
            .filter(|member| member.role() != Role::Learner)
            .count()
            < count
        {
            if begun.elapsed() > PATIENCE {
                return Err("the nodes did not join".into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let url = format!("pentad://{}", addresses.join(","));
        Ok(Self { url, redis, client, processes, log, _directory: directory })
    }

    /// The highest term of any server.
    pub(crate) async fn term(&self) -> Result<u64> {
        let mut statuses = self.client.cluster().status().await.into_iter();
        statuses.try_fold(0, |term, (_, status)| Ok(status?.term.max(term)))
    }

    /// The anonymous memory of the largest server.
    pub(crate) fn memory_mib(&self) -> Result<u64> {
        self.processes.iter().try_fold(0, |most, process| {
            let status = fs::read_to_string(format!("/proc/{}/status", process.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
            let kib: u64 = line.ok_or("a server has ended")?.trim_end_matches("kB").trim().parse()?;
            Ok((kib >> 10).max(most))
        })
    }

    /// Keeps the pipe of the log full, until these servers are dropped.
    pub(crate) fn fill_log(&self) -> Result<()> {
        let mut log = self.log.1.try_clone()?;
        thread::spawn(move || while log.write_all(b"\n").is_ok() {});
        Ok(())
    }

    /// Checks that SIGTERM ends the first server.
    pub(crate) fn terminate(mut self) -> Result<()> {
        let first = &mut self.processes[0];
        signal(first, "TERM")?;
        let status = until("the server ends", || first.try_wait().transpose())?;
        if status.success() { Ok(()) } else { Err(format!("the server ended with {status}").into()) }
    }
}

pub(crate) fn signal(process: &Process, name: &str) -> Result<()> {
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {}", process.id())]).status()?;
    if status.success() { Ok(()) } else { Err(format!("cannot send SIG{name}").into()) }
}
