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
    /// Write only through the transaction. Another write of the same thread would wait for ever, so it fails with
    /// [`ErrorKind::Locked`] after two seconds.
    pub fn begin_write(&self) -> Result<Transaction> {
        self.begin_write_across(&[])
    }

    /// Like [`Store::begin_write`], and also locks the namespaces `others` for [`Transaction::in_namespace`]. The empty
    /// name means the main keyspace.
    pub fn begin_write_across(&self, others: &[&str]) -> Result<Transaction> {
        let shared = &self.0.shared;
        let namespaces =
            Vec::from_iter(others.iter().copied().chain([self.keyspace().name()]).map(str::to_owned));
        shared.holders.refuse_own(|name| namespaces.iter().any(|own| own == name))?;
        let inner = wait(self.0.begin_write_across(others))?;
        Ok(Transaction { inner, holding: Some(Holding::new(shared, namespaces)) })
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
    list: Mutex<Vec<Holder>>,
    /// The length of the list, so that other writes take no lock.
    count: AtomicUsize,
    changed: Condvar,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Holder {
    /// The thread that has used the transaction last.
    thread: ThreadId,
    namespaces: Vec<String>,
}

impl Holders {
    fn list(&self) -> MutexGuard<'_, Vec<Holder>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if this thread holds a namespace that the caller is about to write.
    #[inline]
    pub(crate) fn refuse_own(&self, is_written: impl Fn(&str) -> bool) -> Result<()> {
        if self.count.load(Relaxed) == 0 { Ok(()) } else { self.wait_for_handover(&is_written) }
    }

    fn wait_for_handover(&self, is_written: &dyn Fn(&str) -> bool) -> Result<()> {
        let thread = thread::current().id();
        let is_own = |holder: &Holder| {
            holder.thread == thread && holder.namespaces.iter().any(|name| is_written(name))
        };
        let waited =
            self.changed.wait_timeout_while(self.list(), HANDOVER_TIME, |list| list.iter().any(is_own));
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
    holder: Holder,
}

impl Holding {
    fn new(shared: &Arc<Shared>, namespaces: Vec<String>) -> Self {
        let holder = Holder { thread: thread::current().id(), namespaces };
        shared.holders.list().push(holder.clone());
        shared.holders.count.fetch_add(1, Relaxed);
        Self { shared: Arc::clone(shared), holder }
    }

    pub(super) fn move_to_this_thread(&mut self) {
        if self.holder.thread != thread::current().id() {
            *self = Self::new(&self.shared, self.holder.namespaces.clone());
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
