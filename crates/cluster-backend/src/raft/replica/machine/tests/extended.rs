//! Tests of writes of level 1, which the oldest nodes do not understand: prehashed entries, conditions on
//! ranges, offsets and uploads.
//!
//! A write refers to a whole upload by its id and length.

use pentad_protocol::wire::{operation::Kind as Op, stage::Step};

use super::*;
use crate::raft::offset_of;

fn plain(operations: Vec<Op>) -> wire::Write {
    wire::Write { operations: operations.into_iter().map(Into::into).collect(), ..Default::default() }
}

fn extended(operations: Vec<Op>) -> Kind {
    Kind::ExtendedWrite(plain(operations))
}

/// The write with one step of the upload `id`, which has `offset` bytes so far.
fn stage(id: u8, offset: u64, step: Step) -> Kind {
    extended(vec![Op::Stage(wire::Stage { upload: vec![id; 16].into(), offset, step: Some(step) })])
}

/// Refers to the upload `id`, which must have `length` bytes. An applied write removes the upload.
fn staged(id: u8, length: u64) -> wire::Staged {
    wire::Staged { upload: vec![id; 16].into(), length, ..Default::default() }
}

/// Refers to an upload as `staged` does, but keeps it for another write.
fn staged_and_kept(id: u8, length: u64) -> wire::Staged {
    wire::Staged { keep: true, ..staged(id, length) }
}

fn put_staged(key: &'static str, value: wire::Staged) -> Op {
    Op::PutStaged(wire::PutStaged { key: key.into(), value: Some(value), expiry: None })
}

/// The step that uploads `write` as a part, and the length of that part.
fn part(write: wire::Write) -> (Step, u64) {
    (Step::Part(write.encode_to_vec().into()), write.encoded_len() as u64)
}

/// The write that adds `values` to the pack `id`, and the length of that step.
fn pack(id: u8, offset: u64, values: &[&'static str]) -> (Kind, u64) {
    let pack = wire::Pack { values: values.iter().map(|value| (*value).into()).collect() };
    let step = Some(Step::Pack(pack.encode_to_vec().into()));
    let stage = Op::Stage(wire::Stage { upload: vec![id; 16].into(), offset, step });
    (Kind::Level5Write(plain(vec![stage])), pack.encoded_len() as u64)
}

/// A series of commands that use uploads. A command that must be refused comes with a phrase of its error.
/// The tests of replays and snapshots apply these commands too.
fn script() -> Vec<(Kind, Option<&'static str>)> {
    let piece = |text: &'static str| Step::Piece(text.into());
    let when = |key: &'static str, expect, operations| {
        let conditions = vec![wire::Condition { key: key.into(), expect: Some(expect) }];
        Kind::ExtendedWrite(wire::Write { conditions, ..plain(operations) })
    };
    let no_key_in = |prefix| {
        condition::Expect::Range(wire::RangeUnchanged {
            bounds: Some(wire::Bounds::prefix(prefix)),
            keys: 0,
            since: 0,
        })
    };
    let named = || wire::Namespace { name: "parts".to_owned() };
    let (first, first_bytes) =
        part(plain(vec![Op::MakeNamespace(named()), Op::Within(named()), put("part", "1", None)]));
    let (second, second_bytes) = part(plain(vec![put("part", "2", None)]));
    let (with_previous, with_previous_bytes) =
        part(wire::Write { previous: true, ..plain(vec![put("part", "3", None)]) });
    let (first_values, first_values_bytes) = pack(4, 0, &["zero", "one"]);
    let (more_values, _) = pack(4, first_values_bytes, &["two"]);
    let packed = |key, index, length| put_staged(key, wire::Staged { index, ..staged(4, length) });
    vec![
        // Upload 1 is a value in two pieces, with other writes between them. A piece at a wrong offset is
        // refused.
        (stage(1, 0, piece("long ")), None),
        (stage(1, 4, piece("gap")), Some("has 5 bytes, not 4")),
        (write(vec![put("between", "pieces", None)]), None),
        (write(vec![put("and", "another", None)]), None),
        (stage(1, 5, piece("value")), None),
        // A reference with the wrong length or the wrong kind is refused.
        (extended(vec![put_staged("short", staged(1, 5))]), Some("has 10 bytes, not 5")),
        (extended(vec![Op::StagedWrite(staged(1, 10))]), Some("either a value or a write")),
        // A write whose condition fails leaves the upload in place.
        (when("", no_key_in("between"), vec![put_staged("failed", staged(1, 10))]), None),
        // The upload serves as a value, then as the expected value of a condition, and then a prehashed put
        // uses it up.
        (when("", no_key_in("long"), vec![put_staged("long", staged_and_kept(1, 10))]), None),
        (
            when(
                "long",
                condition::Expect::StagedValue(staged_and_kept(1, 10)),
                vec![put("equal", "yes", None)],
            ),
            None,
        ),
        (
            extended(vec![Op::PutHashed(wire::PutHashed {
                hash: 7,
                staged: Some(staged(1, 10)),
                ..Default::default()
            })]),
            None,
        ),
        (extended(vec![put_staged("late", staged(1, 10))]), Some("does not have the upload")),
        // Upload 2 is a write in two parts. The namespace of the first part does not extend to the second
        // part.
        (stage(2, 0, first), None),
        (stage(2, first_bytes, second.clone()), None),
        (extended(vec![Op::StagedWrite(staged(2, first_bytes + second_bytes))]), None),
        // Upload 3 has parts that disagree about previous values. After its discard, it cannot be renewed.
        (stage(3, 0, second), None),
        (stage(3, second_bytes, with_previous), None),
        (
            extended(vec![Op::StagedWrite(staged(3, second_bytes + with_previous_bytes))]),
            Some("differ in their flags"),
        ),
        (stage(3, 0, Step::Discard(wire::Nothing {})), None),
        (stage(3, 0, piece("")), Some("does not have the upload")),
        // Upload 4 is a pack of three values. A put must name one of them, with its length.
        (first_values, None),
        (more_values, None),
        (extended(vec![packed("packed", 3, 3)]), Some("no value 3 of 3 bytes")),
        (extended(vec![packed("packed", 0, 3)]), Some("no value 0 of 3 bytes")),
        (extended(vec![packed("packed", 2, 3), packed("packed too", 0, 4)]), None),
        // Two further operations of level 1.
        (extended(vec![Op::DeleteHashed(8), Op::Tail(wire::Nothing {})]), None),
    ]
}

