//! `AsyncDataStoreWriter`: writes, moves and deletes entries, by key or by key hash.
//!
//! This trait and [`AsyncDataStoreReader`](crate::AsyncDataStoreReader) are the interface of simd-r-drive, and use
//! its words. A write by hash stores an entry without a key, unless exactly one key has that hash.
//!
//! Invariant: each call but `transfer` is one commit, visible as a whole or not at all. A stream whose reader
//! fails, or a batch with one invalid entry, leaves nothing behind.

use std::io::{Read, Result};
use std::pin::Pin;

use async_trait::async_trait;

/// Writes, moves and deletes entries.
///
/// ```
/// use pentad_traits::AsyncDataStoreWriter;
///
/// async fn publish(store: &impl AsyncDataStoreWriter, text: &[u8]) -> std::io::Result<()> {
///     store.write(b"draft", text).await?;
///     store.rename(b"draft", b"index.html").await?;
///     Ok(())
/// }
/// ```
///
/// Source: the trait of the same name in simd-r-drive. The front page of this crate has the rules that all
/// traits share. [`AsyncDataStoreReader`](crate::AsyncDataStoreReader#entries-without-a-key) has the rules
/// for entries without a key.
///
/// # Return values
///
/// Every method returns the *tail*: the length of the log in bytes after the call, counted over the
/// whole life of the store. It grows with every commit, never falls, and stays the same if nothing was
/// written. [`copy`](Self::copy) and [`transfer`](Self::transfer) return the tail of the target.
///
/// When a method returns, its write is as durable as the store promises: by default it survives a power cut.
///
/// # Payloads
///
/// This trait refuses empty payloads. Entries with empty values that were written through other traits can be
/// read, renamed, copied and deleted here. NUL bytes are ordinary data.
///
/// # Errors
///
/// Every method returns a [`std::io::Error`] whose message names the key (escaped and shortened) or the
/// store:
///
/// - [`InvalidInput`](std::io::ErrorKind::InvalidInput): an empty payload, or a key, payload or batch beyond
///   the limits (the message gives the limit and the actual size); other cases where a method documents them.
///   Nothing was written;
/// - [`QuotaExceeded`](std::io::ErrorKind::QuotaExceeded): a lower limit, set by an option of the
///   implementation, is exceeded. Nothing was written;
/// - [`NotFound`](std::io::ErrorKind::NotFound): the entry to rename, copy or transfer does not exist.
///   Nothing was written;
/// - [`StorageFull`](std::io::ErrorKind::StorageFull): the disk is full. Nothing was written, and deletes
///   still work;
/// - [`InvalidData`](std::io::ErrorKind::InvalidData): the payload to move fails its checksum;
/// - the kind that the operating system reported, if a write failed. The store then takes no further writes
///   until it is opened again, and only then is the outcome known.
///
/// # Where this differs from simd-r-drive
///
/// Pentad has none of these behaviours of simd-r-drive:
///
/// - simd-r-drive never syncs.
/// - It acknowledges the partial payload of a failing reader.
/// - It treats the rename of a missing key differently depending on the state of the file.
/// - It deletes the key if the payload is one NUL byte.
///
/// `interop/simd-r-drive/README.md` in the repository is the guide for moving data and code over.
#[async_trait]
pub trait AsyncDataStoreWriter {
    /// The type of store that [`copy`](Self::copy) and [`transfer`](Self::transfer) write into, usually the
    /// implementing type itself.
    ///
    /// simd-r-drive names its one concrete store in the signatures. An associated type keeps this trait free
    /// of any engine, and calls look the same. It is `Sync` because the futures hold a reference to the
    /// target.
    type DataStoreType: Sync;

    /// Writes everything that `reader` yields as the payload of `key`.
    ///
    /// **The method drains the reader when it is called, on the calling thread**, not when the future is
    /// polled. The future is `Send` although `R` need not be, so it cannot hold the reader; it awaits only
    /// the commit. If the reader can be slow, call this method from a thread that may block.
    ///
    /// The method reads 64 KiB at a time into a separate place in the store, so memory is bounded and a slow
    /// reader does not delay other writers. Only the disk limits the length. Nothing is visible before the
    /// commit, and dropping the future leaves nothing behind.
    ///
    /// # Errors
    ///
    /// An error of the reader is returned unchanged, with nothing visible and nothing left behind;
    /// [`Interrupted`](std::io::ErrorKind::Interrupted) is retried. A reader without a single byte is an
    /// empty payload: [`InvalidInput`](std::io::ErrorKind::InvalidInput).
    ///
    /// # Implementing it
    ///
    /// The future of an `async fn` would hold the reader, so write the signature by hand;
    /// [`macro@async_trait`] leaves such a method alone:
    ///
    /// ```
    /// # use std::{io::{self, Read}, pin::Pin};
    /// # struct Store;
    /// # struct Staged;
    /// # impl Store {
    /// #     fn stage(&self, _reader: &mut impl Read) -> io::Result<Staged> { Ok(Staged) }
    /// #     async fn publish(&self, _key: &[u8], _staged: Staged) -> io::Result<u64> { Ok(1) }
    /// // impl AsyncDataStoreWriter for Store { …
    /// fn write_stream<'life0, 'life1, 'life2, 'async_trait, R>(
    ///     &'life0 self,
    ///     key: &'life1 [u8],
    ///     reader: &'life2 mut R,
    /// ) -> Pin<Box<dyn Future<Output = io::Result<u64>> + Send + 'async_trait>>
    /// where
    ///     R: 'async_trait + Read,
    ///     Self: 'async_trait,
    ///     'life0: 'async_trait,
    ///     'life1: 'async_trait,
    ///     'life2: 'async_trait,
    /// {
    ///     // Before the future exists: the block below must not capture `reader`.
    ///     let staged = self.stage(reader);
    ///     Box::pin(async move { self.publish(key, staged?).await })
    /// }
    /// # }
    /// ```
    fn write_stream<'life0, 'life1, 'life2, 'async_trait, R>(
        &'life0 self,
        key: &'life1 [u8],
        reader: &'life2 mut R,
    ) -> Pin<Box<dyn Future<Output = Result<u64>> + Send + 'async_trait>>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait,
        'life2: 'async_trait;

