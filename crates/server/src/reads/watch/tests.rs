//! Tests of watches of a real store, message by message.
//!
//! `Event` here is the message of the wire protocol. A stream begins with `WatchingFrom`. `ToldBefore(n)`
//! says that all commits before `n` were sent, and `ResumeAt(n)` that the commits before `n` are lost. The
//! first commit of a store has the sequence 1.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use pentad_engine::env::Environment;
use pentad_engine::env::sim::steps;
use pentad_engine::{Batch, Durability, Options, Retention, Sequence, Store};
use pentad_keyspace::{self as keyspace, KeyRange, Watch, WatchFilter};
use pentad_protocol::wire::{WatchRequest, WatchResponse, watch_request, watch_response::Event};

use crate::Progress;
use crate::error::{Failure, FailureKind, Result};
use crate::standalone::owner_of;

type Watching = futures_util::stream::BoxStream<'static, Result<WatchResponse>>;

/// Opens a watch of the wire protocol on the namespace of `store`, for a client with all rights.
async fn watch(store: &Store, request: WatchRequest) -> Result<Watching> {
    let name = store.namespace_name().unwrap_or_default();
    Ok(owner_of(&store.own_keyspace()).watch(&name, request).await?.boxed())
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

fn store() -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path().join("store")).unwrap();
    (directory, store)
}

async fn next(watching: &mut Watching) -> Event {
    watching.next().await.expect("the watch goes on").expect("nothing is wrong").event.expect("an event")
}

#[test]
fn a_watch_reports_past_commits_and_then_new_ones() {
    let (_directory, store) = store();
    store.put("user:1", "Ada").unwrap();
    store.put("other", "").unwrap();
    runtime().block_on(async {
        let filter = Some(watch_request::Filter::Prefix(Bytes::from_static(b"user:")));
        let request = WatchRequest { filter, from: Some(1), previous: true, ..WatchRequest::default() };
        let mut watching = watch(&store, request).await.unwrap();
        assert_eq!(next(&mut watching).await, Event::WatchingFrom(1));
        let Event::Commit(commit) = next(&mut watching).await else { panic!("no commit") };
        assert_eq!((commit.sequence, commit.changes[0].previous.clone()), (1, None));

        // Commit 2 is outside of the prefix, so the next message has the new commit 3.
        store.put("user:1", "Grace").unwrap();
        let Event::Commit(commit) = next(&mut watching).await else { panic!("no commit") };
        let change = &commit.changes[0];
        assert_eq!((commit.sequence, change.previous.as_deref()), (3, Some(&b"Ada"[..])));
        assert_eq!(change.value.as_deref(), Some(&b"Grace"[..]));
    });
}

#[test]
fn a_watch_of_what_is_there_ends_with_how_far_it_is() {
    let (_directory, store) = store();
    store.put("a", "").unwrap();
    store.delete("a").unwrap();
    runtime().block_on(async {
        let request = WatchRequest { from: Some(1), until_now: true, ..WatchRequest::default() };
        let events: Vec<_> = watch(&store, request).await.unwrap().collect().await;
        let kinds: Vec<_> = events.into_iter().map(|event| event.unwrap().event.unwrap()).collect();
        std::assert_matches!(
            &kinds[..],
            [Event::WatchingFrom(1), Event::Commit(_), Event::Commit(_), Event::ToldBefore(3)],
            "{kinds:?}"
        );
    });
}

#[test]
fn f24_a_large_commit_goes_in_parts() {
    let (_directory, store) = store();
    let mut batch = Batch::new();
    // A message has at most 1 MiB, and so holds two of these five values.
    for number in 0..5_u8 {
        batch.put([number], vec![number; 500_000]);
    }
    store.commit(batch).unwrap();
    runtime().block_on(async {
        let mut watching =
            watch(&store, WatchRequest { from: Some(1), ..WatchRequest::default() }).await.unwrap();
        next(&mut watching).await;
        let mut parts = Vec::new();
        loop {
            let Event::Commit(commit) = next(&mut watching).await else { panic!("no commit") };
            parts.push(commit.changes.len());
            if !commit.is_continued {
                break;
            }
        }
        assert_eq!(parts, [2, 2, 1]);
    });
}

