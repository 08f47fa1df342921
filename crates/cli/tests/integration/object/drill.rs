//! F37: runs the recipes of `docs/operations/recovery.md` as they are printed, with a real server that speaks S3.
//!
//! Only the example values change: the bucket, the sequence and the time. The follower also gets a short interval.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use pentad_engine::{Batch, Durability, Expiry, Options, Store, Timestamp};
use pentad_testkit::{Process, Random, until};

use super::bucket::shell;
use super::server::{SECRET_KEY, Server};
use super::shell::Shell;
use crate::follow::Follower;

const PAGE: &str = include_str!("../../../../../docs/operations/recovery.md");
const STORE: &str = "data.pentad";
const NAMESPACES: [&str; 2] = ["", "shop"];

/// The value and the deadline, by namespace and key.
type Model = BTreeMap<(String, Vec<u8>), (Vec<u8>, Option<Timestamp>)>;

/// The commands of a section, without the name of the program.
fn recipe<const LINES: usize>(heading: &str) -> [String; LINES] {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let commands = section.lines().filter_map(|line| line.trim().strip_prefix("pentad "));
    Vec::from_iter(commands.map(|line| line.replace("s3://bucket", "URL"))).try_into().expect(heading)
}

fn text(time: Timestamp) -> String {
    humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(time.0)).to_string()
}

fn contents(shell: &Shell, name: &str) -> Model {
    let store = Options::new().open_read_only(shell.both.sandbox.path(name)).unwrap();
    let named =
        store.namespaces().into_iter().map(|name| (store.find_namespace(&name).unwrap().unwrap(), name));
    let mut found = Model::new();
    for (keyspace, name) in named.chain([(store.clone(), String::new())]) {
        for row in keyspace.range::<&[u8]>(..) {
            let (key, value) = row.unwrap();
            let deadline = keyspace.entry_info(&key).unwrap().unwrap().deadline;
            found.insert((name.clone(), key.to_vec()), (value.to_vec(), deadline));
        }
    }
    found
}

/// The program that writes the store, and remembers its states.
struct Writer {
    store: Store,
    random: Random,
    model: Model,
    /// For each commit, a time before the next one, and the contents.
    states: BTreeMap<u64, (Timestamp, Model)>,
}

impl Writer {
    fn keyspace(&self, name: &str) -> Store {
        if name.is_empty() { self.store.clone() } else { self.store.namespace(name).unwrap() }
    }

    fn sequence(&self) -> u64 {
        self.store.sequence().0
    }

    fn commit(&mut self, keyspace: &Store, batch: Batch) {
        keyspace.commit(batch).unwrap();
        let time = self.store.now();
        self.states.insert(self.sequence(), (time, self.model.clone()));
        until("the clock moves", || self.store.now() > time);
    }

    fn write(&mut self) {
        let name = self.random.pick(&NAMESPACES);
        let (keyspace, mut batch) = (self.keyspace(name), Batch::new());
        let key = format!("{}:{}", self.random.below(4), self.random.below(10)).into_bytes();
        let length = self.random.index(3_000);
        let (mut value, mut deadline) = (self.random.bytes(length), None);
        match self.random.below(10) {
            0 => {
                self.model.retain(|(its_name, its_key), _| its_name != name || its_key[0] != key[0]);
                batch.delete_prefix(&key[..1]);
                return self.commit(&keyspace, batch);
            }
            1 => {
                let mut stream = keyspace.stream().unwrap();
                value = value.repeat(20);
                stream.write_all(&value).unwrap();
                batch.put(&key, stream.finish().unwrap());
            }
            2 | 3 => {
                let time = Timestamp(self.store.now().0 + 86_400 * 1_000_000_000);
                deadline = Some(time);
                batch.put_expiring(&key, value.clone(), Expiry::At(time));
            }
            _ => {
                batch.put(&key, value.clone());
            }
        }
        self.model.insert((name.to_owned(), key), (value, deadline));
        self.commit(&keyspace, batch);
    }

    /// Writes, and drops all the log that no backup holds.
    fn write_and_compact(&mut self) {
        for _ in 0..3 {
            (0..15).for_each(|_| self.write());
            self.store.prune(self.store.sequence().next()).unwrap();
            self.store.compact().unwrap();
        }
    }

    /// Leaves the namespaces, and returns the contents from before.
    fn delete_all_keys(&mut self) -> Model {
        let (mut batch, before) = (Batch::new(), std::mem::take(&mut self.model));
        batch.delete_prefix("").in_namespace(&self.keyspace(NAMESPACES[1])).delete_prefix("");
        self.commit(&self.store.clone(), batch);
        before
    }

    fn delete_everything(&mut self) {
        let mut batch = Batch::new();
        batch.delete_prefix("").drop_namespace(NAMESPACES[1]);
        self.model.clear();
        self.commit(&self.store.clone(), batch);
    }
}

