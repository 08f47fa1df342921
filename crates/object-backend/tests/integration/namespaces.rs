//! Tests namespaces: their separation, batches across them, drops, and the format of a store that has them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Batch, Bytes, Consistency, ErrorKind, Expect, KeyRange, Keyspace, Lookup, Row, Scan, Values,
    WatchRequest, wait, wait_for,
};

use crate::service::{Service, noise};
use crate::stores::{Stores, commit, get};

fn namespace(keyspace: &dyn Keyspace, name: &str) -> Arc<dyn Keyspace> {
    wait(keyspace.open_namespace(name)).unwrap()
}

fn entries(keyspace: &dyn Keyspace) -> u64 {
    wait(keyspace.status(Consistency::Linearizable)).unwrap().entries
}

fn rows(keyspace: &dyn Keyspace, reverse: bool) -> Vec<(Bytes, Bytes)> {
    let rows = wait(keyspace.view(At::NOW)).unwrap().scan(Scan { reverse, ..Scan::new(KeyRange::ALL) });
    wait(rows.map_ok(Row::into_pair).try_collect()).unwrap()
}

fn refusal(keyspace: &dyn Keyspace, fill: impl FnOnce(&mut Batch) -> &mut Batch) -> ErrorKind {
    let mut batch = Batch::new();
    fill(&mut batch);
    wait(keyspace.commit(batch)).unwrap_err().kind()
}

#[test]
fn one_batch_writes_to_namespaces_that_stay_apart_after_a_restart() {
    let stores = Stores::in_memory();
    let place = stores.new_place();
    let own = stores.open(&place).keyspace();
    let (a, _) = (namespace(&*own, "a"), namespace(&*own, "b"));
    let longest = Bytes::from(vec![0xff; 65_535]);
    let outcome = commit(&*a, |batch| {
        batch.put("k", "a").put(&longest, "last").put_hashed(7, b"bare".to_vec());
        batch.in_namespace("").put("k", "own");
        batch.in_namespace("b").when("k", Expect::Absent).put_expiring("k", "b", Duration::from_secs(5))
    });
    assert_eq!(outcome.sequence, Some(1), "a new namespace takes no sequence");
    own.close().unwrap();

    let writer = stores.open(&place).keyspace();
    for own in [&writer, &stores.open_reader(&place).keyspace()] {
        assert_eq!(wait(own.namespaces(Consistency::Linearizable)).unwrap().names, ["a", "b"]);
        let (a, b) = (namespace(&**own, "a"), namespace(&**own, "b"));
        let pairs = vec![("k".into(), "a".into()), (longest.clone(), "last".into())];
        assert_eq!(rows(&*a, false), pairs);
        assert_eq!(rows(&*b, true), [("k".into(), "b".into())]);
        assert_eq!(rows(&**own, true), [("k".into(), "own".into())]);
        assert_eq!(wait(a.pairs(1)).unwrap(), Some(pairs));
        assert_eq!(wait(own.pairs(1)).unwrap(), Some(vec![("k".into(), "own".into())]));
        assert_eq!([own, &a, &b].map(|keyspace| entries(&**keyspace)), [1, 3, 1]);
        let hashed =
            [&a, &b].map(|keyspace| wait(keyspace.get(Lookup::Hash(7), Consistency::Eventual)).unwrap());
        assert_eq!(hashed, [Some("bare".into()), None]);
        let view = wait(wait(b.view(At::NOW)).unwrap().namespace("a")).unwrap().unwrap();
        let aged: Vec<_> =
            wait(view.newest_first(Values::None, 9).map_ok(|aged| aged.key).try_collect()).unwrap();
        assert_eq!(aged, [None, Some(longest.clone()), Some("k".into())]);
    }

    stores.pass(Duration::from_secs(5));
    let (a, b) = (namespace(&*writer, "a"), namespace(&*writer, "b"));
    assert_eq!([&writer, &a, &b].map(|keyspace| entries(&**keyspace)), [1, 3, 0]);
    // This commit also removes the expired entry.
    assert_eq!(commit(&*a, |batch| batch.delete_range(KeyRange::ALL).delete_hashed(7)).deleted, 3);
    assert_eq!([&writer, &a, &b].map(|keyspace| entries(&**keyspace)), [1, 0, 0]);
}

