//! Watches: replay, live commits, slow consumers, expiries, previous values, and the end of the stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::{
    Batch, Durability, ErrorKind, Expiry, Options, Retention, Sequence, Store, Watch, WatchEvent,
    WatchFilter, WatchedCommit,
};
use pentad_testkit::until;

const START_NS: u64 = 1_700_000_000_000_000_000;

/// Options on a simulated disk, and its clock.
fn simulated() -> (Options, SimClock) {
    let clock = SimClock::new(START_NS);
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    (Options::new().environment(environment).segment_bytes(4096).retention(Retention::All), clock)
}

fn put(store: &Store, key: &str, value: &str) -> Sequence {
    store.put(key, value.to_owned()).unwrap().sequence.expect("a put takes a sequence")
}

fn commit(event: Option<WatchEvent>) -> WatchedCommit {
    match event {
        Some(WatchEvent::Commit(commit)) => commit,
        other => panic!("no commit: {other:?}"),
    }
}

/// A commit as text: `sequence: key=value(previous) -key`.
fn words(commit: &WatchedCommit) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut words = format!("{}:", commit.sequence);
    for change in &commit.changes {
        let key = text(&change.key);
        words += &match &change.value {
            Some(value) => format!(" {key}={}", text(value)),
            None => format!(" -{key}"),
        };
        if let Some(previous) = &change.previous {
            words += &format!("({})", text(previous));
        }
    }
    words
}

/// All events that are available now.
fn events_of(watch: &mut Watch) -> Vec<String> {
    std::iter::from_fn(|| watch.try_next().unwrap())
        .map(|event| match event {
            WatchEvent::Commit(commit) => words(&commit),
            WatchEvent::Expired { key, sequence, .. } => {
                format!("{sequence}: !{}", String::from_utf8_lossy(&key))
            }
            other => panic!("unknown: {other:?}"),
        })
        .collect()
}

#[test]
fn f12_a_watch_replays_and_goes_live_without_a_gap_or_a_repeat() {
    let (options, _) = simulated();
    let store = options.open("/store").unwrap();
    put(&store, "a", "1");
    put(&store, "b:1", "2");
    let mut all = store.watch(WatchFilter::All, Sequence(1)).unwrap();
    let mut prefix = store.watch(WatchFilter::prefix("b:"), Sequence(2)).unwrap();
    let mut key = store.watch(WatchFilter::key("a"), None).unwrap();
    assert_eq!(events_of(&mut all), ["1: a=1", "2: b:1=2"]);
    let mut batch = Batch::new();
    batch.put("a", "3").delete("b:1").put("b:2", "4");
    store.commit(batch).unwrap();
    put(&store, "c", "5");
    assert_eq!(events_of(&mut all), ["3: a=3 -b:1 b:2=4", "4: c=5"]);
    assert_eq!(events_of(&mut prefix), ["2: b:1=2", "3: -b:1 b:2=4"]);
    assert_eq!(events_of(&mut key), ["3: a=3"]);
    assert_eq!([&all, &prefix, &key].map(Watch::resume_at), [Sequence(5); 3]);
    store.close().unwrap();
    let store = options.open("/store").unwrap();
    put(&store, "a", "6");
    let mut again = store.watch(WatchFilter::All, key.resume_at()).unwrap();
    assert_eq!(events_of(&mut again), ["5: a=6"], "taken up after a restart");
}

#[test]
fn previous_values_are_those_right_before_the_commit() {
    let (options, clock) = simulated();
    for options in [options.clone(), options.retention(Retention::Commits(0)).history_bytes(0)] {
        let dir =
            if options.clone().open("/full").is_ok_and(|store| store.is_empty()) { "/full" } else { "/none" };
        let store = options.open(dir).unwrap();
        put(&store, "a", "0");
        let mut watch = store.watch(WatchFilter::All, None).unwrap().with_previous();
        put(&store, "a", "1");
        put(&store, "a", "2");
        store.compact().unwrap();
        let mut batch = Batch::new();
        batch.delete("a").put("a", "3").put("b", "4");
        store.commit(batch).unwrap();
        let mut batch = Batch::new();
        batch.put_expiring("b", "5", Expiry::After(Duration::from_secs(1)));
        store.commit(batch).unwrap();
        clock.advance(1_000_000_000);
        put(&store, "b", "6");
        let mut events_of = events_of(&mut watch);
        events_of.retain(|event| !event.contains('!'));
        assert_eq!(
            events_of,
            ["2: a=1(0)", "3: a=2(1)", "4: -a(2) a=3 b=4", "5: b=5(4)", "6: b=6"],
            "in {dir}"
        );
    }
}

