//! `ReadThreads`: runs long reads of a local store beside the threads that answer calls.
//!
//! A server has two pools of threads for long reads: one for watches, and one for scans. Each has a thread
//! for every second processor, and at least two.
//!
//! | read | runs |
//! | --- | --- |
//! | a count, the length of a namespace or the last value, among more than about 4,096 keys | in the pool for scans |
//! | rows, lookups of many keys, the batch log, a count in a bucket | in its task, which yields after 512 rows or changes |
//!
//! Invariants: the number of threads is bounded, and reads start in the order of their arrival. A read needs no poll
//! of its caller, so a paused client keeps no thread. A dropped read does not start.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use pentad_keyspace::{Error, KeyRange, Result, View, wait};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, unconstrained};

/// A read of more keys is long.
const SHORT_KEYS_MAX: u64 = 4_096;

/// The runtime serves only as a pool of blocking threads, which start on demand.
#[derive(Default)]
pub(crate) struct ReadThreads(OnceLock<Result<Runtime>>);

impl ReadThreads {
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<LongRead<T>> {
        let runtime = self.0.get_or_init(|| {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            let threads = (processors / 2).max(2);
            Ok(Builder::new_current_thread()
                .max_blocking_threads(threads)
                .thread_name("pentad-read")
                .build()?)
        });
        Ok(LongRead(runtime.as_ref().map_err(Error::clone)?.spawn_blocking(read)))
    }

    /// Runs a read that may visit all keys of `range`. A short read stays in the caller's task. So does the read of a
    /// bucket, which has no estimates and yields by itself.
    pub(crate) async fn visit<T: Send + 'static>(
        &self,
        view: &dyn View,
        range: KeyRange,
        read: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let is_long = view.estimate(range).await.is_ok_and(|estimate| estimate.keys > SHORT_KEYS_MAX);
        if is_long { self.spawn(|| wait(read))?.await? } else { read.await }
    }

    pub(crate) async fn count(&self, view: &Arc<dyn View>, range: KeyRange) -> Result<u64> {
        let owned = Arc::clone(view);
        self.visit(&**view, range.clone(), async move { owned.count(range).await }).await
    }
}

impl Drop for ReadThreads {
    fn drop(&mut self) {
        if let Some(Ok(runtime)) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The result of a read on one of the threads.
pub(super) struct LongRead<T>(JoinHandle<T>);

impl<T> Future for LongRead<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        // A task of Tokio gets a new budget only when it yields, and a caller that blocks does not yield.
        let result = unconstrained(&mut self.0).poll_unpin(context);
        result.map_err(|error| std::io::Error::other(format!("a long read has failed: {error}")).into())
    }
}

impl<T> Drop for LongRead<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
