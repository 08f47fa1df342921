//! Tests of the state machine alone: replay, equality of replicas, invalid snapshots, and interruptions.
//!
//! The tests build Raft entries by hand and pass them to `Machine::apply`, without a Raft group. `log` is a
//! sample log with all kinds of entries, and `contents` makes two stores comparable. The child modules use
//! these helpers too.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use pentad_engine::Store;
use pentad_protocol::wire::{condition, expiry, operation};
use pentad_testkit::copy_tree;

use super::super::directory::{GroupDirectory, open_store};
use super::super::requests::Limits;
use super::super::snapshot::{SnapshotData, SnapshotFiles};
use super::*;
use crate::env::DiskPath;
use crate::raft::types::{LeaderId, Member, Membership, NodeId};

mod bundles;
mod extended;
mod failed_syncs;
mod streams;

const RETENTION: pentad_engine::Retention = pentad_engine::Retention::Automatic;

fn entry(index: u64, payload: crate::raft::types::Payload) -> Entry {
    Entry { log_id: LogId { leader_id: LeaderId { term: 1, node_id: NodeId(1) }, index }, payload }
}

/// The entry at `index` with this command. Its time is 1,000 ns plus 10 ns for each index. `request` is a
/// client and the number of its request; the client has settled all but its three previous requests.
fn command(index: u64, request: Option<(u8, u64)>, kind: Kind) -> Entry {
    let request = request.map(|(client, number)| wire::RequestId {
        client: vec![client; 16].into(),
        number,
        settled_below: number.saturating_sub(3),
    });
    let command = wire::Command { time_ns: 1_000 + index * 10, request, kind: Some(kind), known_level: None };
    entry(index, EntryPayload::Normal(command.into()))
}

fn write(operations: Vec<operation::Kind>) -> Kind {
    let operations = operations.into_iter().map(|kind| wire::Operation { kind: Some(kind) }).collect();
    Kind::Write(wire::Write { operations, ..Default::default() })
}

fn put(key: &str, value: &str, deadline_ns: Option<u64>) -> operation::Kind {
    let expiry = deadline_ns.map(|at| wire::Expiry { when: Some(expiry::When::AtNs(at)) });
    operation::Kind::Put(wire::Put {
        key: Bytes::from(key.to_owned()),
        value: Bytes::from(value.to_owned()),
        expiry,
    })
}

/// A log with all kinds of entries: writes that succeed, are refused or repeated; expiries, prunes and
/// membership changes.
fn log() -> Vec<Entry> {
    let increment = |key: &str| {
        operation::Kind::Increment(wire::Increment { key: Bytes::from(key.to_owned()), delta: 1 })
    };

    let member = Member { address: "a:1".into(), store_id: vec![1; 16].into(), ..Member::default() };
    let voters = vec![[NodeId(1)].into()];
    let membership =
        Membership::new(voters, std::collections::BTreeMap::from([(NodeId(1), member)])).unwrap();
    let mut log = vec![entry(0, EntryPayload::Membership(membership)), entry(1, EntryPayload::Blank)];

    // Three clients send commands, whose kinds repeat every nine entries.
    for index in 2..40 {
        let client = u8::try_from(index % 3).unwrap();
        let kind = match index % 9 {
            0 => Kind::Clock(wire::Nothing {}),
            // The increment is refused, because the case below has made the value a word.
            1 => write(vec![increment("word")]),
            2 => write(vec![put("word", "no number", None), put(&format!("k{index}"), "v", None)]),
            // The key expires between the second and the third entry after this entry.
            3 => write(vec![put("short", "lived", Some(1_000 + index * 10 + 25))]),
            4 => Kind::PruneBatches(wire::PruneBatches { before: index / 2 }),
            5 => write(vec![operation::Kind::Delete(wire::Delete { key: "nothing".into() })]),
            _ => write(vec![increment("n"), put(&format!("k{}", index % 4), &format!("{index}"), None)]),
        };
        // Every fifth command repeats the previous number of its client, and every fourth has no request id.
        let number = if index % 5 == 0 { index - 3 } else { index };
        let request = (index % 4 != 0).then_some((client, number));
        log.push(command(index, request, kind));
    }

    // Writes to namespaces and uploads follow. Every second write has a request id, of a further client.
    for (index, kind) in (40..).zip(about_namespaces().into_iter().chain(extended::commands())) {
        log.push(command(index, (index % 2 != 0).then_some((4, index)), kind));
    }
    log
}

