//! Upgrades three nodes one by one, while an old and a new client write and watch.
//!
//! A write may fail while a node stops, and its outcome is then unknown. But in every mix of versions, with an old
//! and with a new leader, each client must complete all kinds of writes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;

use pentad_keyspace::{Batch, Consistency, Expiry, Lookup};
use pentad_testkit::{Process, free_address, until};

use crate::calls::{burst, commit, connect, pattern};

/// The command streams a value of this length.
const LONG_BYTES: usize = 9 << 20;

/// A command with the addresses of some nodes.
#[derive(Clone, Copy)]
struct Client<'t> {
    program: &'t str,
    endpoints: &'t str,
}

impl Client<'_> {
    fn command(self, line: &str) -> Command {
        let mut command = Command::new(self.program);
        command.args(["--endpoints", self.endpoints]).args(line.split(' '));
        command
    }

    fn run(self, line: &str, input: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, input).unwrap();
        let output = self.command(line).stdin(file.into_file()).output().unwrap();
        if !output.status.success() {
            return Err(format!("{} {line}: {}", self.program, String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    fn retry(self, line: &str) -> String {
        until(line, || self.run(line, ""))
    }
}

/// The writes of one client. Its keys begin with `name`.
struct Load<'t> {
    name: &'static str,
    client: Client<'t>,
    rounds: usize,
    increments: usize,
    /// The acknowledged keys, in order. Each is its own value, or repeats in its long value.
    keys: Vec<String>,
}

fn long_value(key: &str) -> String {
    key.repeat(LONG_BYTES / key.len())
}

impl Load<'_> {
    fn write(&mut self, kind: &str, line: &str, input: fn(&str) -> String) -> Result<(), String> {
        let key = format!("{}/{kind}/{:06}", self.name, self.rounds);
        self.client.run(&line.replace("KEY", &key), &input(&key))?;
        self.keys.push(key);
        Ok(())
    }

    fn round(&mut self) -> Result<(), String> {
        self.rounds += 1;
        self.client.run(&format!("incr {}-counter", self.name), "")?;
        self.increments += 1;
        self.client.run("put expired value --ttl 1ms", "")?;
        self.write("put", "put KEY", str::to_owned)?;
        self.write("ttl", "put KEY --ttl 1d", str::to_owned)?;
        self.write("namespace", "put KEY --namespace other", str::to_owned)?;
        self.write("txn", "txn -", |key| {
            let steps = r#"{"if": "KEY", "absent": true}
                {"put": "KEY", "value": "KEY"}
                {"increment": "transactions", "by": 1}"#;
            steps.replace("KEY", key)
        })
    }

    fn keys_of(&self, kind: &'static str) -> impl Iterator<Item = &str> {
        self.keys.iter().map(String::as_str).filter(move |key| key.split('/').nth(1) == Some(kind))
    }

    /// Checks the replica of one node, and returns its number of transactions from this client.
    fn verify(&self, read: &dyn Fn(&str) -> String) -> usize {
        let scan = |kind, options| read(&format!("scan --prefix {}/{kind}/{options}", self.name));
        for (kind, options) in [("put", ""), ("ttl", ""), ("txn", ""), ("namespace", " --namespace other")] {
            let rows = scan(kind, options);
            for key in self.keys_of(kind) {
                assert!(rows.contains(&format!("{key}\t{key}\n")), "{key} is lost");
            }
        }
        for key in self.keys_of("ttl") {
            assert!(read(&format!("info {key} --json")).contains(r#""expires":"2"#), "{key} has no deadline");
        }
        for key in self.keys_of("long") {
            assert!(read(&format!("get {key}")) == long_value(key), "{key} differs");
        }
        let counter = read(&format!("get {}-counter", self.name)).parse().unwrap();
        assert!(
            (self.increments..=self.rounds).contains(&counter),
            "{counter} after {} increments",
            self.increments
        );
        scan("txn", "").lines().count()
    }
}

/// Writes during `change`, and after it until each client has completed a round and a long value.
fn under_load(loads: &mut [Load], stage: &str, change: impl FnOnce() + Send) {
    println!("{stage}");
    thread::scope(|scope| {
        let change = &scope.spawn(change);
        thread::scope(|scope| {
            for load in loads {
                scope.spawn(move || {
                    while !change.is_finished() {
                        load.round().unwrap_or_else(|error| println!("not acknowledged: {error}"));
                    }
                    until(stage, || load.round().and_then(|()| load.write("long", "put KEY", long_value)));
                });
            }
        });
    });
}

fn serve(program: &str, directory: &Path, addresses: &[String], number: usize) -> Process {
    let mut command = Command::new(program);
    command.args(["serve", "--insecure", "--listen", &addresses[number]]).env("PENTAD_LOG", "error");
    if number > 0 {
        command.args(["--join", &addresses[0]]);
    }
    Process::serve(command.arg("--store").arg(directory.join(number.to_string()))).0
}

#[test]
fn every_acknowledged_write_survives_a_rolling_upgrade() {
    let programs = ["PENTAD_OLD", "PENTAD_NEW"].map(|name| std::env::var(name).expect(name));
    let (directory, addresses) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| free_address()));
    let (directory, endpoints) = (directory.path(), &addresses.join(","));
    let [old, new] = programs.each_ref().map(|program| Client { program, endpoints });
    let lead = |number: usize| drop(new.retry(&format!("cluster transfer {}", number + 1)));
    let mut nodes = [0, 1, 2].map(|number| {
        let node = serve(old.program, directory, &addresses, number);
        // Only a voter can lead, so the node has its id before the next one joins.
        lead(number);
        node
    });
    let mut loads = [("old", old), ("new", new)].map(|(name, client)| Load {
        name,
        client,
        rounds: 0,
        increments: 0,
        keys: Vec::new(),
    });
    let _watches = loads.each_ref().map(|Load { name, client, .. }| {
        let mut watch = client.command(&format!("watch --from 1 --json --prefix {name}/put/"));
        Process::spawn(watch.stdout(File::create(directory.join(name)).unwrap())).unwrap()
    });

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let keyspace = runtime.block_on(connect(addresses.clone()));
    let observer = runtime.block_on(pentad_client::Client::connect(addresses.clone())).unwrap();
    let are_bundled = |leader: usize| {
        let status = || runtime.block_on(observer.cluster().status_of(&addresses[leader])).unwrap();
        let before = status().committed_index.unwrap();
        runtime.block_on(burst(&keyspace));
        status().committed_index.unwrap() - before < 30
    };

    under_load(&mut loads, "all nodes are old", || lead(0));
    for (number, node) in nodes.iter_mut().enumerate().rev() {
        under_load(&mut loads, &format!("node {} is upgraded", number + 1), || {
            lead(0);
            assert!(
                Command::new("sh").args(["-c", &format!("kill {}", node.id())]).status().unwrap().success()
            );
            assert!(until("the node stops", || node.try_wait().unwrap()).success());
            *node = serve(new.program, directory, &addresses, number);
        });
        under_load(&mut loads, "it leads", || {
            lead(number);
            // Beside an old node, these increments run as transactions.
            runtime.block_on(burst(&keyspace));
            // Puts at once make the leader send bundles.
            for _ in 0..10 {
                let puts = (0..100).map(|_| commit(&keyspace, |batch| batch.put("bundled", "")));
                runtime.block_on(futures_util::future::try_join_all(puts)).unwrap();
            }
        });
    }
    until("writes share entries", || are_bundled(0).then_some(()));

    new.retry("put last write");
    for (endpoints, program) in
        addresses.iter().flat_map(|address| programs.iter().map(move |it| (address, it)))
    {
        // The node answers such reads from its own replica.
        let read =
            |line: &str| Client { program, endpoints }.retry(&format!("{line} --consistency eventual"));
        assert_eq!(read("get last"), "write");
        let transactions: usize = loads.iter().map(|load| load.verify(&read)).sum();
        assert_eq!(read("get transactions"), transactions.to_string());
        assert_eq!(read("scan --prefix expired"), "");
    }
    for load in &loads {
        let puts = BTreeSet::from_iter(load.keys_of("put"));
        let events = until("the watch reports the last put", || {
            let events = fs::read_to_string(directory.join(load.name)).unwrap();
            events.contains(puts.last()?).then_some(events)
        });
        let keys = events.lines().filter_map(|line| line.split('"').find(|text| puts.contains(text)));
        assert!(keys.eq(load.keys_of("put")), "each put is reported once and in order:\n{events}");
        println!(
            "{} client: {} keys and {} increments verified",
            load.name,
            load.keys.len(),
            load.increments
        );
    }

    drop(nodes);
    let mut command = Command::new(old.program);
    let read = command.arg("--store").arg(directory.join("1")).args(["get", "last"]).output().unwrap();
    assert_eq!(read.stdout, b"write", "{read:?}");
}

