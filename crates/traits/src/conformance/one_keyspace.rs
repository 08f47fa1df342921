//! The conformance suite of the five traits together: a handle reads its own writes through each of them.
//!
//! An implementation with all five traits provides a [`Factory`], and calls [`run_all`] in a test. The rules write
//! one key through each trait that can write, and read it back through each of several read methods.
//!
//! Every read directly follows a fresh write. If several reads followed one write, the first could make a
//! lagging replica catch up, and so hide a stale answer of the others.

use bytes::Bytes;

use super::check::{Check, Unmet, equal, record_async, works};
use super::{Factory, Handle, Report};
use crate::{
    AsyncDataStoreReader, AsyncDataStoreWriter, ClientApi, KvBackend, ReadConsistencyPolicy, StoreEngine,
};

/// The only key of the suite. `KvBackend` takes it as text, the other traits as bytes.
const TEXT_KEY: &str = "stock";
const KEY: &[u8] = TEXT_KEY.as_bytes();

/// A store with all five traits.
pub trait FiveTraits:
    AsyncDataStoreReader<EntryHandleType: Handle> + AsyncDataStoreWriter + StoreEngine + KvBackend + ClientApi
{
}

impl<S> FiveTraits for S where
    S: AsyncDataStoreReader<EntryHandleType: Handle>
        + AsyncDataStoreWriter
        + StoreEngine
        + KvBackend
        + ClientApi
{
}

/// Checks all rules. The calls of [`StoreEngine`] block the thread that polls the future.
///
/// # Panics
///
/// If a rule does not hold. The message lists each broken rule with its row and the finding.
pub async fn run_all<F: Factory<Store: FiveTraits>>(factory: &F) {
    run(factory).await.assert_conforms();
}

/// Checks all rules and returns a report.
pub async fn run<F: Factory<Store: FiveTraits>>(factory: &F) -> Report {
    let mut report = Report::new("one keyspace");
    record_async!(report, factory,
        "own writes": [
            self::every_trait_reads_the_writes_of_its_handle,
            self::the_batch_log_has_the_writes_of_its_handle,
        ],
    );
    report
}

/// Tries every pair of a writer and a reader, each with a value of its own.
async fn every_trait_reads_the_writes_of_its_handle<F: Factory<Store: FiveTraits>>(factory: &F) -> Check {
    let store = factory.create().await;
    for writer in Writer::ALL {
        for reader in Reader::ALL {
            let value = Bytes::from(format!("{writer:?} for {reader:?}"));
            writer.put(&store, &value).await?;
            let found = reader.read(&store).await?;
            equal(format!("{reader:?} after a put through {writer:?}"), found, Some(value))?;

            writer.delete(&store).await?;
            let found = reader.read(&store).await?;
            equal(format!("{reader:?} after a delete through {writer:?}"), found, None)?;
        }
    }
    Ok(())
}

/// The three methods that read the batch log each see the write that has just returned.
async fn the_batch_log_has_the_writes_of_its_handle<F: Factory<Store: FiveTraits>>(factory: &F) -> Check {
    let store = factory.create().await;
    let value = Bytes::from("7");
    for writer in Writer::ALL {
        // An empty batch returns the current sequence. Pruning up to it empties the log, so the three writes
        // below are the only commits in it.
        let last_pruned = works("put_batch", store.put_batch(&[]))?;
        works("prune_batch_log", store.prune_batch_log(last_pruned + 1))?;

        writer.put(&store, &value).await?;
        let oldest = works("oldest_retained_batch", store.oldest_retained_batch())?;
        equal(format!("the oldest batch after a put through {writer:?}"), oldest, Some(last_pruned + 1))?;

        writer.delete(&store).await?;
        equal(
            format!("the sequence after a delete through {writer:?}"),
            store.current_sequence(),
            last_pruned + 2,
        )?;

        writer.put(&store, &value).await?;
        let pairs = works("get_batch", store.get_batch(last_pruned + 3))?;
        equal(
            format!("the batch of a put through {writer:?}"),
            pairs,
            Some(vec![(KEY.into(), value.clone())]),
        )?;
    }
    Ok(())
}

/// The trait that writes the key.
#[derive(Clone, Copy, Debug)]
enum Writer {
    DataStore,
    StoreEngine,
    KvBackend,
    ClientApi,
}

impl Writer {
    const ALL: [Self; 4] = [Self::DataStore, Self::StoreEngine, Self::KvBackend, Self::ClientApi];

    async fn put(self, store: &impl FiveTraits, value: &Bytes) -> Check {
        match self {
            Self::DataStore => works("write", store.write(KEY, value).await).map(drop),
            Self::StoreEngine => {
                works("put_batch", store.put_batch(&[(KEY.into(), value.clone())])).map(drop)
            }
            Self::KvBackend => works("set", store.set(TEXT_KEY, value).await),
            Self::ClientApi => works("put", store.put(KEY, value).await),
        }
    }

    async fn delete(self, store: &impl FiveTraits) -> Check {
        match self {
            Self::DataStore => works("delete", AsyncDataStoreWriter::delete(store, KEY).await).map(drop),
            Self::StoreEngine => works("delete_batch", store.delete_batch(&[KEY])).map(drop),
            Self::KvBackend => works("delete", KvBackend::delete(store, TEXT_KEY).await).map(drop),
            Self::ClientApi => works("delete", ClientApi::delete(store, KEY).await),
        }
    }
}

/// The method that reads the key.
#[derive(Clone, Copy, Debug)]
enum Reader {
    DataStoreRead,
    StoreEngineGet,
    StoreEngineGetMany,
    StoreEngineRangeScan,
    KvBackendGet,
    ClientApiGet,
    ClientApiEventualGet,
    ClientApiEventualGetMulti,
}

impl Reader {
    const ALL: [Self; 8] = [
        Self::DataStoreRead,
        Self::StoreEngineGet,
        Self::StoreEngineGetMany,
        Self::StoreEngineRangeScan,
        Self::KvBackendGet,
        Self::ClientApiGet,
        Self::ClientApiEventualGet,
        Self::ClientApiEventualGetMulti,
    ];

    /// The value of the key, as this method returns it.
    async fn read(self, store: &impl FiveTraits) -> Result<Option<Bytes>, Unmet> {
        let call = format!("{self:?}");
        Ok(match self {
            Self::DataStoreRead => works(call, store.read(KEY).await)?.map(Into::into),
            Self::StoreEngineGet => works(call, StoreEngine::get(store, KEY))?.map(Bytes::from),
            Self::StoreEngineGetMany => {
                let mut pairs = works(call, store.get_many(&[KEY]))?;
                pairs.pop().and_then(|(_, value)| value).map(Bytes::from)
            }
            Self::StoreEngineRangeScan => {
                let mut rows = works(call, store.range_scan(KEY, KEY, 1, true))?;
                rows.pop().map(|(_, value)| value)
            }
            Self::KvBackendGet => works(call, KvBackend::get(store, TEXT_KEY).await)?.map(Bytes::from),
            Self::ClientApiGet => works(call, ClientApi::get(store, KEY).await)?,
            Self::ClientApiEventualGet => works(call, store.get_eventual(KEY).await)?,
            Self::ClientApiEventualGetMulti => {
                let policy = Some(ReadConsistencyPolicy::EventualConsistency);
                let mut values = works(call, store.get_multi_with_policy(&[KEY.into()], policy).await)?;
                values.pop().flatten()
            }
        })
    }
}
