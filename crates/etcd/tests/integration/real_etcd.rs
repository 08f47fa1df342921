//! A real etcd, for comparisons.

use std::process::{Command, Stdio};

use pentad_etcd::wire::kv_client::KvClient;
use pentad_testkit::{Process, eventually, free_address, skip};
use tonic::transport::Channel;

use crate::support::{connect, get};

pub(crate) struct RealEtcd {
    pub(crate) channel: Channel,
    pub(crate) address: String,
    command: Command,
    process: Process,
    _directory: tempfile::TempDir,
}

impl RealEtcd {
    /// Reports the test as skipped if etcd is not installed.
    pub(crate) async fn start(test: &str) -> Option<Self> {
        let (address, directory) = (free_address(), tempfile::tempdir().unwrap());
        let (client_url, peer_url) = (format!("http://{address}"), format!("http://{}", free_address()));
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(directory.path())
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let process =
            Process::spawn(&mut command).inspect_err(|_| skip(test, "etcd is not installed")).ok()?;
        let etcd = Self { channel: connect(&address), address, command, process, _directory: directory };
        eventually("etcd answers", async || {
            KvClient::new(etcd.channel.clone()).range(get("a")).await.is_ok()
        })
        .await;
        Some(etcd)
    }

    pub(crate) fn restart(&mut self) {
        self.process.kill();
        self.process = Process::spawn(&mut self.command).unwrap();
    }
}