/// A watch guesses the previous version of a change from its position, and reads those positions ahead.
#[test]
fn previous_values_stay_right_when_positions_shift_and_entries_move() {
    let (options, clock) = simulated();
    let store = options.open("/store").unwrap();
    let commit_puts = |keys: &[&str], value: &str| {
        let mut batch = Batch::new();
        for key in keys {
            batch.put(key, value.to_owned());
        }
        store.commit(batch).unwrap();
    };
    let mut batch = Batch::new();
    batch.put_expiring("expiring", "0", Expiry::After(Duration::from_secs(1)));
    store.commit(batch).unwrap();
    for key in ["w1", "w2", "other"] {
        put(&store, key, key);
    }
    let mut watch = store.watch(WatchFilter::prefix("w"), None).unwrap().with_previous();
    clock.advance(2_000_000_000);
    // The expired version is replaced, although its key counts as new.
    commit_puts(&["expiring", "w1", "w2"], "a");
    // A repeated key counts twice, but replaces one version.
    commit_puts(&["other", "other", "w2", "w1"], "b");
    put(&store, "w1", "c");
    put(&store, "w2", "d");
    assert_eq!(words(&commit(watch.try_next().unwrap())), "5: w1=a(w1) w2=a(w2)");
    assert_eq!(words(&commit(watch.try_next().unwrap())), "6: w2=b(a) w1=b(a)");
    store.compact().unwrap();
    assert_eq!(events_of(&mut watch), ["7: w1=c(b)", "8: w2=d(b)"]);
}

#[test]
fn f12_a_watch_that_falls_behind_retention_learns_where_to_resume() {
    let (options, _) = simulated();
    let store = options.open("/store").unwrap();
    for n in 0..10 {
        put(&store, "key", &n.to_string());
    }
    let mut watch = store.watch(WatchFilter::All, Sequence(3)).unwrap();
    assert_eq!(words(&commit(watch.try_next().unwrap())), "3: key=2");
    store.prune(Sequence(8)).unwrap();
    let error = watch.try_next().expect_err("it was pruned");
    assert_eq!(error.kind(), ErrorKind::NotRetained);
    assert_eq!(error.to_string(), "commit 4 was pruned, the oldest is 8; resume at 8");
    assert!(watch.try_next().is_err() && watch.next().is_none(), "only the iterator ends");
    assert_eq!(watch.skip_lost(), Sequence(8));
    assert_eq!(events_of(&mut watch), ["8: key=7", "9: key=8", "10: key=9"]);
    let refused = |from| store.watch(WatchFilter::All, Sequence(from)).map(drop).unwrap_err();
    assert_eq!(refused(7).to_string(), "commit 7 was pruned, the oldest is 8; resume at 8");
    assert_eq!(refused(12).kind(), ErrorKind::InvalidInput);
    assert_eq!(refused(12).to_string(), "commit 12 does not exist yet; the next one will be 11");
}

#[test]
fn f12_a_watch_that_nobody_reads_holds_no_more_than_its_window_of_the_log() {
    let (options, _) = simulated();
    let options = options.retention(Retention::Commits(0)).history_bytes(0).segment_bytes(1 << 20);
    let store = options.durability(Durability::Os).open("/store").unwrap();
    let watch = store.watch(WatchFilter::All, None).unwrap().with_previous();
    let value = "v".repeat(1 << 20);
    for _ in 0..40 {
        put(&store, "key", &value);
    }
    let stats = store.stats();
    let kept = stats.sequence.0 - stats.oldest_batch.unwrap().0;
    assert!((14..=16).contains(&kept), "{kept} commits of 1 MiB are kept");
    assert!(stats.held_bytes <= 17 << 20, "{} bytes are held", stats.held_bytes);
    store.compact().unwrap();
    assert!(store.stats().disk_bytes < 20 << 20, "{}", store.stats().disk_bytes);
    drop(watch);
    put(&store, "key", "small");
    let stats = store.stats();
    assert_eq!((stats.oldest_batch, stats.held_bytes), (None, 0), "nobody watches any more");
}

#[test]
fn an_expiry_after_an_open_from_a_checkpoint_follows_the_replayed_commits() {
    let (options, clock) = simulated();
    let options = options.checkpoint_bytes(0);
    let store = options.clone().open("/store").unwrap();
    let mut batch = Batch::new();
    batch.put_expiring("s:1", "x", Expiry::After(Duration::from_secs(1)));
    store.commit(batch).unwrap();
    store.close().unwrap();
    let store = options.open("/store").unwrap();
    let mut watch = store.watch(WatchFilter::prefix("s:"), Sequence(1)).unwrap();
    clock.advance(1_000_000_000);
    store.maintain().unwrap();
    assert_eq!(events_of(&mut watch), ["1: s:1=x", "1: !s:1"]);
}

