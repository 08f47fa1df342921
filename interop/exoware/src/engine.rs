//! The traits of exoware over a keyspace in any place.
//!
//! Invariant: a thread of the runtime never waits for a sync, and reads at most one value itself.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use exoware_sdk::prune_policy::PrunePolicyDocument;
use exoware_sdk::retention::RetentionPolicy;
use exoware_server::{Ingest, IngestError, Log, LogBatch, Prune, Query, QueryExtra, Retention, Sequence};
use pentad_engine::{self as pentad, Options, Store};
use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::{At, Batch, ErrorKind, Expiry, Keyspace, Lookup, wait};
use pentad_local_backend::Directory;

use crate::prune;
use crate::retention::Retainer;
use crate::scan::Scan;

/// An engine for [`exoware_server::AppState::new`]. Clones share the store. `S` is `()` for an engine that did not
/// open a directory itself.
#[derive(Clone, Debug)]
pub struct Engine<S = Store> {
    store: S,
    keyspace: Arc<dyn Keyspace>,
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
        let keyspace: Arc<dyn Keyspace> = Arc::new(Directory::new(store.clone()));
        let retainer = Arc::new(Retainer::restore(Arc::clone(&keyspace), Some(store.clone()))?);
        Ok(Self { store, keyspace, retainer })
    }

    /// The store, for backups, statistics and closing.
    pub fn store(&self) -> &Store {
        &self.store
    }
}

impl Engine<()> {
    /// An engine on a cluster or a bucket, such as `client.keyspace()`. The place must retain every batch by
    /// itself. The retention rule is a key of the namespace `exoware`.
    ///
    /// # Errors
    ///
    /// The place does not answer, or the stored rule is unreadable.
    pub async fn on(keyspace: Arc<dyn Keyspace>) -> Result<Self, String> {
        let place = Arc::clone(&keyspace);
        Ok(Self {
            store: (),
            keyspace,
            retainer: Arc::new(blocking(|| Retainer::restore(place, None)).await?),
        })
    }
}

impl<S> Engine<S> {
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

impl<S: Send + Sync + 'static> Sequence for Engine<S> {
    fn current_sequence(&self) -> u64 {
        self.keyspace.sequence_seen()
    }
}

impl<S: Send + Sync + 'static> Ingest for Engine<S> {
    async fn put_batch(&self, kvs: Vec<(Bytes, Bytes)>) -> Result<u64, IngestError> {
        let mut batch = Batch::new();
        batch.always = true;
        for (key, value) in kvs {
            batch.put_content(key, value, Expiry::Never);
        }
        let outcome = self.keyspace.commit(batch).await.map_err(|error| match error.kind() {
            // A client repeats a put that found the store unavailable.
            ErrorKind::DiskFull | ErrorKind::Closed | ErrorKind::Unavailable
                if !error.is_outcome_unknown() =>
            {
                IngestError::Unavailable { message: text(error) }
            }
            _ => IngestError::Internal { message: text(error) },
        })?;
        self.trim().await;
        Ok(outcome.sequence.expect("a batch with `always` takes a sequence"))
    }
}

impl<S: Send + Sync + 'static> Query for Engine<S> {
    type RangeScan = Scan;

    async fn get(&self, key: Bytes) -> Result<(Option<Bytes>, QueryExtra), String> {
        Ok((self.keyspace.get(Lookup::Key(&key), Linearizable).await?, QueryExtra::new()))
    }

    async fn range_scan(
        &self,
        start: Bytes,
        end: Bytes,
        limit: usize,
        forward: bool,
    ) -> Result<Scan, String> {
        Ok(Scan::new(&*self.keyspace.view(At::NOW).await?, start, end, limit, forward))
    }

    async fn get_many(&self, keys: Vec<Bytes>) -> Result<(Vec<(Bytes, Option<Bytes>)>, QueryExtra), String> {
        let keyspace = Arc::clone(&self.keyspace);
        blocking(move || {
            let lookups: Vec<_> = keys.iter().map(|key| Lookup::Key(key)).collect();
            let values = wait(keyspace.get_many(&lookups, Linearizable))?;
            Ok((keys.into_iter().zip(values).collect(), QueryExtra::new()))
        })
        .await
    }
}

impl<S: Send + Sync + 'static> Prune for Engine<S> {
    async fn apply_prune_policies(&self, document: PrunePolicyDocument) -> Result<(), String> {
        let keyspace = Arc::clone(&self.keyspace);
        blocking(move || prune::apply(&*keyspace, &document)).await?;
        self.trim().await;
        Ok(())
    }
}

impl<S: Send + Sync + 'static> Log for Engine<S> {
    async fn get_batch(&self, sequence_number: u64) -> Result<Option<LogBatch>, String> {
        let keyspace = Arc::clone(&self.keyspace);
        blocking(move || {
            let pairs = wait(keyspace.pairs(sequence_number))?;
            Ok(pairs.map(|pairs| LogBatch::from_entries(sequence_number, pairs)))
        })
        .await
    }

    async fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.keyspace.status(Linearizable).await?.oldest_commit)
    }
}

impl<S: Send + Sync + 'static> Retention for Engine<S> {
    async fn set_retention(&self, policy: Option<RetentionPolicy>) -> Result<Option<u64>, String> {
        let retainer = Arc::clone(&self.retainer);
        blocking(move || retainer.set(policy)).await?;
        self.oldest_retained_batch().await
    }
}
