//! The rules of the `StoreEngine` suite about reads while another thread writes.
//!
//! All rules use `read_beside_writer`:
//!
//! 1. A writer thread makes the commits 1, 2, 3, …. Each commit sets all `KEYS` to its own number.
//! 2. The calling thread repeats the rule's read. The read fails the rule if it finds a state that no commit
//!    has produced, such as two keys with different numbers in one scan.
//! 3. When the reader has seen enough different commits, it stops the writer.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::StoreEngineFactory;
use crate::StoreEngine;
use crate::conformance::check::{Check, Unmet, ensure, works};

/// Every commit gives all these keys the same value.
const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
/// The number of different commits that a reader must see.
const COMMITS_SEEN_MIN: u64 = 20;
/// The reader also makes at least this many reads, unless they take longer than `READING_TIME`.
const READS_MIN: u64 = 100;
const READING_TIME: Duration = Duration::from_secs(2);
/// The writer makes this many commits, and then pauses until the reader has seen one more new commit. So
/// neither starves the other, however fast the store or busy the machine is.
const COMMITS_PER_COMMIT_SEEN: u64 = 20;

/// The progress that reader and writer share.
#[derive(Default)]
struct Progress {
    /// The number of the last commit whose `put_batch` has returned.
    acknowledged: AtomicU64,
    /// How many different commits the reader has seen.
    commits_seen: AtomicU64,
    /// Tells the writer to end.
    stop: AtomicBool,
}

/// Calls `read` repeatedly while another thread commits. `read` returns the number of the newest commit that
/// it saw. That number must be at least that of the last commit that was acknowledged before the read began.
fn read_beside_writer<S: StoreEngine>(store: &S, read: impl Fn() -> Result<u64, Unmet>) -> Check {
    let progress = Progress::default();
    thread::scope(|scope| {
        let writer = scope.spawn(|| keep_writing(store, &progress));
        // The scope waits for the writer, so the writer must be stopped even if the reader panics.
        let reader_outcome =
            catch_unwind(AssertUnwindSafe(|| keep_reading(read, &progress, || writer.is_finished())));
        progress.stop.store(true, Ordering::SeqCst);

        let writer_result = writer.join().map_err(|_| Unmet::broken("the writing thread panicked"))?;
        writer_result?;
        reader_outcome.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Makes one commit after the other until the reader stops it.
fn keep_writing<S: StoreEngine>(store: &S, progress: &Progress) -> Check {
    let is_stopped = || progress.stop.load(Ordering::SeqCst);
    let last_allowed_commit = || COMMITS_PER_COMMIT_SEEN * (progress.commits_seen.load(Ordering::SeqCst) + 1);
    for number in 1.. {
        while !is_stopped() && number > last_allowed_commit() {
            thread::yield_now();
        }
        if is_stopped() {
            break;
        }
        let value = Bytes::from(number.to_string());
        let batch = KEYS.map(|key| (Bytes::from_static(key), value.clone()));
        works("put_batch", store.put_batch(&batch))?;
        progress.acknowledged.store(number, Ordering::SeqCst);
    }
    Ok(())
}

/// Calls `read` until the reader has made enough reads and has seen enough commits.
fn keep_reading(
    read: impl Fn() -> Result<u64, Unmet>,
    progress: &Progress,
    writer_ended: impl Fn() -> bool,
) -> Check {
    let mut reads = 0;
    let mut newest = 0;
    let start = Instant::now();
    let needs_more_reads = |reads: u64| reads < READS_MIN && start.elapsed() < READING_TIME;
    let needs_more_commits = || progress.commits_seen.load(Ordering::SeqCst) < COMMITS_SEEN_MIN;
    while needs_more_reads(reads) || needs_more_commits() {
        let acknowledged = progress.acknowledged.load(Ordering::SeqCst);
        let number = read()?;
        ensure(
            number >= acknowledged,
            format_args!(
                "a reader saw commit {number} as the newest after commit {acknowledged} was acknowledged"
            ),
        )?;
        if number > newest {
            newest = number;
            progress.commits_seen.fetch_add(1, Ordering::SeqCst);
        } else {
            // On a busy machine the writer may be waiting for this core.
            thread::yield_now();
        }
        reads += 1;
        if writer_ended() {
            // The writer ends early only with an error, which its result reports.
            break;
        }
    }
    Ok(())
}

/// The number of the commit that has written `value`. An absent value counts as commit 0.
fn commit_of(value: Option<&[u8]>) -> Result<u64, Unmet> {
    let Some(value) = value else { return Ok(0) };
    let text = str::from_utf8(value).map_err(|error| Unmet::broken(error.to_string()))?;
    text.parse().map_err(|_| Unmet::broken(format!("the value {text:?} was never written")))
}

/// Checks that one commit has written all `values`. Returns the number of that commit, or 0 without values.
fn common_commit_of<'a>(values: impl Iterator<Item = Option<&'a [u8]>>) -> Result<u64, Unmet> {
    let numbers = values.map(commit_of).collect::<Result<Vec<_>, _>>()?;
    ensure(
        numbers.windows(2).all(|pair| pair[0] == pair[1]),
        format_args!("keys that every commit gives one value had {numbers:?}"),
    )?;
    Ok(numbers.first().copied().unwrap_or(0))
}

/// Reads the keys one by one. A later read may see a later commit, but never an earlier one: that would show
/// half of a commit. The keys are read forward and then backward, in case a store applies them in either
/// order.
pub(super) fn a_batch_becomes_visible_at_once<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    read_beside_writer(&store, || {
        let mut newest = 0;
        for key in KEYS.into_iter().chain(KEYS.into_iter().rev()) {
            let value = works("get", store.get(key))?;
            let number = commit_of(value.as_deref())?;
            ensure(
                number >= newest,
                format_args!(
                    "a key had the value of commit {number} after another had that of commit {newest}"
                ),
            )?;
            newest = number;
        }
        Ok(newest)
    })
}

pub(super) fn a_scan_is_one_consistent_view<F: StoreEngineFactory>(factory: &F) -> Check {
    for forward in [true, false] {
        let store = factory.create();
        read_beside_writer(&store, || {
            let rows = works("range_scan", store.range_scan(b"", b"", 10, forward))?;
            ensure(rows.is_empty() || rows.len() == KEYS.len(), "a scan saw some of the keys of a commit")?;
            common_commit_of(rows.iter().map(|(_, value)| Some(&value[..])))
        })?;
    }
    Ok(())
}

pub(super) fn many_keys_are_one_consistent_view<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    read_beside_writer(&store, || {
        let found = works("get_many", store.get_many(&KEYS))?;
        common_commit_of(found.iter().map(|(_, value)| value.as_deref()))
    })
}

/// Once `current_sequence` has reported a commit, both `get` and the batch log must have that commit. The
/// store begins empty, so the number of each commit is its sequence.
pub(super) fn a_sequence_is_readable_once_it_is_told<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    read_beside_writer(&store, || {
        let reported = store.current_sequence();
        let found = works("get", store.get(KEYS[0]))?;
        let number = commit_of(found.as_deref())?;
        ensure(
            number >= reported,
            format_args!("current_sequence was {reported} when the newest value was of {number}"),
        )?;
        if reported > 0 {
            let logged = works("get_batch", store.get_batch(reported))?;
            ensure(
                logged.is_some(),
                format_args!("current_sequence was {reported} when get_batch had no such commit"),
            )?;
        }
        Ok(reported)
    })
}
