//! `begin_write`: exclusive transactions, which lock whole namespaces and so cannot conflict.
//!
//! The blocking and the asynchronous call take the same two steps:
//!
//! 1. `lock` or `lock_while_polled` waits for the lock, and returns it together with a view.
//! 2. `begin_under_lock` builds the transaction, and enters it in the store's `Holders`. That list of open
//!    locks lets a thread or a task notice that it is about to wait for its own lock.
//!
//! A task may leave a future unpolled, as `buffer_unordered` does while the task handles one result. A lock
//! that goes to such a future would stop all writers, often that task too. So the asynchronous call waits
//! under a `Watchdog`, which then drops the request. The next poll makes a new request.

use std::sync::Arc;

use pentad_keyspace::turns::Watchdog;
use pentad_keyspace::{LockedView, Result, wait, yield_periodically};

use super::holders::Holding;
use super::{AsyncTransaction, Transaction};
use crate::{AsyncStore, Store};

impl Store {
    /// Begins a transaction that cannot conflict, for code that must run only once. It waits for earlier such
    /// transactions. All other writes to this namespace then wait for its commit or its drop, and reads go
    /// on.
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
    /// The transaction keeps its lock as long as it is active: each call and each row of a range renews the
    /// lock. An idle transaction loses the lock to a waiting write after 7 s on a server, and after 60 s in a
    /// shared directory or a bucket. In a directory that is not shared, it never does. After the loss, the
    /// next read or the commit fails with [`Conflict`](crate::ErrorKind::Conflict), as after the loss of the
    /// server or the leader.
    ///
    /// Write only through the transaction. Another write of the same thread or task waits for its own lock.
    /// It fails with [`Locked`](crate::ErrorKind::Locked) once the transaction has been idle for 30 s.
    ///
    /// # Errors
    ///
    /// - [`Locked`](crate::ErrorKind::Locked) if this thread or task already holds the lock, and that
    ///   transaction has been idle for 30 s.
    /// - [`Unavailable`](crate::ErrorKind::Unavailable) if a server grants no lock in time.
    /// - [`PermissionDenied`](crate::ErrorKind::PermissionDenied) if the token may not write the whole
    ///   namespace.
    /// - [`ReadOnly`](crate::ErrorKind::ReadOnly) if the store is open only for reading.
    /// - [`LimitExceeded`](crate::ErrorKind::LimitExceeded) if too many snapshots and transactions are open.
    /// - [`Closed`](crate::ErrorKind::Closed) if the store was closed.
    pub fn begin_write(&self) -> Result<Transaction> {
        self.begin_write_across(&[])
    }

    /// Like [`Store::begin_write`], and also locks the namespaces `others` for [`Transaction::in_namespace`].
    /// The empty name means the main keyspace.
    #[inline]
    pub fn begin_write_across(&self, others: &[&str]) -> Result<Transaction> {
        let async_store = &self.0;
        let locked = wait(async_store.lock(others))?;
        Ok(Transaction { inner: async_store.begin_under_lock(locked, others) })
    }
}

/// Dropping a future of these methods has no effect.
impl AsyncStore {
    /// Begins a transaction that cannot conflict; see [`Store::begin_write`].
    ///
    /// While this future is not polled, as in `buffer_unordered`, others get the lock first. The transaction
    /// that it returns counts as idle while it is not polled.
    ///
    /// # Errors
    ///
    /// [`Unavailable`](crate::ErrorKind::Unavailable) if a server grants no lock in time, and the other
    /// errors of [`Store::begin_write`].
    pub async fn begin_write(&self) -> Result<AsyncTransaction> {
        self.begin_write_across(&[]).await
    }

    /// Like [`Self::begin_write`], and also locks the namespaces `others`; see [`Store::begin_write_across`].
    pub async fn begin_write_across(&self, others: &[&str]) -> Result<AsyncTransaction> {
        yield_periodically().await;
        let locked = self.lock_while_polled(others).await?;
        Ok(self.begin_under_lock(locked, others))
    }

    /// Locks this handle's namespace and the namespaces `others`.
    async fn lock(&self, others: &[&str]) -> Result<LockedView> {
        self.wait_for_own_locks(others).await?;
        pentad_keyspace::Transaction::lock(&**self.keyspace(), others).await
    }

    /// Like [`Self::lock`], but gives the lock up while this future is woken and not polled.
    async fn lock_while_polled(&self, others: &[&str]) -> Result<LockedView> {
        self.wait_for_own_locks(others).await?;
        let watchdog = Arc::<Watchdog>::default();
        let requests = async {
            loop {
                let others = others.iter().map(|name| (*name).to_owned()).collect();
                // Each request that the watchdog drops gives the next one twice the time.
                let answer = watchdog.wait_for(self.clone().request_lock(others)).await;
                if let Some(locked) = answer.transpose()?.flatten() {
                    return Ok(locked);
                }
            }
        };
        watchdog.watch(requests).await
    }

    /// One request of [`Self::lock_while_polled`]. `None` if the lock was lost again before this future got
    /// its poll.
    async fn request_lock(self, others: Vec<String>) -> Result<Option<LockedView>> {
        let others = Vec::from_iter(others.iter().map(String::as_str));
        let locked = pentad_keyspace::Transaction::lock(&**self.keyspace(), &others).await?;
        self.shared.holders.wait_for_own_commits(|| self.locked_namespaces(&others)).await?;
        let is_held = locked.is_held().await;
        Ok(is_held.then_some(locked))
    }

    /// A caller that already holds a lock could wait in the queue for ever. So it waits here first, where the
    /// wait can fail with `Locked`.
    async fn wait_for_own_locks(&self, others: &[&str]) -> Result<()> {
        self.shared.holders.wait_for_own(self.call_style, || self.locked_namespaces(others)).await
    }

    /// Builds the transaction for the result of `lock`, and enters its lock in the list of holders.
    #[inline]
    fn begin_under_lock(&self, locked: LockedView, others: &[&str]) -> AsyncTransaction {
        let core = pentad_keyspace::Transaction::under_lock(Arc::clone(self.keyspace()), locked);
        let mut transaction = AsyncTransaction::new(core, self);
        // The lease records which thread and task use the transaction, and whether the lock still holds.
        if let Some(lease) = transaction.core.lease() {
            // An empty list stands for the main keyspace alone, which saves the usual lock an allocation.
            let locks_only_main = others.is_empty() && self.keyspace().name().is_empty();
            let namespaces = if locks_only_main { Vec::new() } else { self.locked_namespaces(others) };
            transaction.holding = Some(Holding::new(&self.shared.holders, lease, namespaces));
        }
        transaction
    }

    /// The names in `others`, and the name of this handle's namespace.
    fn locked_namespaces(&self, others: &[&str]) -> Vec<String> {
        others.iter().copied().chain([self.keyspace().name()]).map(str::to_owned).collect()
    }
}
