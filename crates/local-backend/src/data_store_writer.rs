//! Implements `AsyncDataStoreWriter` for a local store: writes, renames, copies and deletes.
//!
//! A write checks its payloads, submits a batch to the engine, and returns the tail. Most methods first build a
//! lazy description of their work (`attempted`), which is formatted only for an error.
//!
//! This interface can address an entry by its key or by the hash of its key. So its batches *merge hashes*: a
//! key and its hash name one entry.
//!
//! `pentad-keyspace` implements the same trait for any keyspace. This file calls the engine directly, which
//! saves allocating a future, and leaves only `transfer` and the general case of `copy` to that crate.
//!
//! Invariant: each call is one batch, except that `transfer` commits its copy and its delete separately. A
//! write is refused before its batch is made if one of the caller's payloads is empty.

mod streams;

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::pin::Pin;

use pentad_engine::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, Batch, CommitFuture, Expiry, Value, escape_key};
use pentad_traits::{AsyncDataStoreWriter, async_trait};

use crate::backend::LocalBackend;
use crate::data_store_reader::hash_text;
use crate::errors::io_error;

/// The future of the two stream methods, which cannot be `async fn`s. The caller's reader need not be `Send`,
/// so they read it to its end before they create the future. Their signatures spell out what `async_trait`
/// generates.
type TailFuture<'a> = Pin<Box<dyn Future<Output = io::Result<u64>> + Send + 'a>>;

/// Waits for a commit and returns the end of the log after it. An error names what was `attempted`.
async fn tail_after(commit: CommitFuture, attempted: impl fmt::Display) -> io::Result<u64> {
    match commit.await {
        Ok(outcome) => Ok(outcome.tail.0),
        Err(error) => Err(io_error(attempted, error)),
    }
}

/// Fails for an empty payload, which this interface does not store.
fn refuse_empty(payload: &[u8], attempted: impl fmt::Display) -> io::Result<()> {
    if payload.is_empty() { Err(empty_payload(attempted)) } else { Ok(()) }
}

fn empty_payload(attempted: impl fmt::Display) -> io::Error {
    let text = format!(
        "{attempted}: the payload is empty, which this interface does not store; nothing was written"
    );
    io::Error::new(ErrorKind::InvalidInput, text)
}

impl LocalBackend {
    /// Refuses a batch that is too large, before its values are copied into it. The values may all be the
    /// same slice, so the copies could take far more memory than the caller has. `lengths` has the bytes of
    /// each operation. A single operation is exempt from the limit on bytes.
    fn check_batch_size(&self, operations: usize, lengths: impl Iterator<Item = usize>) -> io::Result<()> {
        let bytes: u64 = lengths.map(|length| length as u64).sum();
        let (what, actual, limit) = if operations > BATCH_OPERATIONS_MAX {
            ("number of entries", operations as u64, BATCH_OPERATIONS_MAX as u64)
        } else if operations > 1 && bytes > BATCH_BYTES_MAX {
            ("length in bytes", bytes, BATCH_BYTES_MAX)
        } else {
            return Ok(());
        };
        let path = self.store.path().display();
        let text = format!(
            "cannot write a batch to {path}: its {what} is {actual}, and the limit is {limit}; \
             nothing was written"
        );
        Err(io::Error::new(ErrorKind::InvalidInput, text))
    }

    /// Submits a batch in which a key and its hash name one entry.
    fn commit_merging(&self, fill: impl FnOnce(&mut Batch)) -> CommitFuture {
        self.commit(|batch| fill(batch.merge_hashes()))
    }

    /// Commits a batch of several entries, and returns the tail. An error reads "cannot `attempted` PATH".
    async fn commit_batch(&self, attempted: &str, fill: impl FnOnce(&mut Batch)) -> io::Result<u64> {
        let path = self.store.path().display();
        let commit = self.commit_merging(fill);
        tail_after(commit, fmt::from_fn(|f| write!(f, "cannot {attempted} {path}"))).await
    }
}

#[async_trait]
impl AsyncDataStoreWriter for LocalBackend {
    type DataStoreType = Self;

    // In both stream methods, `drain` blocks the caller until it has copied the reader into the store. The
    // future then finishes that value and commits it. An error of `drain` comes out of the future.
    fn write_stream<'life0, 'life1, 'life2, 'async_trait, R>(
        &'life0 self,
        key: &'life1 [u8],
        reader: &'life2 mut R,
    ) -> TailFuture<'async_trait>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait,
        'life2: 'async_trait,
    {
        let attempted = fmt::from_fn(move |f| write!(f, "cannot write a stream to {}", escape_key(key)));
        let drained = streams::drain(&self.store, reader, &attempted);
        Box::pin(async move {
            let staged = streams::finish(drained?, &attempted).await?;
            let commit = self.commit_merging(|batch| {
                batch.put(key, staged);
            });
            tail_after(commit, attempted).await
        })
    }

