//! Loom models of pinned views: versions that a snapshot sees are not dropped, whenever it is taken and
//! released.
//!
//! The model store has one key, and commit `n` writes its version `n`. So a view at sequence `n` needs
//! version `n`, and one number says which versions still exist.

use loom::sync::Arc;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::thread;

use super::Pins;
use crate::index::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::state::published::Published;

/// A store with one key that every commit overwrites.
struct OneKeyStore {
    published: Published,
    pins: Pins,
    /// The oldest version that still exists. All accesses are relaxed, so only the lock of `Pins` orders
    /// them.
    oldest_version: AtomicU64,
}

impl OneKeyStore {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            published: Published::new(Sequence(1), LogOffset(0)),
            pins: Pins::new(Sequence(0)),
            oldest_version: AtomicU64::new(1),
        })
    }

    fn view(&self) -> View {
        View { sequence: self.published.sequence(), ..View::default() }
    }

    /// Makes a commit, and then drops all versions below the one that the oldest view sees, like the group
    /// leader.
    fn commit(&self, sequence: u64) {
        self.published.publish(Sequence(sequence), LogOffset(0));
        let oldest_snapshot = self.pins.oldest_snapshot(|| self.view());
        self.oldest_version.fetch_max(oldest_snapshot.sequence.0, Ordering::Relaxed);
    }

    /// Checks that the version that `view` needs still exists.
    fn assert_sees(&self, view: View) {
        let oldest = self.oldest_version.load(Ordering::Relaxed);
        assert!(
            oldest <= view.sequence.0,
            "the view of {} has lost its version: {oldest} is left",
            view.sequence
        );
    }
}

#[test]
fn loom_f12_a_pinned_view_keeps_its_versions_until_it_is_released() {
    loom::model(|| {
        let store = OneKeyStore::new();
        let writer = {
            let store = Arc::clone(&store);
            thread::spawn(move || (2..=3).for_each(|sequence| store.commit(sequence)))
        };

        // The pin races with the commits 2 and 3.
        let view = store.pins.pin(|| store.view());
        store.assert_sees(view);

        // Releasing a second pin of the view leaves the first pin in force.
        store.pins.pin_again(view);
        store.pins.unpin(view);
        store.assert_sees(view);
        writer.join().unwrap();
        store.assert_sees(view);

        // After the last pin, the next commit drops all older versions.
        store.pins.unpin(view);
        assert_eq!(store.pins.count(), 0);
        store.commit(4);
        assert_eq!(store.oldest_version.load(Ordering::Relaxed), 4, "unpinned versions are dropped");
    });
}

#[test]
fn loom_f12_an_older_view_is_pinned_completely_or_refused() {
    loom::model(|| {
        let store = OneKeyStore::new();
        // The history begins after commit 1. The writer moves it past commit 2, and then ends it with commit
        // 3 as the base.
        store.pins.begin_history(store.view());
        let writer = {
            let store = Arc::clone(&store);
            thread::spawn(move || {
                store.commit(2);
                store.pins.begin_history(store.view());
                store.commit(3);
                store.pins.end_history(Sequence(0), || Some(store.view()));
                store.commit(4);
            })
        };

        // The pin of commit 1 races with the writer. If it succeeds, version 1 must outlast the writer.
        let past = View { sequence: Sequence(1), ..View::default() };
        if store.pins.pin_in_history(past, Timestamp(0)) {
            store.assert_sees(past);
            writer.join().unwrap();
            store.assert_sees(past);
            store.pins.unpin(past);
        } else {
            writer.join().unwrap();
        }

        // The history has ended, so the same pin is refused.
        assert!(!store.pins.pin_in_history(past, Timestamp(0)) && store.pins.count() == 0);
        store.commit(5);
        assert_eq!(
            store.oldest_version.load(Ordering::Relaxed),
            3,
            "only the base of the next history is held"
        );
    });
}

#[test]
fn loom_f12_views_pinned_by_two_threads_are_released_separately() {
    loom::model(|| {
        let store = OneKeyStore::new();
        // The reader may pin the same view as this thread. Its release must not end the pin of this thread.
        let reader = {
            let store = Arc::clone(&store);
            thread::spawn(move || {
                let view = store.pins.pin(|| store.view());
                store.assert_sees(view);
                store.pins.unpin(view);
            })
        };
        let view = store.pins.pin(|| store.view());
        store.commit(2);
        store.assert_sees(view);
        store.pins.unpin(view);
        reader.join().unwrap();
        assert_eq!(store.pins.count(), 0, "every view was given back");
    });
}