    /// Writes everything that `reader` yields under `key_hash`, like
    /// [`write_with_key_hash`](Self::write_with_key_hash).
    ///
    /// In all other respects this is [`write_stream`](Self::write_stream).
    ///
    /// # Errors
    ///
    /// The errors of [`write_stream`](Self::write_stream).
    fn write_stream_with_key_hash<'life0, 'life1, 'async_trait, R>(
        &'life0 self,
        key_hash: u64,
        reader: &'life1 mut R,
    ) -> Pin<Box<dyn Future<Output = Result<u64>> + Send + 'async_trait>>
    where
        R: 'async_trait + Read,
        Self: 'async_trait,
        'life0: 'async_trait,
        'life1: 'async_trait;

    /// Writes `payload` (1 byte to 1 GiB) under `key` (0 to 65,535 bytes). Replaces an existing entry and
    /// clears its deadline.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) for an empty payload and beyond the limits.
    async fn write(&self, key: &[u8], payload: &[u8]) -> Result<u64>;

    /// Writes `payload` (1 byte to 1 GiB) under `key_hash`.
    ///
    /// If exactly one live key has this hash, this is a [`write`](Self::write) of that key. Otherwise it stores an
    /// [entry without a key](crate::AsyncDataStoreReader#entries-without-a-key). Such an entry
    /// takes a sequence and counts in [`len`](crate::AsyncDataStoreReader::len), but does not appear in
    /// ranges or lists. The batch log has its commit without a pair.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) for an empty payload and beyond the limits.
    async fn write_with_key_hash(&self, key_hash: u64, payload: &[u8]) -> Result<u64>;

    /// Writes all `entries`, pairs of key and payload, in one commit.
    ///
    /// If a key occurs more than once, its last payload counts. An empty slice is no error: nothing is
    /// written, and the result is the current tail.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) if a payload is empty, or if a key, a payload or
    /// the whole batch (1,048,576 entries, 1 GiB) is beyond the limits. Nothing of the batch is written.
    async fn batch_write(&self, entries: &[(&[u8], &[u8])]) -> Result<u64>;

    /// Writes all of `prehashed_keys`, pairs of hash and payload, in one commit, each as
    /// [`write_with_key_hash`](Self::write_with_key_hash) does.
    ///
    /// If a hash occurs more than once, its last payload counts. For an empty vector the result is the
    /// current tail.
    ///
    /// `allow_null_bytes` exists because a payload of one NUL byte marks a deleted entry in simd-r-drive.
    /// With `false` such a payload is refused, for callers that rely on that refusal. With `true` it is
    /// ordinary data. All other payloads are accepted either way.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) if a payload is empty, refused, or beyond the
    /// limits. Nothing of the batch is written.
    async fn batch_write_with_key_hashes(
        &self,
        prehashed_keys: Vec<(u64, &[u8])>,
        allow_null_bytes: bool,
    ) -> Result<u64>;

    /// Moves the entry of `old_key` to `new_key` in one commit: every reader sees exactly one of the two.
    ///
    /// An entry at `new_key` is replaced. The deadline moves along. The batch log records the pair of
    /// `new_key` and the value.
    ///
    /// # Errors
    ///
    /// [`NotFound`](std::io::ErrorKind::NotFound) if `old_key` has no live entry;
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) if both keys are equal, whether the entry exists or
    /// not, or if `new_key` is too long.
    async fn rename(&self, old_key: &[u8], new_key: &[u8]) -> Result<u64>;

    /// Writes the entry of `key`, with its deadline, into `target` under the same key. Returns the tail of
    /// `target`.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) if `target` is any handle of this store and namespace,
    /// [`NotFound`](std::io::ErrorKind::NotFound) if `key` has no live entry.
    async fn copy(&self, key: &[u8], target: &Self::DataStoreType) -> Result<u64>;

    /// Moves the entry of `key`, with its deadline, into `target`. Returns the tail of `target`.
    ///
    /// Two stores cannot share a commit. So the entry first becomes durable in `target`, and is then deleted
    /// from this store. If the entry was overwritten between the two steps, the new entry is copied too.
    /// After a crash or a dropped future the entry may be in both stores, but never in neither.
    ///
    /// # Errors
    ///
    /// The errors of [`copy`](Self::copy).
    async fn transfer(&self, key: &[u8], target: &Self::DataStoreType) -> Result<u64>;

    /// Deletes the entry of `key` and the entry without a key under its hash, if they exist.
    ///
    /// A missing key is no error: nothing is written, and the result is the current tail.
    async fn delete(&self, key: &[u8]) -> Result<u64>;

    /// Deletes all of `keys` in one commit, each as [`delete`](Self::delete) does.
    ///
    /// Missing and repeated keys are no error. If no key exists, nothing is written.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) beyond the limits of a batch.
    async fn batch_delete(&self, keys: &[&[u8]]) -> Result<u64>;

    /// Deletes, in one commit, every entry that has one of the hashes, with or without a key.
    ///
    /// Different keys with the same hash are deleted together. A hash without an entry is no error. If no
    /// entry exists, nothing is written.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) beyond the limits of a batch.
    async fn batch_delete_key_hashes(&self, prehashed_keys: &[u64]) -> Result<u64>;
}
