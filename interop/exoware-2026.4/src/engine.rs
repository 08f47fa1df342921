//! exoware's `StoreEngine` over Pentad's, which has the same methods.

use std::path::Path;

use bytes::Bytes;
use pentad_local_backend::{Error, LocalBackend, Options, Retention, StoreEngine};

/// An engine for [`exoware_server::AppState::new`].
#[derive(Clone, Debug)]
pub struct Engine<E = LocalBackend>(E);

impl Engine {
    /// Opens or creates the store in the directory `path`. It retains every batch until a client prunes it.
    ///
    /// # Errors
    ///
    /// As [`LocalBackend::open`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self, Error> {
        LocalBackend::options().engine(Options::new().retention(Retention::All)).open(path).map(Self)
    }
}

impl<E> Engine<E> {
    /// Wraps any implementation of Pentad's `StoreEngine`. Open it with [`Retention::All`], or it drops old
    /// batches unasked.
    pub fn new(inner: E) -> Self {
        Self(inner)
    }

    /// The wrapped store, for backups and the other interfaces.
    pub fn inner(&self) -> &E {
        &self.0
    }
}

impl<E: StoreEngine> exoware_server::StoreEngine for Engine<E> {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        self.0.put_batch(kvs)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.0.get(key)
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        self.0.range_scan(start, end, limit, forward)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        self.0.get_many(keys)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        self.0.delete_batch(keys)
    }

    fn current_sequence(&self) -> u64 {
        self.0.current_sequence()
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        self.0.get_batch(sequence_number)
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        self.0.oldest_retained_batch()
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        self.0.prune_batch_log(cutoff_exclusive)
    }
}
