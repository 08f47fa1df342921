//! Watches of large commits.
//!
//! F44: a commit that was longer than the retention left the batch log at once, and so ended every watch.

use pentad_any::keyspace::{Commit, wait};
use pentad_any::{
    Batch, BatchTables as _, Event, Options, Retention, SizeBound, Store, TableDefinition, Watch,
    WatchFilter, WatchRequest,
};
use pentad_testkit::{PATIENCE, until};

use crate::site::{Place, Site};

pub(crate) fn next_commit(watch: &mut Watch) -> Commit {
    until("the watch reports a commit", || match watch.next_timeout(PATIENCE).unwrap() {
        Some(Event::Commit(commit)) => Some(commit),
        _ => None,
    })
}

/// Commits rows of 1 MiB, and returns the sequence.
fn load(store: &Store, prefix: &str, rows: usize) -> u64 {
    let mut batch = Batch::new();
    for row in 0..rows {
        batch.put(format!("{prefix}{row}"), vec![7; 1 << 20]);
    }
    store.commit(batch).unwrap().sequence.unwrap()
}

fn check_watches(store: &Store, rows: usize) {
    let bulk = store.open_namespace("bulk").unwrap();
    let mut own = bulk.watch(WatchFilter::All, None).unwrap();
    let mut other = store.watch(WatchFilter::key("config"), None).unwrap();
    load(&bulk, "row:", rows);
    let later = store.put("config", "new").unwrap().sequence.unwrap();
    assert_eq!(next_commit(&mut own).changes.len(), rows);
    assert_eq!(next_commit(&mut other).sequence, later);
}

#[test]
fn f44_a_watch_gets_a_commit_that_is_longer_than_the_retention() {
    for place in [Place::Directory, Place::ServedDirectory, Place::Node, Place::Client] {
        eprintln!("{place:?}");
        let site = Site::start(place);
        check_watches(&site.database(), 70);
    }
}

#[test]
fn f44_a_watch_passes_the_evictions_before_a_long_commit() {
    for retention in [Retention::Automatic, Retention::Commits(0), Retention::Age(Default::default())] {
        let directory = tempfile::tempdir().unwrap();
        let options = Options::new().size_bound(SizeBound::evicting(22 << 20)).retention(retention);
        let store = Store::open_with(directory.path(), &options).unwrap();
        load(&store, "old:", 4);
        check_watches(&store, 20);
        assert!(!store.contains_key("old:0").unwrap());
    }
}

#[test]
fn f44_a_watch_gets_previous_values_that_exceed_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let local = pentad_any::LocalOptions::new().map_engine(|engine| engine.history_bytes(0));
    let store = Store::open_with(directory.path(), &Options::new().directory(local)).unwrap();
    load(&store, "row:", 20);
    let mut watch = store.watch_with(WatchRequest { previous: true, ..Default::default() }).unwrap();
    store.delete_prefix("row:").unwrap();
    store.put("config", "new").unwrap();
    let changes = next_commit(&mut watch).changes;
    assert_eq!(changes.iter().filter(|change| change.previous.is_some()).count(), 20);
}

#[test]
fn f44_the_batch_log_keeps_a_long_commit_until_later_ones_fill_the_retention() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options::new().retention(Retention::Bytes(100_000));
    let store = Store::open_with(directory.path(), &options).unwrap();
    let long = load(&store, "row:", 2);
    assert_eq!(wait(store.keyspace().pairs(long)).unwrap().unwrap().len(), 2);
    load(&store, "row:", 1);
    assert!(wait(store.keyspace().pairs(long)).unwrap().is_none());
}

/// A range delete of more than 1,048,576 keys arrived as several events. A program that resumed after the
/// first one lost the other deletes without an error.
#[test]
fn a_watch_gets_a_range_delete_of_any_size_as_one_event() {
    const ROWS: TableDefinition<u32, u8> = TableDefinition::new("rows");
    const COUNT: usize = (1 << 20) + 1;
    let site = Site::start(Place::ServedDirectory);
    let directory = site.beside().unwrap();
    // A commit of a shared store has at most 1,048,576 operations.
    for numbers in [0..1 << 19, 1 << 19..u32::try_from(COUNT).unwrap()] {
        let mut batch = Batch::new();
        let mut rows = batch.table(ROWS);
        for number in numbers {
            rows.put(number, 0).unwrap();
        }
        directory.commit(batch).unwrap();
    }
    directory.table(ROWS).delete_range(..).unwrap();
    let engine = site.engine().unwrap();
    let delete = engine.sequence();
    directory.table(ROWS).put(7, 7).unwrap();

    let mut watch = engine.watch(pentad_engine::WatchFilter::All, delete).unwrap();
    let Some(Ok(pentad_engine::WatchEvent::Commit(commit))) = watch.next() else { panic!("no commit") };
    assert_eq!((commit.changes.len(), watch.resume_at().0), (COUNT, delete.0 + 1));
    drop(commit);

    // A table's watch wraps the plain watch of its store, and that wraps the watch of a client.
    for store in [directory, site.database()] {
        let mut watch = store.table(ROWS).watch(delete.0).unwrap();
        let event = watch.next().unwrap().unwrap();
        assert_eq!((event.changes.len(), watch.resume_at()), (COUNT, event.sequence + 1));
        let mut resumed = store.table(ROWS).watch(event.sequence + 1).unwrap();
        assert_eq!(resumed.next().unwrap().unwrap().changes[0].value, Some(7));
    }
}
