//! `BorrowedBatch`: the writes of one call of the five traits, still in the caller's memory.
//!
//! A directory copies them straight into its commit. Every other place gets them as a [`Batch`].

use bytes::Bytes;
use pentad_traits::BatchOp;

use crate::batch::{Batch, Expiry};

/// A batch without conditions. Its options are those of [`Batch`].
#[derive(Clone, Copy, Debug)]
pub struct BorrowedBatch<'a> {
    pub writes: Writes<'a>,
    pub tail: bool,
    pub always: bool,
    pub merges_hashes: bool,
    pub keys_max: Option<u64>,
}

/// The forms in which the traits receive their writes.
#[derive(Clone, Copy, Debug)]
pub enum Writes<'a> {
    Put { key: &'a [u8], value: &'a [u8], expiry: Expiry },
    PutSlices(&'a [(&'a [u8], &'a [u8])]),
    PutBytes(&'a [(Bytes, Bytes)]),
    PutHashed(&'a [(u64, &'a [u8])]),
    Delete(&'a [&'a [u8]]),
    DeleteWithHashed(&'a [&'a [u8]]),
    DeleteHashed(&'a [u64]),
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
}

impl<'a> BorrowedBatch<'a> {
    pub(crate) fn new(writes: Writes<'a>) -> Self {
        Self { writes, tail: false, always: false, merges_hashes: false, keys_max: None }
    }

    /// The batch as an owned [`Batch`]. It copies even `Bytes`, because a backend may keep them, and with them the
    /// caller's whole buffer.
    pub(crate) fn to_batch(self) -> Batch {
        let mut batch = Batch::new();
        batch.tail = self.tail;
        batch.always = self.always;
        batch.merges_hashes = self.merges_hashes;
        batch.keys_max = self.keys_max;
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