/// Writes that create namespaces, use them, drop them and create them again. Some are refused or fail their
/// conditions, and still create their namespaces.
fn about_namespaces() -> Vec<Kind> {
    let named = |name: &str| wire::Namespace { name: name.to_owned() };
    let make = |name: &str| operation::Kind::MakeNamespace(named(name));
    let within = |name: &str| operation::Kind::Within(named(name));
    let drop_namespace = |name: &str| operation::Kind::DropNamespace(named(name));
    // A write that is applied only if `key` has `value` in the namespace `name`.
    let conditional = |name: &str, key: &str, value: &str, operations| {
        let condition =
            |key: &str, expect| wire::Condition { key: Bytes::from(key.to_owned()), expect: Some(expect) };
        let Kind::Write(write) = write(operations) else { unreachable!() };
        let conditions = vec![
            condition("", condition::Expect::Within(named(name))),
            condition(key, condition::Expect::Value(Bytes::from(value.to_owned()))),
        ];
        Kind::Write(wire::Write { conditions, previous: true, ..write })
    };
    vec![
        write(vec![make("a"), within("a"), put("k", "in a", None), within(""), put("k", "own", None)]),
        write(vec![within("nowhere"), put("k", "v", None)]),
        write(vec![make("b"), within("b"), put("word", "no number", None)]),
        conditional("a", "k", "in a", vec![put("held", "1", None), within("a"), put("k", "2", Some(2_000))]),
        conditional("a", "k", "in a", vec![make("c"), put("held", "2", None)]),
        write(vec![make(""), put("k", "not written", None)]),
        write(vec![drop_namespace("a"), within("b"), put("from", "a", None)]),
        write(vec![within("a"), put("k", "gone", None)]),
        write(vec![drop_namespace("b"), within("b"), put("k", "behind its end", None)]),
        write(vec![make("a"), within("a"), put("k", "anew", None)]),
    ]
}

/// Everything on which replicas must agree, as pairs of a name and a value: the system entries, the keys of
/// all namespaces with their metadata, the time and the sequence. The internal numbers of namespaces may
/// differ, and are left out.
fn contents(store: &Store) -> Vec<(Bytes, Bytes)> {
    let mut all = store.system_entries("raft/").unwrap();
    let names = store.namespaces();
    let keyspaces = names.iter().map(|name| (name.as_str(), store.namespace(name).unwrap()));
    for (name, keyspace) in [("", store.clone())].into_iter().chain(keyspaces) {
        all.push((Bytes::from_static(b"namespace"), name.to_owned().into()));
        for row in keyspace.range::<&[u8]>(..) {
            let (key, value) = row.unwrap();
            let info = keyspace.entry_info(&key).unwrap().unwrap();
            let description = format!(
                "{:?} {} {:?} {:?} {:?}",
                &*value, info.sequence, info.created, info.versions, info.deadline
            );
            all.push((key, description.into()));
        }
    }
    all.push((Bytes::from_static(b"time"), format!("{} {}", store.now(), store.sequence()).into()));
    all
}

/// A new state machine at `path`, with a small table of requests.
fn new_machine(path: &Path) -> Machine {
    load_with_small_table(path, pentad_engine::Options::new().create(true))
}

/// The state machine of the existing store at `path`, with a small table of requests.
fn reopen_machine(path: &Path) -> Machine {
    load_with_small_table(path, pentad_engine::Options::new().create(false))
}

/// Loads the state machine at `path`, with a table of requests that is so small that it is almost always
/// full.
fn load_with_small_table(path: &Path, options: pentad_engine::Options) -> Machine {
    let mut machine = Machine::load(open_store(&DiskPath::new(path), options).unwrap()).unwrap();
    machine.requests = machine.requests.limited(Limits { rows: 2, bytes: 1 << 20, watermarks: 2 });
    machine
}

