//! Tests every kind of call and operation inside and outside the rights of a token.

use pentad_protocol::wire::complete::{
    Bounds, DeleteRange, GetRequest, Namespace, Operation, PruneBatchesRequest, RangeRequest, TurnKeys,
    TurnRequest, WithinRequest, Write, WriteRequest, call, operation, operation::Kind as Change, stage::Step,
    within_request::Kind as Read,
};
use pentad_protocol::{Batch, Expect, Expiry};

use super::*;

fn token(scopes: &[Scope], namespace: Option<&str>, prefix: &str) -> TokenRecord {
    TokenRecord {
        scopes: scopes
            .iter()
            .map(|scope| match scope {
                Scope::Read => 1,
                Scope::Write => 2,
                Scope::Admin => 3,
            })
            .collect(),
        namespace: namespace.map(str::to_owned),
        prefix: prefix.as_bytes().to_vec().into(),
        ..TokenRecord::default()
    }
}

fn allows(record: &TokenRecord, call: &dyn Effects) -> Verdict {
    Rights { record: record.clone(), prepares_writes: false }.check(call)
}

fn allows_for_write(record: &TokenRecord, call: &dyn Effects) -> Verdict {
    Rights { record: record.clone(), prepares_writes: true }.check(call)
}

fn get(key: &'static str) -> GetRequest {
    GetRequest { key: key.into(), ..GetRequest::default() }
}

fn within(namespace: &str, kind: Read) -> call::Kind {
    call::Kind::Within(WithinRequest { namespace: namespace.to_owned(), kind: Some(kind) })
}

fn range(bounds: Bounds) -> call::Kind {
    call::Kind::Range(RangeRequest { bounds: Some(bounds), ..RangeRequest::default() })
}

fn write(fill: impl FnOnce(&mut Batch) -> &mut Batch) -> call::Kind {
    let mut batch = Batch::new();
    fill(&mut batch);
    Write::from(pentad_protocol::wire::Write::from(batch)).into()
}

fn bounds(start: &'static str, end: &'static str) -> Bounds {
    Bounds { start: start.into(), end: end.into(), ..Bounds::default() }
}

#[test]
fn reading_and_writing_are_two_scopes() {
    let reader = token(&[Scope::Read], None, "");
    let writer = token(&[Scope::Write], None, "");
    let read = call::Kind::Get(get("a"));
    let put = write(|batch| batch.put("a", "1"));
    assert!(allows(&reader, &read).is_ok() && allows(&writer, &put).is_ok());
    assert_eq!(allows(&writer, &read).unwrap_err(), "lacks the scope read");
    assert_eq!(allows(&reader, &put).unwrap_err(), "lacks the scope write");
    let revealing: [fn(&mut Batch) -> &mut Batch; 4] = [
        |batch| batch.put("a", "1").with_previous(),
        |batch| batch.put("a", "1").require("a", Expect::Absent),
        |batch| batch.increment("a", 1),
        |batch| batch.delete("b").require("a", Expect::Value("1".into())),
    ];
    let both = token(&[Scope::Read, Scope::Write], None, "");
    for fill in revealing {
        assert!(allows(&writer, &write(fill)).is_err(), "the answer reveals the value");
        allows(&both, &write(fill)).unwrap();
    }
}

