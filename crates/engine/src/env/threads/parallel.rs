//! Shares work among short-lived threads while the caller waits for it, as an open does.
//!
//! Invariant: no thread outlives the call. If none can be started, the caller does all the work.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::env::lock::Mutex;

/// More threads would only wait for the memory or the disk.
const THREADS_MAX: usize = 8;
/// The fewest items per thread. They take much longer than the start of a thread.
const ITEMS_MIN: usize = 2;

/// Whether other threads may help the caller.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Helpers {
    pub(in crate::env) are_allowed: bool,
}

impl Helpers {
    /// Whether `check` is true for all items. It is called once for each, about in order, until it is false.
    /// An item should take about as long as reading two MiB of memory.
    pub(crate) fn all<T: Sync>(self, items: &[T], check: impl Fn(&T) -> bool + Sync) -> bool {
        // Relaxed: the counter alone hands out each item once, and the result is read after the join.
        let next = AtomicUsize::new(0);
        let all_pass = AtomicBool::new(true);
        let work = || {
            while all_pass.load(Ordering::Relaxed)
                && let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed))
            {
                all_pass.fetch_and(check(item), Ordering::Relaxed);
            }
        };
        thread::scope(|scope| {
            for _ in 1..self.threads(items.len()) {
                drop(thread::Builder::new().name("pentad-helper".to_owned()).spawn_scoped(scope, work));
            }
            work();
        });
        all_pass.into_inner()
    }

    /// Calls `work` once for each item.
    pub(crate) fn each<T: Sync>(self, items: &[T], work: impl Fn(&T) + Sync) {
        self.all(items, |item| {
            work(item);
            true
        });
    }

    /// Calls `work` once for each item, which it may change.
    pub(crate) fn each_mut<T: Send>(self, items: &mut [T], work: impl Fn(&mut T) + Sync) {
        let items = Vec::from_iter(items.iter_mut().map(Mutex::new));
        self.each(&items, |item| work(&mut item.lock().expect("each item is locked once")));
    }

    fn threads(self, items: usize) -> usize {
        let useful = THREADS_MAX.min(items / ITEMS_MIN);
        if !self.are_allowed || useful < 2 {
            return 1;
        }
        thread::available_parallelism().map_or(1, NonZero::get).min(useful)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::Helpers;

    #[test]
    fn every_item_is_checked_once_and_any_item_can_fail_the_call() {
        let helpers = Helpers { are_allowed: true };
        let calls: Vec<_> = (0..1000).map(|_| AtomicUsize::new(0)).collect();
        assert!(helpers.all(&calls, |calls| calls.fetch_add(1, Ordering::Relaxed) == 0));
        assert!(calls.iter().all(|calls| calls.load(Ordering::Relaxed) == 1));
        let items = Vec::from_iter(0..50);
        assert!(items.iter().all(|bad| !helpers.all(&items, |item| item != bad)));
    }

    #[test]
    fn without_permission_the_caller_works_alone() {
        assert_eq!(Helpers { are_allowed: false }.threads(1000), 1);
    }
}
