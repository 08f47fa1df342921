//! Watches that wait while other keys change, and watches that catch up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, steps};
use pentad_engine::{Batch, Options, Sequence, Store, Watch, WatchEvent, WatchFilter};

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
    assert_eq!(wakeups_and_events(), (2, 2));
    commit(|batch| batch.drop_namespace("named"));
    assert_eq!(wakeups_and_events(), (10_001, 1));
    store.close().unwrap();
    assert_eq!(wakeups_and_events(), (10_000, 10_000));
}

fn store_without_threads() -> Store {
    let environment = Environment { background: false, ..Environment::real() };
    let options = Options::new().retention(pentad_engine::Retention::All).range_tombstone_keys(2);
    options.environment(environment).open_in_memory().unwrap()
}

fn commits_of(watch: &mut Watch) -> impl Iterator<Item = pentad_engine::WatchedCommit> {
    std::iter::from_fn(|| match watch.try_next().unwrap()? {
        WatchEvent::Commit(commit) => Some(commit),
        other => panic!("{other:?}"),
    })
}

/// Each watch that resumed once read every commit since its start.
#[test]
fn f33_watches_that_catch_up_read_the_log_once() {
    let store = store_without_threads();
    let key = |sequence: u64| format!("{:02}", sequence % 100);
    for sequence in 1..=1_020 {
        store.put(key(sequence), "").unwrap();
    }
    // A summary has no room for the last key of this commit.
    let mut batch = Batch::new();
    (0..100).for_each(|number| _ = batch.put([200, number].repeat(30_000), ""));
    batch.put("07", "");
    store.commit(batch).unwrap();
    store.delete_prefix("0").unwrap();
    let named = store.namespace("named").unwrap();
    (0..3).for_each(|_| _ = named.put("07", "").unwrap());
    let open = |number| {
        let filter =
            if number % 2 == 0 { WatchFilter::key(key(number)) } else { WatchFilter::prefix(key(number)) };
        store.watch(filter, Sequence(300 - number)).unwrap()
    };
    let watches = Vec::from_iter((0..100).map(open));
    let _keep_the_summaries = Vec::from_iter((0..8).map(open));
    steps::take();
    for (number, mut watch) in (0..).zip(watches) {
        let mut expected = Vec::from_iter((300 - number..=1_020).filter(|sequence| sequence % 100 == number));
        expected.extend((number == 7).then_some(1_021));
        expected.extend((number < 10).then_some(1_022));
        assert_eq!(Vec::from_iter(commits_of(&mut watch).map(|commit| commit.sequence.0)), expected);
    }
    let commits_read = steps::take();
    assert!(commits_read < 3_000, "{commits_read}");
}

/// A read of an older state once visited all newer versions of its key.
#[test]
fn f33_an_old_version_of_a_busy_key_is_found_by_binary_search() {
    let store = store_without_threads();
    let mut watch = store.watch(WatchFilter::key("a busy key"), None).unwrap().with_previous();
    for number in 0..2_000_u32 {
        let mut batch = Batch::new();
        batch.put("a busy key", number.to_string()).put("a busy key\0", "");
        store.commit(batch).unwrap();
    }
    steps::take();
    let previous =
        commits_of(&mut watch).map(|commit| commit.changes[0].previous.as_deref().map(<[u8]>::to_vec));
    assert!(previous.eq((0..2_000_u32).map(|number| Some(number.checked_sub(1)?.to_string().into_bytes()))));
    let versions_read = steps::take();
    assert!(versions_read < 100 * 2_000, "{versions_read}");
}

#[test]
fn f35_a_served_watch_yields_and_holds_only_a_part_of_a_commit() {
    let store = store_without_threads();
    for deletes_range in [false, true] {
        let mut parts = store.watch(WatchFilter::All, None).unwrap().served(..).in_parts();
        let mut whole = store.watch(WatchFilter::All, None).unwrap();
        let mut batch = Batch::new();
        (0..20_000).for_each(|number| _ = batch.put(format!("{deletes_range}{number}"), ""));
        if deletes_range {
            batch.delete_range("false1".."false2").put("last", "");
        }
        store.commit(batch).unwrap();
        let parts = commits_of(&mut parts).inspect(|part| assert!(part.changes.len() < 8_000));
        let keys = |commit: pentad_engine::WatchedCommit| commit.changes.into_iter().map(|change| change.key);
        assert!(parts.flat_map(keys).eq(commits_of(&mut whole).flat_map(keys)));
    }
    store.put("rare", "").unwrap();
    let mut watch = store.watch(WatchFilter::key("rare"), Sequence(1)).unwrap().served(..);
    let wakeups = Arc::new(Wakeups::default());
    let waker = Waker::from(Arc::clone(&wakeups));
    assert!(watch.is_far_behind());
    assert!(watch.poll_next(&mut Context::from_waker(&waker)).is_pending());
    assert_eq!(wakeups.0.load(Ordering::Relaxed), 1);
    assert!(!watch.is_far_behind());
    assert!(watch.poll_next(&mut Context::from_waker(&waker)).is_ready());
}

/// The watch task ignores wakeups while it pauses, and no later commit comes to make up for this one.
#[test]
fn the_last_commit_of_a_burst_wakes_its_watch() {
    struct Signal(std::sync::mpsc::Sender<()>);
    impl Wake for Signal {
        fn wake(self: Arc<Self>) {
            self.0.send(()).ok();
        }
    }

    let store = Options::new().durability(pentad_engine::Durability::Os).open_in_memory().unwrap();
    for _ in 0..10 {
        let mut watch = store.watch(WatchFilter::key("watched"), None).unwrap();
        let (signal, woken) = std::sync::mpsc::channel();
        let waker = Waker::from(Arc::new(Signal(signal)));
        let context = &mut Context::from_waker(&waker);
        assert!(watch.poll_next(context).is_pending());
        for _ in 0..2_000 {
            store.put("other", "").unwrap();
        }
        store.put("watched", "").unwrap();
        woken.recv_timeout(pentad_testkit::PATIENCE).unwrap();
        std::assert_matches!(watch.poll_next(context), Poll::Ready(Some(_)));
    }
}

/// Each part of a commit took its previous values from before the commit, although an earlier part had
/// changed the key.
#[test]
fn previous_values_follow_the_earlier_parts_of_a_commit() {
    let store = store_without_threads();
    let put_all = |batch: &mut Batch, value: &str| {
        for number in 0..5_000_u32 {
            batch.put(number.to_be_bytes(), value);
        }
    };
    let mut parts = store.watch(WatchFilter::All, None).unwrap().with_previous().served(..).in_parts();
    let mut batch = Batch::new();
    put_all(&mut batch, "old");
    store.commit(batch).unwrap();
    let mut batch = Batch::new();
    batch.delete_prefix("");
    put_all(&mut batch, "first");
    put_all(&mut batch, "second");
    store.commit(batch).unwrap();

    let parts = Vec::from_iter(commits_of(&mut parts).filter(|part| part.sequence == Sequence(2)));
    assert!(parts.len() > 1);
    let previous = parts.iter().flat_map(|part| &part.changes).map(|change| change.previous.as_deref());
    let expected = [Some(&b"old"[..]), None, Some(b"first")];
    assert!(previous.eq(expected.into_iter().flat_map(|value| std::iter::repeat_n(value, 5_000))));
}
