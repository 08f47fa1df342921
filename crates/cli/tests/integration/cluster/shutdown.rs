//! At SIGTERM, a server answers the writes that it has stored, and ends in time.

mod d_engine;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;

use pentad_client::{Client, KvBackend as _};
use pentad_etcd::wire::{PutRequest, kv_client::KvClient};
use pentad_keyspace::wait;
use pentad_testkit::{Process, free_address, until};
use rustix::process::{Pid, Signal, kill_process};
use tonic::transport::Endpoint;

use super::processes::Processes;
use crate::follow::done;
use crate::support::Sandbox;

const WRITERS_PER_PROTOCOL: usize = 8;

/// Delays each sync by the microseconds in the file `delay` of the working directory.
const SLOW_DISK: &str = r#"
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) {
    long microseconds = 0;
    FILE *file = fopen("delay", "r");
    if (file == NULL) return;
    if (fscanf(file, "%ld", &microseconds) != 1) microseconds = 0;
    fclose(file);
    sleep(microseconds / 1000000);
    usleep(microseconds % 1000000);
}
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }
"#;

/// Starts a server whose syncs the test can delay. Returns its address too.
fn serve(sandbox: &Sandbox, store: &str, more: &[&str]) -> (Process, String) {
    sandbox.write("slow.c", SLOW_DISK);
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(sandbox.path("slow.so")).arg(sandbox.path("slow.c"));
    assert!(compiler.status().unwrap().success());
    let mut command = sandbox.pentad_on(store, &["serve", "--insecure", "--listen", &free_address()]);
    command.args(more).env("LD_PRELOAD", sandbox.path("slow.so"));
    Process::serve(command.stderr(File::create(sandbox.path("log")).unwrap()))
}

fn terminate(server: &mut Process) -> ExitStatus {
    kill_process(Pid::from_child(server), Signal::TERM).unwrap();
    until("the server ends", || server.try_wait().unwrap())
}

/// One client that puts new keys.
struct Writer<'t> {
    address: &'t str,
    name: String,
    answered: AtomicU64,
    has_server_ended: &'t AtomicBool,
}

impl Writer<'_> {
    /// Counts the acknowledged puts until one fails. A client that knows other servers would go on for ever.
    fn repeat(&self, mut put: impl FnMut(&str) -> bool) {
        while !self.has_server_ended.load(Relaxed)
            && put(&format!("{}:{}", self.name, self.answered.load(Relaxed)))
        {
            self.answered.fetch_add(1, Relaxed);
        }
    }

    fn through_redis(&self) {
        let mut connection = BufReader::new(TcpStream::connect(self.address).unwrap());
        self.repeat(|key| {
            let mut reply = String::new();
            let sent = connection.get_mut().write_all(format!("SET {key} value\r\n").as_bytes());
            sent.is_ok() && connection.read_line(&mut reply).is_ok() && reply == "+OK\r\n"
        });
    }

    fn through_etcd(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address)).unwrap();
        let mut client = KvClient::new(runtime.block_on(endpoint.connect()).unwrap());
        self.repeat(|key| {
            let request = PutRequest { key: key.to_owned().into(), ..Default::default() };
            runtime.block_on(client.put(request)).is_ok()
        });
    }

    fn through_d_engine(&self) {
        let mut client = d_engine::Client::connect(self.address);
        self.repeat(|key| client.put(key));
    }

    fn through_client(&self) {
        let client = Client::builder().connect_blocking([self.address]).unwrap();
        self.repeat(|key| wait(client.set(key, b"value")).is_ok());
    }
}

