//! Blocking calls for threads that have no runtime, or that may block it.
//!
//! `wait` is a minimal executor. It polls a future, and parks the thread until the future's waker unparks it.
//! `wait_for` adds a time limit, and `Blocking` turns a stream into an iterator.
//!
//! Creating a waker allocates, so each thread keeps one in `SPARE_WAKER`. A wait takes that waker, and puts
//! it back at its end.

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
    static SPARE_WAKER: Cell<Option<Waker>> = const { Cell::new(None) };
}

/// The waker of this thread, taken out of `SPARE_WAKER` for the time of one wait. The drop puts it back, and
/// only the drop leaves `None` here.
///
/// This is a guard because polling inside a closure of `LocalKey::with` would copy each result several times.
struct ThreadWaker(Option<Waker>);

impl ThreadWaker {
    /// Takes the spare waker, or creates one. There is no spare in the first wait of a thread, in a nested
    /// wait, and in a thread that is ending.
    #[inline]
    fn take() -> Self {
        let spare = SPARE_WAKER.try_with(Cell::take).ok().flatten();
        Self(Some(spare.unwrap_or_else(new_waker)))
    }

    #[inline]
    fn context(&self) -> Context<'_> {
        Context::from_waker(self.0.as_ref().expect("only the drop takes it"))
    }
}

impl Drop for ThreadWaker {
    #[inline]
    fn drop(&mut self) {
        // This fails only in a thread that is ending, which needs no spare.
        SPARE_WAKER.try_with(|spare| spare.set(self.0.take())).ok();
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

/// Like [`wait`], but returns `None` after `time`. To wait for the same future again later, pass a pinned
/// reference to it.
pub fn wait_for<F: Future>(future: F, time: Duration) -> Option<F::Output> {
    let mut future = pin!(future);
    let waker = ThreadWaker::take();
    let mut began = None;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut waker.context()) {
            return Some(output);
        }
        // The clock starts only here, so a future that is ready at once costs no read of the clock.
        let waited = began.get_or_insert_with(Instant::now).elapsed();
        let time_left = time.saturating_sub(waited);
        if time_left.is_zero() {
            return None;
        }
        thread::park_timeout(time_left);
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