#[test]
fn a_prefix_holds_for_every_operation_and_condition() {
    let token = token(&[Scope::Read, Scope::Write], Some(""), "user:");
    let inside: [fn(&mut Batch) -> &mut Batch; 4] = [
        |batch| batch.put("user:1", "").delete("user:").set_expiry("user:2", Expiry::Never),
        |batch| batch.rename("user:1", "user:2").increment("user:3", 1),
        |batch| batch.delete_prefix("user:4").require("user:5", Expect::Present),
        |batch| batch.delete_range(bounds("user:", "user;")),
    ];
    for fill in inside {
        allows(&token, &write(fill)).unwrap();
    }
    let outside: [fn(&mut Batch) -> &mut Batch; 10] = [
        |batch| batch.put("user:1", "").put("other", ""),
        |batch| batch.delete("user"),
        |batch| batch.set_expiry("", Expiry::Never),
        |batch| batch.increment("b", 1),
        |batch| batch.rename("user:1", "stolen"),
        |batch| batch.rename("other", "user:1"),
        |batch| batch.delete_prefix("use"),
        |batch| batch.put("user:1", "").require("other", Expect::Absent),
        |batch| batch.in_namespace("orders").put("user:1", ""),
        |batch| batch.drop_namespace("orders"),
    ];
    for (number, fill) in outside.into_iter().enumerate() {
        let refused = allows(&token, &write(fill)).expect_err(&format!("number {number}"));
        assert_eq!(refused, "is good for keys that begin with \"user:\" outside of namespaces only");
    }
    let all = Operation { kind: Some(operation::Kind::DeleteRange(DeleteRange { bounds: None })) };
    let all = Write { operations: vec![all], ..Write::default() };
    assert!(allows(&token, &all).is_err(), "no bounds are all keys");
}

#[test]
fn ranges_are_within_a_prefix_or_refused() {
    let token = token(&[Scope::Read], None, "ab");
    let good = [
        bounds("ab", "ac"),
        bounds("ab", "abz"),
        bounds("abc", "abd"),
        Bounds { end_inclusive: true, ..bounds("ab", "abz") },
        Bounds { prefix: true, ..bounds("ab", "") },
    ];
    for bounds in good {
        allows(&token, &range(bounds)).unwrap();
    }
    let bad = [
        bounds("", ""),
        bounds("ab", ""),
        bounds("aa", "abz"),
        bounds("ab", "ad"),
        Bounds { end_inclusive: true, ..bounds("ab", "ac") },
        Bounds { prefix: true, ..bounds("a", "") },
    ];
    for bounds in bad {
        assert!(allows(&token, &range(bounds.clone())).is_err(), "{bounds:?}");
    }
    assert!(allows(&token, &call::Kind::Range(RangeRequest::default())).is_err());
    let watch = |prefix| allows(&token, &Effect::new(Action::Read, "", Target::Prefix(prefix)));
    assert!(watch(b"abc").is_ok() && watch(b"a").is_err());
}

#[test]
fn a_prefix_of_the_highest_bytes_has_no_key_behind_it() {
    let prefix = [b'a', u8::MAX];
    assert!(is_within(&prefix, Bound::Excluded(b"b"), &prefix));
    assert!(!is_within(&prefix, Bound::Excluded(b"c"), &prefix));
    let highest = [u8::MAX];
    assert!(is_within(&highest, Bound::Unbounded, &highest));
    assert!(!is_within(&prefix, Bound::Unbounded, &prefix));
    let token = TokenRecord { prefix: highest.to_vec().into(), ..token(&[Scope::Read], None, "") };
    allows(&token, &Effect::new(Action::Read, "", (&KeyRange::prefix(highest)).into())).unwrap();
}

#[test]
fn a_namespace_is_the_only_one() {
    let token = token(&[Scope::Read, Scope::Write], Some("orders"), "");
    allows(&token, &within("orders", Read::Get(get("1")))).unwrap();
    allows(&token, &write(|batch| batch.make_namespace("orders").in_namespace("orders").put("1", "")))
        .unwrap();
    for call in [
        call::Kind::Get(get("1")),
        within("", Read::Get(get("1"))),
        within("bills", Read::Get(get("1"))),
        write(|batch| batch.put("1", "")),
        write(|batch| batch.in_namespace("orders").put("1", "").in_namespace("").put("1", "")),
        write(|batch| batch.make_namespace("bills")),
    ] {
        let refused = allows(&token, &call).unwrap_err();
        assert_eq!(refused, "is good for keys of the namespace \"orders\" only", "{call:?}");
    }
}

