//! Runs work that waits for the disk on a separate thread, and returns its result as a future.
//!
//! `on_thread` starts the thread, and creates two handles of one shared state:
//!
//! - The `Handoff` is the future. Its poll takes the result, or leaves a waker.
//! - The `Caller` belongs to the thread. Its drop marks the end of the work and wakes the future, also after
//!   a panic.
//!
//! Invariant: polling never blocks, and every future completes, even if the work panics. Dropping the future
//! does not stop the thread. The work can notice the drop through `Caller::is_gone`, and its result is
//! discarded.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;

/// The future result of work on another thread.
#[derive(Debug)]
pub struct Handoff<T> {
    shared: Arc<Shared<T>>,
    /// The name of the thread, for the error after a panic.
    name: &'static str,
}

/// Lets the work check whether its caller still waits.
#[derive(Debug)]
pub struct Caller<T> {
    shared: Arc<Shared<T>>,
}

#[derive(Debug)]
struct Shared<T> {
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    result: Option<T>,
    /// Whether the thread has ended, with or without a result.
    ended: bool,
    waker: Option<Waker>,
}

impl<T> Shared<T> {
    /// Ignores a poisoned lock, because the state is consistent between any two statements.
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts `work` on a thread called `name`.
///
/// # Errors
///
/// When the operating system cannot start a thread.
pub fn on_thread<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce(&Caller<T>) -> T + Send + 'static,
) -> io::Result<Handoff<T>> {
    let state = State { result: None, ended: false, waker: None };
    let shared = Arc::new(Shared { state: Mutex::new(state) });
    let caller = Caller { shared: Arc::clone(&shared) };
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let result = work(&caller);
        caller.shared.state().result = Some(result);
    })?;
    Ok(Handoff { shared, name })
}

impl<T> Caller<T> {
    /// Whether the caller has dropped the future.
    pub fn is_gone(&self) -> bool {
        // Only the `Handoff` and this `Caller` refer to the shared state.
        Arc::strong_count(&self.shared) == 1
    }
}

impl<T> Drop for Caller<T> {
    /// Runs when the work has finished or panicked.
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.ended = true;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for Handoff<T> {
    /// An error if the work panicked.
    type Output = io::Result<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.shared.state();
        if let Some(result) = state.result.take() {
            return Poll::Ready(Ok(result));
        }
        if state.ended {
            let text = format!("the thread {} ended without a result", self.name);
            return Poll::Ready(Err(io::Error::other(text)));
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::on_thread;
    use crate::wait;

    #[test]
    fn the_result_arrives_whether_it_is_there_before_the_poll_or_after() {
        // The work cannot finish until it is released, so the poll may come first.
        let (release, released) = mpsc::channel::<()>();
        let late = on_thread("late", move |_| released.recv().map(|()| 1)).unwrap();
        let waiter = std::thread::spawn(move || wait(late));
        release.send(()).unwrap();
        assert_eq!(waiter.join().unwrap().unwrap(), Ok(1));

        // The wait begins only when the work is at its end, so the result may come first.
        let (ending, ended) = mpsc::channel::<()>();
        let early = on_thread("early", move |_| {
            drop(ending);
            2
        })
        .unwrap();
        assert!(ended.recv().is_err());
        assert_eq!(wait(early).unwrap(), 2);
    }

    #[test]
    fn a_panic_in_the_work_is_an_error_and_not_a_wait_for_ever() {
        let handoff = on_thread::<()>("doomed", |_| panic!("a planned panic of the test")).unwrap();
        let error = wait(handoff).unwrap_err();
        assert_eq!(error.to_string(), "the thread doomed ended without a result");
    }

    #[test]
    fn the_work_learns_that_its_caller_is_gone() {
        let (report, reports) = mpsc::channel();
        let (ask, asked) = mpsc::channel::<()>();
        // The work reports `is_gone` twice: before the future is dropped, and when it is asked after the
        // drop.
        let handoff = on_thread("abandoned", move |caller| {
            report.send(caller.is_gone()).unwrap();
            asked.recv().unwrap();
            report.send(caller.is_gone()).unwrap();
        })
        .unwrap();
        assert!(!reports.recv().unwrap());
        drop(handoff);
        ask.send(()).unwrap();
        assert!(reports.recv().unwrap());
    }
}
