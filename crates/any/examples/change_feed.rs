//! Keeps a copy of a table in memory: it lists a snapshot, and then follows the changes after that snapshot.
//!
//! A watch that falls behind the retained commits fails with `NotRetained`. Then begin again with a new snapshot.

use std::collections::BTreeMap;

use pentad_any::{Result, Store, TableDefinition, TableEvent};

const PRICES: TableDefinition<&str, u64> = TableDefinition::new("prices");

/// Applies one whole commit, or one expiry.
fn apply(copy: &mut BTreeMap<String, u64>, event: TableEvent<String, u64>) {
    for change in event.changes {
        println!("commit {}: {} is now {:?}", event.sequence, change.key, change.value);
        match change.value {
            Some(price) => copy.insert(change.key, price),
            None => copy.remove(&change.key),
        };
    }
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let store = Store::open(directory.path().join("shop.pentad"))?;
    let prices = store.table(PRICES);
    prices.put("tea", 240)?;
    prices.put("salt", 90)?;

    let snapshot = store.snapshot()?;
    let mut copy = snapshot.table(PRICES).iter().collect::<Result<BTreeMap<_, _>>>()?;
    prices.put("tea", 260)?; // a write before the watch begins is not missed
    let feed = prices.watch(snapshot.sequence() + 1)?;
    drop(snapshot); // only now, so that the watch also reports the rows that have expired meanwhile
    prices.delete("salt")?;

    // A service would run this loop on a thread of its own, without `take`.
    for event in feed.take(2) {
        apply(&mut copy, event?);
    }
    assert_eq!(copy, BTreeMap::from([("tea".to_owned(), 260)]));
    Ok(store.close()?)
}
