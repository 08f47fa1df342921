//! `BorrowedBatch`: the writes of one call, while their keys and values are still in the caller's memory.
//!
//! The traits of `pentad-traits`, such as `StoreEngine` and `KvBackend`, receive their writes as slices.
//! Their implementations pass these slices to `Keyspace::commit_borrowed`. A directory copies them straight
//! into its commit, which saves one copy. Every other backend gets an owned [`Batch`] from `to_batch`.

use bytes::Bytes;
use pentad_traits::BatchOp;

use crate::batch::{Batch, Expiry};
use crate::limits::{BATCH_BYTES_MAX, VALUE_BYTES_MAX, too_long};

/// A batch without conditions. Its options are those of [`Batch`].
#[derive(Clone, Copy, Debug)]
pub struct BorrowedBatch<'a> {
    pub writes: Writes<'a>,
    /// Whether the outcome must have the end of the log.
    pub tail: bool,
    /// Whether the commit takes a sequence even if it changes nothing.
    pub always: bool,
    /// Whether a key, and an entry that is stored under its hash alone, count as one entry.
    pub merges_hashes: bool,
    /// Refuses the batch if it adds keys and leaves more live keys than this.
    pub keys_max: Option<u64>,
}

/// The forms in which the traits receive their writes.
#[derive(Clone, Copy, Debug)]
pub enum Writes<'a> {
    /// One put.
    Put { key: &'a [u8], value: &'a [u8], expiry: Expiry },
    /// Puts of keys and values.
    PutSlices(&'a [(&'a [u8], &'a [u8])]),
    /// Puts of keys and values that the caller has as `Bytes`.
    PutBytes(&'a [(Bytes, Bytes)]),
    /// Puts of values under key hashes, without the keys.
    PutHashed(&'a [(u64, &'a [u8])]),
    /// Deletes of keys.
    Delete(&'a [&'a [u8]]),
    /// Deletes of keys, and of the entries that are stored under their hashes alone.
    DeleteWithHashed(&'a [&'a [u8]]),
    /// Deletes of every entry with one of these hashes.
    DeleteHashed(&'a [u64]),
    /// Puts and deletes, in order.
    Mixed(&'a [BatchOp]),
}

impl Writes<'_> {
    /// The number of operations.
    pub fn count(&self) -> usize {
        match self {
            Self::Put { .. } => 1,
            Self::PutSlices(rows) => rows.len(),
            Self::PutBytes(rows) => rows.len(),
            Self::PutHashed(rows) => rows.len(),
            Self::Delete(keys) | Self::DeleteWithHashed(keys) => keys.len(),
            Self::DeleteHashed(hashes) => hashes.len(),
            Self::Mixed(operations) => operations.len(),
        }
    }

    /// The length of all keys and values.
    fn bytes(&self) -> usize {
        let bytes_of = |operation: &BatchOp| match operation {
            BatchOp::Insert { key, value } => key.len() + value.len(),
            BatchOp::Delete { key } => key.len(),
        };
        match self {
            Self::Put { key, value, .. } => key.len() + value.len(),
            Self::PutSlices(rows) => rows.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Self::PutBytes(rows) => rows.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Self::PutHashed(rows) => rows.iter().map(|(_, value)| value.len()).sum(),
            Self::Delete(keys) | Self::DeleteWithHashed(keys) => keys.iter().map(|key| key.len()).sum(),
            Self::DeleteHashed(_) => 0,
            Self::Mixed(operations) => operations.iter().map(bytes_of).sum(),
        }
    }
}

impl<'a> BorrowedBatch<'a> {
    pub(crate) fn new(writes: Writes<'a>) -> Self {
        Self { writes, tail: false, always: false, merges_hashes: false, keys_max: None }
    }

    /// The batch as an owned [`Batch`]. This copies even `Bytes`. A backend may keep the keys and values, and
    /// a clone of `Bytes` would keep the caller's whole buffer alive.
    pub(crate) fn to_batch(self) -> Batch {
        let mut batch = Batch::new();
        batch.tail = self.tail;
        batch.always = self.always;
        batch.merges_hashes = self.merges_hashes;
        batch.keys_max = self.keys_max;
        // The writes may share their bytes, so their copies could take far more memory than the caller has.
        if self.writes.count() > 1 && self.writes.bytes() > BATCH_BYTES_MAX {
            batch.refuse(b"", too_long("the batch", self.writes.bytes(), BATCH_BYTES_MAX));
            return batch;
        }
        batch.steps.reserve_exact(self.writes.count());
        match self.writes {
            Writes::Put { key, value, expiry } => {
                batch.put_expiring(key, value, expiry);
            }
            Writes::PutSlices(rows) => {
                for (key, value) in rows {
                    batch.put(key, value);
                }
            }
            Writes::PutBytes(rows) => {
                for (key, value) in rows {
                    batch.put(key, value);
                }
            }
            Writes::PutHashed([(_, value)]) if value.len() > VALUE_BYTES_MAX => {
                batch.refuse(b"", too_long("the value", value.len(), VALUE_BYTES_MAX));
            }
            Writes::PutHashed(rows) => {
                for (hash, value) in rows {
                    let value = batch.copy(value);
                    batch.put_hashed(*hash, value);
                }
            }
            Writes::Delete(keys) => {
                for key in keys {
                    batch.delete(key);
                }
            }
            Writes::DeleteWithHashed(keys) => {
                for key in keys {
                    batch.delete_with_hashed(key);
                }
            }
            Writes::DeleteHashed(hashes) => {
                for hash in hashes {
                    batch.delete_hashed(*hash);
                }
            }
            Writes::Mixed(operations) => {
                for operation in operations {
                    match operation {
                        BatchOp::Insert { key, value } => batch.put(key, value),
                        BatchOp::Delete { key } => batch.delete(key),
                    };
                }
            }
        }
        batch
    }
}