/// An old handle reported the new keys as absent, and its watch stayed silent.
#[test]
fn f31_a_dropped_namespace_fails_its_handles_and_stays_whole_for_older_views() {
    let own = Stores::in_memory().new_store().keyspace();
    let old = namespace(&*own, "n");
    let mut watch = wait(old.watch(WatchRequest::default())).unwrap();
    commit(&*old, |batch| batch.put("k", "old"));
    let before = wait(old.view(At::NOW)).unwrap();
    assert_eq!(refusal(&*old, |batch| batch.drop_namespace("n").put("l", "lost")), ErrorKind::KeyNotFound);
    assert_eq!(get(&*old, "k"), Some("old".into()));

    let dropped = commit(&*own, |batch| batch.drop_namespace("n").drop_namespace("n").drop_namespace(""));
    assert_eq!((dropped.deleted, dropped.sequence), (1, Some(2)));
    assert!(wait(own.find_namespace("n", Consistency::Linearizable)).unwrap().is_none());
    assert_eq!(refusal(&*own, |batch| batch.put("k", "v").in_namespace("n")), ErrorKind::KeyNotFound);
    let new = namespace(&*own, "n");
    assert_eq!(rows(&*new, false), []);
    commit(&*new, |batch| batch.put("k", "new"));
    let mut event = || wait_for(watch.try_next(), Duration::from_secs(60)).unwrap();
    assert!(event().unwrap().is_some());
    let errors = [
        wait(old.get(Lookup::Key(b"k"), Consistency::Eventual)).unwrap_err(),
        wait(old.view(At::NOW)).unwrap_err(),
        wait(old.pairs(3)).unwrap_err(),
        event().unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.kind()), [ErrorKind::KeyNotFound; 4]);
    assert_eq!(refusal(&*old, |batch| batch.put("k", "late")), ErrorKind::KeyNotFound);
    assert_eq!(wait(before.get(Lookup::Key(b"k"))).unwrap(), Some("old".into()));
    assert_eq!(get(&*own, "k"), None);
}

/// After a failed removal, the next drop removed only its own rows.
#[test]
fn the_next_drop_resumes_a_failed_removal_of_rows() {
    compact_after_a_failed_removal(|own| drop(commit(own, |batch| batch.drop_namespace("empty"))));
}

/// After a failed removal, a compaction reported success and left the rows.
#[test]
fn a_compaction_resumes_a_failed_removal_of_rows() {
    compact_after_a_failed_removal(|_| {});
}

fn compact_after_a_failed_removal(before_compaction: fn(&dyn Keyspace)) {
    const LENGTH: usize = 1000;
    let service = Service::new();
    let writer = service.writer().unwrap();
    namespace(&*writer.keyspace(), "empty");
    let mut batch = Batch::new();
    for key in 0..1000 {
        batch.put(key.to_string(), noise(key, LENGTH));
    }
    wait(namespace(&*writer.keyspace(), "full").commit(batch)).unwrap();
    writer.close().unwrap();

    let writer = service.writer().unwrap();
    let own = writer.keyspace();
    writer.store().prune(u64::MAX).unwrap();
    let failing = Arc::clone(&service);
    service.before("put s/wal", move || failing.refuse("get s/compacted"));
    commit(&*own, |batch| batch.drop_namespace("full"));
    // The writer attempts the removal before its next job.
    wait(writer.keyspace().sync()).unwrap();
    service.recover();

    before_compaction(&*own);
    let bytes = writer.store().compact().unwrap().bytes_after;
    assert!(bytes < 300 * LENGTH as u64, "{bytes}");
}
