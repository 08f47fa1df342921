//! `migrate_table` and `rename_table` in every place: interruptions, rivals, errors, and other users of the table.
//!
//! Each migration waits two seconds, so the cases run side by side, in namespaces of their own. `rules/tables.rs` has
//! the plain case, for every state and for a limited token.

mod neighbours;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use pentad_any::{Batch, BatchTables as _, Error, ErrorKind, Result, Store, TableDefinition};
use pentad_client::security::Scope;

use crate::applications::probe::{Counters, Probe};
use crate::combinations::command;
use crate::setup::Setup;
use crate::site::{Place, Site};
use crate::state::DEADLINE;

const OLD: TableDefinition<u32, u64> = TableDefinition::new("prices");
/// Its keys have the length of the old ones, so that the rows of one type decode as the other.
const NEW: TableDefinition<i32, u64> = TableDefinition::new("prices");
/// More than the rows of one commit.
const ROWS: u32 = 2_100;

type Case = fn(&Store);

const CASES: &[Case] = &[
    it_resumes_after_every_commit,
    a_commit_has_few_bytes,
    rivals_convert_each_value_once,
    an_error_leaves_the_old_table,
    a_rename_needs_a_free_name,
    a_rename_keeps_the_migrations_of_its_table,
    neighbours::a_feed_ends_at_the_migration_of_an_emptied_table,
    neighbours::other_handles_lose_no_write_and_see_no_half,
    neighbours::unchecked_puts_are_kept,
    neighbours::an_overtaken_delete_reports_no_success,
    neighbours::a_watch_ends_by_name_and_a_new_one_goes_on,
    neighbours::a_watch_and_a_feed_end_at_a_migration_of_values,
    neighbours::a_watch_passes_a_change_of_type_in_one_commit,
];

pub(crate) fn check(place: Place) {
    let site = Site::without_elections(place);
    thread::scope(|scope| {
        for (number, case) in CASES.iter().enumerate() {
            let store = site.database().open_namespace(&format!("case {number}")).unwrap();
            scope.spawn(move || case(&store));
        }
    });
}

#[test]
fn tables_migrate_in_a_directory() {
    check(Place::Directory);
}

#[test]
fn tables_migrate_in_a_served_directory() {
    check(Place::ServedDirectory);
}

#[test]
fn tables_migrate_in_a_cluster() {
    check(Place::ClientOfThree);
}

#[test]
fn a_restore_takes_a_migration_back() {
    let directory = tempfile::tempdir().unwrap();
    let backups = directory.path().join("backups");
    let store = Store::open(directory.path().join("store")).unwrap();
    fill(&store, 10);
    let before = old_rows(&store);
    store.backup(&backups).unwrap();
    reverse(&store).unwrap();

    let restored = Store::restore(&backups, directory.path().join("restored")).unwrap();
    assert_eq!(old_rows(&restored), before);
    reverse(&restored).unwrap();
    assert_eq!(restored.table(NEW).get(new_key(3)).unwrap(), Some(4));
}

/// Without that, the first compaction after a restart would drop the old rows.
#[test]
fn the_state_before_a_migration_is_kept_like_that_before_a_range_delete() {
    let mut site = Site::without_elections(Place::ServedDirectory);
    let store = site.database().into_store();
    fill(&store, 10);
    let first_commit = pentad_engine::Sequence(store.sequence().unwrap() + 1);
    reverse(&store).unwrap();
    site.restart();
    assert!(site.engine().unwrap().keeps_undo_of(first_commit));
}

