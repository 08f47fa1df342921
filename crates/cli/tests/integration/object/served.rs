//! `serve` on a bucket: a writer, standbys and read-only servers.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::wire::{self, call, operation::Kind};
use pentad_client::{Client, Transport as _};
use pentad_keyspace::{Batch, Event, WatchRequest, wait};
use pentad_object_backend::{ObjectBackend, StoreEngine as _};
use pentad_testkit::{PATIENCE, Process, free_address, until};
use rustix::process::{Pid, Signal, kill_process};

use super::shell::Shell;

struct Server {
    child: Process,
    address: String,
    redis: String,
    http: String,
}

impl Server {
    fn start(shell: &Shell, options: &str) -> Self {
        let (redis, http) = (free_address(), free_address());
        let line = format!(
            "serve --store {}/served --listen 127.0.0.1:0 --redis {redis} --http {http} {options}",
            shell.url
        );
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.env_clear().envs(shell.variables.clone()).current_dir(shell.both.sandbox.path(""));
        let (child, address) = Process::serve(command.args(line.split(' ')));
        Self { child, address, redis, http }
    }

    fn page(&self, path: &str) -> String {
        io::read_to_string(send(&self.http, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n")).unwrap())
            .unwrap()
    }

    fn is_writer(&self) -> bool {
        self.page("/metrics").contains("\npentad_accepts_writes 1")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

fn send(address: &str, line: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("{line}\r\n").as_bytes()).map(|()| stream)
}

/// The reply of Redis, without the length of a string.
fn reply(stream: io::Result<TcpStream>) -> Option<String> {
    BufReader::new(stream.ok()?)
        .lines()
        .map_while(Result::ok)
        .find(|line| !line.starts_with('$') || line == "$-1")
}

fn connect(server: &Server) -> Client {
    Client::builder().deadline(PATIENCE).connect_blocking([&server.address]).unwrap()
}

/// Ends the loops of the other threads, also after a failed assertion.
struct Stop<'s>(&'s AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Clients raise one counter while its writers are killed and frozen. They must get each number exactly once, a
/// watch must see each number, and no server may answer a read with an older one.
pub(super) fn a_counter_outlives_its_writers(shell: &Shell) {
    let first = Server::start(shell, "--insecure");
    until("it writes", || first.is_writer());
    let [second, third, reader] =
        ["--insecure", "--insecure", "--insecure --read-only"].map(|it| Server::start(shell, it));
    until("it knows the others", || connect(&first).addresses().len() == 4);
    let (keys, numbers) = (connect(&first).keyspace(), Mutex::new(Vec::new()));
    let mut watch = wait(keys.watch(WatchRequest::default())).unwrap();
    let (highest, is_over) = (AtomicI64::new(0), AtomicBool::new(false));
    let is_answered = |floor: i64, stream| {
        let read = reply(stream).and_then(|text| text.replace("$-1", "0").parse::<i64>().ok());
        read.inspect(|read| assert!(*read >= floor, "read {read} after {floor}")).is_some()
    };
    let advance = || {
        let before = highest.load(SeqCst);
        until("the counter rises", || highest.load(SeqCst) >= before + 100);
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        for _ in 0..6 {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    let number =
                        wait(keys.commit(Batch::new().increment("n", 1).clone())).unwrap().counter.unwrap();
                    highest.fetch_max(number, SeqCst);
                    numbers.lock().unwrap().push(number);
                }
            });
        }
        for server in [&first, &second, &third, &reader] {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    is_answered(highest.load(SeqCst), send(&server.redis, "GET n"));
                    std::thread::sleep(Duration::from_millis(100));
                }
            });
        }
        advance();
        first.signal(Signal::KILL);
        advance();
        let frozen = if second.is_writer() { &second } else { &third };
        frozen.signal(Signal::STOP);
        advance();
        let (floor, waiting) = (highest.load(SeqCst), send(&frozen.redis, "GET n"));
        frozen.signal(Signal::CONT);
        is_answered(floor, waiting);
        advance();
    });
    let (last, mut numbers) = (highest.into_inner(), numbers.into_inner().unwrap());
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=last));
    let commits = std::iter::from_fn(|| wait(watch.next())).filter_map(|event| match event.unwrap() {
        Event::Commit(mut commit) => commit.changes.remove(0).value,
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(commits.take(numbers.len())),
        Vec::from_iter(numbers.iter().map(i64::to_string))
    );
    for server in [second, third, reader] {
        until("it reads", || is_answered(last, send(&server.redis, "GET n")));
    }
    assert_eq!(shell.done("--store URL/served get n").text(), last.to_string());
    shell.done("--store URL/served verify");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f30_the_next_writer_answers_a_repeated_write_with_its_first_outcome() {
    let shell = Shell::new();
    let increment =
        wire::Operation { kind: Some(Kind::Increment(wire::Increment { key: "n".into(), delta: 1 })) };
    let put = wire::Operation {
        kind: Some(Kind::Put(wire::Put { key: "k".into(), value: "new".into(), expiry: None })),
    };
    let write = wire::WriteRequest {
        write: Some(wire::Write {
            operations: vec![increment, put.clone(), put],
            previous: true,
            ..Default::default()
        }),
        request: Some(wire::RequestId { client: vec![7; 16].into(), number: 1, settled_below: 1 }),
        ..Default::default()
    };
    let mut answers = Vec::new();
    for _ in 0..2 {
        let server = Server::start(&shell, "--insecure");
        answers.push(connect(&server).call(call::Kind::Write(write.clone())).await.unwrap());
    }
    assert_eq!(answers[0], answers[1]);
    assert_eq!(shell.done("--store URL/served get n").text(), "1");
}

#[test]
fn a_standby_forwards_writes_and_a_read_only_server_refuses_them() {
    let shell = Shell::new();
    shell.ends("serve --store URL/served --insecure --listen 127.0.0.1:0 --read-only", 3, "no store");
    shell.ends("serve --store URL/served --insecure --etcd 127.0.0.1:0", 2, "--etcd needs a node");
    let writer = Server::start(&shell, "--insecure");
    until("it writes", || writer.is_writer());
    shell.done(&format!("--endpoints {} put kept 1", writer.address));
    assert!(shell.done(&format!("--endpoints {} compact", writer.address)).text().contains("1 entry kept"));
    let [standby, reader] = ["--insecure", "--insecure --read-only"].map(|it| Server::start(&shell, it));
    let ask = |server: &Server, line| reply(send(&server.redis, line)).unwrap();
    assert_eq!([ask(&standby, "INCR n"), ask(&reader, "GET n")], [":1", "1"]);
    assert!(ask(&reader, "SET n 2").contains("read-only"));
    until("the page lists all", || {
        ["leader", "follower", "learner"].iter().all(|role| reader.page("/").contains(role))
    });
    shell.ends(&format!("--endpoints {} compact", reader.address), 3, "only the writer");
    shell.ends("--store URL/served --wait 0 put n 5", 3, &format!("the server at {} writes", writer.address));
    // A verb takes the store from the writer, and a server takes it back.
    shell.done("--store URL/served --take-over put n 5");
    until("a server writes", || ask(&standby, "SET other 1") == "+OK");
    drop((writer, standby));
    assert_eq!(ask(&reader, "GET n"), "5");
    assert!(reader.page("/readyz").contains(" 200 "));
}

/// The server shut out the running program.
#[test]
fn f47_a_server_only_reads_until_a_writing_program_has_ended() {
    let shell = Shell::new();
    let program = ObjectBackend::open(format!("{}/served", shell.url)).unwrap();
    let server = Server::start(&shell, "--insecure");
    until("it names the cause", || server.page("/").contains("a program writes"));
    program.put_batch(&[("k".into(), "v".into())]).unwrap();
    assert_eq!(reply(send(&server.redis, "GET k")).unwrap(), "v");
    program.close().unwrap();
    until("it writes", || server.is_writer());
}

#[test]
fn tokens_hold_on_every_server_of_a_bucket() {
    let shell = Shell::new();
    shell.done("certs ca ca");
    shell.done("certs node --ca ca --out certs 127.0.0.1");
    let [writer, reader] = ["--certs certs", "--certs certs --read-only"].map(|it| Server::start(&shell, it));
    until("it writes", || writer.is_writer());
    let admin = format!("--certs certs --endpoints {}", reader.address);
    let shop = format!("{admin} --token-file shop");
    let id = shell
        .done(&format!("{admin} token create --scope read,write --prefix shop/ --out shop"))
        .text()
        .split(' ')
        .nth(3)
        .unwrap()
        .to_owned();
    shell.done(&format!("{shop} put shop/a 1"));
    assert_eq!(shell.done(&format!("{shop} scan --prefix shop/ --count")).text(), "1\n");
    for refused in ["put other 1", "get other", "scan", "token list"] {
        shell.ends(&format!("{shop} {refused}"), 3, "the token");
    }
    shell.done(&format!("{admin} token revoke {id}"));
    drop(writer);
    until("the reader refuses it", || shell.run(&format!("{shop} get shop/a")).errors.contains("revoked"));
}