/// Terminates a server beside clients of the `ports`, each a protocol and an address. Then compares their answers with
/// the keys in `store`.
fn check_answers(sandbox: &Sandbox, mut server: Process, ports: &[(&str, &str)], store: &str) {
    sandbox.write("delay", "50000");
    let has_server_ended = AtomicBool::new(false);
    let mut writers = Vec::new();
    for (protocol, address) in ports {
        for number in 0..WRITERS_PER_PROTOCOL {
            let name = format!("{protocol}:{number}");
            writers.push(Writer {
                address,
                name,
                answered: AtomicU64::new(0),
                has_server_ended: &has_server_ended,
            });
        }
    }
    thread::scope(|scope| {
        for writer in &writers {
            scope.spawn(move || match writer.name.split_once(':') {
                Some(("redis", _)) => writer.through_redis(),
                Some(("etcd", _)) => writer.through_etcd(),
                Some(("d-engine", _)) => writer.through_d_engine(),
                _ => writer.through_client(),
            });
        }
        until("all write", || writers.iter().all(|writer| writer.answered.load(Relaxed) > 3));
        let status = terminate(&mut server);
        has_server_ended.store(true, Relaxed);
        assert!(status.success());
    });
    let log = fs::read_to_string(sandbox.path("log")).unwrap();
    assert!(!log.contains("stopped applying"), "{log}");
    for (protocol, _) in ports {
        let stored = done(sandbox, store, &format!("scan --count --prefix {protocol}:"));
        let of_protocol = writers.iter().filter(|writer| writer.name.starts_with(protocol));
        let answered: u64 = of_protocol.map(|writer| writer.answered.load(Relaxed)).sum();
        assert_eq!(stored.text().trim(), answered.to_string(), "{protocol}: {log}");
    }
}

/// The server ended its threads while writes waited for their sync. They were stored, and got no answer.
#[test]
fn f25_a_terminated_server_answers_every_write_that_it_has_stored() {
    for mode in ["--standalone", "--new-cluster"] {
        let sandbox = Sandbox::new();
        let [redis, etcd, d_engine] = std::array::from_fn(|_| free_address());
        let arguments = [mode, "--redis", &redis, "--etcd", &etcd, "--d-engine", &d_engine];
        let (server, address) = serve(&sandbox, "store", &arguments);
        let ports = [("redis", &*redis), ("etcd", &etcd), ("d-engine", &d_engine), ("pentad", &address)];
        check_answers(&sandbox, server, &ports, "store");
    }
}

#[test]
fn f25_a_terminated_member_answers_every_write_that_its_cluster_has_stored() {
    for leads in [false, true] {
        let cluster = Processes::three();
        let url = format!("pentad://{}", cluster.endpoints());
        let sandbox = Sandbox::new();
        let [redis, etcd, d_engine] = std::array::from_fn(|_| free_address());
        let arguments =
            ["--join", &cluster.endpoints(), "--redis", &redis, "--etcd", &etcd, "--d-engine", &d_engine];
        let (server, _) = serve(&sandbox, "store", &arguments);
        until("all vote", || cluster.voters() == 4);
        if leads {
            until("the node leads", || cluster.pentad(&["cluster", "transfer", "4"]).status.success());
        }
        check_answers(&sandbox, server, &[("redis", &redis), ("etcd", &etcd), ("d-engine", &d_engine)], &url);
    }
}

/// A standby went on forwarding new writes while it stopped.
#[cfg(feature = "object")]
#[test]
fn f25_a_terminated_server_of_a_bucket_answers_every_write_that_it_has_stored() {
    for is_standby in [false, true] {
        let sandbox = Sandbox::new();
        let bucket = format!("file://{}", sandbox.path("bucket").display());
        let writer = is_standby.then(|| crate::follow::serve(&sandbox, &bucket, &[]));
        if let Some((_, url)) = &writer {
            done(&sandbox, url, "put first 1");
        }
        let redis = free_address();
        let (server, address) = serve(&sandbox, &bucket, &["--redis", &redis]);
        done(&sandbox, &format!("pentad://{address}"), "put second 2");
        check_answers(&sandbox, server, &[("redis", &redis)], &bucket);
    }
}

/// The node waited for the close of its log without a limit.
#[test]
fn f40_a_terminated_node_ends_although_its_disk_hangs() {
    let sandbox = Sandbox::new();
    let (mut server, address) = serve(&sandbox, "store", &["--new-cluster"]);
    let url = format!("pentad://{address}");
    done(&sandbox, &url, "put kept yes");
    sandbox.write("delay", "1000000000");
    let mut put = sandbox.pentad_on(&url, &["put", "late", "yes"]);
    let _put = Process::spawn(put.stdout(Stdio::null()).stderr(Stdio::null())).unwrap();
    let log = || fs::read_to_string(sandbox.path("log")).unwrap();
    until("the node is stalled", || log().contains("is stalled"));
    terminate(&mut server);
    assert!(log().contains("disk hang?"), "{}", log());

    fs::remove_file(sandbox.path("delay")).unwrap();
    let (_server, address) = serve(&sandbox, "store", &[]);
    assert_eq!(done(&sandbox, &format!("pentad://{address}"), "get kept").text(), "yes");
}
