//! Single puts and gets through `pentad-any`, beside emdb, which has the same design: a log and a hash index.
//!
//! Invariant: both stores run the same code, and a wrong answer is an error. Neither store syncs or copies a value.

use std::ops::Deref;
use std::path::Path;

use emdb::Emdb;
use pentad_any::{Durability, Options, Store};

use crate::rows::{Key, keys, shuffled, value};
use crate::{Result, timed};

const ROWS: u64 = 500_000;

/// Whether emdb keeps its keys in order. Pentad always does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    None,
    Keys,
}

pub(crate) fn pentad(directory: &Path) -> Result {
    let store = Store::open_with(directory, &Options::new().durability(Durability::Deferred))?;
    run(|key, value| Ok(store.put(key, value).map(drop)?), |key| Ok(store.get(key)?))
}

pub(crate) fn emdb(directory: &Path, order: Order) -> Result {
    let store =
        Emdb::builder().path(directory.join("store")).enable_range_scans(order == Order::Keys).build()?;
    run(|key, value| Ok(store.insert(key, value)?), |key| Ok(store.get_zerocopy(key)?))
}

fn run<V: Deref<Target = [u8]>>(
    put: impl Fn(&[u8], &[u8]) -> Result,
    get: impl Fn(&[u8]) -> Result<Option<V>>,
) -> Result {
    let get_all = |keys: &[Key]| {
        for key in keys {
            get(key)?
                .is_some_and(|value| value.starts_with(key))
                .ok_or("a get has returned a wrong value")?;
        }
        Ok(())
    };
    let keys = keys(ROWS);
    let orders = [1, 2].map(|seed| shuffled(&keys, seed));
    timed("put", || keys.iter().try_for_each(|key| put(key, &value(key, 1))))?;
    timed("first get, right after the puts", || get_all(&orders[0]))?;
    timed("second get", || get_all(&orders[1]))
}
