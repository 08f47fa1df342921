//! F44: after a prune, a compaction that succeeds has erased the deleted data.

use std::fs;
use std::time::Duration;

use pentad_any::{BackupOptions, Batch, ErrorKind, Store, TableDefinition};

use crate::site::{Place, Site};

const SECRET: &str = "OPEN-SESAME";
const USERS: TableDefinition<u64, String> = TableDefinition::new("users");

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

/// The compaction reported success.
#[test]
fn f44_a_compaction_names_the_backup_that_holds_a_secret() {
    let site = Site::start(Place::Directory);
    let store = site.database();
    let backups = tempfile::tempdir().unwrap();
    let backup = store.backup_continuously(backups.path(), &crate::backups::on_demand()).unwrap();
    backup.flush().unwrap();
    put_and_delete_secret(&store);
    let error = store.compact().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("continuous backup"), "{error}");

    backup.flush().unwrap();
    store.prune(u64::MAX).unwrap();
    store.compact().unwrap();
    backup.stop().unwrap();
    assert_erased(site);
}

/// The records of its tables kept the name.
#[test]
fn f44_a_dropped_namespace_leaves_no_name_behind() {
    for place in [
        Place::Directory,
        Place::ServedDirectory,
        Place::Client,
        #[cfg(feature = "object")]
        Place::Bucket,
    ] {
        let site = Site::start(place);
        let store = site.database();
        store.table(USERS).put(1, "Grace".to_owned()).unwrap();
        // The second namespace of the name needs a new record.
        for _ in 0..2 {
            let tenant = store.namespace(SECRET).unwrap().into_store();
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
        assert_eq!(store.namespace("pentad-tables").unwrap().len().unwrap(), 1, "{place:?}");
        if place == Place::Directory {
            store.prune(u64::MAX).unwrap();
            store.compact().unwrap();
            assert_erased(site);
        }
    }
}