#[test]
fn f12_a_watch_that_falls_behind_learns_where_it_continues() {
    let directory = tempfile::tempdir().unwrap();
    let store = Options::new().retention(Retention::Commits(2)).open(directory.path().join("store")).unwrap();
    store.put("a", "").unwrap();
    runtime().block_on(async {
        let mut watching =
            watch(&store, WatchRequest { from: Some(1), ..WatchRequest::default() }).await.unwrap();
        next(&mut watching).await;

        // The log drops at least the commits before 8 while the watch is still at commit 1.
        for _ in 0..9 {
            store.put("a", "").unwrap();
        }
        store.prune(Sequence(8)).unwrap();
        let Event::ResumeAt(sequence) = next(&mut watching).await else { panic!("nothing was lost") };
        let Event::Commit(commit) = next(&mut watching).await else { panic!("no commit") };
        assert!(sequence >= 8 && commit.sequence == sequence);

        // A new watch can begin neither at a dropped commit nor at a future one.
        let failure =
            watch(&store, WatchRequest { from: Some(1), ..WatchRequest::default() }).await.err().unwrap();
        assert_eq!(failure.kind(), FailureKind::Pruned);
        let failure =
            watch(&store, WatchRequest { from: Some(99), ..WatchRequest::default() }).await.err().unwrap();
        assert_eq!(failure.kind(), FailureKind::Pruned);
    });
}

#[test]
fn an_idle_watch_reports_its_progress() {
    let (_directory, store) = store();
    runtime().block_on(async {
        let filter = Some(watch_request::Filter::Key(Bytes::from_static(b"never")));
        let mut watching = watch(&store, WatchRequest { filter, ..WatchRequest::default() }).await.unwrap();
        assert_eq!(next(&mut watching).await, Event::WatchingFrom(1));
        store.put("other", "").unwrap();
        assert_eq!(next(&mut watching).await, Event::ToldBefore(2));
    });
}

