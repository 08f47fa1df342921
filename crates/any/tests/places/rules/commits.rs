//! Batches: their conditions, their operations and their outcomes.

use pentad_any::keyspace::wait;
use pentad_any::{Batch, Bytes, ErrorKind, Expect, Expiry, KeyRange};
use pentad_traits::{BatchOp, ErrorCode};

use super::{commit, kind, listed};
use crate::state::{Case, DEADLINE, PREFIX};

pub(super) fn the_end_of_the_log_only_grows(case: &Case) {
    let store = case.fresh("tails");
    let tail = |fill: &dyn Fn(&mut Batch) -> &mut Batch| {
        let mut batch = Batch::new();
        fill(&mut batch).tail = true;
        store.commit(batch).unwrap().tail
    };
    let (put, deleted) =
        (tail(&|batch| batch.put(case.prefix, "")), tail(&|batch| batch.delete(case.prefix)));
    // A limited token gets other offsets, which do not show how much others write.
    assert!((case.tail < put || !case.prefix.is_empty()) && put < deleted, "{} {put} {deleted}", case.tail);
}

pub(super) fn conditions_guard_the_whole_batch(case: &Case) {
    let store = case.fresh("conditions");
    let version = store.put("t/key", "1").unwrap().sequence.unwrap();
    let holds = |key, expect: &Expect| {
        let outcome = commit(&store, |batch| batch.put("t/mark", "").when(key, expect.clone())).unwrap();
        assert_eq!(
            [outcome.sequence.is_some(), store.take("t/mark").unwrap().is_some()],
            [outcome.applied; 2]
        );
        outcome.applied
    };
    let (same, other) = (Expect::Value("1".into()), Expect::Value("2".into()));
    let all = [
        Expect::Absent,
        Expect::Present,
        same,
        other,
        Expect::Unmodified(version),
        Expect::Unmodified(version - 1),
    ];
    assert_eq!(all.each_ref().map(|expect| holds("t/key", expect)), [false, true, true, false, true, false]);
    assert_eq!(
        all.each_ref().map(|expect| holds("t/none", expect)),
        [true, false, false, false, false, false]
    );
    let ensured = commit(&store, |batch| batch.ensure("t/key", Expect::Absent).delete("t/key"));
    assert_eq!(
        (kind(ensured), listed(store.range(case.all()))),
        (Some(ErrorKind::ConditionFailed), "key=1".to_owned())
    );
}

pub(super) fn a_condition_on_a_range_sees_every_change(case: &Case) {
    type Change = fn(&mut Batch) -> &mut Batch;
    let store = case.fresh("ranges");
    let changes: [(Change, bool); 6] = [
        (|batch| batch.put("t/r0", "outside"), true),
        (|batch| batch.put("t/r/3", "expired").set_expiry("t/r/3", Expiry::At(1)), true),
        (|batch| batch.put("t/r/3", "added"), false),
        (|batch| batch.put("t/r/1", "1"), false),
        (|batch| batch.delete("t/r/2"), false),
        (|batch| batch.rename("t/r/2", "t/r/3"), false),
    ];
    for (number, (change, holds)) in changes.into_iter().enumerate() {
        let reset = commit(&store, |batch| batch.delete_prefix("t/r").put("t/r/1", "1").put("t/r/2", "2"));
        let since = reset.unwrap().sequence.unwrap();
        commit(&store, change).unwrap();
        let outcome =
            commit(&store, |batch| batch.when_range(KeyRange::prefix("t/r/"), 2, since).put("t/done", ""));
        assert_eq!(outcome.unwrap().applied, holds, "change {number}");
    }
}

pub(super) fn operations_report_what_they_did(case: &Case) {
    let store = case.fresh("operations");
    assert_eq!((store.replace("t/a", "1").unwrap(), store.increment("t/a", 4).unwrap()), (None, 5));
    assert!(
        store.set_expiry("t/a", Expiry::At(DEADLINE)).unwrap()
            && !store.set_expiry("t/b", Expiry::Never).unwrap()
    );
    commit(&store, |batch| batch.rename("t/a", "t/b")).unwrap();
    assert_eq!(store.entry_info("t/b").unwrap().unwrap().deadline, Some(DEADLINE));
    let outcome = commit(&store, |batch| {
        batch.put("t/b", "6").put("t/c", "").delete("t/b").delete("t/x").with_previous()
    });
    let previous = [Some("5"), None, Some("6"), None].map(|value| value.map(Bytes::from));
    assert_eq!(outcome.map(|outcome| (outcome.previous, outcome.deleted)).unwrap(), (previous.into(), 1));
    assert_eq!(store.delete("t/x").unwrap().sequence, None);
    assert_eq!((store.delete_prefix(case.prefix).unwrap(), store.is_empty().unwrap()), (1, true));
}

