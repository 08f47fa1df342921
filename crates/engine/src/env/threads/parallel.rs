//! Shares work among short-lived threads while the caller waits for it, as an open does.
//!
//! The caller starts a few *helper* threads, and works along with them. Each thread takes the next item from
//! a shared counter until no item is left.
//!
//! Invariant: no thread outlives the call. If none can be started, the caller does all the work.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::env::lock::Mutex;

/// More threads would only wait for the memory or the disk.
const THREADS_MAX: usize = 8;
/// The fewest items per thread. This many items take much longer than the start of a thread.
const ITEMS_MIN: usize = 2;

/// Runs a function on all items of a slice, on several threads if that is allowed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Helpers {
    /// False if the store must run without background threads. The caller then works alone.
    pub(in crate::env) are_allowed: bool,
}

impl Helpers {
    /// Whether `check` is true for all items. The items are checked roughly in order, each at most once, and
    /// the threads stop when a check fails. An item should take about as long as reading two MiB of memory.
    pub(crate) fn all<T: Sync>(self, items: &[T], check: impl Fn(&T) -> bool + Sync) -> bool {
        // Relaxed: the counter alone hands out each item once, and the result is read after the join.
        let next = AtomicUsize::new(0);
        let all_pass = AtomicBool::new(true);
        let work = || {
            while all_pass.load(Ordering::Relaxed) {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let Some(item) = items.get(index) else { break };
                all_pass.fetch_and(check(item), Ordering::Relaxed);
            }
        };
        thread::scope(|scope| {
            let helper_count = self.thread_count(items.len()) - 1;
            for _ in 0..helper_count {
                // If the system refuses a thread, the other threads take its items.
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
        // `each` passes shared references. A mutex turns one into a mutable reference, and is never
        // contended.
        let lockable_items = Vec::from_iter(items.iter_mut().map(Mutex::new));
        self.each(&lockable_items, |item| work(&mut item.lock().expect("each item is locked once")));
    }

    /// How many threads should work on `item_count` items, including the caller.
    fn thread_count(self, item_count: usize) -> usize {
        let useful = THREADS_MAX.min(item_count / ITEMS_MIN);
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

        // Each item counts its own checks.
        let counters: Vec<_> = (0..1000).map(|_| AtomicUsize::new(0)).collect();
        assert!(helpers.all(&counters, |counter| counter.fetch_add(1, Ordering::Relaxed) == 0));
        assert!(counters.iter().all(|counter| counter.load(Ordering::Relaxed) == 1));

        let items = Vec::from_iter(0..50);
        for failing in &items {
            assert!(!helpers.all(&items, |item| item != failing));
        }
    }

    #[test]
    fn without_permission_the_caller_works_alone() {
        assert_eq!(Helpers { are_allowed: false }.thread_count(1000), 1);
    }
}