/// These tokens could not read the mark. One read old and new rows together, and the deletes of the other came back.
#[test]
fn f24_tokens_for_a_part_of_a_table_or_only_for_writes_notice_a_migration() {
    if !command::path().exists() {
        let name = "f24_tokens_for_a_part_of_a_table_or_only_for_writes_notice_a_migration";
        return pentad_testkit::skip(name, "needs the command; run `cargo xtask test --all`");
    }
    const ORDERS: TableDefinition<(&str, u32), u64> = TableDefinition::new("orders");
    let directory = tempfile::tempdir().unwrap();
    let setup = Setup { certs: Some(command::make_certs(directory.path())), ..Setup::default() };
    let site = Site::with_setup(Place::ServedDirectory, setup);
    let store = site.database().into_store();
    store.table(ORDERS).put(("ada", 1), 3).unwrap();
    let ada = command::open_limited(&site, "orders\0ada").into_store();
    let writer = command::open_with_scopes(&site, "orders", vec![Scope::Write]).into_store();
    let to_cents = |store: &Store| {
        store.migrate_table("cents", ORDERS, ORDERS, |(name, id), euros, new| {
            new.row((&name, id), euros * 100)
        })
    };
    assert!(to_cents(&losing_answers(&store).0).unwrap_err().is_outcome_unknown());
    assert_migrating(ada.table(ORDERS).get(("ada", 1)));
    assert_migrating(writer.table(ORDERS).delete(("ada", 1)));
    assert_migrating(writer.table(ORDERS).put(("ada", 1), 4));

    to_cents(&store).unwrap();
    assert_eq!(ada.table(ORDERS).get(("ada", 1)).unwrap(), Some(300));
    ada.table(ORDERS).put(("ada", 2), 5).unwrap();
    writer.table(ORDERS).put(("bob", 1), 500).unwrap();
    assert_eq!(writer.table(ORDERS).get(("bob", 1)).unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_eq!(ada.drop_table("orders").unwrap_err().kind(), ErrorKind::PermissionDenied);
}

/// A handle with a cache of its own, as in another process.
fn other_handle(store: &Store) -> Store {
    Store::new(Arc::clone(store.keyspace()))
}

/// A handle whose commits apply, and then fail with an unknown outcome.
pub(crate) fn losing_answers(store: &Store) -> (Store, Arc<Counters>) {
    let counters = Arc::new(Counters::default());
    counters.loses_answers.store(true, Relaxed);
    (Store::new(Arc::new(Probe(Arc::clone(store.keyspace()), Arc::clone(&counters)))), counters)
}

/// Runs `migration` until it is done, one commit in each call, and `between` after each commit.
fn commit_by_commit(
    store: &Store,
    migration: impl Fn(&Store) -> Result<()>,
    mut between: impl FnMut(),
) -> Arc<Counters> {
    let (interrupted, counters) = losing_answers(store);
    while let Err(error) = migration(&interrupted) {
        assert!(error.is_outcome_unknown(), "{error}");
        between();
    }
    counters
}

/// Each value is its key, and every third row has a deadline.
fn fill(store: &Store, rows: u32) {
    let mut batch = Batch::new();
    for key in 0..rows {
        let deadline = key.is_multiple_of(3).then_some(DEADLINE);
        batch.table(OLD).put_expiring(key, u64::from(key), deadline).unwrap();
    }
    store.commit(batch).unwrap();
}

/// It reverses the order of the rows, and maps the old keys into their own stored bytes.
fn new_key(key: u32) -> i32 {
    i32::MIN + (ROWS - 1 - key).cast_signed()
}

fn reverse(store: &Store) -> Result<()> {
    store.migrate_table("reverse", OLD, NEW, |key, value, new| new.row(new_key(key), value + 1))
}

/// Only the values change, so no key type shows whether it has run.
fn to_cents(store: &Store) -> Result<()> {
    store.migrate_table("cents", OLD, OLD, |key, euros, new| new.row(key, euros * 100))
}

fn old_rows(store: &Store) -> Vec<(u32, u64)> {
    store.table(OLD).iter().map(Result::unwrap).collect()
}

fn table_names(store: &Store) -> Vec<String> {
    store.tables().unwrap().into_iter().map(|table| table.name).collect()
}

#[track_caller]
fn assert_refused<T>(result: Result<T>, kind: ErrorKind, text: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
}

#[track_caller]
fn assert_migrating<T>(result: Result<T>) {
    assert_refused(result, ErrorKind::WrongType, "is being migrated");
}

fn it_resumes_after_every_commit(store: &Store) {
    fill(store, ROWS);
    let wanted = Vec::from_iter((0..ROWS).rev().map(|key| (new_key(key), u64::from(key) + 1)));
    let before = store.snapshot().unwrap();
    let mut refused_snapshots = Vec::new();
    let counters = commit_by_commit(store, reverse, || {
        let reader = other_handle(store);
        match reader.table(NEW).iter().collect::<Result<Vec<_>>>() {
            Ok(rows) => assert!(rows == wanted, "a reader has got {} rows of half a table", rows.len()),
            refused => {
                assert_migrating(refused);
                assert_migrating(reader.table(OLD).put(1, 1));
                assert_migrating(reader.drop_table("prices"));
                assert_refused(to_cents(&reader), ErrorKind::Conflict, r#""reverse""#);
                refused_snapshots.push(store.snapshot().unwrap());
            }
        }
    });
    assert_eq!(refused_snapshots.len(), 5, "the mark, the wait, two commits that stage, and the first swap");
    assert!(counters.most_operations.load(Relaxed) <= 4_010);

    assert!(store.table(NEW).iter().map(Result::unwrap).eq(wanted));
    let deadline = |key| store.table(NEW).entry_info(new_key(key)).unwrap().unwrap().deadline;
    assert_eq!([0, 1, ROWS - 3].map(deadline), [Some(DEADLINE), None, Some(DEADLINE)]);
    assert_eq!(before.table(OLD).count(..).unwrap(), u64::from(ROWS));
    for snapshot in refused_snapshots {
        assert_migrating(snapshot.table(NEW).count(..));
    }
    assert_eq!(table_names(store), ["prices"]);
    assert_eq!(store.len().unwrap(), u64::from(ROWS) + 1, "only the record remains beside the rows");
}

/// The rows are short, and only their conversions are long.
fn a_commit_has_few_bytes(store: &Store) {
    const FILES: TableDefinition<u32, Vec<u8>> = TableDefinition::new("files").raw();
    fill(store, 12);
    let grow =
        |store: &Store| store.migrate_table("grow", OLD, FILES, |key, _, new| new.row(key, vec![7; 300_000]));
    let counters = commit_by_commit(store, grow, || ());
    assert!((1 << 20..1_400_000).contains(&counters.most_bytes.load(Relaxed)));
    assert!(store.table(FILES).iter().map(Result::unwrap).eq((0..12).map(|key| (key, vec![7; 300_000]))));
    assert_eq!(table_names(store), ["files"]);
}

fn rivals_convert_each_value_once(store: &Store) {
    fill(store, ROWS);
    let start = |store: &Store| {
        to_cents(store).unwrap();
        store.migrate_table("fee", OLD, OLD, |key, cents, new| new.row(key, cents + 5)).unwrap();
        assert!(old_rows(store).into_iter().eq((0..ROWS).map(|key| (key, u64::from(key) * 100 + 5))));
    };
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| start(&other_handle(store)));
        }
    });
    start(store);
    // A size bound may evict the row of a record.
    assert_eq!(store.delete_prefix("prices (migrated: cents)\0").unwrap(), 1);
    start(store);
}

