//! Tests of writes of level 1: prehashed entries, ranges, offsets and uploads.

use pentad_protocol::wire::complete::{operation::Kind as Op, stage::Step};

use super::*;
use crate::raft::offset_of;

fn plain(operations: Vec<Op>) -> wire::Write {
    wire::Write { operations: operations.into_iter().map(Into::into).collect(), ..Default::default() }
}

fn extended(operations: Vec<Op>) -> Kind {
    Kind::ExtendedWrite(plain(operations))
}

fn stage(id: u8, offset: u64, step: Step) -> Kind {
    extended(vec![Op::Stage(wire::Stage { upload: vec![id; 16].into(), offset, step: Some(step) })])
}

fn staged(id: u8, length: u64, keep: bool) -> wire::Staged {
    wire::Staged { upload: vec![id; 16].into(), length, keep }
}

fn put_staged(key: &'static str, value: wire::Staged) -> Op {
    Op::PutStaged(wire::PutStaged { key: key.into(), value: Some(value), expiry: None })
}

fn part(write: wire::Write) -> (Step, u64) {
    (Step::Part(write.encode_to_vec().into()), write.encoded_len() as u64)
}

/// Commands for the tests of replays and snapshots too. Each comes with a part of its refusal, if it is refused.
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
    let (first, one) =
        part(plain(vec![Op::MakeNamespace(named()), Op::Within(named()), put("part", "1", None)]));
    let (second, two) = part(plain(vec![put("part", "2", None)]));
    let (asking, three) = part(wire::Write { previous: true, ..plain(vec![put("part", "3", None)]) });
    vec![
        (stage(1, 0, piece("long ")), None),
        (stage(1, 4, piece("gap")), Some("has 5 bytes, not 4")),
        (write(vec![put("between", "pieces", None)]), None),
        (write(vec![put("and", "another", None)]), None),
        (stage(1, 5, piece("value")), None),
        (extended(vec![put_staged("short", staged(1, 5, false))]), Some("has 10 bytes, not 5")),
        (extended(vec![Op::StagedWrite(staged(1, 10, false))]), Some("either a value or a write")),
        (when("", no_key_in("between"), vec![put_staged("failed", staged(1, 10, false))]), None),
        (when("", no_key_in("long"), vec![put_staged("long", staged(1, 10, true))]), None),
        (
            when(
                "long",
                condition::Expect::StagedValue(staged(1, 10, true)),
                vec![put("equal", "yes", None)],
            ),
            None,
        ),
        (
            extended(vec![Op::PutHashed(wire::PutHashed {
                hash: 7,
                staged: Some(staged(1, 10, false)),
                ..Default::default()
            })]),
            None,
        ),
        (extended(vec![put_staged("late", staged(1, 10, false))]), Some("does not have the upload")),
        (stage(2, 0, first), None),
        (stage(2, one, second.clone()), None),
        (extended(vec![Op::StagedWrite(staged(2, one + two, false))]), None),
        (stage(3, 0, second), None),
        (stage(3, two, asking), None),
        (extended(vec![Op::StagedWrite(staged(3, two + three, false))]), Some("differ in their flags")),
        (stage(3, 0, Step::Discard(wire::Nothing {})), None),
        (stage(3, 0, piece("")), Some("does not have the upload")),
        (extended(vec![Op::DeleteHashed(8), Op::Tail(wire::Nothing {})]), None),
    ]
}

pub(super) fn commands() -> impl Iterator<Item = Kind> {
    script().into_iter().map(|(kind, _)| kind)
}

#[test]
fn an_upload_is_committed_whole_or_refused_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = loaded(dir.path(), true);
    for (index, (kind, refusal)) in (0..).zip(script()) {
        match (machine.apply(&command(index, None, kind)).unwrap().remove(0), refusal) {
            (command_result::Result::Write(_), None) => {}
            (command_result::Result::Failure(failure), Some(text)) if failure.message.contains(text) => {}
            other => panic!("entry {index}: {other:?}"),
        }
    }
    let store = machine.store();
    let value =
        |store: &Store, key| store.get(key).unwrap().map(|value| String::from_utf8(value.to_vec()).unwrap());
    let values = ["long", "equal", "part", "failed"].map(|key| value(store, key).unwrap_or_default());
    assert_eq!(values, ["long value", "yes", "2", ""]);
    assert_eq!(value(&store.namespace("parts").unwrap(), "part").unwrap(), "1");
    assert_eq!(store.get_hashed(7).unwrap().as_deref(), Some(&b"long value"[..]));
    assert_eq!(
        [store.system_entries("raft/uploads/").unwrap(), store.system_entries("raft/pieces/").unwrap()],
        [[], []]
    );
}

#[test]
fn offsets_count_the_bytes_of_puts_from_the_first_write_of_level_1_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = loaded(dir.path(), true);
    let tail = || extended(vec![Op::Tail(wire::Nothing {})]);
    let delete = || write(vec![Op::Delete(wire::Delete { key: "a".into() })]);
    let puts = |key| write(vec![put(key, "123456789", None)]);
    let kinds = [puts("a"), tail(), puts("b"), puts("c"), tail(), delete(), tail(), delete(), tail()];
    let log: Vec<_> = (0..).zip(kinds).map(|(index, kind)| command(index, None, kind)).collect();
    let tails = log.iter().filter_map(|entry| match machine.apply(entry).unwrap().remove(0) {
        command_result::Result::Write(result) => Some(result.tail).filter(|tail| *tail > 0),
        other => panic!("{other:?}"),
    });
    assert_eq!(tails.collect::<Vec<_>>(), [16, 68, 84, 84]);
    assert_eq!([1, 2, 3].map(|sequence| offset_of(machine.store(), sequence).unwrap()), [0, 16, 42]);
}
