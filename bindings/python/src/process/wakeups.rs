//! The queue through which watches wake their asyncio tasks. One thread of `pentad.aio` drains it.
//!
//! Invariant: a waker never waits for the interpreter, because the engine calls it during a commit.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Wake, Waker};

use pyo3::prelude::*;

use crate::process::fork::PerProcess;

/// The token that wakes every watch.
pub(crate) const ALL: u64 = 0;

type Queue = (Mutex<BTreeSet<u64>>, Condvar);

static QUEUE: PerProcess<Queue> = PerProcess::new();

struct Wakeup(&'static Queue, u64);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let Self((tokens, changed), token) = *self;
        tokens.lock().unwrap_or_else(PoisonError::into_inner).insert(token);
        changed.notify_one();
    }
}

/// A waker that queues `token`.
pub(crate) fn waker(token: u64) -> Waker {
    Arc::new(Wakeup(QUEUE.get(), token)).into()
}

/// Waits for tokens and takes them from the queue.
#[pyfunction]
pub(crate) fn _wakeups(py: Python<'_>) -> BTreeSet<u64> {
    let (tokens, changed) = QUEUE.get();
    py.detach(|| {
        let tokens = tokens.lock().unwrap_or_else(PoisonError::into_inner);
        let tokens = changed.wait_while(tokens, |tokens| tokens.is_empty());
        std::mem::take(&mut *tokens.unwrap_or_else(PoisonError::into_inner))
    })
}