#[test]
fn f18_f19_f20_a_replica_that_stops_after_any_entry_replays_to_the_same() {
    let dir = tempfile::tempdir().unwrap();
    let log = log();

    // One state machine applies the whole log without a stop.
    let mut whole = new_machine(&dir.path().join("whole"));
    let mut watermarks_seen = 0;
    let mut results = Vec::new();
    for entry in &log {
        results.push(whole.apply(entry).unwrap());
        // A watermark shows that the table has evicted a result.
        watermarks_seen += whole.store().system_entries(keys::WATERMARKS).unwrap().len();
    }
    let expected = contents(whole.store());
    assert!(watermarks_seen > 10, "something is forgotten most of the time");

    // Another state machine is killed after every entry: the test copies its files while it is open, and
    // continues from the copy.
    let mut path = dir.path().join("killed-0");
    let mut killed = new_machine(&path);
    for (entry, result) in log.iter().zip(&results) {
        assert_eq!(&killed.apply(entry).unwrap(), result, "entry {}", entry.log_id);
        let next = dir.path().join(format!("killed-{}", entry.log_id.index + 1));
        copy_tree(&path, &next);
        killed = reopen_machine(&next);
        assert_eq!(killed.applied(), Some(entry.log_id));
        path = next;
    }
    assert_eq!(contents(killed.store()), expected);
    assert_eq!(killed.membership(), whole.membership());
}

#[test]
fn what_is_written_to_namespaces_is_there_and_what_names_none_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let options = pentad_engine::Options::new().create(true);
    let store = open_store(&DiskPath::new(dir.path().join("store")), options).unwrap();
    let mut machine = Machine::load(store).unwrap();

    // A write reports whether it was applied, its sequence, and the number of deleted keys.
    let results: Vec<_> = (0..)
        .zip(about_namespaces())
        .map(|(index, kind)| match machine.apply(&command(index, None, kind)).unwrap().remove(0) {
            command_result::Result::Write(result) => Ok((result.applied, result.sequence, result.deleted)),
            command_result::Result::Failure(failure) => Err(failure.kind()),
            other => panic!("{other:?}"),
        })
        .collect();
    use wire::FailureKind::{InvalidInput, KeyNotFound};
    let expected = [
        Ok((true, Some(1), 0)), // Creates `a`, and writes to it.
        Err(KeyNotFound),       // Names a namespace that does not exist.
        Ok((true, Some(2), 0)), // Creates `b`.
        Ok((true, Some(3), 0)), // Its condition holds, and it changes `k` in `a`.
        Ok((false, None, 0)),   // The same condition fails, but `c` is created.
        Err(InvalidInput),      // Creates a namespace without a name.
        Ok((true, Some(4), 1)), // Drops `a` with its one key.
        Err(KeyNotFound),       // Writes to the dropped `a`.
        Err(KeyNotFound),       // Writes to `b` after dropping it, so `b` stays.
        Ok((true, Some(5), 0)), // Creates `a` again.
    ];
    assert_eq!(results, expected);

    // The store shows the applied writes, and the new `a` has nothing of the old `a`.
    let store = machine.store();
    assert_eq!(store.namespaces(), ["a", "b", "c"]);
    let value = |store: &Store, key: &str| store.get(key).unwrap().map(|value| value.to_vec());
    let a = store.find_namespace("a").unwrap().unwrap();
    assert_eq!(value(&a, "k").as_deref(), Some(&b"anew"[..]));
    assert_eq!(a.len(), 1);
    assert_eq!(
        (value(store, "k").as_deref(), value(store, "held").as_deref()),
        (Some(&b"own"[..]), Some(&b"1"[..]))
    );
    let b = store.find_namespace("b").unwrap().unwrap();
    assert_eq!(value(&b, "from").as_deref(), Some(&b"a"[..]));
}

/// The complete batch log as text.
fn commits(store: &Store) -> Vec<String> {
    let oldest = store.oldest_batch().expect("some are retained");
    let shown = |commit: pentad_engine::Result<pentad_engine::CommitRecord>| {
        let pentad_engine::CommitRecord { sequence, time, changes, .. } = commit.unwrap();
        let changes: Vec<_> = changes.iter().map(|(key, value)| (key, value.as_deref())).collect();
        format!("{sequence} {time} {changes:?}")
    };
    store.commits(oldest).unwrap().map(shown).collect()
}