/// A listing of the log over the network has the same commits as one of a local store.
#[test]
fn the_whole_log_has_the_commits_too_that_changed_nothing() {
    let (_directory, store) = store();
    // Commits 1 and 4 change the main keyspace, commit 2 the namespace "n", and commit 3 nothing.
    store.put("a", "1").unwrap();
    store.namespace("n").unwrap().put("k", "2").unwrap();
    let mut batch = Batch::new();
    batch.always();
    store.commit(batch).unwrap();
    store.delete("a").unwrap();
    let whole = WatchRequest { from: Some(1), until_now: true, whole_log: true, ..WatchRequest::default() };
    runtime().block_on(async {
        // Describes a stream as text. A commit appears as its sequence and its number of changes.
        let sent = async |store: &Store, request: &WatchRequest| {
            let events: Vec<_> = watch(store, request.clone()).await.unwrap().collect().await;
            let event = |event: Result<WatchResponse, Failure>| match event.unwrap().event.unwrap() {
                Event::Commit(commit) => format!("{} {}", commit.sequence, commit.changes.len()),
                Event::WatchingFrom(sequence) => format!("from {sequence}"),
                Event::ToldBefore(sequence) => format!("before {sequence}"),
                other => panic!("{other:?}"),
            };
            events.into_iter().map(event).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(sent(&store, &whole).await, "from 1, 1 1, 2 0, 3 0, 4 1, before 5");
        let namespace = store.find_namespace("n").unwrap().unwrap();
        assert_eq!(sent(&namespace, &whole).await, "from 1, 1 0, 2 1, 3 0, 4 0, before 5");
        let ended = WatchRequest { from: Some(5), ..whole.clone() };
        assert_eq!(sent(&store, &ended).await, "from 5, before 5");
        let without = WatchRequest { whole_log: false, ..whole.clone() };
        assert_eq!(sent(&store, &without).await, "from 1, 1 1, 4 1, before 5");
    });

    // The whole log is refused without an end, with previous values, and with a filter.
    for request in [
        WatchRequest { until_now: false, ..whole.clone() },
        WatchRequest { previous: true, ..whole.clone() },
        WatchRequest { filter: Some(watch_request::Filter::Key(Bytes::new())), ..whole.clone() },
    ] {
        let refused = runtime().block_on(watch(&store, request)).err().unwrap();
        assert_eq!(refused.kind(), FailureKind::InvalidInput);
    }
}

/// A waker that counts its calls.
#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Polls a watch until it is pending, and returns the sequences of its commits. Later wakes count in `wakes`.
fn drain(watch: &mut Box<dyn Watch>, wakes: &Arc<WakeCount>) -> Vec<u64> {
    let waker = Arc::clone(wakes).into();
    let mut sequences = Vec::new();
    while let Poll::Ready(event) = watch.poll_next_unpin(&mut Context::from_waker(&waker)) {
        let Some(Ok(keyspace::Event::Commit(commit))) = event else { panic!("{event:?}") };
        sequences.push(commit.sequence);
    }
    sequences
}

/// A watch that is woken reads the commit, so needless wakes would make many watches expensive.
#[tokio::test]
async fn f33_a_commit_wakes_only_the_watches_of_its_keys() {
    // Without threads, a commit has woken its watches when it returns.
    let environment = Environment { background: false, ..Environment::real() };
    let store = Options::new().environment(environment).retention(Retention::All).open_in_memory().unwrap();
    let guest = owner_of(&store);

    // Each key gets three watches: of the key, of its prefix, and of the range from it up to "bb". The first
    // `drain` finds no commit, and registers the waker.
    let mut watches = Vec::new();
    let keys = ["a", "aa", "aab", "ab", "abc", "b", "ba"];
    for key in keys {
        for (filter, range) in [
            (WatchFilter::key(key), KeyRange::only(key.into())),
            (WatchFilter::prefix(key), KeyRange::prefix(key)),
            (WatchFilter::All, KeyRange::new(key.."bb")),
        ] {
            let request = keyspace::WatchRequest { filter, from: Some(1), ..Default::default() };
            let mut watch =
                guest.watch_range(request.clone(), range.clone(), Progress::Silent).await.unwrap();
            let wakes = Arc::default();
            let seen = drain(&mut watch, &wakes);
            watches.push((seen, watch, wakes, request, range));
        }
    }

    // Each put wakes exactly the watches whose range has its key, yet all watches move past its commit.
    let mut all = guest.watch_range(Default::default(), KeyRange::ALL, Progress::Silent).await.unwrap();
    for (sequence, key) in (1..).zip(keys.into_iter().chain(["0", "aaa", "abd", "ac", "c", "a"])) {
        store.put(key, "").unwrap();
        assert_eq!(drain(&mut all, &Arc::default()), [sequence]);
        for (seen, watch, wakes, _, range) in &mut watches {
            let expected = Vec::from_iter(range.holds(key.as_bytes()).then_some(sequence));
            assert_eq!(wakes.0.swap(0, Ordering::SeqCst), expected.len(), "{key} in {range:?}");
            assert_eq!((&drain(watch, wakes), watch.resume_at()), (&expected, sequence + 1));
            seen.extend(expected);
        }
    }

    // A watch that begins afterwards finds the same commits in the log.
    for (seen, _, wakes, request, range) in watches {
        let mut replay = guest.watch_range(request, range, Progress::Silent).await.unwrap();
        assert_eq!(drain(&mut replay, &wakes), seen);
    }
}

/// A watch from an old commit must not read the whole log on a thread that answers calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f35_a_watch_catches_up_on_other_threads() {
    let directory = tempfile::tempdir().unwrap();
    let store = Options::new().durability(Durability::Os).open(directory.path().join("store")).unwrap();
    // The log gets about 2 MB. Its odd commits, 1 to 1,999, write "a".
    for key in ["a", "b"].repeat(1_000) {
        store.put(key, vec![0; 1_000]).unwrap();
    }
    let request = keyspace::WatchRequest { from: Some(1), ..Default::default() };

    // `steps::take` returns and resets the number of commits that this thread has read.
    steps::take();
    let mut watch =
        owner_of(&store).watch_range(request, KeyRange::only("a".into()), Progress::Silent).await.unwrap();
    for sequence in (1..=2_001).step_by(2) {
        // Commit 2,001 is written only when the watch has caught up.
        if sequence == 2_001 {
            store.put("a", "").unwrap();
        }
        assert!((sequence - 1..=sequence).contains(&watch.resume_at()));
        let Some(Ok(keyspace::Event::Commit(commit))) = watch.next().await else { panic!("no commit") };
        assert_eq!(commit.sequence, sequence);
    }
    let commits_read_here = steps::take();
    assert!(commits_read_here < 100, "{commits_read_here}");
}

