//! Rules about reads while another thread writes.
//!
//! One thread writes while the others read, and each reader looks for a state that no commit has produced.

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
/// The reader then continues up to this many reads, unless they take longer than `READING_TIME`.
const READS_MIN: u64 = 100;
const READING_TIME: Duration = Duration::from_secs(2);
/// The writer pauses after this many commits until the reader has seen one more. Neither then starves the
/// other, however fast the store or busy the machine is.
const COMMITS_PER_COMMIT_SEEN: u64 = 20;

/// The progress that reader and writer share.
#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    commits_seen: AtomicU64,
    stop: AtomicBool,
}

/// Writes one commit after the other, each with its number as the value, while `read` reads the store. `read`
/// returns the number of the newest commit that it saw. That number must not be below the last commit
/// acknowledged before.
fn watch_writer<S: StoreEngine>(store: &S, read: impl Fn() -> Result<u64, Unmet>) -> Check {
    let progress = Progress::default();
    thread::scope(|scope| {
        let writer = scope.spawn(|| keep_writing(store, &progress));
        // The writer must be stopped even if this panics.
        let seen = catch_unwind(AssertUnwindSafe(|| keep_reading(read, &progress, || writer.is_finished())));
        progress.stop.store(true, Ordering::SeqCst);
        let written = writer.join().map_err(|_| Unmet::broken("the writing thread panicked"))?;
        written?;
        seen.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn keep_writing<S: StoreEngine>(store: &S, progress: &Progress) -> Check {
    for number in 1.. {
        while !progress.stop.load(Ordering::SeqCst)
            && number > COMMITS_PER_COMMIT_SEEN * (progress.commits_seen.load(Ordering::SeqCst) + 1)
        {
            thread::yield_now();
        }
        if progress.stop.load(Ordering::SeqCst) {
            break;
        }
        let value = Bytes::from(number.to_string());
        let batch = KEYS.map(|key| (Bytes::from_static(key), value.clone()));
        works("put_batch", store.put_batch(&batch))?;
        progress.acknowledged.store(number, Ordering::SeqCst);
    }
    Ok(())
}

/// Reads until enough commits were seen.
fn keep_reading(
    read: impl Fn() -> Result<u64, Unmet>,
    progress: &Progress,
    writer_ended: impl Fn() -> bool,
) -> Check {
    let mut reads = 0;
    let mut newest = 0;
    let start = Instant::now();
    while (reads < READS_MIN && start.elapsed() < READING_TIME)
        || progress.commits_seen.load(Ordering::SeqCst) < COMMITS_SEEN_MIN
    {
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

/// Checks that all values are the same. Returns their number, or 0 if there are none.
fn one_commit<'a>(values: impl Iterator<Item = Option<&'a [u8]>>) -> Result<u64, Unmet> {
    let numbers = values
        .map(|value| match value {
            None => Ok(0),
            Some(value) => {
                let text = str::from_utf8(value).map_err(|error| Unmet::broken(error.to_string()))?;
                text.parse::<u64>()
                    .map_err(|_| Unmet::broken(format!("the value {text:?} was never written")))
            }
        })
        .collect::<Result<Vec<_>, _>>()?;
    ensure(
        numbers.windows(2).all(|two| two[0] == two[1]),
        format_args!("keys that every commit gives one value had {numbers:?}"),
    )?;
    Ok(numbers.first().copied().unwrap_or(0))
}

/// Reads key by key, in an order that allows a later commit but not half of one: after the first key was seen
/// with a number, all keys have at least that number.
pub(super) fn a_batch_becomes_visible_at_once<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    watch_writer(&store, || {
        let mut least = 0;
        for key in KEYS.into_iter().chain(KEYS.into_iter().rev()) {
            let value = works("get", store.get(key))?;
            let number = one_commit([value.as_deref()].into_iter())?;
            ensure(
                number >= least,
                format_args!(
                    "a key had the value of commit {number} after another had that of commit {least}"
                ),
            )?;
            least = number;
        }
        Ok(least)
    })
}

pub(super) fn a_scan_is_one_consistent_view<F: StoreEngineFactory>(factory: &F) -> Check {
    for forward in [true, false] {
        let store = factory.create();
        watch_writer(&store, || {
            let rows = works("range_scan", store.range_scan(b"", b"", 10, forward))?;
            ensure(rows.is_empty() || rows.len() == KEYS.len(), "a scan saw some of the keys of a commit")?;
            one_commit(rows.iter().map(|(_, value)| Some(&value[..])))
        })?;
    }
    Ok(())
}

pub(super) fn many_keys_are_one_consistent_view<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    watch_writer(&store, || {
        let found = works("get_many", store.get_many(&KEYS))?;
        one_commit(found.iter().map(|(_, value)| value.as_deref()))
    })
}

/// Each commit writes its own sequence as the value, so state and log must have reached the sequence that the
/// store reported.
pub(super) fn a_sequence_is_readable_once_it_is_told<F: StoreEngineFactory>(factory: &F) -> Check {
    let store = factory.create();
    watch_writer(&store, || {
        let reported = store.current_sequence();
        let found = works("get", store.get(KEYS[0]))?;
        let number = one_commit([found.as_deref()].into_iter())?;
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