/// Moved values do not count towards the limit of a commit, once the log records that all members agree.
#[test]
fn both_versions_decide_alike_on_a_commit_that_moves_much() {
    let programs = ["PENTAD_OLD", "PENTAD_NEW"].map(|name| std::env::var(name).expect(name));
    let directory = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let _nodes = [0, 1].map(|number| serve(&programs[number], directory.path(), &addresses, number));
    let client = Client { program: &programs[1], endpoints: &addresses.join(",") };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let keyspace = runtime.block_on(connect(addresses.clone()));
    runtime.block_on(commit(&keyspace, |batch| batch.put("long", pattern(LONG_BYTES)))).unwrap();

    // The answer comes from the replica of the leader.
    for leader in [2, 1] {
        client.retry(&format!("cluster transfer {leader}"));
        // Each new deadline moves the value once, so these exceed 1 GiB.
        let moves = commit(&keyspace, |batch| {
            (0..120).fold(batch, |batch, _| batch.set_expiry("long", Expiry::Never))
        });
        let renewed = runtime.block_on(moves).map(|outcome| outcome.renewed);
        assert_eq!(renewed.map_err(|error| error.kind()), Ok(120), "node {leader}");
    }
}

/// A node of 0.1.3 knows no packs, so the streams that the client has spooled travel within their write.
#[test]
fn streams_beyond_the_memory_of_a_client_reach_a_cluster_of_both_versions() {
    let programs = ["PENTAD_OLD", "PENTAD_NEW"].map(|name| std::env::var(name).expect(name));
    let directory = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let _nodes = [0, 1].map(|number| serve(&programs[number], directory.path(), &addresses, number));
    let client = Client { program: &programs[1], endpoints: &addresses.join(",") };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let keyspace = runtime.block_on(connect(addresses.clone()));
    let value = pattern(1 << 20);

    for leader in [2, 1] {
        client.retry(&format!("cluster transfer {leader}"));
        let mut batch = Batch::new();
        for number in 0..70 {
            let mut upload = keyspace.upload().unwrap();
            upload.write(&value).unwrap();
            batch.put_content(format!("{leader}:{number}"), upload.finish().unwrap(), Expiry::Never);
        }
        runtime.block_on(keyspace.commit(batch)).unwrap();
        let last_key = format!("{leader}:69");
        let read = keyspace.get(Lookup::Key(last_key.as_bytes()), Consistency::Linearizable);
        assert!(runtime.block_on(read).unwrap().unwrap() == value, "node {leader}");
    }
}

