//! Keeps the total price of a table current, with a named feed that goes on after a restart.

use std::time::Duration;

use pentad_any::{Result, Store, TableDefinition};

const PRICES: TableDefinition<&str, i64> = TableDefinition::new("prices");

/// Applies the changes so far. A service would wait with `next_batch`, on a thread of its own.
fn update_total(store: &Store) -> Result<()> {
    let mut feed = store.table(PRICES).feed("total")?;
    while let Some(batch) = feed.next_timeout(Duration::from_millis(100))? {
        store.transact(|transaction| {
            transaction.acknowledge(&batch)?; // commits together with the total
            if batch.is_first {
                transaction.delete("total");
            }
            for change in &batch.changes {
                transaction.increment("total", change.value.unwrap_or(0) - change.previous.unwrap_or(0))?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("shop.pentad");
    let store = Store::open(&path)?;
    store.table(PRICES).put("tea", 240)?;
    store.table(PRICES).put("salt", 90)?;
    update_total(&store)?; // a new feed begins with the present rows

    store.table(PRICES).put("tea", 260)?; // the store keeps these changes for the feed
    store.table(PRICES).delete("salt")?;
    store.close()?;

    let store = Store::open(&path)?;
    update_total(&store)?;
    assert_eq!(store.get("total")?.as_deref(), Some(&b"260"[..]));
    Ok(store.close()?)
}
