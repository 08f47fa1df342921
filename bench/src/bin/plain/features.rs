//! Gets that use one feature, beside the same gets without it.
//!
//! Invariant: each row has a new store that has come to rest, in which every value was read once.

use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use pentad_any::{Bytes, Durability, Options, Store, TableDefinition, Transaction};
use pentad_bench::wait_until_idle;
use pentad_engine::key_hash;
use pentad_local_backend::{AsyncDataStoreReader, LocalBackend};

use crate::rows::{BATCH_ROWS, Key, keys, shuffled, value};
use crate::{Result, timed};

const ROWS: u64 = 500_000;
const TABLE: TableDefinition<Key, Bytes> = TableDefinition::new("rows").raw();
/// No row expires during a run.
const TIME_TO_LIVE: Duration = Duration::from_hours(24);

const SNAPSHOT: &str = "get in a snapshot";
const NAMESPACE: &str = "get in a namespace";
const DEADLINE: &str = "get with a deadline";
const RAW_TABLE: &str = "get in a raw table";
const BY_HASH: &str = "`read_with_key_hash`";

pub(crate) fn with_features(directory: &Path) -> Result {
    {
        let snapshot = loaded(open(directory, SNAPSHOT)?, put)?.snapshot()?;
        get_all(SNAPSHOT, |key| snapshot.get(key))?;
    }
    {
        let namespace = loaded(open(directory, NAMESPACE)?.open_namespace("tenant")?, put)?;
        get_all(NAMESPACE, |key| namespace.get(key))?;
    }
    {
        let store = loaded(open(directory, DEADLINE)?, |transaction, key| {
            transaction.put_expiring(key, value(key, 1), TIME_TO_LIVE);
            Ok(())
        })?;
        get_all(DEADLINE, |key| store.get(key))?;
    }
    {
        let store = loaded(open(directory, RAW_TABLE)?, |transaction, key| {
            transaction.table(TABLE).put_ref(*key, &value(key, 1)[..])?;
            Ok(())
        })?;
        let table = store.table(TABLE);
        get_all(RAW_TABLE, |key| table.get(*key))?;
    }
    let backend = loaded_backend(directory)?;
    read_all(async |_, hash| backend.read_with_key_hash(hash).await)
}

pub(crate) fn without_features(directory: &Path) -> Result {
    for name in [SNAPSHOT, NAMESPACE, DEADLINE, RAW_TABLE] {
        let store = loaded(open(directory, name)?, put)?;
        get_all(name, |key| store.get(key))?;
    }
    let backend = loaded_backend(directory)?;
    read_all(async |key, _| backend.read(key).await)
}

fn open(directory: &Path, name: &str) -> Result<Store> {
    Ok(Store::open_with(directory.join(name), &Options::new().durability(Durability::Deferred))?)
}

fn put(transaction: &mut Transaction, key: &Key) -> Result {
    transaction.put(key, value(key, 1));
    Ok(())
}

fn loaded(store: Store, put: impl Fn(&mut Transaction, &Key) -> Result) -> Result<Store> {
    for batch in keys(ROWS).chunks(BATCH_ROWS) {
        let mut transaction = store.begin_write()?;
        batch.iter().try_for_each(|key| put(&mut transaction, key))?;
        transaction.commit()?;
    }
    wait_until_idle()?;
    Ok(store)
}

fn loaded_backend(directory: &Path) -> Result<LocalBackend> {
    let options = pentad_engine::Options::new().durability(pentad_engine::Durability::Os);
    let backend = LocalBackend::from_store(options.open(directory.join("by hash"))?);
    loaded(Store::new(backend.keyspace()), put)?;
    Ok(backend)
}

fn get_all(name: &str, get: impl Fn(&Key) -> pentad_any::Result<Option<Bytes>>) -> Result {
    let [first, second] = [1, 2].map(|seed| shuffled(&keys(ROWS), seed));
    let get_each = |keys: &[Key]| keys.iter().try_for_each(|key| check(key, get(key)?));
    get_each(&first)?;
    timed(name, || get_each(&second))
}

/// `read` gets a key and its hash.
fn read_all<V: Deref<Target = [u8]>>(read: impl AsyncFn(&Key, u64) -> std::io::Result<Option<V>>) -> Result {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let with_hashes = |keys: Vec<Key>| Vec::from_iter(keys.into_iter().map(|key| (key, key_hash(&key))));
    let [first, second] = [1, 2].map(|seed| with_hashes(shuffled(&keys(ROWS), seed)));
    let read_each = async |keys: &[(Key, u64)]| {
        for (key, hash) in keys {
            check(key, read(key, *hash).await?)?;
        }
        Result::Ok(())
    };
    runtime.block_on(read_each(&first))?;
    timed(BY_HASH, || runtime.block_on(read_each(&second)))
}

fn check(key: &Key, value: Option<impl Deref<Target = [u8]>>) -> Result {
    Ok(value.is_some_and(|value| value.starts_with(key)).ok_or("a get has returned a wrong value")?)
}
