//! `AsyncDataStoreReader`: reads entries in place, by key or by key hash.
//!
//! This trait and [`AsyncDataStoreWriter`](crate::AsyncDataStoreWriter) are the interface of simd-r-drive, and use
//! its words. The *key hash* is the 64-bit XXH3 hash of a key.
//!
//! Invariant: a read returns bytes as they were written, or an error. A lookup by key compares keys, so two
//! keys with the same hash are two entries. A payload that fails its checksum is never returned.

mod entry_metadata;

use std::io::Error;

use async_trait::async_trait;

pub use entry_metadata::EntryMetadata;

/// Reads entries without copying them.
///
/// ```
/// use std::ops::Deref;
///
/// use pentad_traits::AsyncDataStoreReader;
///
/// async fn is_png<S>(store: &S, key: &[u8]) -> std::io::Result<bool>
/// where
///     S: AsyncDataStoreReader<EntryHandleType: Deref<Target = [u8]>>,
/// {
///     let entry = store.read(key).await?;
///     Ok(entry.is_some_and(|payload| payload.starts_with(b"\x89PNG")))
/// }
/// ```
///
/// Source: the trait of the same name in simd-r-drive, an append-only store in one memory-mapped file. The
/// front page of this crate has the rules that all traits share.
///
/// # Handles
///
/// A read returns an [`EntryHandleType`](Self::EntryHandleType), a handle to the payload in place. Handles of
/// Pentad dereference to `[u8]`, convert to `Bytes` without copying, and are `Send + Sync + Clone`. A handle
/// stays valid and unchanged after the entry is overwritten or deleted, after compaction, and after the store
/// is closed. If the store was created with an alignment of 64 bytes, every non-empty payload starts at a
/// multiple of 64 in memory, as typed slices need. A remote implementation returns copies of the payloads,
/// which are not in place but keep the other promises.
///
/// # Entries without a key
///
/// In this trait and in [`AsyncDataStoreWriter`](crate::AsyncDataStoreWriter), a key and its hash name one entry.
/// After `write(key, old)` and `write_with_key_hash(key_hash(key), new)`, the key has the new value, in all
/// five traits.
///
/// If no live key has the hash, or if several do, a write by hash stores an *entry without a key*:
///
/// - The reader and the writer find such an entry by its hash, and by any key with that hash. When the writer
///   next writes such a key, it replaces the entry.
/// - The other three traits neither see nor replace the entry. After they write such a key, the store has two
///   entries: the key's own, and the entry without a key. A read of the key returns the newer one.
/// - A lookup by hash returns the newest live entry with the hash.
///
/// # Errors
///
/// Every method returns a [`std::io::Error`] whose message names the key (escaped and shortened) or the
/// store:
///
/// - [`InvalidInput`](std::io::ErrorKind::InvalidInput): only where a method documents it;
/// - [`InvalidData`](std::io::ErrorKind::InvalidData): stored bytes fail their checksum. The message gives
///   file, offset and sequence;
/// - the kind that the operating system reported, if a read failed.
///
/// A key of more than 65,535 bytes cannot be stored, so a read of it returns `None`.
///
/// # Where this differs from simd-r-drive
///
/// | simd-r-drive | Pentad |
/// | --- | --- |
/// | compares only 16 bits of the hash, so keys can return each other's entries | stores and compares keys |
/// | a payload of one NUL byte marks a deleted entry | such a payload is data |
/// | a handle borrows the map of one file | a handle also outlives compaction and the store |
/// | keys have any length, because they are not stored | keys have at most 65,535 bytes |
///
/// `interop/simd-r-drive/README.md` in the repository is the guide for moving data and code over.
#[async_trait]
pub trait AsyncDataStoreReader {
    /// A handle to a payload in place; see [the promises above](AsyncDataStoreReader#handles).
    type EntryHandleType;

    /// Whether `key` has a live entry: its own, or an entry without a key under its hash.
    ///
    /// An empty key is an ordinary key.
    async fn exists(&self, key: &[u8]) -> Result<bool, Error>;

    /// Whether any live entry, with a key or without, has the hash `prehashed_key`.
    async fn exists_with_key_hash(&self, prehashed_key: u64) -> Result<bool, Error>;

    /// The payload of `key`: the newer of its own entry and the entry without a key under its hash.
    ///
    /// `None` if there is neither. The entry of another key with the same hash is never returned.
    async fn read(&self, key: &[u8]) -> Result<Option<Self::EntryHandleType>, Error>;

    /// The payload of the newest live entry, with a key or without, that has the hash `prehashed_key`.
    ///
    /// The hash cannot tell keys apart: if several keys have it, the newest entry is returned.
    async fn read_with_key_hash(&self, prehashed_key: u64) -> Result<Option<Self::EntryHandleType>, Error>;

    /// The payload of the live entry that was committed last. Of a batch, this is the last live entry.
    ///
    /// `None` if the store has no live entry. After the newest entry is deleted, the newest remaining entry
    /// is returned.
    async fn read_last_entry(&self) -> Result<Option<Self::EntryHandleType>, Error>;

    /// Reads each of `keys` as [`read`](Self::read) does, in one consistent view. The results keep the order
    /// and the duplicates of `keys`.
    async fn batch_read(&self, keys: &[&[u8]]) -> Result<Vec<Option<Self::EntryHandleType>>, Error>;

    /// Reads entries by hash in one consistent view: one result for each of `prehashed_keys`, in their order.
    ///
    /// Without `non_hashed_keys` each result equals that of [`read_with_key_hash`](Self::read_with_key_hash).
    /// With them, `non_hashed_keys[i]` is the key that `prehashed_keys[i]` was computed from, and each result
    /// equals that of [`read`](Self::read) for the key. A key whose hash differs from the one at its index
    /// gives `None`.
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput) if the two slices differ in length; the message
    /// gives both lengths.
    async fn batch_read_hashed_keys(
        &self,
        prehashed_keys: &[u64],
        non_hashed_keys: Option<&[&[u8]]>,
    ) -> Result<Vec<Option<Self::EntryHandleType>>, Error>;

    /// Hash, offset and checksum of the entry that [`read`](Self::read) returns for `key`. The payload is not
    /// read.
    async fn read_metadata(&self, key: &[u8]) -> Result<Option<EntryMetadata>, Error>;

    /// The number of live entries, with and without keys. Expired entries do not count.
    async fn len(&self) -> Result<usize, Error>;

    /// Whether there is no live entry.
    async fn is_empty(&self) -> Result<bool, Error>;

    /// The size of the store on disk in bytes: all files, dead entries included.
    async fn file_size(&self) -> Result<u64, Error>;
}
