//! Copies all trees from sled. `docs/guide/coming-from.md` has the steps.

use pentad_any::{Batch, Store};

fn copy(old: &sled::Db, store: &Store) -> anyhow::Result<()> {
    for name in old.tree_names() {
        let target =
            if name == old.name() { store.clone() } else { store.open_namespace(str::from_utf8(&name)?)? };
        let mut batch = Batch::new();
        for row in old.open_tree(name)?.iter() {
            let (key, value) = row?;
            batch.put(key, value);
            if batch.len() >= 1000 {
                target.commit(std::mem::take(&mut batch))?;
            }
        }
        target.commit(batch)?;
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    // A sample. For your data, use `sled::open(path)` and `Store::open(path)`.
    let directory = tempfile::tempdir()?;
    let old = sled::open(directory.path())?;
    old.insert("tea", "green")?;
    let orders = old.open_tree("orders")?;
    for number in 0..1500_u64 {
        orders.insert(number.to_be_bytes(), "tea")?;
    }
    let store = Store::in_memory()?;

    copy(&old, &store)?;
    assert_eq!(store.get("tea")?, Some("green".into()));
    assert_eq!(store.open_namespace("orders")?.len()?, 1500);
    Ok(())
}