pub(super) fn commands() -> impl Iterator<Item = Kind> {
    script().into_iter().map(|(kind, _)| kind)
}

#[test]
fn an_upload_is_committed_whole_or_refused_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = new_machine(dir.path());
    for (index, (kind, refusal)) in (0..).zip(script()) {
        match (machine.apply(&command(index, None, kind)).unwrap().remove(0), refusal) {
            (command_result::Result::Write(_), None) => {}
            (command_result::Result::Failure(failure), Some(text)) if failure.message.contains(text) => {}
            other => panic!("entry {index}: {other:?}"),
        }
    }

    // The applied writes are there, and the write whose condition failed is not.
    let store = machine.store();
    let value =
        |store: &Store, key| store.get(key).unwrap().map(|value| String::from_utf8(value.to_vec()).unwrap());
    let values = ["long", "equal", "part", "failed"].map(|key| value(store, key).unwrap_or_default());
    assert_eq!(values, ["long value", "yes", "2", ""]);
    assert_eq!(["packed", "packed too"].map(|key| value(store, key).unwrap()), ["two", "zero"]);
    assert_eq!(value(&store.namespace("parts").unwrap(), "part").unwrap(), "1");
    assert_eq!(store.get_hashed(7).unwrap().as_deref(), Some(&b"long value"[..]));

    // No upload and no piece is left.
    assert_eq!(
        [store.system_entries("raft/uploads/").unwrap(), store.system_entries("raft/pieces/").unwrap()],
        [[], []]
    );
}

#[test]
fn offsets_count_the_bytes_of_puts_from_the_first_write_of_level_1_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = new_machine(dir.path());
    // A write of level 1 that only asks for the offset at the end of the log.
    let tail = || extended(vec![Op::Tail(wire::Nothing {})]);
    let delete = || write(vec![Op::Delete(wire::Delete { key: "a".into() })]);
    // A put of level 0, with 10 bytes of key and value.
    let puts = |key| write(vec![put(key, "123456789", None)]);
    let kinds = [puts("a"), tail(), puts("b"), puts("c"), tail(), delete(), tail(), delete(), tail()];
    let log: Vec<_> = (0..).zip(kinds).map(|(index, kind)| command(index, None, kind)).collect();

    // Only the writes of level 1 report an offset.
    let tails = log.iter().filter_map(|entry| match machine.apply(entry).unwrap().remove(0) {
        command_result::Result::Write(result) => Some(result.tail).filter(|tail| *tail > 0),
        other => panic!("{other:?}"),
    });

    // Every commit counts 16 bytes. The put of `a` comes before the first write of level 1, so it counts no
    // more. The next two puts add 2 × (16 + 10), and the first delete adds 16. The second delete finds no
    // key, and makes no commit.
    assert_eq!(tails.collect::<Vec<_>>(), [16, 68, 84, 84]);
    // The offsets before the three puts.
    assert_eq!([1, 2, 3].map(|sequence| offset_of(machine.store(), sequence).unwrap()), [0, 16, 42]);
}
