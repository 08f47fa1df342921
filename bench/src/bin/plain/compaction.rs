//! Loads five million rows, deletes every second one, and compacts the others.
//!
//! Invariant: the result is durable when the clock stops.

use std::fs;
use std::path::Path;

use heed::{CompactionOption, Env, EnvFlags, WithoutTls};
use pentad_bench::lmdb;
use pentad_engine::{Batch, Durability, Options, Retention};

use crate::rows::{BATCH_ROWS, Key, keys, value};
use crate::{Result, timed};

const NAME: &str = "`compact` of 2.5 million rows";
const ROWS: u64 = 5_000_000;

pub(crate) fn pentad(directory: &Path) -> Result {
    let options = Options::new().durability(Durability::Os).retention(Retention::Commits(0));
    let (store, keys) = (options.auto_compact(false).auto_sort(false).open(directory)?, keys(ROWS));
    for keys in keys.chunks(BATCH_ROWS) {
        let mut batch = Batch::new();
        keys.iter().for_each(|key| _ = batch.put(key, &value(key, 1)));
        store.commit(batch)?;
    }
    for keys in keys.chunks(2 * BATCH_ROWS) {
        let mut batch = Batch::new();
        keys.iter().step_by(2).for_each(|key| _ = batch.delete(key));
        store.commit(batch)?;
    }
    store.sync()?;
    timed(NAME, || match store.compact()?.entries {
        moved if moved == ROWS / 2 => Ok(()),
        moved => Err(format!("the compaction has moved {moved} rows").into()),
    })
}

/// The copy leaves the store unchanged, so only the first pass loads it.
pub(crate) fn lmdb(directory: &Path) -> Result {
    let is_new = !fs::exists(directory.join("data.mdb"))?;
    let environment = lmdb::open(directory, 8 << 30, EnvFlags::empty())?;
    if is_new {
        load(&environment)?;
    }
    let mut copy = tempfile::tempfile_in(directory)?;
    timed(NAME, || {
        environment.copy_to_file(&mut copy, CompactionOption::Enabled)?;
        Ok(copy.sync_all()?)
    })
}

/// Writes in sorted parts, because a random order would take longer than all measurements.
fn load(environment: &Env<WithoutTls>) -> Result {
    let rows = lmdb::create_rows(environment)?;
    let sorted = |mut keys: Vec<Key>| {
        keys.sort_unstable_by_key(|key| u128::from_be_bytes(*key));
        keys
    };
    let (keys, mut transaction) = (keys(ROWS), environment.write_txn()?);
    for key in keys.chunks(keys.len() / 5).flat_map(|part| sorted(part.to_vec())) {
        rows.put(&mut transaction, &key, &value(&key, 1))?;
    }
    for key in sorted(keys.into_iter().step_by(2).collect()) {
        rows.delete(&mut transaction, &key)?;
    }
    Ok(transaction.commit()?)
}
