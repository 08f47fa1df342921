//! Starts SeaweedFS, a server that speaks S3, for the tests of buckets.
//!
//! Invariant: the server and its clients use loopback addresses only, and the server ends with the test.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use pentad_object_backend::{ObjectBackend, ObjectOptions};
use pentad_testkit::{Process, free_port, skip, until};
use tempfile::TempDir;

/// The program. The package `seaweedfs` of conda-forge has it.
const PROGRAM: &str = "weed";
const BUCKET: &str = "pentad";
pub(crate) const KEY_ID: &str = "test-key";
pub(crate) const SECRET_KEY: &str = "test-secret";
/// The parts of the server. Each has two ports: one for HTTP and one for gRPC.
const PARTS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// A server with an empty bucket.
pub(crate) struct Server {
    process: Process,
    directory: TempDir,
    ports: Vec<u16>,
}

impl Server {
    /// Starts a server. If none is installed, prints that `test` is skipped and returns `None`.
    pub(crate) fn start(test: &str) -> Option<Self> {
        let installed =
            Command::new(PROGRAM).arg("version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        if !installed.is_ok_and(|status| status.success()) {
            skip(test, &format!("there is no `{PROGRAM}`; install SeaweedFS"));
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let identity = format!(
            r#"{{"identities": [{{"name": "test", "actions": ["Admin", "Read", "List", "Write"],
                "credentials": [{{"accessKey": "{KEY_ID}", "secretKey": "{SECRET_KEY}"}}]}}]}}"#
        );
        std::fs::write(directory.path().join("identity.json"), identity).unwrap();
        std::fs::create_dir(directory.path().join("data")).unwrap();
        let ports: Vec<u16> = (0..8).map(|_| free_port()).collect();
        let process = run(&directory, &ports);
        let server = Self { process, directory, ports };
        server.wait_until_ready();
        Some(server)
    }

    /// Kills the server as `kill -9` does.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server again, at the same address and with the same data.
    pub(crate) fn restart(&mut self) {
        self.process = run(&self.directory, &self.ports);
        self.wait_until_ready();
    }

    pub(crate) fn url(&self) -> String {
        format!("s3://{BUCKET}")
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[6])
    }

    /// Options for a store in the bucket.
    pub(crate) fn options(&self) -> ObjectOptions {
        ObjectBackend::options()
            .endpoint(self.endpoint())
            .region("us-east-1")
            .credentials(KEY_ID, SECRET_KEY)
            .patience(Duration::from_secs(5))
    }

    /// Makes the bucket if necessary, and waits until a store in it can be written.
    fn wait_until_ready(&self) {
        let with_log = |error: String| {
            format!(
                "{error}\n{}",
                std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
            )
        };
        let backend = until("the server is ready", || {
            self.make_bucket().map_err(|error| with_log(error.to_string()))?;
            self.options()
                .take_over(true)
                .open(format!("{}/ready", self.url()))
                .map_err(|error| with_log(error.to_string()))
        });
        backend.close().unwrap();
    }

    /// A bucket is a directory of the server's file system.
    fn make_bucket(&self) -> io::Result<()> {
        let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, self.ports[4]))?;
        connection.set_read_timeout(Some(Duration::from_secs(5)))?;
        write!(
            connection,
            "POST /buckets/{BUCKET}/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        )?;
        let mut answer = String::new();
        // Only the status, because the server may keep the connection open.
        BufReader::new(connection).read_line(&mut answer)?;
        // After a restart there is a conflict with the existing bucket.
        let is_there = answer.starts_with("HTTP/1.1 201") || answer.starts_with("HTTP/1.1 409");
        if is_there { Ok(()) } else { Err(io::Error::other(answer)) }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        // The server puts its other sockets into its own directory.
        for (part, port) in PARTS.iter().zip(self.ports.iter().skip(1).step_by(2)) {
            drop(std::fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{port}.sock")));
        }
    }
}

fn run(directory: &TempDir, ports: &[u16]) -> Process {
    let place = directory.path().display();
    let mut line = format!(
        "-logdir={place} server -dir={place}/data -ip=127.0.0.1 -ip.bind=127.0.0.1 -volume.max=100 -master.volumeSizeLimitMB=64 \
         -master.telemetry=false -filer -filer.localSocket={place}/filer.sock \
         -s3 -s3.config={place}/identity.json -s3.localSocket={place}/s3.sock -s3.port.iceberg=0"
    );
    // Newer versions listen on one more port, and older ones refuse its flag.
    let help = Command::new(PROGRAM).args(["server", "-h"]).output().unwrap();
    if String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("-s3.port.lance") {
        line.push_str(" -s3.port.lance=0");
    }
    let names = PARTS.map(|part| [format!("{part}.port"), format!("{part}.port.grpc")]);
    for (name, port) in names.as_flattened().iter().zip(ports) {
        write!(line, " -{name}={port}").unwrap();
    }
    let log = File::options().create(true).append(true).open(directory.path().join("log")).unwrap();
    let mut command = Command::new(PROGRAM);
    command
        .args(line.split_whitespace())
        .current_dir(directory.path())
        .env("HOME", directory.path())
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log);
    Process::spawn(&mut command).unwrap()
}
