//! Implements `AsyncDataStoreWriter` for `Interfaces`, whose field `self.0` is a keyspace.
//!
//! The trait has three rules that shape this file:
//!
//! - Each write returns the tail.
//! - A key and its 64-bit hash name the same entry, so each batch sets `merges_hashes`.
//! - An empty payload is refused.
//!
//! Throughout the file, `attempted` is the beginning of an error message, such as "cannot write a batch to
//! STORE". It is formatted only if an error occurs.
//!
//! A write takes one of two ways. `commit_writes` lends the caller's slices to the keyspace, which decides
//! whether to copy them. `commit_batch` builds an owned `Batch`, which a rename and a stream need.
//!
//! Invariant: each write is one commit, except that `transfer` commits its copy and its delete separately. A
//! stream is invisible until its commit, and a stream that fails or is dropped leaves nothing behind.

use std::fmt::{self, Display};
use std::io::{self, ErrorKind, Read};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use pentad_traits::AsyncDataStoreWriter;

use super::{Interfaces, hash_text};
use crate::batch::{Batch, Expiry, Staged};
use crate::borrowed::{BorrowedBatch, Writes};
use crate::error::escape_key;
use crate::handoff::on_thread;
use crate::keyspace::Upload;
use crate::limits::BATCH_BYTES_MAX;

/// The size of the buffer for the first read of a stream. The buffer starts small, because zeroing a long
/// buffer would cost half as much as a whole short write.
const FIRST_PIECE_BYTES: usize = 4 << 10;
/// After a read that fills the buffer, the buffer grows by this factor.
const BUFFER_GROWTH: usize = 4;
/// The most bytes that a stream reads at a time.
const PIECE_BYTES: usize = 64 << 10;
/// The most entries in a batch.
pub(super) const BATCH_OPERATIONS_MAX: usize = 1 << 20;

fn refused(attempted: impl Display, cause: impl Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, format!("{attempted}: {cause}; nothing was written"))
}

fn refuse_empty(payload: &[u8], attempted: impl Display) -> io::Result<()> {
    match payload {
        [] => Err(refused(attempted, "the payload is empty, which this interface does not store")),
        _ => Ok(()),
    }
}

/// Reads the payload of `write_stream` to its end on this thread, and passes it to `append` in pieces.
/// Refuses an empty payload. An error of the reader is returned as it is, and an error of `append` gets
/// `attempted` before its message.
pub fn read_stream(
    mut reader: impl Read,
    attempted: impl Display,
    mut append: impl FnMut(&[u8]) -> crate::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; FIRST_PIECE_BYTES];
    let mut has_read_bytes = false;
    loop {
        let length = match reader.read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Ok(0) if has_read_bytes => return Ok(()),
            length => length?,
        };
        // The length is 0 here only if the reader has ended before its first byte.
        refuse_empty(&buffer[..length], &attempted)?;
        append(&buffer[..length]).map_err(|error| error.context(&attempted))?;
        if length == buffer.len() {
            buffer.resize(PIECE_BYTES.min(BUFFER_GROWTH * length), 0);
        }
        has_read_bytes = true;
    }
}

impl Interfaces {
    /// Commits the batch that `fill` fills, and returns the end of the log after it.
    async fn commit_batch(&self, attempted: impl Display, fill: impl FnOnce(&mut Batch)) -> io::Result<u64> {
        let mut batch = Batch::new();
        batch.tail = true;
        batch.merges_hashes = true;
        fill(&mut batch);
        let outcome = self.0.commit(batch).await.map_err(|error| error.context(attempted))?;
        Ok(outcome.tail)
    }

    /// Commits `writes`, which borrow the caller's memory, and returns the end of the log after them.
    async fn commit_writes(&self, attempted: impl Display, writes: Writes<'_>) -> io::Result<u64> {
        let batch = BorrowedBatch { tail: true, merges_hashes: true, ..BorrowedBatch::new(writes) };
        let outcome = self.0.commit_borrowed(batch).await.map_err(|error| error.context(attempted))?;
        Ok(outcome.tail)
    }

    /// The text "cannot ACTION STORE", for `attempted`.
    fn cannot(&self, action: &'static str) -> impl Display + '_ {
        fmt::from_fn(move |f| write!(f, "cannot {action} {}", self.0.place()))
    }

    /// Refuses a batch beyond the limits before it is copied. `lengths` has the bytes of each entry.
    fn check_size(&self, lengths: impl ExactSizeIterator<Item = usize>) -> io::Result<()> {
        let entries = lengths.len();
        let bytes: usize = lengths.sum();
        let (measure, actual, limit) = if entries > BATCH_OPERATIONS_MAX {
            ("number of entries", entries, BATCH_OPERATIONS_MAX)
        } else if entries > 1 && bytes > BATCH_BYTES_MAX {
            ("length in bytes", bytes, BATCH_BYTES_MAX)
        } else {
            return Ok(());
        };
        let cause = format_args!("its {measure} is {actual}, and the limit is {limit}");
        Err(refused(self.cannot("write a batch to"), cause))
    }

    /// Starts an upload, and writes all bytes of `reader` into it. This blocks the calling thread.
    fn read_into_upload(
        &self,
        reader: &mut dyn Read,
        attempted: impl Display,
    ) -> io::Result<Box<dyn Upload>> {
        let mut upload = self.0.upload().map_err(|error| error.context(&attempted))?;
        read_stream(reader, attempted, |piece| upload.write(piece))?;
        Ok(upload)
    }

    /// Writes a stream. `subject` names its key or hash in messages, and `put` adds the finished upload to
    /// the batch.
    ///
    /// The reader need not be `Send`, so the future must not hold it. This call therefore reads it into an
    /// upload at once. The future only finishes the upload and commits.
    fn upload_and_commit<'k>(
        &'k self,
        reader: &mut dyn Read,
        subject: impl Fn() -> String + Send + Sync + 'k,
        put: impl FnOnce(&mut Batch, Staged) + Send + 'k,
    ) -> BoxFuture<'k, io::Result<u64>> {
        let attempted = fmt::from_fn(move |f| write!(f, "cannot write a stream to {}", subject()));
        let upload = self.read_into_upload(reader, &attempted);
        Box::pin(async move {
            let upload = upload?;
            // Finishing blocks unless the upload is still in memory, and a poll must not block.
            let more_bytes = 0;
            let finished = if upload.stays_in_memory(more_bytes) {
                upload.finish()
            } else {
                on_thread("pentad-stream", move |_| upload.finish())?.await?
            };
            let staged = finished.map_err(|error| error.context(&attempted))?;
            self.commit_batch(attempted, |batch| put(batch, staged)).await
        })
    }
}

