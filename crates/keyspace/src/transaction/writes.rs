//! The methods of `Transaction` that write.
//!
//! None of them changes the store. They write into the draft of the selected namespace. Each write also renews the
//! lock of an exclusive transaction (`touch`).

use bytes::Bytes;
use pentad_core::counters;
use pentad_core::draft::{Value, Write};

use super::{Stage, Transaction};
use crate::batch::{Content, Durability, Expiry};
use crate::error::{Error, ErrorKind, Result};
use crate::limits::check_write;
use crate::range::KeyRange;
use crate::tables::is_plain;

impl Transaction {
    /// Like [`Batch::increment_expiring`](crate::Batch::increment_expiring), as a get and a put. Returns the
    /// sum.
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`]. [`ErrorKind::WrongType`] if the value is no number, and
    /// [`ErrorKind::InvalidInput`] if the sum overflows. After these two, the transaction has no new write.
    pub async fn increment(&mut self, key: impl AsRef<[u8]>, delta: i64, expiry: Expiry) -> Result<i64> {
        let key = key.as_ref();
        let (number, expiry) = match self.get(key).await? {
            Some(value) => {
                let number =
                    counters::parse(key, &value).map_err(|error| Error::wrap(ErrorKind::WrongType, error))?;
                (number, self.expiry(key).await?)
            }
            None => (0, expiry),
        };
        let sum =
            counters::add(key, number, delta).map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?;
        self.put_copy(key, sum.to_string().as_bytes(), expiry);
        Ok(sum)
    }

    /// For the front ends: [`Transaction::put`] with a copy of `value`. A short value needs no allocation.
    #[doc(hidden)]
    pub fn put_copy(&mut self, key: &[u8], value: &[u8], expiry: Expiry) -> &mut Self {
        self.write(key, Write::Put(Value::Borrowed(value), expiry), value.len())
    }

    /// Stores `value` under `key` at the commit. A time to live begins then. With [`Expiry::Keep`] the commit
    /// depends on the key, as after a read.
    ///
    /// After a write whose key or value is too long for any store, all reads and the commit fail with
    /// [`ErrorKind::InvalidInput`].
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: Bytes, expiry: Expiry) -> &mut Self {
        self.write(key.as_ref(), Write::Put(Value::of(&value), expiry), value.len())
    }

    /// Like [`Transaction::put`], and also takes a finished [upload](crate::Upload). The transaction sees
    /// that the key exists, but reading the value of an upload fails with [`ErrorKind::InvalidInput`].
    pub fn put_content(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Content>,
        expiry: Expiry,
    ) -> &mut Self {
        match value.into() {
            Content::Bytes(bytes) => self.put(key, bytes, expiry),
            staged @ Content::Staged(_) => {
                // A draft with an upload cannot be committed directly in the engine, so the commit must know.
                self.part_mut().has_streams = true;
                self.write(key.as_ref(), Write::Put(Value::Held(staged), expiry), 0)
            }
        }
    }

    /// Changes the deadline of `key` at the commit, if the key exists.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: Expiry) -> &mut Self {
        if expiry == Expiry::Keep {
            return self;
        }
        // The new write replaces the transaction's earlier write of the key, so it must keep the effect of
        // that write: a put is repeated with the new expiry, and a delete stays a delete.
        let write = match self.part_mut().draft().writes.get(key.as_ref()) {
            Some(Write::Put(value, _)) => {
                let content = match value {
                    Value::Borrowed(bytes) => Bytes::copy_from_slice(bytes).into(),
                    Value::Held(content) => content,
                };
                return self.put_content(key, content, expiry);
            }
            Some(Write::Delete) => Write::Delete,
            Some(Write::SetExpiry(_)) | None => Write::SetExpiry(expiry),
        };
        // The commit of an exclusive transaction treats renewals specially.
        self.has_renewals = true;
        self.write(key.as_ref(), write, 0)
    }

    /// Deletes `key` at the commit, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.write(key.as_ref(), Write::Delete, 0)
    }

    /// Deletes the keys that `range` has at the commit, except those that the transaction puts after this
    /// call. The commit does not depend on them. A range that reaches beyond one typed table spares all rows.
    pub fn delete_range(&mut self, range: KeyRange) -> &mut Self {
        self.touch();
        self.has_plain_deletes |= is_plain(&range);
        self.part_mut().delete_range(range);
        self
    }

    /// [`Transaction::delete_range`] for all plain keys.
    pub fn clear(&mut self) -> &mut Self {
        self.delete_range(KeyRange::ALL)
    }

    /// Sets the durability of the commit.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = durability;
        self
    }

    /// Buffers `write`, whose value has `value_bytes` in memory, in the draft of the selected namespace.
    fn write(&mut self, key: &[u8], write: Write<'_, Content, Expiry>, value_bytes: usize) -> &mut Self {
        // A write cannot fail, so the later calls report its error. Reads must fail too, because they would
        // miss this write.
        if let Err(error) = check_write(key, value_bytes) {
            if matches!(self.stage, Stage::Running) {
                self.stage = Stage::Failed(error);
            }
            return self;
        }
        self.touch();
        let write = match write {
            Write::Put(value, Expiry::Keep) => Write::Put(value, self.part_mut().keep_deadline(key)),
            write => write,
        };
        self.part_mut().draft().write(key, write);
        self
    }
}