pub(super) fn a_refused_batch_writes_nothing(case: &Case) {
    let store = case.fresh("refusals");
    let sequence = store.put("t/text", "no number").unwrap().sequence.unwrap();
    let refused = |fill: &dyn Fn(&mut Batch) -> &mut Batch| {
        kind(commit(&store, |batch| fill(batch.put("t/first", ""))))
    };
    assert_eq!(refused(&|batch| batch.increment("t/text", 1)), Some(ErrorKind::WrongType));
    assert_eq!(refused(&|batch| batch.rename("t/none", "t/other")), Some(ErrorKind::KeyNotFound));
    assert_eq!(refused(&|batch| batch.rename("t/text", "t/text")), Some(ErrorKind::InvalidInput));
    assert_eq!(refused(&|batch| batch.put(PREFIX.repeat(32_768), "")), Some(ErrorKind::InvalidInput));
    assert_eq!(refused(&|batch| batch.in_namespace("none").put("t/a", "")), Some(ErrorKind::KeyNotFound));
    assert_eq!(
        (listed(store.range(case.all())), store.sequence().unwrap()),
        ("text=no number".to_owned(), sequence)
    );
}

pub(super) fn a_batch_of_client_api_is_one_commit(case: &Case) {
    let (store, sequence) = (case.fresh("client api"), case.database.sequence().unwrap());
    let insert = |key: Bytes| BatchOp::Insert { key, value: "v".into() };
    let apply = |ops| wait(pentad_any::ClientApi::batch(&store, ops)).map_err(|error| error.code());
    assert_eq!(
        apply(vec![insert("t/a".into()), insert("t/b".into()), BatchOp::Delete { key: "t/a".into() }]),
        Ok(())
    );
    assert_eq!(
        apply(vec![insert("t/c".into()), insert(PREFIX.repeat(32_768).into())]),
        Err(ErrorCode::InvalidRequest)
    );
    assert_eq!(
        (listed(store.range(case.all())), store.sequence().unwrap()),
        ("b=v".to_owned(), sequence + 1)
    );
}

pub(super) fn one_batch_spans_namespaces(case: &Case) {
    let (root, sequence) = (&case.owner, case.database.sequence().unwrap());
    let (left, right) = (case.fresh("left"), case.fresh("right"));
    let mut batch = Batch::new();
    batch.put("t/k", "l").in_namespace("right").when("t/k", Expect::Absent).put("t/k", "t/r");
    batch.in_namespace("").when("t/a", Expect::Present);
    let apply = || left.commit(batch.clone()).unwrap().sequence;
    assert_eq!([apply(), apply()], [Some(sequence + 1), None]);
    assert_eq!([listed(left.range(case.all())), listed(right.range(case.all()))], ["k=l", "k=r"]);
    assert_eq!([root.drop_namespace("left").unwrap(), root.drop_namespace("left").unwrap()], [true, false]);
    assert_eq!(kind(left.put("t/k", "")), Some(ErrorKind::KeyNotFound));
    let names = root.namespaces().unwrap();
    assert!(names.is_sorted() && names.contains(&"right".to_owned()) && !names.contains(&"left".to_owned()));
    assert!(
        root.open_existing_namespace("left").unwrap().is_none() && case.fresh("left").is_empty().unwrap()
    );
    for name in [String::new(), "n".repeat(256)] {
        assert_eq!(kind(root.open_namespace(&name)), Some(ErrorKind::InvalidInput));
    }
}

/// A batch does not scan a range twice, so it must remember the keys that it has put there since.
pub(super) fn overlapping_ranges_of_a_batch_delete_each_key_once(case: &Case) {
    let store = case.fresh("overlapping");
    let mut batch = Batch::new();
    for key in ["t/a", "t/b", "t/c", "t/d", "t/e", "t/f"] {
        batch.put(key, "old");
    }
    store.commit(batch).unwrap();
    let mut batch = Batch::new();
    batch.delete_prefix("t/b").delete_range(KeyRange::new("t/d"..="t/e"));
    batch.put("t/b", "new").put("t/e", "new").rename("t/f", "t/dd");
    batch.delete_range(KeyRange::new("t/a".."t/e")).put("t/c", "new");
    assert_eq!(store.commit(batch).unwrap().deleted, 7);
    assert_eq!(store.get_many(&["t/c", "t/e"]).unwrap(), [Some("new".into()), Some("new".into())]);
    assert_eq!(store.range(case.all()).count(), 2);
}

/// Two tenants opened `orders` within their own namespaces, and got the same keys.
pub(super) fn f47_namespaces_do_not_nest(case: &Case) {
    let tenant = case.fresh("ada");
    let refusal = tenant.open_namespace("orders").unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
    assert!(refusal.to_string().contains(r#"a name such as "ada/orders""#), "{refusal}");
    assert_eq!(kind(tenant.open_existing_namespace("other")), Some(ErrorKind::InvalidInput));
    assert_eq!(kind(tenant.drop_namespace("other")), Some(ErrorKind::InvalidInput));
    assert!(case.owner.open_existing_namespace("orders").unwrap().is_none());
}

/// A server ignored the id, and applied the repeat too.
pub(super) fn f47_a_request_applies_once_or_is_refused(case: &Case) {
    let store = case.fresh("requests");
    let mut batch = Batch::new();
    batch.increment("t/n", 1).request = Some(Bytes::from("f47 request"));
    let results = [batch.clone(), batch].map(|batch| kind(store.commit(batch)));
    let counter = store.get("t/n").unwrap();
    let is_refused = results == [Some(ErrorKind::Unsupported); 2] && counter.is_none();
    assert!(is_refused || (results == [None; 2] && counter == Some("1".into())), "{results:?}, {counter:?}");
}