#[test]
fn tokens_and_history_are_for_administrators() {
    let everything = [Scope::Read, Scope::Write];
    let closed = [
        within(TOKENS, Read::Get(get("1"))),
        write(|batch| batch.in_namespace(TOKENS).put("1", "")),
        write(|batch| batch.drop_namespace(TOKENS)),
        call::Kind::PruneBatches(PruneBatchesRequest::default()),
    ];
    for call in closed {
        for namespace in [None, Some(TOKENS)] {
            assert!(allows(&token(&everything, namespace, ""), &call).is_err(), "{call:?}");
        }
        allows(&token(&[Scope::Admin], None, ""), &call).unwrap();
    }
    let operation = Operation { kind: Some(operation::Kind::Within(Namespace { name: TOKENS.to_owned() })) };
    let put = Operation { kind: Some(operation::Kind::Delete(pentad_protocol::wire::Delete::default())) };
    let hidden = Write { operations: vec![operation, put], ..Write::default() };
    assert!(allows(&token(&everything, None, ""), &hidden).is_err());
}

/// Regression: a call without contents passed as a write of any token, and so made entries in the log.
#[test]
fn an_empty_write_needs_the_scope_write() {
    let empty = call::Kind::Write(WriteRequest::default());
    assert_eq!(allows(&token(&[Scope::Read], None, ""), &empty).unwrap_err(), "lacks the scope write");
}

#[test]
fn a_write_may_be_prepared_with_versions_but_not_with_values() {
    let writer = token(&[Scope::Write], Some(""), "user:");
    let describe = |key: &'static str| {
        call::Kind::Describe(pentad_protocol::wire::DescribeRequest { key: key.into(), ..Default::default() })
    };
    let guarded = write(|batch| batch.require("user:1", Expect::Unmodified(1)).delete("user:1"));
    for call in [describe("user:1"), guarded] {
        allows_for_write(&writer, &call).unwrap();
        assert_eq!(allows(&writer, &call).unwrap_err(), "lacks the scope read");
    }
    for call in [
        describe("other"),
        call::Kind::Get(get("user:1")),
        write(|batch| batch.require("user:1", Expect::Value("1".into()))),
        write(|batch| batch.delete("user:1").with_previous()),
    ] {
        assert!(allows_for_write(&writer, &call).is_err(), "{call:?}");
    }
}

#[test]
fn a_token_with_a_prefix_reaches_no_other_key_by_a_hash_a_range_or_a_part() {
    use pentad_protocol::wire::complete as wire;
    use prost::Message as _;

    let of = |kind: Change| Write { operations: vec![kind.into()], ..Write::default() };
    let counting = |prefix| {
        let range = wire::RangeUnchanged { bounds: Some(Bounds::prefix(prefix)), keys: 1, since: 1 };
        let expect = Some(wire::condition::Expect::Range(range));
        Write { conditions: vec![wire::Condition { expect, ..Default::default() }], ..Write::default() }
    };
    let staged =
        |key: &'static str| of(Change::PutStaged(wire::PutStaged { key: key.into(), ..Default::default() }));
    let part = |write: &Write| {
        of(Change::Stage(wire::Stage {
            step: Some(Step::Part(write.encode_to_vec().into())),
            ..Default::default()
        }))
    };
    let both = [Scope::Read, Scope::Write];
    let whole = token(&both, Some(""), "");
    let prefixed = token(&both, None, "app/");
    for (write, is_inside) in [
        (counting("app/"), true),
        (staged("app/k"), true),
        (counting("ap"), false),
        (staged("k"), false),
        (of(Change::PutHashed(wire::PutHashed::default())), false),
        (of(Change::DeleteHashed(7)), false),
        (of(Change::DeleteWithHashed(wire::Delete { key: "app/k".into() })), false),
    ] {
        for call in [call::Kind::from(part(&write)), write.into()] {
            assert_eq!(allows(&prefixed, &call).is_ok(), is_inside, "{call:?}");
            assert_eq!(allows(&whole, &call), Ok(()), "{call:?}");
        }
    }
    assert!(allows(&token(&[Scope::Write], None, "app/"), &counting("app/")).is_err());
}