/// Regression: the values that a write replaces made its response longer than a message. The stream ended
/// with all its calls, and nobody knew the outcome of the write.
#[test]
fn f14_f24_a_write_whose_answer_no_message_holds_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = new_machine(&dir.path().join("store"));
    // A response holds one value of 40 MiB, but not two.
    let long = "v".repeat(40 << 20);
    machine.apply(&command(0, None, write(vec![put("a", &long, None)]))).unwrap();
    machine.apply(&command(1, None, write(vec![put("b", &long, None)]))).unwrap();
    let delete = |key: &'static str| operation::Kind::Delete(wire::Delete { key: key.into() });
    let mut index = 1;
    // Applies the request `number`. `previous` says whether it asks for the values that it replaces.
    let mut apply_request = |number, operations, previous| {
        index += 1;
        let Kind::Write(write) = write(operations) else { unreachable!() };
        let kind = Kind::Write(wire::Write { previous, ..write });
        machine.apply(&command(index, Some((1, number)), kind)).unwrap().remove(0)
    };

    // Each of these writes replaces two long values. The second write has put one of them itself.
    let refused = [vec![delete("a"), delete("b")], vec![put("c", &long, None), delete("c"), delete("a")]];
    for (number, operations) in (3..).zip(refused) {
        let command_result::Result::Failure(failure) = apply_request(number, operations.clone(), true) else {
            panic!("it was applied")
        };
        assert_eq!(failure.kind(), wire::FailureKind::InvalidInput);
        // The message names the limit of a response, which is 256 KiB less than 64 MiB.
        assert!(failure.message.contains("66846720"), "{failure}");
        let repeated = apply_request(number, operations, true);
        std::assert_matches!(repeated, command_result::Result::Failure(_), "a repetition gets the same");
    }

    // Both keys still exist, and can be deleted one at a time.
    let command_result::Result::Write(first_delete) = apply_request(5, vec![delete("a")], true) else {
        panic!("refused")
    };
    assert_eq!(first_delete.previous[0].value.as_ref().map(Bytes::len), Some(40 << 20));
    let command_result::Result::Write(second_delete) = apply_request(6, vec![delete("b")], false) else {
        panic!("refused")
    };
    assert_eq!((second_delete.applied, second_delete.deleted), (true, 1));
}

/// A group at `path`, and its state machine after it has applied the whole sample log.
fn group_with_sample_log(path: PathBuf) -> (Arc<GroupDirectory>, Machine) {
    let group = GroupDirectory::open(DiskPath::new(path), RETENTION).unwrap();
    let mut machine = Machine::load(group.open_current().unwrap()).unwrap();
    for entry in log() {
        machine.apply(&entry).unwrap();
    }
    (group, machine)
}

fn take_snapshot(machine: &Machine, group: &GroupDirectory) -> Arc<SnapshotFiles> {
    let at_moment = || ();
    let is_wanted = || true;
    SnapshotFiles::take(machine.store(), group, at_moment, is_wanted).unwrap()
}

