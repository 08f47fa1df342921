//! Implements `AsyncDataStoreReader` for a local store: reads of values in place, by key or by hash.
//!
//! This interface can store hash-only entries. A read by key must find such an entry too, so it calls the engine's
//! `_with_hashed` methods. A read by hash calls the `_hashed` methods. Each method makes one call of the engine,
//! and adds to an error what was being read.
//!
//! Invariants: a lookup by key finds the entry of that key or the hash-only entry under its hash, whichever
//! is newer, but never the entry of another key. No method waits for a commit or a sync.

use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::Poll;

use pentad_engine::env::boxed_call;
use pentad_engine::{Error, Value, escape_key, key_hash};
use pentad_traits::{AsyncDataStoreReader, EntryMetadata, async_trait};

use crate::backend::LocalBackend;
use crate::errors::io_error;

impl LocalBackend {
    /// Returns a closure for `map_err`, which puts "cannot read `what` in PATH" before the engine's message.
    fn read_error<'a>(&'a self, what: impl fmt::Display + 'a) -> impl FnOnce(Error) -> io::Error + 'a {
        move |error| io_error(format_args!("cannot read {what} in {}", self.store.path().display()), error)
    }

    #[cold]
    fn key_error(&self, key: &[u8], error: Error) -> io::Error {
        self.read_error(key_text(key))(error)
    }

    #[cold]
    fn hash_error(&self, hash: u64, error: Error) -> io::Error {
        self.read_error(hash_text(hash))(error)
    }
}

/// The future of an `async fn` of the trait. The point reads build it themselves, which saves its allocation.
type Boxed<'f, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'f>>;

#[async_trait]
impl AsyncDataStoreReader for LocalBackend {
    /// Borrows from the store's memory map and stays valid after an overwrite, a delete, a compaction and the
    /// close.
    type EntryHandleType = Value;

    #[inline]
    fn exists<'a: 'f, 'k: 'f, 'f>(&'a self, key: &'k [u8]) -> Boxed<'f, bool> {
        boxed_call(
            #[inline(always)]
            move || {
                Poll::Ready(self.store.contains_with_hashed(key).map_err(|error| self.key_error(key, error)))
            },
        )
    }

    #[inline]
    fn exists_with_key_hash<'a: 'f, 'f>(&'a self, hash: u64) -> Boxed<'f, bool> {
        boxed_call(
            #[inline(always)]
            move || Poll::Ready(self.store.contains_hash(hash).map_err(|error| self.hash_error(hash, error))),
        )
    }

    #[inline]
    fn read<'a: 'f, 'k: 'f, 'f>(&'a self, key: &'k [u8]) -> Boxed<'f, Option<Value>> {
        boxed_call(
            #[inline(always)]
            move || {
                self.store.get_with_hashed_then(
                    key,
                    #[inline(always)]
                    move |key, result| Poll::Ready(result.map_err(|error| self.key_error(key, error))),
                )
            },
        )
    }

    #[inline]
    fn read_with_key_hash<'a: 'f, 'f>(&'a self, hash: u64) -> Boxed<'f, Option<Value>> {
        boxed_call(
            #[inline(always)]
            move || Poll::Ready(self.store.get_hashed(hash).map_err(|error| self.hash_error(hash, error))),
        )
    }

    async fn read_last_entry(&self) -> io::Result<Option<Value>> {
        self.store.last_entry().map_err(self.read_error("the last entry"))
    }

    async fn batch_read(&self, keys: &[&[u8]]) -> io::Result<Vec<Option<Value>>> {
        self.store.get_many_with_hashed(keys).map_err(self.read_error(format_args!("{} keys", keys.len())))
    }

    async fn batch_read_hashed_keys(
        &self,
        prehashed_keys: &[u64],
        non_hashed_keys: Option<&[&[u8]]>,
    ) -> io::Result<Vec<Option<Value>>> {
        let Some(keys) = non_hashed_keys else {
            return self
                .store
                .get_many_hashed(prehashed_keys)
                .map_err(self.read_error(format_args!("{} key hashes", prehashed_keys.len())));
        };
        if prehashed_keys.len() != keys.len() {
            let text = format!(
                "cannot read from {}: {} key hashes were given with {} keys",
                self.store.path().display(),
                prehashed_keys.len(),
                keys.len(),
            );
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        // The caller has given both keys and hashes. Look up the keys, and then check each hash against its
        // key.
        let read = self.store.get_many_with_hashed(keys);
        let mut values = read.map_err(self.read_error(format_args!("{} keys", keys.len())))?;
        for ((hash, key), value) in prehashed_keys.iter().zip(keys).zip(&mut values) {
            // A pair whose hash is not the hash of its key names no entry.
            if value.is_some() && key_hash(key) != *hash {
                *value = None;
            }
        }
        Ok(values)
    }

    async fn read_metadata(&self, key: &[u8]) -> io::Result<Option<EntryMetadata>> {
        let info = self.store.entry_info_with_hashed(key).map_err(self.read_error(key_text(key)))?;
        Ok(info.map(|info| EntryMetadata {
            key_hash: info.key_hash,
            prev_offset: info.log_offset.0,
            checksum: info.checksum,
        }))
    }

    async fn len(&self) -> io::Result<usize> {
        usize::try_from(self.store.len()).map_err(io::Error::other)
    }

    async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.store.is_empty())
    }

    async fn file_size(&self) -> io::Result<u64> {
        Ok(self.store.disk_bytes())
    }
}

/// Shows a key in a message. Does no work unless the message is written.
fn key_text(key: &[u8]) -> impl fmt::Display {
    fmt::from_fn(|f| f.write_str(&escape_key(key)))
}

/// Shows a key hash in a message. Does no work unless the message is written.
pub(crate) fn hash_text(hash: u64) -> impl fmt::Display {
    fmt::from_fn(move |f| write!(f, "key hash {hash:#018x}"))
}
