//! A minimal executor and its combinators, so that the conformance suites need no async runtime.
//!
//! | function | use in a check |
//! | --- | --- |
//! | `block_on` | runs a future on the calling thread |
//! | `both`, `all` | run futures concurrently within one task, such as a writer and a reader |
//! | `yield_once` | lets the other concurrent futures take a step |
//! | `poll_once_and_drop` | cancels a call after it has begun |
//!
//! These functions work with the futures of any implementation, as long as those futures call their wakers.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// Runs `future` to completion on the calling thread, which sleeps while it waits.
///
/// There is no timer and no I/O, so this suits implementations with threads of their own, such as a local
/// store.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            // A wake between poll and park is not lost: it makes the park return at once.
            Poll::Pending => thread::park(),
        }
    }
}

/// A waker that unparks the thread of `block_on`.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs both futures to completion, polling them in turn.
pub(crate) async fn both<A, B>(first: impl Future<Output = A>, second: impl Future<Output = B>) -> (A, B) {
    let mut first = pin!(first);
    let mut second = pin!(second);
    let mut first_output = None;
    let mut second_output = None;
    std::future::poll_fn(|context| {
        poll_into(&mut first_output, first.as_mut(), context);
        poll_into(&mut second_output, second.as_mut(), context);
        if first_output.is_some() && second_output.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    (first_output.expect("the first future has ended"), second_output.expect("the second future has ended"))
}

/// Runs all futures to completion, polling them in turn. Returns their outputs in the same order.
pub(crate) async fn all<T, F: Future<Output = T>>(futures: impl IntoIterator<Item = F>) -> Vec<T> {
    // Each future is paired with its output, which is `None` until the future has ended.
    let mut tasks: Vec<(Pin<Box<F>>, Option<T>)> =
        futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    std::future::poll_fn(|context| {
        for (future, output) in &mut tasks {
            poll_into(output, future.as_mut(), context);
        }
        let have_all_ended = tasks.iter().all(|(_, output)| output.is_some());
        if have_all_ended { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    tasks.into_iter().map(|(_, output)| output.expect("every future has ended")).collect()
}

/// Polls `future` and stores its result in `output`. Does nothing if `output` is set, because a future that
/// has ended must not be polled again.
fn poll_into<T>(
    output: &mut Option<T>,
    future: Pin<&mut impl Future<Output = T>>,
    context: &mut Context<'_>,
) {
    if output.is_none()
        && let Poll::Ready(ready) = future.poll(context)
    {
        *output = Some(ready);
    }
}

pub(crate) async fn poll_once_and_drop(future: impl Future) {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        // The caller checks the effect itself, whether the future is ready or not.
        let _ready = future.as_mut().poll(context).is_ready();
        Poll::Ready(())
    })
    .await;
}

/// Returns `Pending` once and wakes itself, so that the other futures of [`both`] and [`all`] run.
pub(crate) async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