#[test]
fn a_node_that_goes_back_after_a_pack_is_refused_by_name_until_it_is_upgraded() {
    let [old, new] = ["PENTAD_OLD", "PENTAD_NEW"].map(|name| std::env::var(name).expect(name));
    let directory = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address(), free_address()];
    let client = Client { program: &new, endpoints: &addresses[0] };
    let [_first, _second, third] = [0, 1, 2].map(|number| {
        let node = serve(&new, directory.path(), &addresses, number);
        client.retry(&format!("cluster transfer {}", number + 1));
        node
    });
    client.retry("cluster transfer 1");
    drop(third);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let keyspace = runtime.block_on(connect([addresses[0].clone()]));
    let value = pattern(1 << 20);
    let mut batch = Batch::new();
    for number in 0..12 {
        let mut upload = keyspace.upload().unwrap();
        upload.write(&value).unwrap();
        batch.put_content(number.to_string(), upload.finish().unwrap(), Expiry::Never);
    }
    runtime.block_on(keyspace.commit(batch)).unwrap();

    let third = serve(&old, directory.path(), &addresses, 2);
    until("the leader names the version", || {
        let members = client.command("cluster members").output().unwrap();
        String::from_utf8_lossy(&members.stdout).contains("runs Pentad 0.1.3, which lacks commands")
    });
    drop(third);

    let _third = serve(&new, directory.path(), &addresses, 2);
    client.retry("cluster transfer 3");
    let read = keyspace.get(Lookup::Key(b"11"), Consistency::Linearizable);
    assert!(runtime.block_on(read).unwrap().unwrap() == value);
}
