//! Tests of the backlog, the records that wait in the write buffer: who sorts it, how long it gets, and that
//! readers find all of it.
//!
//! In a store, a background task flushes when the buffer exceeds `BufferSize::DUE`. Here the tests play that
//! task, by calling `flush_if_due`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use pentad_testkit::Random;

use super::log::{Log, SHAPES, VALUE};
use super::model::Pair;
use crate::index::ordered::list::RunList;
use crate::index::ordered::merge::KeepAll;
use crate::index::ordered::run::BufferSize;

/// Commits one record, whose key is `number`. Returns whether a flush is due.
fn append(runs: &RunList, log: &Log, number: usize) -> bool {
    let key = number.to_be_bytes();
    runs.append([(&key[..], log.append(&key), VALUE)].into_iter(), log, || KeepAll)
}

/// The number of records that no run has yet. `current` counts them, and `size` does not.
fn backlog(runs: &RunList) -> usize {
    runs.current().records - runs.size().records
}

#[test]
fn a_writer_sorts_nothing_while_the_background_task_keeps_up() {
    let runs = RunList::default();
    let log = Log::default();
    for number in 0..10 * BufferSize::DUE.records {
        let records_in_runs = runs.size().records;
        let is_due = append(&runs, &log, number);
        assert_eq!(runs.size().records, records_in_runs, "the writer has sorted at {number}");
        assert_eq!(runs.flush_if_due(&log, &KeepAll), is_due);
        assert!(backlog(&runs) <= BufferSize::DUE.records);
    }
}

#[test]
fn the_backlog_is_bounded_without_a_background_task() {
    let runs = RunList::default();
    let log = Log::default();
    let mut longest = 0_usize;
    for number in 0..3 * BufferSize::MAX.records {
        append(&runs, &log, number);
        longest = longest.max(backlog(&runs));
    }
    assert_eq!(longest, BufferSize::MAX.records);
}

#[test]
fn a_reader_finds_every_version_in_a_backlog_of_any_length() {
    let mut random = Random::new(64);
    for shape in SHAPES {
        let mut pair = Pair { is_buffered: true, ..Pair::default() };
        // A commit has about 100 records. So the reader meets short buffers of up to 256 records, which it
        // reads in place, and long buffers, which it flushes.
        for commits in [1, 3, 30, 2, 12, 1] {
            for _ in 0..commits {
                let count = 1 + random.index(200);
                let distinct_keys = 300;
                pair.push_random(&mut random, shape, count, distinct_keys);
            }
            pair.check();
        }
    }
}

/// A flush takes a long buffer away while it sorts it. A reader must not miss those records.
#[test]
fn a_reader_finds_the_records_that_a_flush_is_sorting() {
    const RECORDS: usize = 40 * BufferSize::DUE.records;
    let runs = RunList::default();
    let log = Log::default();
    let appended = AtomicUsize::new(0);
    thread::scope(|scope| {
        // The background task.
        scope.spawn(|| {
            while appended.load(Ordering::Acquire) < RECORDS {
                runs.flush_if_due(&log, &KeepAll);
                thread::yield_now();
            }
        });

        // The writer, which also reads. It asserts only at the end, because a panic would leave the task
        // spinning.
        let mut missed: Vec<usize> = Vec::new();
        for number in 0..RECORDS {
            let is_due = append(&runs, &log, number);
            appended.store(number + 1, Ordering::Release);
            if !is_due {
                continue;
            }
            // Read as soon as the flush has taken the buffer. After the last record, the task may have ended.
            let is_last = number + 1 == RECORDS;
            while !is_last && runs.buffered_bytes() > 0 {
                thread::yield_now();
            }
            if runs.versions(&number.to_be_bytes(), &log).len() != 1 {
                missed.push(number);
            }
        }
        assert!(missed.is_empty(), "the reader missed {missed:?}");
    });
}