#[test]
fn f22_a_snapshot_is_the_state_and_one_that_is_altered_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, machine) = group_with_sample_log(dir.path().join("sender"));
    let taken = take_snapshot(&machine, &sender);
    let receiver = GroupDirectory::open(DiskPath::new(dir.path().join("receiver")), RETENTION).unwrap();
    let stores = || {
        fs::read_dir(dir.path().join("receiver"))
            .unwrap()
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().contains("store-"))
    };
    // Copies the snapshot to the receiver, as a transfer would.
    let arrive = |name: &str| {
        let arrived = receiver.incoming().join(name);
        copy_tree(&taken.path(), &arrived.join("files"));
        arrived
    };

    // An intact snapshot has the state of its sender.
    let data = SnapshotData::prepare(&receiver, &arrive("good"), "good", taken.meta.clone()).unwrap();
    let (_, prepared) = data.into_prepared(&receiver).unwrap();
    let (installed, _) = prepared.take().unwrap();
    assert_eq!(contents(installed.store()), contents(machine.store()));
    assert_eq!(installed.membership(), machine.membership());
    let stores_before = stores().count();

    // A snapshot of another entry than announced.
    let mut older = taken.meta.clone();
    older.last_log_id.as_mut().unwrap().index -= 1;
    assert!(SnapshotData::prepare(&receiver, &arrive("older"), "older", older).is_err());

    // Flip a bit of each file, or cut it. A restore does not need the file `repository`.
    let files = taken.files().unwrap();
    let needed_files = files.iter().filter(|file| file.bytes > 0 && file.name != "repository");
    for (number, file) in needed_files.enumerate() {
        for harm in ["flip", "cut"] {
            let arrived = arrive(&format!("{harm}-{number}"));
            let path = arrived.join("files").join(&file.name);
            let mut bytes = fs::read(&path).unwrap();
            if harm == "flip" {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
            } else {
                bytes.truncate(bytes.len() - 1);
            }
            fs::write(&path, bytes).unwrap();
            let prepared = SnapshotData::prepare(&receiver, &arrived, "harmed", taken.meta.clone());
            assert!(prepared.is_err(), "{harm} of {}", file.name);
        }
    }
    assert_eq!(stores().count(), stores_before, "what was refused leaves no store behind");
}

#[test]
fn f22_a_stop_amid_an_installation_leaves_the_old_state_or_the_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let (sender, machine) = group_with_sample_log(dir.path().join("sender"));
    let taken = take_snapshot(&machine, &sender);
    let path = dir.path().join("receiver");
    let receiver = GroupDirectory::open(DiskPath::new(path.clone()), RETENTION).unwrap();
    drop(receiver.open_current().unwrap());

    // The receiver has an empty store, and restores the snapshot beside it. A copy of its directory then
    // stands for the state after a stop.
    let arrived = receiver.incoming().join("s");
    copy_tree(&taken.path(), &arrived.join("files"));
    let data = SnapshotData::prepare(&receiver, &arrived, "s", taken.meta.clone()).unwrap();
    let (_, prepared) = data.into_prepared(&receiver).unwrap();
    let (installed, new_store_path) = prepared.take().unwrap();

    // The snapshot is prepared but not yet current: the old state remains, and the new store is removed.
    copy_tree(&path, &dir.path().join("before"));
    let before = GroupDirectory::open(DiskPath::new(dir.path().join("before")), RETENTION).unwrap();
    assert_eq!(Machine::load(before.open_current().unwrap()).unwrap().applied(), None);
    assert!(!dir.path().join("before").join(new_store_path.file_name().unwrap()).exists());

    // The snapshot has become current: the new state is used, whatever has not been cleaned up.
    receiver.set_current(&new_store_path).unwrap();
    copy_tree(&path, &dir.path().join("after"));
    let after = GroupDirectory::open(DiskPath::new(dir.path().join("after")), RETENTION).unwrap();
    let opened = Machine::load(after.open_current().unwrap()).unwrap();
    assert_eq!(opened.applied(), installed.applied());
    assert_eq!(contents(opened.store()), contents(machine.store()));
}

/// An entry that is missing in the log would stay missing in the store without being noticed.
#[test]
fn f20_an_entry_that_does_not_follow_the_last_one_is_not_applied() {
    let dir = tempfile::tempdir().unwrap();
    let log = log();
    let mut machine = new_machine(&dir.path().join("store"));
    let assert_refused = |machine: &mut Machine, entry: &Entry| {
        let before = contents(machine.store());
        let error = machine.apply(entry).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        assert_eq!(contents(machine.store()), before);
    };

    // An empty machine expects entry 0.
    assert_refused(&mut machine, &log[1]);

    // After entry 4, it refuses both a repetition and a gap, and accepts entry 5.
    for entry in &log[..5] {
        machine.apply(entry).unwrap();
    }
    assert_refused(&mut machine, &log[4]);
    assert_refused(&mut machine, &log[6]);
    machine.apply(&log[5]).unwrap();
}
