//! Blocking calls for threads that have no runtime, or that may block it.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

thread_local! {
    static WAKER: Cell<Option<Waker>> = const { Cell::new(None) };
}

/// The waker of this thread, for the time of one wait. A closure on the thread's storage would copy each result
/// several times.
struct ThreadWaker(Option<Waker>);

impl ThreadWaker {
    /// A nested wait, or one in a thread that is ending, gets a new waker.
    #[inline]
    fn take() -> Self {
        Self(Some(WAKER.try_with(Cell::take).ok().flatten().unwrap_or_else(new_waker)))
    }

    #[inline]
    fn context(&self) -> Context<'_> {
        Context::from_waker(self.0.as_ref().expect("only the drop takes it"))
    }
}

impl Drop for ThreadWaker {
    #[inline]
    fn drop(&mut self) {
        WAKER.try_with(|spare| spare.set(self.0.take())).ok();
    }
}

#[cold]
fn new_waker() -> Waker {
    Waker::from(Arc::new(Unpark(thread::current())))
}

/// Runs `future` to its end on the calling thread, which sleeps between the polls.
#[inline]
pub fn wait<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let waker = ThreadWaker::take();
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut waker.context()) {
            return output;
        }
        thread::park();
    }
}

/// Like [`wait`], but gives up after `time`. Pass a pinned reference to try again later.
pub fn wait_for<F: Future>(future: F, time: Duration) -> Option<F::Output> {
    let mut future = pin!(future);
    let waker = ThreadWaker::take();
    let mut began = None;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut waker.context()) {
            return Some(output);
        }
        let left = time.saturating_sub(began.get_or_insert_with(Instant::now).elapsed());
        if left.is_zero() {
            return None;
        }
        thread::park_timeout(left);
    }
}

/// A stream as an iterator that blocks.
#[derive(Debug)]
pub struct Blocking<S>(pub S);

impl<S: Stream + Unpin> Iterator for Blocking<S> {
    type Item = S::Item;

    #[inline]
    fn next(&mut self) -> Option<S::Item> {
        wait(self.0.next())
    }
}
