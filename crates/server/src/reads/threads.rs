//! `ReadThreads`: a pool of threads for long reads of a local store, so that they do not hold up the threads
//! that answer calls.
//!
//! A server has two such pools: one for watches that are far behind, and one for scans. Each has a thread for
//! every second processor, and at least two. Only reads that cannot yield leave their task:
//!
//! - A count, the length of a namespace and the last value run in the pool for scans, if they cover more than
//!   about 4,096 keys.
//! - Scans of rows, lookups of many keys, reads of the batch log and counts in a bucket stay in their task,
//!   which yields after 512 rows or changes.
//!
//! Invariants: the number of threads is bounded, and reads start in the order of their arrival. A read runs
//! to its end without being polled, so a paused client keeps no thread. A read that is dropped while it waits
//! for a thread does not start.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use pentad_keyspace::{Error, KeyRange, Result, View, wait};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, unconstrained};

/// A read of more keys is long.
const SHORT_KEYS_MAX: u64 = 4_096;

/// A Tokio runtime that serves only as a pool of blocking threads. The first long read creates the runtime,
/// and its threads start on demand.
#[derive(Default)]
pub(crate) struct ReadThreads(OnceLock<Result<Runtime>>);

impl ReadThreads {
    /// Queues `read` for a thread of the pool.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<LongRead<T>> {
        let pool = self.0.get_or_init(new_pool).as_ref().map_err(Error::clone)?;
        Ok(LongRead(pool.spawn_blocking(read)))
    }

    /// Runs a read that may visit all keys of `range`: in the pool if the range is long, and else in the
    /// caller's task. A bucket makes no estimates, so its reads always stay in the task, where they yield by
    /// themselves.
    pub(crate) async fn visit<T: Send + 'static>(
        &self,
        view: &dyn View,
        range: KeyRange,
        read: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let is_long = view.estimate_keys(range).await.is_ok_and(|keys| keys > SHORT_KEYS_MAX);
        if !is_long {
            return read.await;
        }
        let long_read = self.spawn(|| wait(read))?;
        // The `?` reports a failure of the thread, and leaves the read's own result.
        long_read.await?
    }

    /// Counts the keys of `range`, in the pool if they are many.
    pub(crate) async fn count(&self, view: &Arc<dyn View>, range: KeyRange) -> Result<u64> {
        let owned_view = Arc::clone(view);
        self.visit(&**view, range.clone(), async move { owned_view.count(range).await }).await
    }
}

fn new_pool() -> Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = (processors / 2).max(2);
    Ok(Builder::new_current_thread().max_blocking_threads(threads).thread_name("pentad-read").build()?)
}

impl Drop for ReadThreads {
    fn drop(&mut self) {
        if let Some(Ok(runtime)) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The future result of a read in the pool. Dropping it cancels the read, unless the read has started.
pub(super) struct LongRead<T>(JoinHandle<T>);

impl<T> Future for LongRead<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        // Tokio leaves a handle pending once the task has used up its budget, and renews the budget only when
        // the task yields. A caller that blocks on this future never yields, so the poll must not depend on
        // the budget.
        let result = unconstrained(&mut self.0).poll_unpin(context);
        result.map_err(|error| std::io::Error::other(format!("a long read has failed: {error}")).into())
    }
}

impl<T> Drop for LongRead<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