/// The watch reads a commit of 9,000 changes in parts of 4,096, and each part only when its client asks.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f35_a_paused_watch_holds_only_a_part_of_a_commit() {
    let (_directory, store) = store();
    let mut batch = Batch::new();
    for number in 0..9_000_u32 {
        batch.put(number.to_be_bytes(), "");
    }
    store.commit(batch).unwrap();

    // The number of changes and the flag `is_continued` of the next part, or the kind of the failure.
    let next_part = async |watching: &mut Watching| loop {
        if let Some(Event::Commit(part)) = watching.next().await.unwrap().map_err(|it| it.kind())?.event {
            break Ok((part.changes.len(), part.is_continued));
        }
    };
    let request = WatchRequest { from: Some(1), ..WatchRequest::default() };
    let mut reading = watch(&store, request.clone()).await.unwrap();
    for expected in [(4_096, true), (4_096, true), (808, false)] {
        assert_eq!(next_part(&mut reading).await, Ok(expected));
    }

    // A prune takes the remaining parts from a paused watch, which shows that the watch did not hold them.
    let mut paused = watch(&store, request).await.unwrap();
    assert_eq!(next_part(&mut paused).await, Ok((4_096, true)));
    store.prune(Sequence(2)).unwrap();
    assert_eq!(next_part(&mut paused).await, Err(FailureKind::Unavailable));
}

/// A watch that reports some parts of commit 1, and then ends.
struct Parts(VecDeque<Vec<keyspace::Change>>);

impl Stream for Parts {
    type Item = keyspace::Result<keyspace::Event>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let event = |changes| Ok(keyspace::Event::Commit(keyspace::Commit { sequence: 1, time: 0, changes }));
        Poll::Ready(self.0.pop_front().map(event))
    }
}

impl Watch for Parts {
    fn resume_at(&self) -> u64 {
        if self.0.is_empty() { 2 } else { 1 }
    }
}

/// The server marked the first 1,048,576 deletes of a range as a complete commit. Clients of version 0.1.3
/// trust that mark, so they resumed after the commit and lost the other deletes.
#[tokio::test]
async fn only_the_last_message_of_a_range_delete_ends_the_commit() {
    let delete = keyspace::Change { key: Bytes::new(), value: None, deadline: None, previous: None };
    let parts = Parts([vec![delete.clone(); 1 << 20], vec![delete]].into());
    let mut messages = super::LiveMessages::new(Box::new(parts), u64::MAX);

    let first = messages.next().await.unwrap().unwrap();
    assert!(first.iter().all(|message| matches!(message, Event::Commit(part) if part.is_continued)));
    let last = messages.next().await.unwrap().unwrap();
    std::assert_matches!(&last[..], [Event::Commit(part), Event::ToldBefore(2)] if !part.is_continued);
}

/// The ports of protocols bound their memory with parts. The program that runs the server has a `Keyspace`,
/// which promises whole commits.
#[tokio::test]
async fn only_a_protocol_gets_a_commit_in_parts() {
    let (_directory, store) = store();
    let mut batch = Batch::new();
    for number in 0..5_000_u32 {
        batch.put(number.to_be_bytes(), "");
    }
    store.commit(batch).unwrap();

    let guest = owner_of(&store);
    let request = keyspace::WatchRequest { from: Some(1), ..Default::default() };
    let first_event = async |mut watch: Box<dyn Watch>| loop {
        if let keyspace::Event::Commit(commit) = watch.next().await.unwrap().unwrap() {
            break (commit.changes.len(), watch.resume_at());
        }
    };
    assert_eq!(first_event(guest.keyspace().watch(request.clone()).await.unwrap()).await, (5_000, 2));
    assert_eq!(first_event(guest.watch_in_parts("", request).await.unwrap()).await, (4_096, 1));
}
