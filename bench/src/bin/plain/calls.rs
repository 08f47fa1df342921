//! Loads a new store in batches, reads each row in shuffled order, and overwrites each row.
//!
//! Invariant: both stores run the same code, and a wrong answer is an error. Neither store syncs for a call.

use std::ops::Deref;
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use pentad_engine::{Durability, Options};
use pentad_local_backend::{AsyncDataStoreReader, AsyncDataStoreWriter, LocalBackend};
use simd_r_drive::DataStore;
use simd_r_drive::traits::{DataStoreReader, DataStoreWriter};

use crate::rows::{BATCH_ROWS, Key, keys, shuffled, value};
use crate::{Result, timed};

const ROWS: u64 = 500_000;

pub(crate) fn pentad(directory: &Path) -> Result {
    let store = LocalBackend::from_store(Options::new().durability(Durability::Os).open(directory)?);
    run(
        Duration::from_secs(5),
        async |rows| store.batch_write(rows).await,
        async |key| store.read(key).await,
        async |key| store.exists(key).await,
    )
}

/// This store has no background work, so it needs no pause.
pub(crate) fn simd_r_drive(directory: &Path) -> Result {
    let store = DataStore::open(&directory.join("store.bin"))?;
    run(
        Duration::ZERO,
        async |rows| store.batch_write(rows),
        async |key| store.read(key),
        async |key| store.exists(key),
    )
}

fn run<V: Deref<Target = [u8]>>(
    pause_after_load: Duration,
    batch_write: impl AsyncFn(&[(&[u8], &[u8])]) -> io::Result<u64>,
    read: impl AsyncFn(&[u8]) -> io::Result<Option<V>>,
    exists: impl AsyncFn(&[u8]) -> io::Result<bool>,
) -> Result {
    let runtime = tokio::runtime::Runtime::new()?;
    let write_all = |name, keys: &[Key], version| {
        let values = Vec::from_iter(keys.iter().map(|key| value(key, version)));
        let rows = Vec::from_iter(keys.iter().zip(&values).map(|(key, value)| (&key[..], &value[..])));
        let work = async {
            for batch in rows.chunks(BATCH_ROWS) {
                batch_write(batch).await?;
            }
            Ok(())
        };
        timed(name, || runtime.block_on(work))
    };
    let read_all = async |keys: &[Key], version| {
        for key in keys {
            if !read(key).await?.is_some_and(|value| value.starts_with(key) && value.ends_with(&[version])) {
                return Err("a read has returned a wrong value".into());
            }
        }
        Ok(())
    };
    let find_all = async |keys: &[Key]| {
        for key in keys {
            exists(key).await?.ok_or("a key is missing")?;
        }
        Ok(())
    };
    let miss_all = async |keys: &[Key]| {
        for key in keys {
            read(key).await?.is_none().ok_or("an absent key was found")?;
        }
        Ok(())
    };
    let mut keys = keys(2 * ROWS);
    let absent = keys.split_off(keys.len() / 2);
    let orders = [1, 2, 3, 4].map(|seed| shuffled(&keys, seed));
    write_all("`batch_write` of 1,000 new keys", &keys, 1)?;
    thread::sleep(pause_after_load);
    timed("first `read`", || runtime.block_on(read_all(&orders[0], 1)))?;
    timed("second `read`", || runtime.block_on(read_all(&orders[1], 1)))?;
    timed("`exists`", || runtime.block_on(find_all(&orders[2])))?;
    timed("`read` of an absent key", || runtime.block_on(miss_all(&absent)))?;
    write_all("overwrites in batches of 1,000", &orders[3], 2)?;
    runtime.block_on(read_all(&keys, 2))
}