#[async_trait]
impl AsyncDataStoreWriter for Interfaces {
    type DataStoreType = Self;

    // The two stream methods spell out the signatures that `async_trait` would generate. As an `async fn`,
    // each would keep the reader in its future.
    fn write_stream<'life0, 'life1, 'life2, 'async_trait, R>(
        &'life0 self,
        key: &'life1 [u8],
        reader: &'life2 mut R,
    ) -> BoxFuture<'async_trait, io::Result<u64>>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait,
        'life2: 'async_trait,
    {
        self.upload_and_commit(
            reader,
            move || escape_key(key),
            move |batch, staged| {
                batch.put_content(key, staged, Expiry::Never);
            },
        )
    }

    fn write_stream_with_key_hash<'life0, 'life1, 'async_trait, R>(
        &'life0 self,
        key_hash: u64,
        reader: &'life1 mut R,
    ) -> BoxFuture<'async_trait, io::Result<u64>>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait,
    {
        self.upload_and_commit(
            reader,
            move || hash_text(key_hash),
            move |batch, staged| {
                batch.put_hashed(key_hash, staged);
            },
        )
    }

    async fn write(&self, key: &[u8], payload: &[u8]) -> io::Result<u64> {
        let attempted = fmt::from_fn(|f| write!(f, "cannot write {}", escape_key(key)));
        refuse_empty(payload, &attempted)?;
        self.commit_writes(attempted, Writes::Put { key, value: payload, expiry: Expiry::Never }).await
    }

    async fn write_with_key_hash(&self, key_hash: u64, payload: &[u8]) -> io::Result<u64> {
        let attempted = fmt::from_fn(|f| write!(f, "cannot write {}", hash_text(key_hash)));
        refuse_empty(payload, &attempted)?;
        self.commit_writes(attempted, Writes::PutHashed(&[(key_hash, payload)])).await
    }

    async fn batch_write(&self, entries: &[(&[u8], &[u8])]) -> io::Result<u64> {
        self.check_size(entries.iter().map(|(key, payload)| key.len() + payload.len()))?;
        for (key, payload) in entries {
            refuse_empty(
                payload,
                fmt::from_fn(|f| write!(f, "cannot write a batch with {}", escape_key(key))),
            )?;
        }
        self.commit_writes(self.cannot("write a batch to"), Writes::PutSlices(entries)).await
    }

    async fn batch_write_with_key_hashes(
        &self,
        prehashed_keys: Vec<(u64, &[u8])>,
        allow_null_bytes: bool,
    ) -> io::Result<u64> {
        self.check_size(prehashed_keys.iter().map(|(_, payload)| payload.len()))?;
        for (hash, payload) in &prehashed_keys {
            let attempted = fmt::from_fn(|f| write!(f, "cannot write a batch with {}", hash_text(*hash)));
            refuse_empty(payload, &attempted)?;
            if !allow_null_bytes && *payload == b"\0" {
                return Err(refused(
                    attempted,
                    "the payload is one NUL byte, which the caller does not allow",
                ));
            }
        }
        self.commit_writes(self.cannot("write a batch to"), Writes::PutHashed(&prehashed_keys)).await
    }

    async fn rename(&self, old_key: &[u8], new_key: &[u8]) -> io::Result<u64> {
        let attempted =
            fmt::from_fn(|f| write!(f, "cannot move {} to {}", escape_key(old_key), escape_key(new_key)));
        let rename = |batch: &mut Batch| {
            batch.rename(old_key, new_key);
        };
        self.commit_batch(attempted, rename).await
    }

    async fn copy(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        Ok(crate::copy(&*self.0, key, &*target.0).await?)
    }

    async fn transfer(&self, key: &[u8], target: &Self) -> io::Result<u64> {
        Ok(crate::transfer(&*self.0, key, &*target.0).await?)
    }

    async fn delete(&self, key: &[u8]) -> io::Result<u64> {
        let attempted = fmt::from_fn(|f| write!(f, "cannot delete {}", escape_key(key)));
        self.commit_writes(attempted, Writes::DeleteWithHashed(&[key])).await
    }

    async fn batch_delete(&self, keys: &[&[u8]]) -> io::Result<u64> {
        self.check_size(keys.iter().map(|key| key.len()))?;
        self.commit_writes(self.cannot("delete a batch from"), Writes::DeleteWithHashed(keys)).await
    }

    async fn batch_delete_key_hashes(&self, prehashed_keys: &[u64]) -> io::Result<u64> {
        // A hash counts as no bytes, so only the number of entries is limited.
        self.check_size(prehashed_keys.iter().map(|_| 0))?;
        self.commit_writes(self.cannot("delete a batch from"), Writes::DeleteHashed(prehashed_keys)).await
    }
}
