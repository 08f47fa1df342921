//! Exclusive transactions.

use std::sync::Arc;

use pentad_keyspace::{Result, wait, yield_periodically};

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
    pub fn begin_write(&self) -> Result<Transaction> {
        self.begin_write_across(&[])
    }

    /// Like [`Store::begin_write`], and also locks the namespaces `others` for [`Transaction::in_namespace`]. The empty
    /// name means the main keyspace.
    pub fn begin_write_across(&self, others: &[&str]) -> Result<Transaction> {
        Ok(Transaction { inner: wait(self.0.begin_write_across(others))? })
    }
}

/// Dropping a future of these methods has no effect.
impl AsyncStore {
    /// See [`Store::begin_write`].
    pub async fn begin_write(&self) -> Result<AsyncTransaction> {
        self.begin_write_across(&[]).await
    }

    /// See [`Store::begin_write_across`].
    pub async fn begin_write_across(&self, others: &[&str]) -> Result<AsyncTransaction> {
        yield_periodically().await;
        let namespaces =
            || others.iter().copied().chain([self.keyspace().name()]).map(str::to_owned).collect();
        self.shared.holders.wait_for_own(self.may_block, namespaces).await?;
        let core = pentad_keyspace::Transaction::begin_exclusive(Arc::clone(self.keyspace()), others).await?;
        let holding = core.lease().map(|lease| Holding::new(&self.shared.holders, lease, namespaces()));
        Ok(AsyncTransaction { holding, ..AsyncTransaction::new(core, self) })
    }
}