    fn write_stream_with_key_hash<'life0, 'life1, 'async_trait, R>(
        &'life0 self,
        key_hash: u64,
        reader: &'life1 mut R,
    ) -> TailFuture<'async_trait>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait,
    {
        let attempted = fmt::from_fn(move |f| write!(f, "cannot write a stream to {}", hash_text(key_hash)));
        let drained = streams::drain(&self.store, reader, &attempted);
        Box::pin(async move {
            let staged = streams::finish(drained?, &attempted).await?;
            let commit = self.commit_merging(|batch| {
                batch.put_hashed(key_hash, staged);
            });
            tail_after(commit, attempted).await
        })
    }

    async fn write(&self, key: &[u8], payload: &[u8]) -> io::Result<u64> {
        let attempted = fmt::from_fn(|f| write!(f, "cannot write {}", escape_key(key)));
        refuse_empty(payload, &attempted)?;
        let commit = self.commit_merging(|batch| {
            batch.put(key, payload);
        });
        tail_after(commit, attempted).await
    }

    async fn write_with_key_hash(&self, key_hash: u64, payload: &[u8]) -> io::Result<u64> {
        let attempted = fmt::from_fn(|f| write!(f, "cannot write {}", hash_text(key_hash)));
        refuse_empty(payload, &attempted)?;
        let commit = self.commit_merging(|batch| {
            batch.put_hashed(key_hash, payload);
        });
        tail_after(commit, attempted).await
    }

    async fn batch_write(&self, entries: &[(&[u8], &[u8])]) -> io::Result<u64> {
        self.check_batch_size(entries.len(), entries.iter().map(|(key, payload)| key.len() + payload.len()))?;
        for (key, payload) in entries {
            let attempted = fmt::from_fn(|f| write!(f, "cannot write a batch with {}", escape_key(key)));
            refuse_empty(payload, attempted)?;
        }
        self.commit_batch("write a batch to", |batch| {
            batch.put_all(entries);
        })
        .await
    }

    async fn batch_write_with_key_hashes(
        &self,
        prehashed_keys: Vec<(u64, &[u8])>,
        allow_null_bytes: bool,
    ) -> io::Result<u64> {
        self.check_batch_size(prehashed_keys.len(), prehashed_keys.iter().map(|(_, payload)| payload.len()))?;
        for (hash, payload) in &prehashed_keys {
            let attempted = fmt::from_fn(|f| write!(f, "cannot write a batch with {}", hash_text(*hash)));
            refuse_empty(payload, &attempted)?;
            if !allow_null_bytes && *payload == b"\0" {
                let text = format!(
                    "{attempted}: the payload is one NUL byte, which the caller does not allow; \
                     nothing was written"
                );
                return Err(io::Error::new(ErrorKind::InvalidInput, text));
            }
        }
        self.commit_batch("write a batch to", |batch| {
            batch.put_all_hashed(&prehashed_keys);
        })
        .await
    }

    async fn rename(&self, old_key: &[u8], new_key: &[u8]) -> io::Result<u64> {
        let commit = self.commit_merging(|batch| {
            batch.rename(old_key, new_key);
        });
        match commit.await {
            Ok(outcome) => Ok(outcome.tail.0),
            // In these two cases, the engine's message is complete and names the key already.
            Err(error) if error.kind() == pentad_engine::ErrorKind::KeyNotFound || old_key == new_key => {
                Err(error.into())
            }
            Err(error) => {
                let old = escape_key(old_key);
                let new = escape_key(new_key);
                Err(io_error(format_args!("cannot rename {old} to {new}"), error))
            }
        }
    }

    async fn copy(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        // A short value that fits the target is copied with one read and one put.
        let fits = |(value, _): &(Value, Expiry)| value.len() as u64 <= target.limits.kv_value_bytes_max;
        let Some((value, expiry)) = self.store.short_entry_for(key, &target.store).filter(fits) else {
            // The general copy handles long values, and reports every reason not to copy.
            return Ok(Box::pin(pentad_keyspace::copy(&self.directory(), key, &target.directory())).await?);
        };
        let commit = target.commit_merging(|batch| {
            batch.put_expiring(key, &value[..], expiry);
        });
        let path = target.store.path().display();
        tail_after(commit, fmt::from_fn(|f| write!(f, "cannot copy {} to {path}", escape_key(key)))).await
    }

    async fn transfer(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        Ok(pentad_keyspace::transfer(&self.directory(), key, &target.directory()).await?)
    }

    async fn delete(&self, key: &[u8]) -> io::Result<u64> {
        let commit = self.commit_merging(|batch| {
            batch.delete_with_hashed(key);
        });
        tail_after(commit, fmt::from_fn(|f| write!(f, "cannot delete {}", escape_key(key)))).await
    }

    async fn batch_delete(&self, keys: &[&[u8]]) -> io::Result<u64> {
        self.commit_batch("delete a batch from", |batch| {
            for key in keys {
                batch.delete_with_hashed(key);
            }
        })
        .await
    }

    async fn batch_delete_key_hashes(&self, prehashed_keys: &[u64]) -> io::Result<u64> {
        self.commit_batch("delete a batch from", |batch| {
            for hash in prehashed_keys {
                batch.delete_hashed(*hash);
            }
        })
        .await
    }
}
