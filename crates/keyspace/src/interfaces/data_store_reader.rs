//! Implements `AsyncDataStoreReader` for `Interfaces`, whose field `self.0` is a keyspace. All reads are
//! linearizable.
//!
//! In this trait, a key and its 64-bit hash name the same entry, and a writer may store an entry under the
//! hash alone. So a read by key uses `Lookup::KeyOrHash`, which finds the newer of the two entries. A read by
//! hash uses `Lookup::Hash`.
//!
//! Each error becomes an `io::Error` whose message says what could not be read, and in which store.

use std::fmt::Display;
use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use pentad_traits::{AsyncDataStoreReader, EntryMetadata};

use super::{Interfaces, hash_text};
use crate::error::{Error, escape_key};
use crate::key_hash;
use crate::keyspace::Consistency::Linearizable;
use crate::view::{Info, Lookup};

impl Interfaces {
    /// Puts "cannot read SUBJECT in STORE" before the message of `error`.
    fn read_error(&self, subject: impl Display, error: Error) -> io::Error {
        error.context(format_args!("cannot read {subject} in {}", self.0.place())).into()
    }

    /// `read_error` with the key or the hash of `lookup` as the subject.
    fn entry_read_error(&self, lookup: Lookup<'_>, error: Error) -> io::Error {
        match lookup {
            Lookup::Key(key) | Lookup::KeyOrHash(key) => self.read_error(escape_key(key), error),
            Lookup::Hash(hash) => self.read_error(hash_text(hash), error),
        }
    }

    async fn info(&self, lookup: Lookup<'_>) -> io::Result<Option<Info>> {
        self.0.info(lookup, Linearizable).await.map_err(|error| self.entry_read_error(lookup, error))
    }

    async fn value(&self, lookup: Lookup<'_>) -> io::Result<Option<Bytes>> {
        self.0.get(lookup, Linearizable).await.map_err(|error| self.entry_read_error(lookup, error))
    }

    async fn values(&self, lookups: Vec<Lookup<'_>>) -> io::Result<Vec<Option<Bytes>>> {
        let values = self.0.get_many(&lookups, Linearizable).await;
        values.map_err(|error| self.read_error(format_args!("{} keys", lookups.len()), error))
    }
}

#[async_trait]
impl AsyncDataStoreReader for Interfaces {
    type EntryHandleType = Bytes;

    async fn exists(&self, key: &[u8]) -> io::Result<bool> {
        Ok(self.info(Lookup::KeyOrHash(key)).await?.is_some())
    }

    async fn exists_with_key_hash(&self, prehashed_key: u64) -> io::Result<bool> {
        Ok(self.info(Lookup::Hash(prehashed_key)).await?.is_some())
    }

    async fn read(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.value(Lookup::KeyOrHash(key)).await
    }

    async fn read_with_key_hash(&self, prehashed_key: u64) -> io::Result<Option<Bytes>> {
        self.value(Lookup::Hash(prehashed_key)).await
    }

    async fn read_last_entry(&self) -> io::Result<Option<Bytes>> {
        self.0.last_value().await.map_err(|error| self.read_error("the last entry", error))
    }

    async fn batch_read(&self, keys: &[&[u8]]) -> io::Result<Vec<Option<Bytes>>> {
        self.values(keys.iter().map(|key| Lookup::KeyOrHash(key)).collect()).await
    }

    async fn batch_read_hashed_keys(
        &self,
        prehashed_keys: &[u64],
        non_hashed_keys: Option<&[&[u8]]>,
    ) -> io::Result<Vec<Option<Bytes>>> {
        let Some(keys) = non_hashed_keys else {
            return self.values(prehashed_keys.iter().copied().map(Lookup::Hash).collect()).await;
        };
        if prehashed_keys.len() != keys.len() {
            let place = self.0.place();
            let hash_count = prehashed_keys.len();
            let key_count = keys.len();
            let text =
                format!("cannot read from {place}: {hash_count} key hashes were given with {key_count} keys");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        // With keys, the read goes by key. A key that does not have its given hash counts as absent.
        let mut values = self.batch_read(keys).await?;
        for (value, (key, hash)) in values.iter_mut().zip(keys.iter().zip(prehashed_keys)) {
            if value.is_some() && key_hash(key) != *hash {
                *value = None;
            }
        }
        Ok(values)
    }

    async fn read_metadata(&self, key: &[u8]) -> io::Result<Option<EntryMetadata>> {
        Ok(self.info(Lookup::KeyOrHash(key)).await?.map(|info| EntryMetadata {
            key_hash: key_hash(key),
            prev_offset: info.offset,
            checksum: info.checksum.to_le_bytes(),
        }))
    }

    async fn len(&self) -> io::Result<usize> {
        let read = self.0.status(Linearizable).await;
        let status = read.map_err(|error| self.read_error("the number of keys", error))?;
        usize::try_from(status.entries).map_err(io::Error::other)
    }

    async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len().await? == 0)
    }

    async fn file_size(&self) -> io::Result<u64> {
        self.0.stored_bytes().await.map_err(|error| self.read_error("the size", error))
    }
}
