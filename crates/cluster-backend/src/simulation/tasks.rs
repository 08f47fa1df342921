//! Tasks with the interface of Tokio's. Outside a simulation they are Tokio's.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::executor::{self, here, is_running};
use super::process::Process;
use super::storage::store_latency;
use crate::env::raft_runtime::JoinError;
use crate::env::real;

/// The result of a task. The task continues if this is dropped.
pub(crate) enum JoinHandle<T> {
    Real(real::JoinHandle<T>),
    Simulated(oneshot::Receiver<T>),
}

impl<T> JoinHandle<T> {
    pub(crate) fn is_finished(&self) -> bool {
        match self {
            Self::Real(task) => task.is_finished(),
            Self::Simulated(result) => !result.is_empty(),
        }
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Real(task) => {
                task.poll_unpin(context).map_err(|error| JoinError { is_panic: error.is_panic() })
            }
            Self::Simulated(result) => result.poll_unpin(context).map_err(|_| JoinError { is_panic: false }),
        }
    }
}

pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    if is_running() { spawn_here(task.boxed()) } else { JoinHandle::Real(real::spawn(task)) }
}

pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    match is_running() {
        true => spawn_here(store_latency().map(|()| work())),
        false => JoinHandle::Real(real::spawn_blocking(work)),
    }
}

/// Starts a task in the process of the caller.
pub(super) fn spawn_here<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    spawn_in(&here(), task)
}

/// Starts a task that has the clock and the disk of `process`, and pauses and ends with it.
pub(super) fn spawn_in<T: 'static>(
    process: &Rc<Process>,
    task: impl Future<Output = T> + 'static,
) -> JoinHandle<T> {
    let (done, result) = oneshot::channel();
    executor::start(process, Box::pin(async move { drop(done.send(task.await)) }));
    JoinHandle::Simulated(result)
}
