//! Tests of the group leader in cases that need exact control over a group.
//!
//! Threads cannot make certain jobs share a group. So the tests of groups build the jobs by hand, and pass
//! them to [`Leader::lead`].

use std::ops::Bound;
use std::sync::Arc;

use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::error::ErrorKind;
use crate::options::{Options, Retention};
use crate::write::batch::{Batch, Validation};
use crate::write::job::Job;
use crate::write::queue::Leader;

/// A simulated environment on `disk`, without background threads.
fn environment_on(disk: SimDisk) -> Environment {
    Environment {
        disk: Arc::new(disk),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    }
}

/// A full disk refuses puts, but deletes and syncs may use the disk reserve. They must succeed even if their
/// group also has puts.
#[test]
fn f09_deletes_that_share_a_group_with_refused_puts_are_done() {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(256 << 10));
    let environment = environment_on(disk);
    let options = Options::new().segment_bytes(8192).retention(Retention::All).environment(environment);
    let store = options.open("/store").unwrap();

    // Fills the disk. The key of the first refused put is the number of stored keys.
    let filled = (0..1000u32).find(|n| store.put(format!("{n}"), vec![7; 1000]).is_err()).unwrap();
    assert!(filled > 20, "only {filled} values fit");

    // Deletes each key in a group with two puts that do not fit.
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
    let environment = environment_on(SimDisk::new(1));
    let store = Options::new().segment_bytes(8192).environment(environment).open("/store").unwrap();
    store.put("a", "0").unwrap();
    let snapshot = store.snapshot().unwrap();

    // The commit of a transaction that read some keys and an inclusive range from the snapshot, and puts one
    // key.
    let transaction = |read_keys: &[&str], read_range: Option<(&str, &str)>, written_key: &str| {
        let mut reads = pentad_core::draft::Reads::default();
        for key in read_keys {
            reads.add_key(key.as_bytes());
        }
        let mut validation = Validation::new(&snapshot, &reads);
        if let Some((from, to)) = read_range {
            let bound = |key: &str| Bound::Included(key.as_bytes().to_vec());
            validation.ranges.push((bound(from), bound(to)));
        }
        let mut batch = Batch::new();
        batch.put(written_key, "1").require_unchanged(validation);
        Job::Commit(Box::new(batch))
    };
    let jobs = [
        // Commits, and writes "a".
        transaction(&["b"], None, "a"),
        // Conflicts, because it read "a".
        transaction(&["a"], None, "b"),
        // Conflicts, because its range contains "a".
        transaction(&[], Some(("a", "b")), "c"),
        // Commits, because the two conflicts have written neither "b" nor "c".
        transaction(&["b"], Some(("b", "c")), "d"),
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
    let options = Options::new().segment_bytes(8192).environment(environment_on(SimDisk::new(1)));

    // The commit runs on another thread, so that a deadlock fails the test instead of hanging it.
    let (done, result) = std::sync::mpsc::channel();
    let thread_options = options.clone();
    let thread = std::thread::Builder::new().spawn(move || {
        let store = thread_options.open("/store").unwrap();
        let mut batch = Batch::new();
        batch.put("key", bytes::Bytes::from_owner(Owner(store.clone())));
        let mut commit = store.submit(batch);
        drop(store);
        // Without background threads, this poll leads the group itself.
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

/// The largest allowed commit fits into the offsets that an address can hold. With entries that are padded to
/// cache lines it does not fit, so the writer must refuse it.
#[test]
fn f14_a_group_that_no_segment_could_address_is_refused() {
    use crate::log::frame_entry::FrameEntry;
    use crate::{Alignment, BATCH_BYTES_MAX, COMMIT_OPERATIONS_MAX};

    for (alignment, fits) in [(Alignment::Compact, true), (Alignment::CacheLine, false)] {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::Options::new().alignment(alignment).open(dir.path()).unwrap();
        // The bytes that an entry takes beside its key and its value.
        let overhead =
            FrameEntry::plain(b"", b"").bytes_max(alignment.bytes()) - FrameEntry::SPARE_BYTES_IF_INLINE;
        let entries = COMMIT_OPERATIONS_MAX as u64;
        let bytes = BATCH_BYTES_MAX + entries * overhead;
        let checked =
            store.locked().committer.with_log_writer(|writer| writer.check_group_fits(bytes, entries));
        assert_eq!(checked.is_ok(), fits, "{checked:?}");
    }
}
