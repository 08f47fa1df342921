//! `RaftRuntime`: the async runtime that the node gives to openraft.
//!
//! Everything except `spawn` is passed on to openraft's `TokioRuntime`. `spawn` adds the task to the
//! [`TaskSet`] that the calling thread has entered, if there is one. The tasks of such a set share one task
//! of Tokio, so they wake each other without a context switch.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, OptionalSend};
use tokio::sync::oneshot;

use super::task_set::TaskSet;

#[derive(Debug)]
pub(crate) struct RaftRuntime(TokioRuntime);

/// The error of a task that has panicked, or that was dropped before its end.
#[derive(Debug, thiserror::Error)]
#[error("the task has ended without a result")]
pub(crate) struct JoinError {
    pub(crate) is_panic: bool,
}

impl AsyncRuntime for RaftRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = BoxFuture<'static, Result<T, JoinError>>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // A task of a set has no join handle, so its output or its panic comes back through a channel.
        let (outcome_sender, outcome_receiver) = oneshot::channel();
        let caught = AssertUnwindSafe(future.boxed()).catch_unwind();
        // The send fails if the join handle was dropped, and then nobody wants the outcome.
        let task = caught.map(|outcome| drop(outcome_sender.send(outcome)));
        match TaskSet::current() {
            Some(tasks) => tasks.spawn(task.boxed()),
            // Dropping the handle of Tokio lets the task run on.
            None => drop(super::real::spawn(task)),
        }
        Box::pin(async {
            match outcome_receiver.await {
                Ok(Ok(output)) => Ok(output),
                Ok(Err(_panic)) => Err(JoinError { is_panic: true }),
                Err(_dropped) => Err(JoinError { is_panic: false }),
            }
        })
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.is_panic
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
