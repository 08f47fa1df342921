//! Watches that wait while other keys change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::SimClock;
use pentad_engine::{Batch, Options, Watch, WatchFilter};

#[derive(Default)]
struct Wakeups(AtomicUsize);

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Each commit once woke every watch, and each watch then read that commit.
#[test]
fn f33_a_commit_wakes_only_the_local_watches_of_its_keys() {
    let clock = Arc::new(SimClock::new(1));
    let environment = Environment { clock: clock.clone(), background: false, ..Environment::real() };
    let store = Options::new().environment(environment).range_tombstone_keys(2).open_in_memory().unwrap();
    let (named, wakeups) = (store.namespace("named").unwrap(), Arc::new(Wakeups::default()));
    let filters = (0..5_000)
        .flat_map(|at| [WatchFilter::key(format!("{at}/key")), WatchFilter::prefix(format!("{at}/"))]);
    let mut watches = Vec::from_iter(filters.map(|filter| store.watch(filter, None).unwrap()));
    watches.push(named.watch(WatchFilter::prefix("7"), None).unwrap());
    let waker = Waker::from(Arc::clone(&wakeups));
    let next = |watch: &mut Watch| {
        matches!(watch.poll_next(&mut Context::from_waker(&waker)), Poll::Ready(Some(_))).then_some(())
    };
    let mut wakeups_and_events = || {
        let woken = wakeups.0.swap(0, Ordering::Relaxed);
        (woken, watches.iter_mut().map(|watch| std::iter::from_fn(|| next(watch)).count()).sum::<usize>())
    };
    let commit = |fill: fn(&mut Batch) -> &mut Batch| store.commit(fill(&mut Batch::new()).clone()).unwrap();
    assert_eq!(wakeups_and_events(), (0, 0));
    // The watches need not read these commits later either.
    (0..100).for_each(|at| drop(store.put(at.to_string(), "other").unwrap()));
    store.prune(store.sequence()).unwrap();
    assert_eq!(wakeups_and_events(), (0, 0));
    store.put("7/key", "1").and_then(|_| store.put("7/more", "1")).unwrap();
    assert_eq!(wakeups_and_events(), (2, 3));
    named.put("7/key", "1").unwrap();
    assert_eq!(wakeups_and_events(), (1, 1));
    commit(|batch| batch.put_expiring("8/brief", "1", Duration::from_secs(1)));
    assert_eq!(wakeups_and_events(), (1, 1));
    clock.advance(2_000_000_000);
    store.maintain().unwrap();
    assert_eq!(wakeups_and_events(), (1, 1));
    commit(|batch| batch.delete_range("7".."8"));
    assert_eq!(wakeups_and_events(), (10_001, 2));
    commit(|batch| batch.drop_namespace("named"));
    assert_eq!(wakeups_and_events(), (10_001, 1));
    store.close().unwrap();
    assert_eq!(wakeups_and_events(), (10_000, 10_000));
}