#[test]
fn f37_the_recipes_undo_a_wrong_delete_and_replace_a_lost_machine() {
    let Some(server) = Server::start("f37_the_recipes_undo_a_wrong_delete_and_replace_a_lost_machine") else {
        return;
    };
    let shell = shell(&server, SECRET_KEY);
    let [_, follow] = recipe("Before the worst day");
    let [log, undo, copy_at, backups, restore_at, copy] = recipe("A wrong delete");
    let [delete, compact] = recipe("A full disk");
    let [restore, follow_again] = recipe("A lost machine");
    let path = shell.both.sandbox.path(STORE);
    let options = Options::new().shared(true).segment_bytes(32 << 10).range_tombstone_keys(2);
    let store = options.durability(Durability::Os).open(&path).unwrap();
    let mut writer = Writer { store, random: Random::new(37), model: Model::new(), states: BTreeMap::new() };

    // The store still has the log after the first kill, and has dropped it after the second one.
    let follower = Follower::start(shell.command(&follow));
    follower.wait_for(0);
    writer.write_and_compact();
    // A stopped backup can go on only from a commit that the store retains, and all earlier ones are pruned.
    writer.store.put("retained", "").unwrap();
    writer.model.insert((String::new(), b"retained".to_vec()), (Vec::new(), None));
    follower.wait_for(writer.sequence());
    (0..10).for_each(|_| writer.write());
    drop(follower);
    (0..10).for_each(|_| writer.write());
    writer.store.compact().unwrap();
    let follower = Follower::start(shell.command(&follow));
    follower.wait_for(writer.sequence());
    writer.write_and_compact();
    assert_eq!(follower.errors(), "");
    drop(follower);
    writer.write_and_compact();
    let in_the_gap = writer.sequence() - 1;
    let follower = Follower::start(shell.command(&follow));
    follower.wait_for(writer.sequence());
    assert!(follower.errors().contains("gap: backup 1 ends"), "{}", follower.errors());
    writer.write_and_compact();

    writer.write();
    let good = writer.sequence();
    let model = writer.delete_all_keys();
    shell.done(&undo.replace("1042", &(good + 1).to_string()));
    shell.done(&copy_at.replace("1041", &good.to_string()));
    assert!(contents(&shell, STORE) == model);
    writer.model = model;

    // The tests of F36 fill the disk. Here its recipe must leave no gap in the backup.
    writer.store.put("logs/1", "a line").unwrap();
    shell.done(&delete);
    shell.done(&compact);
    writer.write();

    let (time, before) = writer.states[&writer.sequence()].clone();
    writer.delete_everything();
    let mistake = writer.sequence();
    assert!(shell.done(&log).text().lines().any(|line| line.starts_with(&format!("{mistake}\t"))));
    follower.wait_for(mistake);
    assert!(shell.ends(&backups, 0, "gap: backup 1 ends").text().contains("restores commits 0 to"));
    shell.done(&restore_at.replace("2026-11-21T04:00:00Z", &text(time)));
    shell.done(&copy);
    assert!(contents(&shell, STORE) == before);

    follower.wait_for(writer.sequence());
    drop(follower);
    writer.store.close().unwrap();
    std::fs::remove_dir_all(&path).unwrap();
    shell.done(&restore);
    assert!(contents(&shell, STORE) == before);
    Follower::start(shell.command(&follow_again)).wait_for(mistake + 1);

    let listed = shell.done(&format!("{backups} --json")).json();
    let number = |backup: usize, field: &str| listed[backup][field].as_u64().unwrap();
    // The time after the last commit before the gap is in the gap.
    let is_covered =
        |sequence: u64| sequence < number(0, "sequence") || sequence > number(1, "first_sequence");
    let covered = Vec::from_iter(writer.states.keys().copied().filter(|it| is_covered(*it) && *it < mistake));
    for (count, sequence) in writer.random.picks(20, &covered).into_iter().chain([mistake]).enumerate() {
        let (time, model) = &writer.states[&sequence];
        let point = if count % 2 == 0 { sequence.to_string() } else { text(*time) };
        shell.done(&format!("--store at-{count} restore URL/backups --at {point}"));
        assert!(contents(&shell, &format!("at-{count}")) == *model, "commit {sequence}, restored at {point}");
    }
    let (in_the_gap, (time, _)) = writer.states.range(..=in_the_gap).nth_back(1).unwrap();
    for point in [in_the_gap.to_string(), text(*time)] {
        shell.ends(&format!("--store gap restore URL/backups --at {point}"), 2, "no backup in");
    }
}

#[test]
fn f38_the_recipes_work_with_the_backup_of_a_server() {
    let Some(server) = Server::start("f38_the_recipes_work_with_the_backup_of_a_server") else { return };
    let [serve, follow] = recipe("Before the worst day");
    let [_, _, _, backups, restore_at, copy] = recipe("A wrong delete");
    let [restore, _] = recipe("A lost machine");
    let serve = format!("{serve} --listen 127.0.0.1:0 --backup-interval 50ms");
    let mistyped = shell(&server, "mistyped");
    mistyped.ends(&serve, 3, "403");
    mistyped.ends(&follow, 3, "403");

    let shell = shell(&server, SECRET_KEY);
    let (mut machine, address) = Process::serve(&mut shell.command(&serve));
    let client = |line: &str| shell.done(&format!("--endpoints {address} {line}"));
    let wait_for_backup = || {
        let sequence = client("stats --json").json()[0]["sequence"].clone();
        until("the backup has the commit", || {
            shell
                .run(&format!("{backups} --json"))
                .json()
                .pop()
                .filter(|backup| backup["sequence"] == sequence)
        })
    };
    client("put order:1 tea");
    client("--namespace shop put order:2 coffee");
    let good = wait_for_backup();
    let before = contents(&shell, STORE);
    client("del --prefix order:");
    client("compact --prune");
    wait_for_backup();
    shell.done(&restore_at.replace("2026-11-21T04:00:00Z", good["last_time"].as_str().unwrap()));
    shell.done(&copy);
    assert!(contents(&shell, STORE) == before);

    wait_for_backup();
    machine.kill();
    std::fs::remove_dir_all(shell.both.sandbox.path(STORE)).unwrap();
    shell.done(&format!("{backups} --verify"));
    shell.done(&restore);
    assert!(contents(&shell, STORE) == before);
}
