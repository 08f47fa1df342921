//! Exclusive transactions.

use std::sync::Arc;

use pentad_keyspace::{LockedView, Result, wait, yield_periodically};

use super::holders::Holding;
use super::{AsyncTransaction, Transaction};
use crate::{AsyncStore, Store};

impl Store {
    /// Begins a transaction that cannot conflict, for code that must run only once. It waits for earlier ones. All
    /// other writes to this namespace then wait for its commit or its drop, and reads go on.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// let mut transaction = store.begin_write()?;
    /// let visits = transaction.get("visits")?.unwrap_or_default();
    /// transaction.put("visits", [&visits[..], b"|"].concat());
    /// transaction.commit()?;
    /// assert_eq!(store.get("visits")?.unwrap(), "|");
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    ///
    /// The transaction keeps its lock as long as it is active: each call and each row of a range renews it. An idle one
    /// loses it to a waiting write after 7 s on a server, after 60 s in a shared directory or a bucket, and never in
    /// another directory. Its next read or its commit then fails with [`Conflict`](crate::ErrorKind::Conflict), as
    /// after the loss of its server or leader.
    ///
    /// Write only through the transaction. Another write of the same thread or task waits for its own lock. It fails with
    /// [`Locked`](crate::ErrorKind::Locked) once the transaction has been idle for 30 s.
    ///
    /// # Errors
    ///
    /// - [`Locked`](crate::ErrorKind::Locked) if this thread or task already holds the lock, and that transaction has
    ///   been idle for 30 s.
    /// - [`Unavailable`](crate::ErrorKind::Unavailable) if a server is too old, or grants no lock in time.
    /// - [`PermissionDenied`](crate::ErrorKind::PermissionDenied) if the token may not write the whole namespace.
    /// - [`ReadOnly`](crate::ErrorKind::ReadOnly) if the store is open only for reading.
    /// - [`LimitExceeded`](crate::ErrorKind::LimitExceeded) if too many snapshots and transactions are open.
    /// - [`Closed`](crate::ErrorKind::Closed) if the store was closed.
    pub fn begin_write(&self) -> Result<Transaction> {
        self.begin_write_across(&[])
    }

    /// Like [`Store::begin_write`], and also locks the namespaces `others` for [`Transaction::in_namespace`]. The empty
    /// name means the main keyspace.
    #[inline]
    pub fn begin_write_across(&self, others: &[&str]) -> Result<Transaction> {
        let locked = wait(self.0.lock(others))?;
        Ok(Transaction { inner: self.0.begin_under(locked, others) })
    }
}

/// Dropping a future of these methods has no effect.
impl AsyncStore {
    /// See [`Store::begin_write`].
    ///
    /// # Errors
    ///
    /// [`Unavailable`](crate::ErrorKind::Unavailable) if a server grants no lock in time, and the other errors of
    /// [`Store::begin_write`].
    pub async fn begin_write(&self) -> Result<AsyncTransaction> {
        self.begin_write_across(&[]).await
    }

    /// See [`Store::begin_write_across`].
    pub async fn begin_write_across(&self, others: &[&str]) -> Result<AsyncTransaction> {
        yield_periodically().await;
        Ok(self.begin_under(self.lock(others).await?, others))
    }

    async fn lock(&self, others: &[&str]) -> Result<LockedView> {
        self.shared.holders.wait_for_own(self.may_block, || self.names_with(others)).await?;
        pentad_keyspace::Transaction::lock(&**self.keyspace(), others).await
    }

    #[inline]
    fn begin_under(&self, locked: LockedView, others: &[&str]) -> AsyncTransaction {
        let core = pentad_keyspace::Transaction::under_lock(Arc::clone(self.keyspace()), locked);
        let mut begun = AsyncTransaction::new(core, self);
        if let Some(lease) = begun.core.lease() {
            let is_main = others.is_empty() && self.keyspace().name().is_empty();
            let names = if is_main { Vec::new() } else { self.names_with(others) };
            begun.holding = Some(Holding::new(&self.shared.holders, lease, names));
        }
        begun
    }

    /// The names in `others`, and the name of this handle's namespace.
    fn names_with(&self, others: &[&str]) -> Vec<String> {
        others.iter().copied().chain([self.keyspace().name()]).map(str::to_owned).collect()
    }
}