#[test]
fn a_turn_needs_the_right_to_write_all_its_keys() {
    let is_allowed = |scope, namespace: &str, prefix| {
        let ranges = vec![Bounds::prefix("user:1"), Bounds::prefix(prefix)];
        let namespace = namespace.to_owned();
        let others = vec![TurnKeys { namespace: namespace.clone(), ranges: ranges.clone() }];
        let turns = [
            TurnRequest { namespace, ranges, ..TurnRequest::default() },
            TurnRequest { others, ..TurnRequest::default() },
        ];
        let [first, other] = turns
            .map(|turn| allows(&token(&[scope], Some("shop"), "user:"), &call::Kind::Turn(turn)).is_ok());
        assert_eq!(first, other);
        first
    };
    assert!(is_allowed(Scope::Write, "shop", "user:"));
    assert!(!is_allowed(Scope::Read, "shop", "user:"));
    assert!(!is_allowed(Scope::Write, "shop", "user") && !is_allowed(Scope::Write, "", "user:"));
}

#[test]
fn a_token_reaches_the_key_types_of_the_tables_that_it_covers() {
    let token = token(&[Scope::Read, Scope::Write], Some("shop"), "order");
    for (namespace, table, expected) in
        [("shop", "orders\0", true), ("shop", "users\0", false), ("", "orders\0", false)]
    {
        let key = catalog_key(namespace, table.as_bytes());
        let put = write(|batch| batch.in_namespace(CATALOG).put(&key, "u8"));
        let read = within(CATALOG, Read::Get(GetRequest { key: key.into(), ..GetRequest::default() }));
        assert_eq!(
            [put, read].map(|call| allows(&token, &call).is_ok()),
            [expected; 2],
            "{namespace} {table}"
        );
    }
    for call in [
        within(CATALOG, Read::Range(RangeRequest::default())),
        write(|batch| batch.in_namespace(CATALOG).delete_prefix("shop")),
        write(|batch| batch.drop_namespace(CATALOG)),
    ] {
        assert!(allows(&token, &call).is_err(), "{call:?}");
    }
}

/// Regression: a limited token stored any data in the namespaces that are never evicted.
#[test]
fn a_limited_token_stores_only_records_in_the_internal_namespaces() {
    use pentad_keyspace::Batch as LocalBatch;

    let both = [Scope::Read, Scope::Write];
    let limited = token(&both, None, "l");
    let record: &[u8] = b"\xfflist\0";
    let too_long = "u".repeat(121);
    for (namespace, key, value, expected) in [
        (CATALOG, record, "str,[16],?", true),
        (CATALOG, record, &too_long, false),
        (CATALOG, record, "", false),
        (CATALOG, record, "u8\n", false),
        (CATALOG, b"\xfflist", "u8", false),
        (CATALOG, b"\xfflist\0row\0", "u8", false),
        (CATALOG, b"\xfflist\xff\0", "u8", false),
        (LEASES, b"l12345678", "60", false),
    ] {
        let message = write(|batch| batch.in_namespace(namespace).put(key, value));
        let mut batch = LocalBatch::new();
        batch.in_namespace(namespace).put(key, value);
        for call in [&message as &dyn Effects, &batch] {
            assert_eq!(allows(&limited, call).is_ok(), expected, "{key:?} {value:?}");
            assert!(allows(&token(&both, Some(LEASES), ""), call).is_err());
            allows(&token(&both, None, ""), call).unwrap();
        }
    }
    let staged = pentad_protocol::wire::complete::PutStaged { key: record.into(), ..Default::default() };
    let selection = Change::Within(Namespace { name: CATALOG.to_owned() });
    for call in [
        Write { operations: vec![selection.into(), Change::PutStaged(staged).into()], ..Write::default() }
            .into(),
        write(|batch| batch.in_namespace(CATALOG).increment(record, 1)),
        write(|batch| batch.in_namespace(CATALOG).rename(record, b"\xfflist")),
        write(|batch| batch.in_namespace(LEASES).delete("l12345678")),
        within(LEASES, Read::Get(get("l12345678"))),
    ] {
        assert!(allows(&limited, &call).is_err(), "{call:?}");
    }
    allows(&limited, &write(|batch| batch.in_namespace(CATALOG).delete(record))).unwrap();
}
