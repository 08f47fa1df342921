//! Takes two backups of a running store, and restores the state before a mistake into a new directory.

use pentad_any::{Backups, RestorePoint, Store};

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    // Keep real backups on another disk, or in a bucket.
    let backups_path = directory.path().join("backups");
    let store = Store::open(directory.path().join("shop.pentad"))?;

    store.put("order:1", "tea")?;
    store.put("order:2", "salt")?;
    let before_mistake = store.backup(&backups_path)?;
    store.delete_prefix("order:")?; // the mistake
    store.put("order:3", "rice")?;
    store.backup(&backups_path)?; // copies only the new data
    store.close()?;

    let backups = Backups::at(&backups_path);
    for backup in backups.list()? {
        println!("backup {} ends with commit {}", backup.number, backup.sequence);
    }

    // `Store::restore` would take the newest backup, which has the mistake too.
    let point = RestorePoint::newest().in_backup(before_mistake.number);
    let restored = backups.restore(point, directory.path().join("restored.pentad"))?;
    println!("restored {} orders", restored.len()?);
    assert_eq!(restored.get("order:1")?, Some("tea".into()));
    assert_eq!(restored.get("order:2")?, Some("salt".into()));

    // The restored store lacks all later writes, so keep the old store until you have copied those that you need.
    assert!(!restored.contains_key("order:3")?);
    Ok(restored.close()?)
}
