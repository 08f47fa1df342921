//! Readers, writers and watches of a table that is being migrated.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use futures_util::StreamExt as _;
use pentad_any::keyspace::wait;
use pentad_any::{ErrorKind, Result, Store, TableDefinition};
use pentad_testkit::{PATIENCE, until};

use super::{
    NEW, OLD, ROWS, assert_migrating, assert_refused, commit_by_commit, fill, losing_answers, new_key,
    old_rows, other_handle, reverse, to_cents,
};

pub(super) fn other_handles_lose_no_write_and_see_no_half(store: &Store) {
    fill(store, 3);
    let other = other_handle(store);
    other.table(OLD).put(3, 3).unwrap();
    let mut transaction = other.transaction().unwrap();
    transaction.table(OLD).put(9, 9).unwrap();
    let old_snapshot = other.snapshot().unwrap();
    let asynchronous = other.to_async();
    let mut unpolled = asynchronous.table(OLD).iter();

    let (interrupted, _) = losing_answers(store);
    reverse(&interrupted).unwrap_err();
    // The handle may still trust its check.
    let is_put = other.table(OLD).put(4, 4).is_ok();
    let is_deleted = other.table(OLD).delete(0).is_ok();
    reverse(&interrupted).unwrap_err();

    // The check of an old view must not let the present pass.
    assert_eq!(old_snapshot.table(OLD).count(..).unwrap(), 4);
    assert_eq!(transaction.table(OLD).get(1).unwrap(), Some(1));
    assert_migrating(other.table(OLD).get(1));
    assert_migrating(other.table(OLD).put(5, 5));
    assert_migrating(other.table(OLD).increment(1, 1));
    assert_migrating(transaction.commit());
    assert_migrating(wait(unpolled.next()).unwrap());

    reverse(store).unwrap();
    let keys = (u32::from(is_deleted)..4 + u32::from(is_put)).rev();
    let wanted = Vec::from_iter(keys.map(|key| (new_key(key), u64::from(key) + 1)));
    assert_eq!(Vec::from_iter(other.table(NEW).iter().map(Result::unwrap)), wanted);
    assert_refused(other.table(OLD).put(5, 5), ErrorKind::WrongType, "(i32)");
}

/// Plain writes stand for a program that never notices the migration.
pub(super) fn unchecked_puts_are_kept(store: &Store) {
    fill(store, ROWS);
    let put = |key, value: u64| store.put(OLD.key(&key), value.to_string()).unwrap();
    let mut wanted = BTreeMap::from_iter((0..ROWS).map(|key| (key, u64::from(key) * 100)));
    let mut commits = 0;
    commit_by_commit(store, to_cents, || {
        commits += 1;
        // All rows are staged after the fourth commit.
        if commits == 4 {
            put(1, 7);
            put(ROWS + 1, 8);
            store.delete(OLD.key(&2)).unwrap();
            wanted.extend([(1, 700), (ROWS + 1, 800)]);
            wanted.remove(&2);
        }
    });
    assert!(old_rows(store).into_iter().eq(wanted));

    const COSTS: TableDefinition<u32, u64> = TableDefinition::new("costs");
    let (interrupted, _) = losing_answers(store);
    interrupted.rename_table("prices", "costs").unwrap_err();
    store.put(COSTS.key(&3), "9").unwrap();
    store.rename_table("prices", "costs").unwrap();
    assert_eq!(store.table(COSTS).get_many(&[3, 4]).unwrap(), [Some(9), Some(400)]);
}

pub(super) fn a_watch_ends_by_name_and_a_new_one_goes_on(store: &Store) {
    const NAMED: TableDefinition<&str, u64> = TableDefinition::new("prices");
    fill(store, 3);
    let mut old_watch = store.table(OLD).watch(None).unwrap();
    let mut old_stream = wait(store.to_async().table(OLD).watch(None)).unwrap();
    // Each new key also decodes as an old one.
    store.migrate_table("names", OLD, NAMED, |key, value, new| new.row(&format!("no {key}"), value)).unwrap();

    assert_refused(old_watch.next().unwrap(), ErrorKind::WrongType, "(str)");
    assert!(old_watch.next().is_none());
    assert_refused(old_watch.next_timeout(PATIENCE), ErrorKind::WrongType, "(str)");
    assert_refused(wait(old_stream.next()).unwrap(), ErrorKind::WrongType, "(str)");
    assert!(wait(old_stream.next()).is_none());

    let mut new_watch = store.table(NAMED).watch(old_watch.resume_at()).unwrap();
    let changes = new_watch.next_timeout(PATIENCE).unwrap().unwrap().changes;
    let puts = Vec::from_iter(changes.iter().filter_map(|change| Some((&change.key[..], change.value?))));
    assert_eq!(puts, [("no 0", 0), ("no 1", 1), ("no 2", 2)]);
}

