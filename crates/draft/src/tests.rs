//! Compares a draft with a map, and counts its work. The source waits before each row.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use pentad_turns::{Cut, Span};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Dependency, Draft, End, Memory, Merge, Source, Value, Write};

type Pair = (Bytes, Bytes);

thread_local! {
    static ROWS_EXAMINED: Cell<u64> = const { Cell::new(0) };
}

struct Stored {
    keys: VecDeque<Bytes>,
    has_waited: bool,
}

fn holds(span: &Span, key: &[u8]) -> bool {
    span.start.is_before(key) && !span.end.is_before(key)
}

fn pop<T>(items: &mut VecDeque<T>, end: End) -> Option<T> {
    if end == End::Front { items.pop_front() } else { items.pop_back() }
}

impl Source for Stored {
    type Row = Pair;
    type Error = ();

    fn key(row: &Pair) -> &Bytes {
        &row.0
    }

    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Pair, ()> {
        Ok((key, value.unwrap()))
    }

    fn poll_row(&mut self, end: End, _: &mut Context<'_>) -> Poll<Option<Result<Pair, ()>>> {
        self.has_waited = !self.has_waited;
        if self.has_waited {
            return Poll::Pending;
        }
        ROWS_EXAMINED.set(ROWS_EXAMINED.get() + 1);
        Poll::Ready(pop(&mut self.keys, end).map(|key| Ok((key, Bytes::new()))))
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        self.keys.retain(|key| end.meets_first(end.opposite().cut(gap), key));
    }

    fn restart(&mut self, span: &Span) {
        *self = open(span);
    }
}

const ROWS: u64 = 200;

fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn stored_keys() -> impl Iterator<Item = Bytes> {
    (0..ROWS).map(|number| key(2 * number))
}

fn open(span: &Span) -> Stored {
    Stored { keys: stored_keys().filter(|key| holds(span, key)).collect(), has_waited: false }
}

fn draft() -> Draft<Bytes, (), Stored> {
    Draft::new(Memory { unhashed_bytes_max: 1 << 16, advise: |_| {}, alignment: 64 })
}

fn next(rows: &mut Merge<Stored>, end: End) -> Option<Pair> {
    loop {
        if let Poll::Ready(row) = rows.poll_next(end, &mut Context::from_waker(Waker::noop())) {
            return row.map(Result::unwrap);
        }
    }
}

/// Each range once walked over all rows that its transaction had deleted, and added a condition of its own.
#[test]
fn draining_a_queue_examines_one_row_for_each_and_leaves_two_conditions() {
    let mut draft = draft();
    for number in 0..ROWS {
        let mut rows = draft.rows(Cut::START..Cut::END, Dependency::PartRead, open);
        draft.write(&next(&mut rows, End::of(number % 2 == 1)).unwrap().0, Write::Delete);
    }
    assert_eq!(ROWS_EXAMINED.get(), ROWS + 2);
    assert_eq!(
        draft.reads.ranges(),
        [Cut::START..Cut::after(key(ROWS - 2)), Cut::before(key(ROWS))..Cut::END]
    );
}

#[test]
fn f24_repeated_keys_take_bounded_memory_and_keep_their_first_positions() {
    let mut draft = draft();
    for number in 0..10_000 {
        draft.reads.add_key(&key(number % 3));
        draft.write(&key(2 - number % 3), Write::Put(Value::Borrowed(&[0; 1000]), ()));
    }
    assert_eq!(draft.reads.keys().iter().count(), 3);
    let log = draft.take_writes().into_log();
    assert!(log.bytes.len() < 200_000, "{} bytes", log.bytes.len());
    assert_eq!([0, 1, 2].map(|at| log.key(at)), [2, 1, 0].map(key));
}

/// The values are long, so the log is compacted while ranges are open.
#[test]
fn f16_a_draft_reads_and_commits_like_an_ordered_map() {
    let mut draws = (0_u64..).map(|number| xxh3_64(&number.to_le_bytes()));
    let mut below = |limit| draws.next().unwrap() % limit;
    for round in (1..50).step_by(4) {
        let mut draft = draft();
        let mut stored = BTreeMap::from_iter(stored_keys().map(|key| (key, Bytes::new())));
        let mut model = stored.clone();
        let mut ranges = Vec::new();
        for step in 0..200 {
            let start = below(4 * round);
            let span = Cut::before(key(start))..Cut::before(key(start + below(2 * round)));
            match below(20) {
                0 => {
                    model.retain(|key, _| !holds(&span, key));
                    draft.delete_range(span);
                }
                1..4 => {
                    let expected = model.clone().into_iter().filter(|(key, _)| holds(&span, key));
                    ranges
                        .push((VecDeque::from_iter(expected), draft.rows(span, Dependency::PartRead, open)));
                }
                4..10 => {
                    model.remove(&key(start));
                    draft.write(&key(start), Write::Delete);
                }
                _ => {
                    let value = vec![step; 200 * usize::from(step)];
                    draft.write(&key(start), Write::Put(Value::Borrowed(&value), ()));
                    model.insert(key(start), value.into());
                }
            }
            for (expected, rows) in &mut ranges {
                let end = End::of(below(2) == 0);
                assert!(next(rows, end) == pop(expected, end), "round {round}, step {step}");
            }
        }
        assert_eq!(draft.writes.value_bytes(), model.values().map(Bytes::len).sum());
        for span in draft.writes.deleted_ranges() {
            stored.retain(|key, _| !holds(&span, key));
        }
        for (key, write) in draft.writes.last_writes().iter() {
            match write {
                Write::Put(value, ()) => {
                    stored.insert(Bytes::copy_from_slice(key), value.to_bytes().unwrap())
                }
                _ => stored.remove(key),
            };
        }
        assert!(stored == model, "round {round}");
    }
}
