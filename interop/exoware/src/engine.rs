//! The traits of exoware over a store.
//!
//! Invariant: a thread of the runtime never waits for a sync, and reads at most one value itself.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use exoware_sdk::prune_policy::PrunePolicyDocument;
use exoware_sdk::retention::RetentionPolicy;
use exoware_server::{Ingest, IngestError, Log, LogBatch, Prune, Query, QueryExtra, Retention, Sequence};
use pentad_engine::{self as pentad, Batch, ErrorKind, Options, Store};

use crate::prune;
use crate::retention::Retainer;
use crate::scan::Scan;

/// An engine for [`exoware_server::AppState::new`]. Clones share the store.
#[derive(Clone, Debug)]
pub struct Engine {
    store: Store,
    retainer: Arc<Retainer>,
}

impl Engine {
    /// Opens or creates the store in the directory `path`. It retains every batch, unless a client has set a
    /// retention rule.
    ///
    /// # Errors
    ///
    /// As [`Options::open`], or the stored rule is unreadable.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, String> {
        Self::open_with(path, Options::new())
    }

    /// The same with other options. Their retention is ignored.
    ///
    /// # Errors
    ///
    /// As [`Engine::open`].
    pub fn open_with(path: impl AsRef<Path>, options: Options) -> Result<Self, String> {
        let store = options.retention(pentad::Retention::All).open(path).map_err(text)?;
        Ok(Self { retainer: Arc::new(Retainer::restore(store.clone())?), store })
    }

    /// The store, for backups, statistics and closing.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Applies the retention rule after a commit. The commit is durable, so a failure here must not make the
    /// client repeat it.
    async fn trim(&self) {
        let retainer = Arc::clone(&self.retainer);
        if retainer.is_behind()
            && let Err(error) = blocking(move || retainer.catch_up()).await
        {
            tracing::warn!(%error, "cannot apply the retention rule; the next write tries again");
        }
    }
}

/// The traits of exoware have texts as errors.
pub(crate) fn text(error: impl Display) -> String {
    error.to_string()
}

/// Runs `work` on a thread that may wait for the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(text)?
}

impl Sequence for Engine {
    fn current_sequence(&self) -> u64 {
        self.store.sequence().0
    }
}

impl Ingest for Engine {
    async fn put_batch(&self, kvs: Vec<(Bytes, Bytes)>) -> Result<u64, IngestError> {
        let mut batch = Batch::new();
        batch.always();
        for (key, value) in kvs {
            batch.put(key, value);
        }
        let outcome = self.store.submit(batch).await.map_err(|error| match error.kind() {
            ErrorKind::DiskFull | ErrorKind::Closed => IngestError::Unavailable { message: text(error) },
            _ => IngestError::Internal { message: text(error) },
        })?;
        self.trim().await;
        Ok(outcome.sequence.expect("a batch with `always` takes a sequence").0)
    }
}

impl Query for Engine {
    type RangeScan = Scan;

    async fn get(&self, key: Bytes) -> Result<(Option<Bytes>, QueryExtra), String> {
        Ok((self.store.get(key).map_err(text)?.map(Bytes::from), QueryExtra::new()))
    }

    async fn range_scan(
        &self,
        start: Bytes,
        end: Bytes,
        limit: usize,
        forward: bool,
    ) -> Result<Scan, String> {
        Ok(Scan::new(&self.store, start, end, limit, forward))
    }

    async fn get_many(&self, keys: Vec<Bytes>) -> Result<(Vec<(Bytes, Option<Bytes>)>, QueryExtra), String> {
        let store = self.store.clone();
        blocking(move || {
            let values = store.get_many(&keys).map_err(text)?.into_iter().map(|value| value.map(Bytes::from));
            Ok((keys.into_iter().zip(values).collect(), QueryExtra::new()))
        })
        .await
    }
}

impl Prune for Engine {
    async fn apply_prune_policies(&self, document: PrunePolicyDocument) -> Result<(), String> {
        let store = self.store.clone();
        blocking(move || prune::apply(&store, &document)).await?;
        self.trim().await;
        Ok(())
    }
}

impl Log for Engine {
    async fn get_batch(&self, sequence_number: u64) -> Result<Option<LogBatch>, String> {
        let store = self.store.clone();
        blocking(move || {
            let Some(pairs) = store.batch(pentad::Sequence(sequence_number)).map_err(text)? else {
                return Ok(None);
            };
            let pairs = pairs.into_iter().map(|(key, value)| (key, value.into()));
            Ok(Some(LogBatch::from_entries(sequence_number, pairs.collect())))
        })
        .await
    }

    async fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.store.oldest_batch().map(|sequence| sequence.0))
    }
}

impl Retention for Engine {
    async fn set_retention(&self, policy: Option<RetentionPolicy>) -> Result<Option<u64>, String> {
        let retainer = Arc::clone(&self.retainer);
        blocking(move || retainer.set(policy)).await?;
        self.oldest_retained_batch().await
    }
}
