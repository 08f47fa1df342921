//! Replicas agree on commits that move more than 1 GiB, whatever their versions and their files.
//!
//! A commit may write at most 1 GiB. A new deadline *moves* a value, and a moved value may count towards that
//! limit. Whether it counts depends on its form. A store may keep a stream in a file of its own. All replicas
//! must refuse the same commits, so a replica follows the rules of version 0.1.2 until the log records that
//! all members have a higher level.

use std::collections::BTreeMap;

use pentad_engine::Options;

use super::*;

const MIB: usize = 1 << 20;
/// The level of commands that version 0.1.2 knows.
const LEVEL_OF_0_1_2: u32 = 3;

/// A replica in a cluster of two, whose members know `level`.
fn replica(directory: &Path, options: Options, level: u32) -> Machine {
    let mut machine = Machine::load(options.open(directory).unwrap()).unwrap();
    let members = BTreeMap::from([1, 2].map(|id| (NodeId(id), Member::default())));
    let membership = Membership::new(vec![members.keys().copied().collect()], members).unwrap();
    machine.apply(&entry(0, EntryPayload::Membership(membership))).unwrap();
    record_level(&mut machine, level);
    machine
}

/// Applies `command` as the next entry of the log, and returns its result.
fn apply(machine: &mut Machine, command: wire::Command) -> command_result::Result {
    let index = machine.applied().unwrap().index + 1;
    machine.apply(&entry(index, EntryPayload::Normal(command.into()))).unwrap().remove(0)
}

/// Applies the entry with which a leader records that both members know `level`.
fn record_level(machine: &mut Machine, level: u32) {
    let known_level = Some(wire::KnownLevel { level, highest_id: 2 });
    let kind = Some(Kind::Clock(wire::Nothing {}));
    apply(machine, wire::Command { kind, known_level, ..Default::default() });
}

/// Applies a write, and returns whether it was within the limit of 1 GiB.
fn accepts(machine: &mut Machine, operations: Vec<operation::Kind>) -> bool {
    match apply(machine, wire::Command { kind: Some(write(operations)), ..Default::default() }) {
        command_result::Result::Write(_) => true,
        refusal => {
            assert!(format!("{refusal:?}").contains("the limit is 1073741824"), "{refusal:?}");
            false
        }
    }
}

/// Uploads a stream of `length` bytes. Returns the operation that puts it under `key`.
fn upload(machine: &mut Machine, key: &'static str, length: usize) -> operation::Kind {
    let upload = Bytes::from(vec![1; 16]);
    let step = Some(wire::stage::Step::Piece(vec![7; length].into()));
    let stage = wire::Stage { upload: upload.clone(), offset: 0, step };
    assert!(accepts(machine, vec![operation::Kind::Stage(stage)]));
    let value = Some(wire::Staged { upload, length: length as u64, ..Default::default() });
    operation::Kind::PutStaged(wire::PutStaged { key: key.into(), value, expiry: None })
}

fn put_stream(machine: &mut Machine, key: &'static str, length: usize) {
    let put = upload(machine, key, length);
    assert!(accepts(machine, vec![put]));
}

/// Operations that move the value of `key` 1,100 times. For a value of 1 MiB, that is more than 1 GiB.
fn many_moves(key: &'static str) -> Vec<operation::Kind> {
    vec![operation::Kind::SetExpiry(wire::SetExpiry { key: key.into(), expiry: None }); 1_100]
}

/// The number of streams that have a file of their own in the store at `directory`.
fn stream_files(directory: &Path) -> usize {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "stream")).count()
}

#[test]
fn a_replica_follows_version_0_1_2_until_all_members_are_newer() {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = replica(directory.path(), Options::new(), LEVEL_OF_0_1_2);

    // By the older rules, the moves of a plain value count, and those of a stream in its own file do not.
    assert!(accepts(&mut machine, vec![put("plain", &"v".repeat(2 * MIB), None)]));
    put_stream(&mut machine, "before", 2 * MIB);
    assert!(!accepts(&mut machine, many_moves("plain")));
    assert!(accepts(&mut machine, many_moves("before")));
    assert_eq!(stream_files(directory.path()), 1);

    // Once all members are newer, a stream of that length gets no file. Its moves still do not count.
    record_level(&mut machine, crate::raft::LEVEL);
    put_stream(&mut machine, "after", 2 * MIB);
    assert_eq!(stream_files(directory.path()), 1, "the second stream is in the log");
    assert!(accepts(&mut machine, many_moves("after")));
}

#[test]
fn a_short_stream_counts_with_and_without_its_file() {
    // By default a stream of 1 MiB gets no file. With `stream_files_above(0)` it gets one, as in version
    // 0.1.2.
    for (options, files) in [(Options::new(), 0), (Options::new().stream_files_above(0), 1)] {
        let directory = tempfile::tempdir().unwrap();
        let mut machine = replica(directory.path(), options, crate::raft::LEVEL);
        put_stream(&mut machine, "short", MIB);
        assert_eq!(stream_files(directory.path()), files);
        assert!(!accepts(&mut machine, many_moves("short")));

        // Putting one upload 1,100 times exceeds the limit too.
        let put = upload(&mut machine, "often", MIB);
        assert!(!accepts(&mut machine, vec![put; 1_100]));
    }
}
