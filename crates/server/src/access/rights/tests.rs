//! Tests every kind of call and operation inside and outside the rights of a token.
//!
//! Each test builds the record of a token and some messages of the wire protocol, and asks `Rights::check`
//! for its verdict. No store is involved. The empty namespace is the main keyspace.

use pentad_keyspace::{Batch, Expect, Expiry, KeyRange};
use pentad_protocol::keyspace::write::message_of;
use pentad_protocol::wire::{
    Bounds, DeleteRange, GetRequest, Namespace, Operation, PruneBatchesRequest, RangeRequest, TurnKeys,
    TurnRequest, WithinRequest, Write, WriteRequest, call, operation, operation::Kind as Change, stage::Step,
    within_request::Kind as Read,
};

use super::*;

/// The record of a token. With the `namespace` `None`, it is good for all namespaces.
fn token(scopes: &[Scope], namespace: Option<&str>, prefix: &str) -> TokenRecord {
    TokenRecord {
        scopes: scopes
            .iter()
            // The numbers under which a record stores the scopes.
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

fn check(record: &TokenRecord, call: &dyn Effects) -> Verdict {
    Rights { record: record.clone(), prepares_writes: false }.check(call)
}

fn check_preparing_write(record: &TokenRecord, call: &dyn Effects) -> Verdict {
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

/// A write with the steps that `fill` adds to its batch.
fn write(fill: impl FnOnce(&mut Batch) -> &mut Batch) -> call::Kind {
    let mut batch = Batch::new();
    fill(&mut batch);
    message_of(batch).unwrap().into()
}

/// The keys from `start` up to, but without, `end`. An empty `end` means no upper bound.
fn bounds(start: &'static str, end: &'static str) -> Bounds {
    Bounds { start: start.into(), end: end.into(), ..Bounds::default() }
}

#[test]
fn reading_and_writing_are_two_scopes() {
    let reader = token(&[Scope::Read], None, "");
    let writer = token(&[Scope::Write], None, "");
    let read = call::Kind::Get(get("a"));
    let put = write(|batch| batch.put("a", "1"));
    assert!(check(&reader, &read).is_ok() && check(&writer, &put).is_ok());
    assert_eq!(check(&writer, &read).unwrap_err(), "lacks the scope read");
    assert_eq!(check(&reader, &put).unwrap_err(), "lacks the scope write");

    // A write whose answer depends on the stored value needs both scopes.
    let revealing: [fn(&mut Batch) -> &mut Batch; 4] = [
        |batch| batch.put("a", "1").with_previous(),
        |batch| batch.put("a", "1").when("a", Expect::Absent),
        |batch| batch.increment("a", 1),
        |batch| batch.delete("b").when("a", Expect::Value("1".into())),
    ];
    let both = token(&[Scope::Read, Scope::Write], None, "");
    for fill in revealing {
        assert!(check(&writer, &write(fill)).is_err(), "the answer reveals the value");
        check(&both, &write(fill)).unwrap();
    }
}

#[test]
fn a_prefix_holds_for_every_operation_and_condition() {
    let token = token(&[Scope::Read, Scope::Write], Some(""), "user:");
    let inside: [fn(&mut Batch) -> &mut Batch; 4] = [
        |batch| batch.put("user:1", "").delete("user:").set_expiry("user:2", Expiry::Never),
        |batch| batch.rename("user:1", "user:2").increment("user:3", 1),
        |batch| batch.delete_prefix("user:4").when("user:5", Expect::Present),
        // `;` is the byte after `:`, so this range is exactly the prefix.
        |batch| batch.delete_range(KeyRange::new("user:".."user;")),
    ];
    for fill in inside {
        check(&token, &write(fill)).unwrap();
    }

    // Each of these writes uses a key outside of the prefix, or another namespace.
    let outside: [fn(&mut Batch) -> &mut Batch; 10] = [
        |batch| batch.put("user:1", "").put("other", ""),
        |batch| batch.delete("user"),
        |batch| batch.set_expiry("", Expiry::Never),
        |batch| batch.increment("b", 1),
        |batch| batch.rename("user:1", "stolen"),
        |batch| batch.rename("other", "user:1"),
        |batch| batch.delete_prefix("use"),
        |batch| batch.put("user:1", "").when("other", Expect::Absent),
        |batch| batch.in_namespace("orders").put("user:1", ""),
        |batch| batch.drop_namespace("orders"),
    ];
    for (number, fill) in outside.into_iter().enumerate() {
        let refused = check(&token, &write(fill)).expect_err(&format!("number {number}"));
        assert_eq!(refused, "is good for keys that begin with \"user:\" outside of namespaces only");
    }

    let delete_all = Operation { kind: Some(operation::Kind::DeleteRange(DeleteRange { bounds: None })) };
    let unbounded_write = Write { operations: vec![delete_all], ..Write::default() };
    assert!(check(&token, &unbounded_write).is_err(), "no bounds are all keys");
}

#[test]
fn ranges_are_within_a_prefix_or_refused() {
    let token = token(&[Scope::Read], None, "ab");
    // `ac` is the first key after the prefix, so it may be an excluded end but no included end.
    let inside = [
        bounds("ab", "ac"),
        bounds("ab", "abz"),
        bounds("abc", "abd"),
        Bounds { end_inclusive: true, ..bounds("ab", "abz") },
        Bounds { prefix: true, ..bounds("ab", "") },
    ];
    for bounds in inside {
        check(&token, &range(bounds)).unwrap();
    }

    let outside = [
        bounds("", ""),
        bounds("ab", ""),
        bounds("aa", "abz"),
        bounds("ab", "ad"),
        Bounds { end_inclusive: true, ..bounds("ab", "ac") },
        Bounds { prefix: true, ..bounds("a", "") },
    ];
    for bounds in outside {
        assert!(check(&token, &range(bounds.clone())).is_err(), "{bounds:?}");
    }
    assert!(check(&token, &call::Kind::Range(RangeRequest::default())).is_err());

    // A watch reads a prefix, which has to extend the token's prefix.
    let watch = |prefix| check(&token, &Effect::new(Action::Read, "", Target::Prefix(prefix)));
    assert!(watch(b"abc").is_ok() && watch(b"a").is_err());
}

#[test]
fn a_prefix_of_the_highest_bytes_has_no_key_behind_it() {
    // The first key after the prefix `a\xff` is `b`.
    let prefix = [b'a', u8::MAX];
    assert!(is_within(&prefix, Bound::Excluded(b"b"), &prefix));
    assert!(!is_within(&prefix, Bound::Excluded(b"c"), &prefix));

    // No key follows the prefix `\xff`, so only that kind of prefix covers a range without an end.
    let highest = [u8::MAX];
    assert!(is_within(&highest, Bound::Unbounded, &highest));
    assert!(!is_within(&prefix, Bound::Unbounded, &prefix));
    let token = TokenRecord { prefix: highest.to_vec().into(), ..token(&[Scope::Read], None, "") };
    check(&token, &Effect::new(Action::Read, "", (&KeyRange::prefix(highest)).into())).unwrap();
}

/// A token for one namespace reaches neither the main keyspace nor any other namespace.
#[test]
fn a_namespace_is_the_only_one() {
    let token = token(&[Scope::Read, Scope::Write], Some("orders"), "");
    check(&token, &within("orders", Read::Get(get("1")))).unwrap();
    let make_namespace = |name: &str| {
        let make = Change::MakeNamespace(Namespace { name: name.to_owned() });
        call::Kind::from(Write { operations: vec![make.into()], ..Write::default() })
    };
    check(&token, &make_namespace("orders")).unwrap();
    check(&token, &write(|batch| batch.in_namespace("orders").put("1", ""))).unwrap();
    for call in [
        call::Kind::Get(get("1")),
        within("", Read::Get(get("1"))),
        within("bills", Read::Get(get("1"))),
        write(|batch| batch.put("1", "")),
        write(|batch| batch.in_namespace("orders").put("1", "").in_namespace("").put("1", "")),
        make_namespace("bills"),
    ] {
        let refused = check(&token, &call).unwrap_err();
        assert_eq!(refused, "is good for keys of the namespace \"orders\" only", "{call:?}");
    }
}

#[test]
fn tokens_and_history_are_for_administrators() {
    let read_and_write = [Scope::Read, Scope::Write];
    let admin_calls = [
        within(TOKENS, Read::Get(get("1"))),
        write(|batch| batch.in_namespace(TOKENS).put("1", "")),
        write(|batch| batch.drop_namespace(TOKENS)),
        call::Kind::PruneBatches(PruneBatchesRequest::default()),
    ];
    for call in admin_calls {
        for namespace in [None, Some(TOKENS)] {
            assert!(check(&token(&read_and_write, namespace, ""), &call).is_err(), "{call:?}");
        }
        check(&token(&[Scope::Admin], None, ""), &call).unwrap();
    }

    // A hand-made message that selects the namespace and then deletes in it is refused too.
    let select = Operation { kind: Some(operation::Kind::Within(Namespace { name: TOKENS.to_owned() })) };
    let delete = Operation { kind: Some(operation::Kind::Delete(pentad_protocol::wire::Delete::default())) };
    let hand_made = Write { operations: vec![select, delete], ..Write::default() };
    assert!(check(&token(&read_and_write, None, ""), &hand_made).is_err());
}

/// Regression: a call without contents passed as a write of any token, and so made entries in the log.
#[test]
fn an_empty_write_needs_the_scope_write() {
    let empty = call::Kind::Write(WriteRequest::default());
    assert_eq!(check(&token(&[Scope::Read], None, ""), &empty).unwrap_err(), "lacks the scope write");
}

#[test]
fn a_write_may_be_prepared_with_versions_but_not_with_values() {
    let writer = token(&[Scope::Write], Some(""), "user:");
    let describe = |key: &'static str| {
        call::Kind::Describe(pentad_protocol::wire::DescribeRequest { key: key.into(), ..Default::default() })
    };

    // These calls reveal only a version. The scope write suffices for them, but only to prepare a write.
    let guarded = write(|batch| batch.when("user:1", Expect::Unmodified(1)).delete("user:1"));
    for call in [describe("user:1"), guarded] {
        check_preparing_write(&writer, &call).unwrap();
        assert_eq!(check(&writer, &call).unwrap_err(), "lacks the scope read");
    }

    // Keys outside of the prefix stay closed, and so do all values.
    for call in [
        describe("other"),
        call::Kind::Get(get("user:1")),
        write(|batch| batch.when("user:1", Expect::Value("1".into()))),
        write(|batch| batch.delete("user:1").with_previous()),
    ] {
        assert!(check_preparing_write(&writer, &call).is_err(), "{call:?}");
    }
}

#[test]
fn a_token_with_a_prefix_reaches_no_other_key_by_a_hash_a_range_or_a_part() {
    use pentad_protocol::wire;
    use prost::Message as _;

    let write_of = |kind: Change| Write { operations: vec![kind.into()], ..Write::default() };
    // A write with a condition on the number of keys that have a prefix.
    let range_condition = |prefix| {
        let range = wire::RangeUnchanged { bounds: Some(Bounds::prefix(prefix)), keys: 1, since: 1 };
        let expect = Some(wire::condition::Expect::Range(range));
        Write { conditions: vec![wire::Condition { expect, ..Default::default() }], ..Write::default() }
    };
    // A put of a value that earlier calls have staged.
    let put_staged = |key: &'static str| {
        write_of(Change::PutStaged(wire::PutStaged { key: key.into(), ..Default::default() }))
    };
    // Wraps a write as one part of a long write.
    let as_part = |write: &Write| {
        write_of(Change::Stage(wire::Stage {
            step: Some(Step::Part(write.encode_to_vec().into())),
            ..Default::default()
        }))
    };

    // `whole` covers the main keyspace and may make every call. `prefixed` may make only the calls inside its
    // prefix, and a hash never counts as inside. Each write is tried as a part and by itself.
    let both = [Scope::Read, Scope::Write];
    let whole = token(&both, Some(""), "");
    let prefixed = token(&both, None, "app/");
    for (write, is_inside) in [
        (range_condition("app/"), true),
        (put_staged("app/k"), true),
        (range_condition("ap"), false),
        (put_staged("k"), false),
        (write_of(Change::PutHashed(wire::PutHashed::default())), false),
        (write_of(Change::DeleteHashed(7)), false),
        (write_of(Change::DeleteWithHashed(wire::Delete { key: "app/k".into() })), false),
    ] {
        for call in [call::Kind::from(as_part(&write)), write.into()] {
            assert_eq!(check(&prefixed, &call).is_ok(), is_inside, "{call:?}");
            assert_eq!(check(&whole, &call), Ok(()), "{call:?}");
        }
    }

    // A condition on a range also needs the scope read.
    assert!(check(&token(&[Scope::Write], None, "app/"), &range_condition("app/")).is_err());
}

/// A turn makes other writers of some keys wait, so it needs the same rights as a write of those keys.
#[test]
fn a_turn_needs_the_right_to_write_all_its_keys() {
    // The token covers `user:` in `shop`. The turn names `user:1` and `prefix` in `namespace`, once in the
    // request's own fields and once in `others`. Both forms must get the same verdict.
    let is_allowed = |scope, namespace: &str, prefix| {
        let ranges = vec![Bounds::prefix("user:1"), Bounds::prefix(prefix)];
        let namespace = namespace.to_owned();
        let others = vec![TurnKeys { namespace: namespace.clone(), ranges: ranges.clone() }];
        let turns = [
            TurnRequest { namespace, ranges, ..TurnRequest::default() },
            TurnRequest { others, ..TurnRequest::default() },
        ];
        let [in_own_fields, in_others] =
            turns.map(|turn| check(&token(&[scope], Some("shop"), "user:"), &call::Kind::Turn(turn)).is_ok());
        assert_eq!(in_own_fields, in_others);
        in_own_fields
    };
    assert!(is_allowed(Scope::Write, "shop", "user:"));
    assert!(!is_allowed(Scope::Read, "shop", "user:"));
    assert!(!is_allowed(Scope::Write, "shop", "user") && !is_allowed(Scope::Write, "", "user:"));
}

/// The catalog has a record for each typed table. The keys of a table begin with its name and a NUL.
#[test]
fn a_token_reaches_the_key_types_of_the_tables_that_it_covers() {
    let writer = token(&[Scope::Write], Some("shop"), "order");
    let token = token(&[Scope::Read, Scope::Write], Some("shop"), "order");
    for (namespace, table, expected) in
        [("shop", "orders\0", true), ("shop", "users\0", false), ("", "orders\0", false)]
    {
        let key = catalog_key(namespace, table.as_bytes());
        let put = write(|batch| batch.in_namespace(CATALOG).put(&key, "u8"));
        let read = within(CATALOG, Read::Get(GetRequest { key: key.into(), ..GetRequest::default() }));
        assert_eq!(check(&writer, &read).is_ok(), expected, "{namespace} {table}");
        assert_eq!(
            [put, read].map(|call| check(&token, &call).is_ok()),
            [expected; 2],
            "{namespace} {table}"
        );
    }

    // These calls would also reach the records of other tables.
    for call in [
        within(CATALOG, Read::Range(RangeRequest::default())),
        write(|batch| batch.in_namespace(CATALOG).delete_prefix("shop")),
        write(|batch| batch.drop_namespace(CATALOG)),
    ] {
        assert!(check(&token, &call).is_err(), "{call:?}");
    }
}

/// Regression: a limited token stored any data in the namespaces that are never evicted.
#[test]
fn a_limited_token_stores_only_records_in_the_internal_namespaces() {
    let both = [Scope::Read, Scope::Write];
    let limited = token(&both, None, "l");
    // The key of a record in the catalog: the namespace (empty here), 0xff, the table's name, and a NUL. Its
    // value is the name of a key type, of 1 to 120 printable bytes.
    let record: &[u8] = b"\xfflist\0";
    let too_long = "u".repeat(121);
    // Only the first put is a well-formed record. An unrestricted token may make all of them.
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
        let mut batch = Batch::new();
        batch.in_namespace(namespace).put(key, value);
        for call in [&message as &dyn Effects, &batch] {
            assert_eq!(check(&limited, call).is_ok(), expected, "{key:?} {value:?}");
            assert!(check(&token(&both, Some(LEASES), ""), call).is_err());
            check(&token(&both, None, ""), call).unwrap();
        }
    }

    // The check cannot see the value that a staged put, an increment or a rename stores, so it refuses them.
    // A token with a prefix may not even delete or read a lease.
    let staged = pentad_protocol::wire::PutStaged { key: record.into(), ..Default::default() };
    let selection = Change::Within(Namespace { name: CATALOG.to_owned() });
    for call in [
        Write { operations: vec![selection.into(), Change::PutStaged(staged).into()], ..Write::default() }
            .into(),
        write(|batch| batch.in_namespace(CATALOG).increment(record, 1)),
        write(|batch| batch.in_namespace(CATALOG).rename(record, b"\xfflist")),
        write(|batch| batch.in_namespace(LEASES).delete("l12345678")),
        within(LEASES, Read::Get(get("l12345678"))),
    ] {
        assert!(check(&limited, &call).is_err(), "{call:?}");
    }

    // It may learn which of its own keys have a lease, and no more.
    let shop = token(&both, None, "shop/");
    check(&shop, &within(LEASES, Read::Get(get("kshop/lock")))).unwrap();
    for call in [
        within(LEASES, Read::Get(get("kother"))),
        write(|batch| batch.in_namespace(LEASES).delete("kshop/lock")),
    ] {
        assert!(check(&shop, &call).is_err(), "{call:?}");
    }
    assert!(check(&token(&both, Some("n"), "shop/"), &within(LEASES, Read::Get(get("kshop/lock")))).is_err());

    // A delete stores nothing.
    check(&limited, &write(|batch| batch.in_namespace(CATALOG).delete(record))).unwrap();
}
