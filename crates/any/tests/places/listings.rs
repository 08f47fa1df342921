//! A program lists a snapshot, and keeps its copy current with a watch.

use std::time::Duration;

use pentad_any::{
    Batch, Client, Event, Expiry, Options, Snapshot, Store, TableDefinition, Watch, WatchFilter,
};
use pentad_testkit::{PATIENCE, until};

use crate::site::{Place, Site};

const BRIEF: Duration = Duration::from_millis(500);

/// A snapshot with keys that expire soon.
fn snapshot_with(store: &Store, keys: &[&str]) -> Snapshot {
    until("a snapshot precedes the deadline", || {
        let mut batch = Batch::new();
        for key in keys {
            batch.put_expiring(key, "", BRIEF);
        }
        store.commit(batch).unwrap();
        Some(store.snapshot().unwrap()).filter(|snapshot| snapshot.get(keys[0]).unwrap().is_some())
    })
}

fn wait_for_expiry(store: &Store, key: &str) {
    until("the key expires", || store.get(key).unwrap().is_none());
    // A count makes the store notice the expiry.
    store.len().unwrap();
}

fn next(watch: &mut Watch) -> String {
    match watch.next_timeout(PATIENCE).unwrap().expect("an event comes") {
        Event::Commit(commit) => format!("put {}", commit.changes[0].key.escape_ascii()),
        Event::Expired { key, .. } => format!("expired {}", key.escape_ascii()),
        other => panic!("{other:?}"),
    }
}

fn check_keys(store: &Store) {
    store.put_expiring("w/before", "", Expiry::At(1)).unwrap();
    let snapshot = snapshot_with(store, &["w/listed", "w/renewed", "unwatched"]);
    store.put("w/renewed", "").unwrap();
    store.put_expiring("w/new", "", BRIEF).unwrap();
    wait_for_expiry(store, "w/new");
    let mut watch = store.watch(WatchFilter::prefix("w/"), snapshot.sequence() + 1).unwrap();
    drop(snapshot);
    for event in ["put w/renewed", "put w/new", "expired w/listed", "expired w/new"] {
        assert_eq!(next(&mut watch), event);
    }
    store.put_expiring("w/live", "", BRIEF).unwrap();
    assert_eq!([next(&mut watch), next(&mut watch)], ["put w/live", "expired w/live"]);
    store.put("w/last", "").unwrap();
    assert_eq!(next(&mut watch), "put w/last");
}

/// No commit follows this snapshot.
fn check_table(store: &Store) {
    const LOGINS: TableDefinition<&str, u32> = TableDefinition::new("logins");
    let snapshot = until("a snapshot precedes the deadline", || {
        store.table(LOGINS).put_expiring("ada", 1, BRIEF).unwrap();
        Some(store.snapshot().unwrap()).filter(|snapshot| snapshot.table(LOGINS).iter().count() == 1)
    });
    until("the row expires", || store.is_empty().unwrap());
    let mut watch = store.table(LOGINS).watch(snapshot.sequence() + 1).unwrap();
    let event = watch.next_timeout(PATIENCE).unwrap().expect("an event comes");
    assert!(event.is_expiry && event.changes[0].key == "ada");
    assert_eq!(event.sequence, snapshot.sequence());
}

/// A key that expired between the snapshot and the start of the watch stayed in the copy for ever.
#[test]
fn a_watch_reports_the_expiries_since_its_snapshot() {
    let places = [
        Place::Directory,
        Place::ServedDirectory,
        Place::Node,
        Place::Client,
        #[cfg(feature = "object")]
        Place::Bucket,
        #[cfg(feature = "object")]
        Place::ServedBucket,
    ];
    std::thread::scope(|scope| {
        for place in places {
            let check = move || {
                let site = Site::start(place);
                check_table(&site.database());
                check_keys(&site.database().open_namespace("keys").unwrap());
            };
            std::thread::Builder::new().name(format!("{place:?}")).spawn_scoped(scope, check).unwrap();
        }
    });
}

/// So did a key that expired while the watch had no connection.
#[test]
fn the_watch_of_a_snapshot_reports_the_expiries_during_an_outage() {
    let mut site = Site::start(Place::ServedDirectory);
    let store = Options::new().cluster(Client::builder().deadline(PATIENCE)).open(site.address()).unwrap();
    let snapshot = store.snapshot().unwrap();
    let mut watch = store.watch(WatchFilter::All, snapshot.sequence() + 1).unwrap();
    // The watch connects again only when it is read.
    site.restart();
    store.put_expiring("brief", "", BRIEF).unwrap();
    wait_for_expiry(&store, "brief");
    assert_eq!([next(&mut watch), next(&mut watch)], ["put brief", "expired brief"]);
}

/// The client used to hide a new connection. The missed expiries then waited for a server without further commits.
#[test]
fn f35_the_expiries_during_an_outage_do_not_wait_for_an_idle_watch() {
    let mut site = Site::start(Place::ServedDirectory);
    let store = Options::new().cluster(Client::builder().deadline(PATIENCE)).open(site.address()).unwrap();
    let snapshot = store.snapshot().unwrap();
    let mut watch = store.watch(WatchFilter::All, snapshot.sequence() + 1).unwrap();
    site.restart();
    store.put_expiring("brief", "", BRIEF).unwrap();
    wait_for_expiry(&store, "brief");
    assert_eq!(next(&mut watch), "put brief");
    store.put("later", "").unwrap();
    let first = next(&mut watch);
    store.put("last", "").unwrap();
    // A server that notices the expiry late reports it itself, and so before the commit.
    let mut events = [first, next(&mut watch)];
    events.sort();
    assert_eq!(events, ["expired brief", "put later"]);
}
