//! The backlog: who sorts it, how long it gets, and that readers find all of it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use pentad_testkit::Random;

use super::log::{Log, SHAPES, VALUE};
use super::model::Pair;
use crate::index::ordered::list::RunList;
use crate::index::ordered::merge::KeepAll;
use crate::index::ordered::run::BufferSize;

fn append(runs: &RunList, log: &Log, number: usize) -> bool {
    let key = number.to_be_bytes();
    runs.append([(&key[..], log.append(&key), VALUE)].into_iter(), log, &KeepAll)
}

fn backlog(runs: &RunList) -> usize {
    runs.current().records - runs.size().records
}

#[test]
fn a_writer_sorts_nothing_while_the_background_task_keeps_up() {
    let runs = RunList::default();
    let log = Log::default();
    for number in 0..10 * BufferSize::DUE.records {
        let sorted = runs.size().records;
        let is_due = append(&runs, &log, number);
        assert_eq!(runs.size().records, sorted, "the writer has sorted at {number}");
        assert_eq!(runs.flush_if_due(&log, &KeepAll), is_due);
        assert!(backlog(&runs) <= BufferSize::DUE.records);
    }
}

#[test]
fn the_backlog_is_bounded_without_a_background_task() {
    let runs = RunList::default();
    let log = Log::default();
    let longest = (0..3 * BufferSize::MAX.records).map(|number| {
        append(&runs, &log, number);
        backlog(&runs)
    });
    assert_eq!(longest.max(), Some(BufferSize::MAX.records));
}

#[test]
fn a_reader_finds_every_version_in_a_backlog_of_any_length() {
    let mut random = Random::new(64);
    for shape in SHAPES {
        let mut pair = Pair { is_buffered: true, ..Pair::default() };
        for commits in [1, 3, 30, 2, 12, 1] {
            for _ in 0..commits {
                let count = 1 + random.index(200);
                pair.push_random(&mut random, shape, count, 300);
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
        scope.spawn(|| {
            while appended.load(Ordering::Acquire) < RECORDS {
                runs.flush_if_due(&log, &KeepAll);
                thread::yield_now();
            }
        });
        let mut missed = Vec::new();
        for number in 0..RECORDS {
            let is_due = append(&runs, &log, number);
            appended.store(number + 1, Ordering::Release);
            if is_due {
                // Reads as soon as the flush has taken the buffer.
                while number + 1 < RECORDS && runs.buffered_bytes() > 0 {
                    thread::yield_now();
                }
                missed.extend((runs.versions(&number.to_be_bytes(), &log).len() != 1).then_some(number));
            }
        }
        assert_eq!(missed, [0; 0]);
    });
}
