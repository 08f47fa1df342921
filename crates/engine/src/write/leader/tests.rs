//! Tests with groups that are assembled by hand, most of them on a full disk.

use std::ops::Bound;
use std::sync::Arc;

use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::error::ErrorKind;
use crate::options::{Options, Retention};
use crate::write::batch::{Batch, Validation};
use crate::write::job::Job;
use crate::write::queue::Leader;

#[test]
fn f09_deletes_that_share_a_group_with_refused_puts_are_done() {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(256 << 10));
    let environment = Environment {
        disk: Arc::new(disk),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().segment_bytes(8192).retention(Retention::All).environment(environment);
    let store = options.open("/store").unwrap();
    let filled = (0..1000u32).find(|n| store.put(format!("{n}"), vec![7; 1000]).is_err()).unwrap();
    assert!(filled > 20, "only {filled} values fit");
    for n in 0..filled {
        let mut put = Batch::new();
        put.put("big", vec![8; 5000]);
        let mut delete = Batch::new();
        delete.delete(format!("{n}"));
        let job = |batch: &Batch| Job::Commit(Box::new(batch.clone()));
        let mut results = Vec::new();
        store.locked().committer.lead(&[job(&put), job(&delete), job(&put), Job::Sync], &mut results);
        let kinds: Vec<_> = results.iter().map(|result| result.as_ref().err().map(|e| e.kind())).collect();
        let full = Some(ErrorKind::DiskFull);
        assert_eq!(kinds, [full, None, full, None], "delete {n}");
        assert_eq!(results[1].as_ref().unwrap().deleted, 1);
    }
    assert!(store.is_empty() && !store.stats().poisoned);
}

/// The index does not have the writes of earlier commits in the same group yet, but a transaction that read
/// their keys must still see them.
#[test]
fn f19_of_two_transactions_in_one_group_that_read_what_the_other_writes_one_commits() {
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let store = Options::new().segment_bytes(8192).environment(environment).open("/store").unwrap();
    store.put("a", "0").unwrap();
    let snapshot = store.snapshot().unwrap();
    let job = |reads: &[&str], range: Option<(&str, &str)>, writes: &str| {
        let mut keys = pentad_draft::Reads::default();
        for key in reads {
            keys.add_key(key.as_bytes());
        }
        let mut read = Validation::new(&snapshot, &keys);
        let bound = |key: &str| Bound::Included(key.as_bytes().to_vec());
        read.ranges.extend(range.map(|(from, to)| (bound(from), bound(to))));
        let mut batch = Batch::new();
        batch.put(writes, "1").require_unchanged(read);
        Job::Commit(Box::new(batch))
    };
    let jobs = [
        job(&["b"], None, "a"),
        job(&["a"], None, "b"),
        job(&[], Some(("a", "b")), "c"),
        job(&["b"], Some(("b", "c")), "d"),
    ];
    let mut results = Vec::new();
    store.locked().committer.lead(&jobs, &mut results);
    let applied: Vec<bool> = results.iter().map(|result| result.as_ref().unwrap().applied).collect();
    assert_eq!(applied, [true, false, false, true]);
    assert!(store.contains_key("d").unwrap() && !store.contains_key("b").unwrap());
}

/// The bytes of a value can own anything, even the last handle of the store. So the leader must not drop
/// them: closing the store would wait for that same leader.
#[test]
fn a_value_that_holds_the_last_handle_of_the_store_closes_it_when_it_is_let_go() {
    static LONG: [u8; 10_000] = [7; 10_000];
    struct Owner(#[expect(dead_code, reason = "held for its drop")] crate::Store);
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &LONG
        }
    }
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().segment_bytes(8192).environment(environment);
    let (done, result) = std::sync::mpsc::channel();
    let of_thread = options.clone();
    let thread = std::thread::Builder::new().spawn(move || {
        let store = of_thread.open("/store").unwrap();
        let mut batch = Batch::new();
        batch.put("key", bytes::Bytes::from_owner(Owner(store.clone())));
        let mut commit = store.submit(batch);
        drop(store);
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let polled = std::future::Future::poll(std::pin::Pin::new(&mut commit), &mut context);
        done.send(matches!(polled, std::task::Poll::Ready(Ok(_)))).unwrap();
    });
    let committed =
        result.recv_timeout(std::time::Duration::from_secs(30)).expect("it does not wait for itself");
    assert!(committed);
    thread.unwrap().join().unwrap();
    let store = options.open("/store").expect("the lock was given back");
    assert_eq!(store.get("key").unwrap().as_deref(), Some(&LONG[..]));
}

/// The largest commit has addresses for its entries, unless they are padded to cache lines.
#[test]
fn f14_a_group_that_no_segment_could_address_is_refused() {
    use crate::log::frame_entry::FrameEntry;
    use crate::{Alignment, BATCH_BYTES_MAX, COMMIT_OPERATIONS_MAX};

    for (alignment, fits) in [(Alignment::Compact, true), (Alignment::CacheLine, false)] {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::Options::new().alignment(alignment).open(dir.path()).unwrap();
        let overhead =
            FrameEntry::plain(b"", b"").bytes_max(alignment.bytes()) - FrameEntry::SPARE_BYTES_IF_INLINE;
        let entries = COMMIT_OPERATIONS_MAX as u64;
        let bytes = BATCH_BYTES_MAX + entries * overhead;
        let checked =
            store.locked().committer.with_log_writer(|writer| writer.check_group_fits(bytes, entries));
        assert_eq!(checked.is_ok(), fits, "{checked:?}");
    }
}
