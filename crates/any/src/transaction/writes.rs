//! The writes of a transaction. They only fill its buffer, so they never wait and cannot fail.

use std::ops::RangeBounds;

#[cfg(doc)]
use pentad_keyspace::ErrorKind;
use pentad_keyspace::{Content, Durability, Expiry, KeyRange};

use super::{AsyncTransaction, Transaction};
#[cfg(doc)]
use crate::Store;

/// Implements the methods that never wait, for both kinds of transactions. `Transaction` passes `inner`, so
/// `self$(.$inner())?.core` expands to `self.inner().core`. Otherwise it expands to `self.core`.
macro_rules! buffered {
    ($type:ty $(, $inner:ident)?) => {
        impl $type {
            /// The last commit that the transaction sees.
            pub fn sequence(&self) -> u64 {
                self$(.$inner)?.core.view().sequence()
            }

            /// Stores `value` under `key` at the commit. If either is too long for any store, all later reads
            /// and the commit fail with [`ErrorKind::InvalidInput`].
            pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
                self.put_expiring(key, value, Expiry::Never)
            }

            /// Stores `value` under `key` at the commit, with a deadline. A time to live begins at the
            /// commit. With [`Expiry::Keep`] the commit depends on the key, as after a read.
            pub fn put_expiring(
                &mut self,
                key: impl AsRef<[u8]>,
                value: impl AsRef<[u8]>,
                expiry: impl Into<Expiry>,
            ) -> &mut Self {
                self$(.$inner())?.core.put_copy(key.as_ref(), value.as_ref(), expiry.into());
                self
            }

            /// Stores a finished [stream](Store::stream) under `key` at the commit. Write the stream before
            /// the transaction, and put a clone in each run.
            ///
            /// ```
            /// # let store = pentad_any::Store::in_memory()?;
            /// let mut writer = store.stream()?;
            /// std::io::copy(&mut &b"a scanned invoice"[..], &mut writer)?;
            /// let attachment = writer.finish()?;
            /// store.transact(|transaction| {
            ///     let key = format!("attachment:{}", transaction.increment("attachments", 1)?);
            ///     transaction.put_content(&key, attachment.clone(), pentad_any::Expiry::Never);
            ///     transaction.put("name:invoice.pdf", &key);
            ///     Ok(())
            /// })?;
            /// assert_eq!(store.get("attachment:1")?.unwrap(), "a scanned invoice");
            /// # Ok::<(), Box<dyn std::error::Error>>(())
            /// ```
            ///
            /// The transaction sees and counts the key, but cannot read the stream. A get or a range that
            /// reaches it fails with [`ErrorKind::InvalidInput`], and so does the commit after that.
            pub fn put_content(
                &mut self,
                key: impl AsRef<[u8]>,
                value: impl Into<Content>,
                expiry: impl Into<Expiry>,
            ) -> &mut Self {
                self$(.$inner())?.core.put_content(key, value, expiry.into());
                self
            }

            /// Changes the deadline of `key` at the commit, if the key exists.
            pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> &mut Self {
                self$(.$inner())?.core.set_expiry(key, expiry.into());
                self
            }

            /// Deletes `key` at the commit, if it exists.
            pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
                self$(.$inner())?.core.delete(key);
                self
            }

            /// Deletes the keys that `bounds` have at the commit, except those that the transaction puts
            /// after this call. The commit does not depend on them. The rows of typed tables stay.
            pub fn delete_range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> &mut Self {
                self$(.$inner())?.core.delete_range(KeyRange::new(bounds));
                self
            }

            /// Deletes the keys that start with `prefix`, by the rules of `delete_range`.
            pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
                self.delete_range(KeyRange::prefix(prefix))
            }

            /// Sets the durability of the commit.
            pub fn durability(&mut self, durability: Durability) -> &mut Self {
                self$(.$inner())?.core.durability(durability);
                self
            }
        }
    };
}

buffered!(AsyncTransaction);
buffered!(Transaction, inner);
