//! F47: the restore of an earlier backup revived the tokens that were revoked after it.

use pentad_any::{BackupOptions, RestorePoint, Result, Store};

use super::Target;
use crate::site::{Place, Site};

const TOKENS: &str = "pentad-tokens";

/// Takes two backups around a revocation, and checks a restore of the first one at the address `to`.
fn check(store: &Store, target: Target, to: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let options = BackupOptions::new().target(target.options());
    let tokens = store.open_namespace(TOKENS)?;
    for id in ["kept", "revoked", "cert:shop"] {
        tokens.put(id, "first")?;
    }
    store.put("key", "first")?;
    let first = store.backup_with(dir.path(), &options)?.backup.number;
    tokens.delete("revoked")?;
    tokens.put("cert:shop", "later")?;
    tokens.put("newer", "later")?;
    store.put("key", "later")?;
    store.backup_with(dir.path(), &options)?;

    let restored = target.backups(dir.path()).restore(RestorePoint::newest().in_backup(first), to)?;
    assert_eq!(restored.get("key")?.unwrap(), "first");
    let tokens = restored.open_namespace(TOKENS)?;
    let records = ["kept", "revoked", "cert:shop", "newer"].map(|id| tokens.get(id).unwrap());
    assert_eq!(records, [Some("first".into()), None, Some("later".into()), None], "{target:?}");
    restored.close()
}

#[test]
fn f47_a_token_of_a_directory_or_a_cluster_stays_revoked_after_a_restore() {
    for place in [Place::Directory, Place::Client] {
        Target::each(|target| {
            let site = Site::start(place);
            let empty = tempfile::tempdir().unwrap();
            check(&site.database().into_store(), target, empty.path().to_str().unwrap()).unwrap();
        });
    }
}

#[cfg(feature = "object")]
#[test]
fn f47_a_token_of_a_bucket_stays_revoked_after_a_restore() {
    Target::each(|target| {
        let site = Site::start(Place::Bucket);
        let dir = tempfile::tempdir().unwrap();
        let to = format!("file://{}", dir.path().join("restored").display());
        check(&site.database().into_store(), target, &to).unwrap();
    });
}
