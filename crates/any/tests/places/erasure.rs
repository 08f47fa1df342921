//! F44: after a prune, a compaction erases the deleted data, or warns.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_any::{BackupOptions, Batch, ErrorKind, Store, TableDefinition};
use pentad_keyspace::tables::DroppedDefinitions;
use pentad_keyspace::wait;
use pentad_local_backend::Directory;

use crate::site::{Place, Site};

const SECRET: &str = "OPEN-SESAME";
const USERS: TableDefinition<u64, String> = TableDefinition::new("users");
const PLACES: &[Place] = &[
    Place::Directory,
    Place::ServedDirectory,
    Place::Client,
    #[cfg(feature = "object")]
    Place::Bucket,
];

fn assert_erased(mut site: Site) {
    site.stop();
    for path in site.files() {
        let bytes = fs::read(&path).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains(SECRET), "{path:?} holds the secret");
    }
}

fn put_and_delete_secret(store: &Store) {
    store.put("token", SECRET).unwrap();
    store.delete("token").unwrap();
    store.prune(u64::MAX).unwrap();
}

/// The backup held the segment that the compaction had just sealed, although it had copied all its commits.
#[test]
fn f44_a_compaction_erases_a_secret_beside_a_continuous_backup() {
    for place in [Place::Directory, Place::ServedDirectory] {
        let site = Site::start(place);
        let store = site.database();
        let backups = tempfile::tempdir().unwrap();
        let options = BackupOptions::new().interval(Duration::from_millis(500));
        let backup = store.backup_continuously(backups.path(), &options).unwrap();
        put_and_delete_secret(&store);
        backup.flush().unwrap();
        store.compact().unwrap();
        backup.stop().unwrap();
        assert_eq!(backup.status().gaps, 0);
        assert_erased(site);
    }
}

/// The compaction was silent. It must not fail either, because programs compact beside slow backups.
#[test]
fn f44_a_compaction_names_the_backup_that_holds_a_secret() {
    static WARNINGS: AtomicU64 = AtomicU64::new(0);
    let mut site = Site::start(Place::Directory);
    site.stop();
    let options = pentad_engine::Options::new().on_warning(|text| {
        if text.contains("a continuous backup keeps the log") {
            WARNINGS.fetch_add(1, Ordering::Relaxed);
        }
    });
    let store = Store::new(Arc::new(Directory::new(options.open(site.path()).unwrap())));
    let backups = tempfile::tempdir().unwrap();
    let backup = store.backup_continuously(backups.path(), &crate::backups::on_demand()).unwrap();
    backup.flush().unwrap();
    put_and_delete_secret(&store);
    store.compact().unwrap();
    assert_eq!(WARNINGS.load(Ordering::Relaxed), 1);

    backup.flush().unwrap();
    store.prune(u64::MAX).unwrap();
    store.compact().unwrap();
    assert_eq!(WARNINGS.load(Ordering::Relaxed), 1);
    backup.stop().unwrap();
    store.close().unwrap();
    site.resume();
    assert_erased(site);
}

/// The records of its tables kept the name.
#[test]
fn f44_a_dropped_namespace_leaves_no_name_behind() {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database();
        store.table(USERS).put(1, "Grace".to_owned()).unwrap();
        // The second namespace of the name needs a new record.
        for _ in 0..2 {
            let tenant = store.open_namespace(SECRET).unwrap();
            for id in 0..2 {
                tenant.table(USERS).put(id, "Ada".to_owned()).unwrap();
            }
            assert_eq!(tenant.tables().unwrap().len(), 1);
            let mut batch = Batch::new();
            batch.put("dropped", "yes").drop_namespace(SECRET).with_previous();
            let outcome = store.commit(batch).unwrap();
            assert_eq!(outcome.deleted, 1);
            assert_eq!(outcome.previous.len(), 1);
        }
        assert_eq!(store.open_namespace("pentad-tables").unwrap().len().unwrap(), 1, "{place:?}");
        if place == Place::Directory {
            store.prune(u64::MAX).unwrap();
            store.compact().unwrap();
            assert_erased(site);
        }
    }
}

/// The handle trusted the record that the drop had deleted, so the new table took keys of any type.
#[test]
fn f44_a_table_gets_a_new_record_after_another_handle_has_dropped_its_namespace() {
    const SIGNED: TableDefinition<i64, String> = TableDefinition::new("users");
    for is_created_by_other in [false, true] {
        let store = Store::in_memory().unwrap();
        let other = Store::new(Arc::clone(store.keyspace()));
        let tenant = |store: &Store| store.open_namespace("acme").unwrap();
        let dropped = tenant(&store);
        for id in 0..3 {
            dropped.table(USERS).put(id, "Ada".to_owned()).unwrap();
        }
        assert!(other.drop_namespace("acme").unwrap());
        if is_created_by_other {
            other.open_namespace("acme").unwrap();
        }
        tenant(&store).table(USERS).put(1, "Grace".to_owned()).unwrap();
        assert_eq!(tenant(&other).table(SIGNED).first().unwrap_err().kind(), ErrorKind::WrongType);
    }
}

/// The count lacked one for each record that another drop had deleted between the scan and the commit.
#[test]
fn f44_a_drop_counts_its_namespaces_beside_another_drop() {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database();
        for name in ["x", "y"] {
            store.open_namespace(name).unwrap().table(USERS).put(1, "Ada".to_owned()).unwrap();
        }
        let mut batch = Batch::new();
        batch.drop_namespace("x").drop_namespace("y");
        let records = wait(DroppedDefinitions::delete_in(&mut batch, &**store.keyspace())).unwrap();
        assert!(store.drop_namespace("x").unwrap());
        let outcome = records.hide_in(store.keyspace().commit_blocking(batch).unwrap());
        assert_eq!(outcome.deleted, 1, "{place:?}");
        assert!(outcome.previous.is_empty(), "{place:?}");
        assert_eq!(store.open_namespace("pentad-tables").unwrap().len().unwrap(), 0, "{place:?}");
    }
}

#[test]
fn f44_a_drop_asks_for_no_previous_values_of_other_writes() {
    let store = Store::in_memory().unwrap();
    store.open_namespace("acme").unwrap().table(USERS).put(1, "Ada".to_owned()).unwrap();
    store.put("token", SECRET).unwrap();
    let mut batch = Batch::new();
    batch.delete("token").drop_namespace("acme");
    let outcome = store.commit(batch).unwrap();
    assert_eq!(outcome.deleted, 2);
    assert!(outcome.previous.is_empty());

    assert!(!store.drop_namespace("acme").unwrap());
    assert_eq!(store.open_namespace("pentad-tables").unwrap().len().unwrap(), 0);
}