#[test]
fn expiries_are_reported_once_after_the_earlier_commits() {
    let (options, clock) = simulated();
    let store = options.open("/store").unwrap();
    let mut batch = Batch::new();
    let soon = |seconds| Expiry::After(Duration::from_secs(seconds));
    batch.put_expiring("s:1", "x", soon(1)).put_expiring("s:2", "y", soon(2)).put_expiring("t", "z", soon(2));
    store.commit(batch).unwrap();
    let mut watch = store.watch(WatchFilter::prefix("s:"), Sequence(1)).unwrap();
    clock.advance(1_000_000_000);
    store.maintain().unwrap();
    let first = commit(watch.try_next().unwrap());
    assert_eq!(
        first.changes[0].deadline.unwrap().0,
        first.time.0 + 1_000_000_000,
        "a replay gives the deadline"
    );
    assert_eq!(events_of(&mut watch), ["1: !s:1"]);
    put(&store, "s:1", "again");
    clock.advance(5_000_000_000);
    put(&store, "s:2", "again");
    assert_eq!(
        events_of(&mut watch),
        ["2: s:1=again", "2: !s:2", "3: s:2=again"],
        "one that is put again had expired before"
    );
}

#[test]
fn blocked_threads_wake_for_commits_and_for_the_close() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().join("store")).unwrap();
    const WATCHES: usize = 8;
    const COMMITS: u64 = 200;
    let finished = &AtomicUsize::new(0);
    thread::scope(|scope| {
        let readers: Vec<_> = (0..WATCHES)
            .map(|_| {
                let mut watch = store.watch(WatchFilter::All, None).unwrap();
                scope.spawn(move || {
                    let mut expected = 1;
                    loop {
                        match watch.next().expect("an error comes before the end") {
                            Ok(WatchEvent::Commit(commit)) => {
                                assert_eq!(commit.sequence, Sequence(expected));
                                finished.fetch_add(usize::from(expected == COMMITS), Ordering::SeqCst);
                                expected += 1;
                            }
                            Ok(other) => panic!("{other:?}"),
                            Err(error) => {
                                assert_eq!(error.kind(), ErrorKind::Closed);
                                assert!(watch.next().is_none());
                                return expected - 1;
                            }
                        }
                    }
                })
            })
            .collect();
        let batch_of = |n: u64| {
            let mut batch = Batch::new();
            batch.put(format!("{n}"), "v").durability(Durability::Os);
            batch
        };
        for n in 0..COMMITS {
            store.commit(batch_of(n)).unwrap();
        }
        let mut last = store.watch(WatchFilter::All, Sequence(COMMITS)).unwrap();
        assert!(last.next_timeout(Duration::from_secs(10)).unwrap().is_some());
        assert!(last.next_timeout(Duration::from_millis(5)).unwrap().is_none());
        until("the readers have everything", || finished.load(Ordering::SeqCst) == WATCHES);
        // The readers wait; the close wakes them.
        thread::sleep(Duration::from_millis(50));
        store.close().unwrap();
        for reader in readers {
            assert_eq!(reader.join().unwrap(), COMMITS);
        }
        assert_eq!(last.try_next().unwrap_err().kind(), ErrorKind::Closed);
    });
    assert_eq!(store.watch(WatchFilter::All, None).map(drop).unwrap_err().kind(), ErrorKind::Closed);
}

/// Counts its wake-ups, and unparks a thread.
struct Counting(AtomicUsize, thread::Thread);

impl Wake for Counting {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
        self.1.unpark();
    }
}

#[test]
fn a_task_is_woken_for_each_commit_and_only_then() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().join("store")).unwrap();
    let mut watch = store.watch(WatchFilter::key("k"), None).unwrap();
    let woken = Arc::new(Counting(AtomicUsize::new(0), thread::current()));
    let waker = Waker::from(Arc::clone(&woken));
    let mut context = Context::from_waker(&waker);
    assert!(watch.poll_next(&mut context).is_pending());
    let mut run = |watch: &mut Watch| {
        let mut next = pin!(poll_fn(|context| watch.poll_next(context)));
        loop {
            match next.as_mut().poll(&mut context) {
                Poll::Ready(event) => return event,
                Poll::Pending => thread::park_timeout(Duration::from_secs(10)),
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            for n in 1..=3 {
                put(&store, "k", &n.to_string());
            }
        });
        // A poll would find the commits without a wakeup.
        for _ in (0..60).take_while(|_| woken.0.load(Ordering::SeqCst) == 0) {
            thread::park_timeout(Duration::from_secs(1));
        }
        for n in 1..=3 {
            let event = run(&mut watch).unwrap().unwrap();
            assert_eq!(words(&commit(Some(event))), format!("{n}: k={n}"));
        }
    });
    assert!((1..=4).contains(&woken.0.load(Ordering::SeqCst)), "{}", woken.0.load(Ordering::SeqCst));
    store.close().unwrap();
    assert_eq!(run(&mut watch).unwrap().unwrap_err().kind(), ErrorKind::Closed);
    assert!(run(&mut watch).is_none());
}

#[test]
fn a_watch_of_a_reader_ends_with_the_last_commit() {
    let (options, _) = simulated();
    let store = options.open("/store").unwrap();
    put(&store, "a", "1");
    put(&store, "b", "2");
    store.close().unwrap();
    let store = options.open_read_only("/store").unwrap();
    let watch = store.watch(WatchFilter::All, Sequence(2)).unwrap();
    assert_eq!(watch.map(|event| words(&commit(Some(event.unwrap())))).collect::<Vec<_>>(), ["2: b=2"]);
}