fn an_error_leaves_the_old_table(store: &Store) {
    fill(store, ROWS);
    let rows = old_rows(store);
    let check = || {
        assert!(old_rows(&other_handle(store)) == rows);
        assert_eq!(store.len().unwrap(), u64::from(ROWS));
        store.table(OLD).put(1, 1).unwrap();
    };
    // The first collision is within one commit, and the second between two.
    for twin in [7, ROWS - 1] {
        let merged = |key| new_key(if key == twin { 5 } else { key });
        let result = store.migrate_table("merge", OLD, NEW, |key, value, new| new.row(merged(key), value));
        let both = format!(r#"5 in the table "prices" and {twin} in"#);
        assert_refused(result, ErrorKind::InvalidInput, &both);
        check();
    }
    let result = store.migrate_table("merge", OLD, NEW, |key, value, new| {
        anyhow::ensure!(key < ROWS - 1, "no price");
        Ok(new.row(new_key(key), value)?)
    });
    assert_eq!(result.unwrap_err().to_string(), "no price");
    check();

    let unreachable = |_, _, _: &_| Err(Error::new(ErrorKind::Other, "a row was converted"));
    assert_refused(store.migrate_table("back", NEW, OLD, unreachable), ErrorKind::WrongType, "(u32)");
    check();
}

/// The migration ran again under the new name, and a dropped record stayed in force.
fn a_rename_keeps_the_migrations_of_its_table(store: &Store) {
    const RENAMED: TableDefinition<u32, u64> = TableDefinition::new("renamed");
    let price_after_start = || {
        store.migrate_table("cents", RENAMED, RENAMED, |key, euros, new| new.row(key, euros * 100)).unwrap();
        store.table(RENAMED).get(1).unwrap()
    };
    store.table(OLD).put(1, 3).unwrap();
    to_cents(store).unwrap();
    store.rename_table(&table_names(store)[0], "renamed").unwrap();
    assert_eq!(price_after_start(), Some(300));
    assert_eq!(store.drop_table("renamed (migrated: cents)").unwrap(), 1);
    assert_eq!(price_after_start(), Some(30_000));
}

fn a_rename_needs_a_free_name(store: &Store) {
    const COSTS: TableDefinition<u32, u64> = TableDefinition::new("costs");
    fill(store, 3);
    store.table(COSTS).put(9, 9).unwrap();
    assert_refused(store.rename_table("prices", "costs"), ErrorKind::InvalidInput, "has rows");
    store.drop_table("costs").unwrap();

    let mut has_begun = false;
    let rename = |store: &Store| store.rename_table("prices", "costs");
    commit_by_commit(store, rename, || {
        if !std::mem::replace(&mut has_begun, true) {
            assert_migrating(other_handle(store).table(COSTS).put(9, 9));
            assert_refused(store.rename_table("costs", "other"), ErrorKind::Conflict, "unfinished");
            assert_eq!(table_names(store), ["costs", "prices", "prices (migration)"]);
        }
    });
    assert!(store.table(COSTS).iter().map(Result::unwrap).eq([(0, 0), (1, 1), (2, 2)]));
    assert_eq!(store.table(COSTS).entry_info(0).unwrap().unwrap().deadline, Some(DEADLINE));
    assert_eq!(store.tables().unwrap()[0].key_type, "u32");
    assert_eq!(store.len().unwrap(), 3);
}

/// Without the record, the second start would convert the rows of the new program.
#[tokio::test]
async fn a_new_store_records_its_migrations() {
    let store = Store::in_memory().unwrap().to_async();
    for _start in 0..2 {
        let store = store.clone();
        let start = async move {
            store.migrate_table("cents", OLD, OLD, |key, euros, new| new.row(key, euros * 100)).await?;
            store.rename_table("missing", "prices").await?;
            store.table(OLD).increment(1, 250).await
        };
        tokio::spawn(start).await.unwrap().unwrap();
    }
    assert_eq!(store.table(OLD).get(1).await.unwrap(), Some(500));
}

/// Later versions must finish this migration, and know that it is done.
#[test]
fn the_stored_bytes_of_a_migration_do_not_change() {
    let store = Store::in_memory().unwrap();
    fill(&store, 1);
    let catalog = store.open_namespace("pentad-tables").unwrap();
    let stored = || {
        let rows = store.prefix("prices (migration)\0").chain(store.prefix("prices (migrated: cents)\0"));
        let rows = rows.chain(catalog.iter()).map(Result::unwrap);
        Vec::from_iter(rows.map(|(key, value)| [&key[..], b"=", &value].concat().escape_ascii().to_string()))
    };
    let (interrupted, _) = losing_answers(&store);
    for _up_to_the_swap in 0..3 {
        to_cents(&interrupted).unwrap_err();
    }
    let staged = [
        r"prices (migration)\x00\x00\x00\x00\x00\x00=\x00\x04\x00\x00\x00\x000",
        r#"prices (migration)\x00\x01=[\"cents\",\"prices\",\"u32\",[\"u32\",\"u32\"],2,[]]"#,
        r"\xffprices\x00=u08,str,migrating",
        r"\xffprices (migration)\x00=u08,str,migrating",
    ];
    assert_eq!(stored(), staged);
    to_cents(&store).unwrap();
    let finished = [
        r"prices (migrated: cents)\x00=true",
        r"\xffprices\x00=u32",
        r"\xffprices (migrated: cents)\x00=migrated",
    ];
    assert_eq!(stored(), finished);
}
