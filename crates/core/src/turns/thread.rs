//! The turn of the transaction that the current thread runs.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

thread_local! {
    static TURN: Cell<Option<u64>> = const { Cell::new(None) };
    static NUMBER: u64 = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
}

/// Calls the function of a transaction that has `turn`. Its plain writes then do not wait for that turn.
pub fn holding<T>(turn: Option<u64>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<u64>);

    impl Drop for Restore {
        fn drop(&mut self) {
            TURN.set(self.0);
        }
    }

    let _restore = Restore(TURN.replace(turn.or(TURN.get())));
    run()
}

/// The turn of the enclosing call of [`holding`]. Ids are random, so other stores ignore it.
#[inline]
pub fn turn_of_thread() -> Option<u64> {
    TURN.get()
}

/// A number that identifies this thread. Unlike a `ThreadId`, it fits into an atomic.
#[inline]
pub(crate) fn thread_number() -> u64 {
    NUMBER.with(|number| *number)
}