/// The deletes of the old keys turned their whole commit into an error, so the watch lost the new rows.
pub(super) fn a_watch_passes_a_change_of_type_in_one_commit(store: &Store) {
    const WIDE: TableDefinition<u64, u64> = TableDefinition::new("prices");
    fill(store, 3);
    let first = store.table(OLD).delete(0).unwrap().sequence;
    let mut transaction = store.transaction().unwrap();
    transaction.table(OLD).delete_range(..);
    transaction.table(WIDE).put(7, 70).unwrap();
    transaction.commit().unwrap();

    let changes = store.table(WIDE).watch(first).unwrap().next().unwrap().unwrap().changes;
    assert_eq!(Vec::from_iter(changes.iter().map(|change| (change.key, change.value))), [(7, Some(70))]);
}

/// The delete had passed its check, and arrived after the migration. It reported success, and its row stayed.
pub(super) fn an_overtaken_delete_reports_no_success(store: &Store) {
    fill(store, 10);
    let (slow, counters) = losing_answers(store);
    counters.loses_answers.store(false, Relaxed);
    let gate = wait(counters.gate.lock());
    thread::scope(|scope| {
        let alone = scope.spawn(|| slow.table(OLD).delete(1).map(drop));
        let in_transaction = scope.spawn(|| {
            let mut transaction = slow.transaction()?;
            transaction.table(OLD).delete(2);
            transaction.commit().map(drop)
        });
        let increment = scope.spawn(|| slow.table(OLD).increment(3, 1).map(drop));
        until("the writes are on their way", || counters.commits.load(Relaxed) == 3);
        reverse(store).unwrap();
        drop(gate);
        for delete in [alone, in_transaction, increment] {
            let error = delete.join().unwrap().unwrap_err();
            assert!(error.is_outcome_unknown() && error.to_string().contains("migration"), "{error}");
        }
    });
    // None of them has reached its converted row.
    assert_eq!([1, 2, 3].map(|key| store.table(NEW).get(new_key(key)).unwrap()), [2, 3, 4].map(Some));
}

/// The key type stays, so they used to go on, and reported cents as euros.
pub(super) fn a_watch_and_a_feed_end_at_a_migration_of_values(store: &Store) {
    fill(store, 3);
    let mut watch = store.table(OLD).watch(None).unwrap();
    let has_feeds = store.history_id().is_ok();
    if has_feeds {
        store.acknowledge(&store.table(OLD).feed("sum").unwrap().next_batch().unwrap()).unwrap();
    }
    to_cents(store).unwrap();
    assert_refused(watch.next().unwrap(), ErrorKind::WrongType, "was migrated");
    if has_feeds {
        assert_refused(
            store.table(OLD).feed("sum").unwrap().next_batch(),
            ErrorKind::WrongType,
            "was migrated",
        );
        store.drop_feed("sum").unwrap();
        assert_eq!(store.table(OLD).feed("sum").unwrap().next_batch().unwrap().changes[2].value, Some(200));
    }
}

/// It reported the euros from before the migration and the cents after it in one batch.
pub(super) fn a_feed_ends_at_the_migration_of_an_emptied_table(store: &Store) {
    if store.history_id().is_err() {
        return;
    }
    let next_batch = || store.table(OLD).feed("sum")?.next_batch();
    store.acknowledge(&next_batch().unwrap()).unwrap();
    store.table(OLD).put(1, 3).unwrap();
    store.table(OLD).delete(1).unwrap();
    to_cents(store).unwrap();
    store.table(OLD).put(2, 500).unwrap();
    assert_refused(next_batch(), ErrorKind::WrongType, "was migrated");
}
