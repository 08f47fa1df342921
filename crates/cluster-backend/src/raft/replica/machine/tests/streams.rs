//! Replicas agree on commits that move more than 1 GiB, whatever their versions and their files.

use std::collections::BTreeMap;

use pentad_engine::Options;

use super::*;

const MIB: usize = 1 << 20;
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

fn apply(machine: &mut Machine, command: wire::Command) -> command_result::Result {
    let index = machine.applied().unwrap().index + 1;
    machine.apply(&entry(index, EntryPayload::Normal(command.into()))).unwrap().remove(0)
}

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

/// Uploads a stream, and returns its put.
fn upload(machine: &mut Machine, key: &'static str, length: usize) -> operation::Kind {
    let upload = Bytes::from(vec![1; 16]);
    let step = Some(wire::stage::Step::Piece(vec![7; length].into()));
    let stage = wire::Stage { upload: upload.clone(), offset: 0, step };
    assert!(accepts(machine, vec![operation::Kind::Stage(stage)]));
    let value = Some(wire::Staged { upload, length: length as u64, keep: false });
    operation::Kind::PutStaged(wire::PutStaged { key: key.into(), value, expiry: None })
}

fn put_stream(machine: &mut Machine, key: &'static str, length: usize) {
    let put = upload(machine, key, length);
    assert!(accepts(machine, vec![put]));
}

/// Each new deadline moves the value once.
fn many_moves(key: &'static str) -> Vec<operation::Kind> {
    vec![operation::Kind::SetExpiry(wire::SetExpiry { key: key.into(), expiry: None }); 1_100]
}

fn stream_files(directory: &Path) -> usize {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "stream")).count()
}

#[test]
fn a_replica_follows_version_0_1_2_until_all_members_are_newer() {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = replica(directory.path(), Options::new(), LEVEL_OF_0_1_2);
    assert!(accepts(&mut machine, vec![put("plain", &"v".repeat(2 * MIB), None)]));
    put_stream(&mut machine, "before", 2 * MIB);
    assert!(!accepts(&mut machine, many_moves("plain")));
    assert!(accepts(&mut machine, many_moves("before")));
    assert_eq!(stream_files(directory.path()), 1);

    record_level(&mut machine, crate::raft::LEVEL);
    put_stream(&mut machine, "after", 2 * MIB);
    assert_eq!(stream_files(directory.path()), 1, "the second stream is in the log");
    assert!(accepts(&mut machine, many_moves("after")));
}

#[test]
fn a_short_stream_counts_with_and_without_its_file() {
    for (options, files) in [(Options::new(), 0), (Options::new().stream_files_above(0), 1)] {
        let directory = tempfile::tempdir().unwrap();
        let mut machine = replica(directory.path(), options, crate::raft::LEVEL);
        put_stream(&mut machine, "short", MIB);
        assert_eq!(stream_files(directory.path()), files);
        assert!(!accepts(&mut machine, many_moves("short")));
        let put = upload(&mut machine, "often", MIB);
        assert!(!accepts(&mut machine, vec![put; 1_100]));
    }
}
