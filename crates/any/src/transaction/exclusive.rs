//! Exclusive transactions, and the check that keeps a thread from waiting for its own.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};
use std::time::Duration;

use pentad_keyspace::{Error, ErrorKind, Result, wait, yield_periodically};

use super::{AsyncTransaction, Transaction};
use crate::store::Shared;
use crate::{AsyncStore, Store};

/// A thread may have just sent its transaction to another one. That one has this time to use it.
const HANDOVER_TIME: Duration = Duration::from_secs(2);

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
    /// | place | the lock lasts |
    /// | --- | --- |
    /// | a directory | without a limit |
    /// | a shared directory, a bucket | 60 s |
    /// | a server, a cluster | 7 s, or until the leader changes |
    ///
    /// After that, the commit may fail with [`ErrorKind::Conflict`], and has then written nothing.
    ///
    /// Write only through the transaction. Another write of the same thread could wait for ever, also in another
    /// namespace. So it fails with [`ErrorKind::Locked`] after two seconds. The five traits lack this check, and wait.
    pub fn begin_write(&self) -> Result<Transaction> {
        self.begin_write_across(&[])
    }

    /// Like [`Store::begin_write`], and also locks the namespaces `others` for [`Transaction::in_namespace`]. The empty
    /// name means the main keyspace.
    pub fn begin_write_across(&self, others: &[&str]) -> Result<Transaction> {
        let shared = &self.0.shared;
        shared.holders.refuse_own()?;
        let inner = wait(self.0.begin_write_across(others))?;
        Ok(Transaction { inner, holding: Some(Holding::new(shared)) })
    }
}

/// Dropping a future of these methods has no effect.
impl AsyncStore {
    /// See [`Store::begin_write`]. If the task awaits another write to this namespace before the commit, it waits as
    /// long as the lock lasts: in a directory for ever.
    pub async fn begin_write(&self) -> Result<AsyncTransaction> {
        self.begin_write_across(&[]).await
    }

    /// See [`Store::begin_write_across`].
    pub async fn begin_write_across(&self, others: &[&str]) -> Result<AsyncTransaction> {
        yield_periodically().await;
        let core = pentad_keyspace::Transaction::begin_exclusive(Arc::clone(self.keyspace()), others).await?;
        Ok(AsyncTransaction::new(core, self))
    }
}

/// The blocking exclusive transactions of a store.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    /// The thread that has used each transaction last.
    list: Mutex<Vec<ThreadId>>,
    /// The length of the list, so that other writes take no lock.
    count: AtomicUsize,
    changed: Condvar,
}

impl Holders {
    fn list(&self) -> MutexGuard<'_, Vec<ThreadId>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub(super) fn are_any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }

    /// Fails if this thread holds a lock. A holder never waits for another lock, so no threads wait in a circle.
    #[inline]
    pub(crate) fn refuse_own(&self) -> Result<()> {
        if self.are_any() { self.wait_for_handover() } else { Ok(()) }
    }

    fn wait_for_handover(&self) -> Result<()> {
        let thread = thread::current().id();
        let waited =
            self.changed.wait_timeout_while(self.list(), HANDOVER_TIME, |list| list.contains(&thread));
        if waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
            let text =
                "this thread has an open `begin_write`; write through that transaction, or end it first";
            return Err(Error::new(ErrorKind::Locked, text));
        }
        Ok(())
    }
}

/// The entry of one transaction among the [`Holders`].
#[derive(Debug)]
pub(super) struct Holding {
    shared: Arc<Shared>,
    holder: ThreadId,
}

impl Holding {
    fn new(shared: &Arc<Shared>) -> Self {
        let holder = thread::current().id();
        shared.holders.list().push(holder);
        shared.holders.count.fetch_add(1, Relaxed);
        Self { shared: Arc::clone(shared), holder }
    }

    pub(super) fn move_to_this_thread(&mut self) {
        if self.holder != thread::current().id() {
            *self = Self::new(&self.shared);
        }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let holders = &self.shared.holders;
        let mut list = holders.list();
        if let Some(at) = list.iter().position(|holder| *holder == self.holder) {
            list.swap_remove(at);
        }
        holders.count.fetch_sub(1, Relaxed);
        holders.changed.notify_all();
    }
}
