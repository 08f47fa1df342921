//! Compares a draft with an ordered map, and counts its work.
//!
//! The tests use an imaginary store of 200 rows, whose keys are the even numbers from 0 to 398 and whose
//! values are empty. Its source of rows returns `Pending` before each row, so every read also passes through
//! a wait.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use crate::turns::{Cut, Span};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::draft::{Dependency, Draft, End, Memory, Merge, Source, Value, Write};

/// A key and its value.
type Pair = (Bytes, Bytes);

thread_local! {
    /// How often a source has answered a request for a row.
    static ROWS_EXAMINED: Cell<u64> = const { Cell::new(0) };
}

/// The stored rows that a range has not read yet.
struct Stored {
    keys: VecDeque<Bytes>,
    /// Whether the last poll has returned `Pending`.
    has_waited: bool,
}

fn contains(span: &Span, key: &[u8]) -> bool {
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

    fn seek_past(&mut self, deleted: &Span, end: End) {
        // Keep the keys that this end meets after the far side of the span.
        self.keys.retain(|key| end.meets_first(end.opposite().cut(deleted), key));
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

/// Opens a source of the stored rows in `span`.
fn open(span: &Span) -> Stored {
    Stored { keys: stored_keys().filter(|key| contains(span, key)).collect(), has_waited: false }
}

fn draft() -> Draft<Bytes, (), Stored> {
    Draft::new(Memory { unhashed_bytes_max: 1 << 16, advise: |_| {}, alignment: 64 })
}

/// Polls until the range has its next row at `end`, or has ended.
fn next_row(rows: &mut Merge<Stored>, end: End) -> Option<Pair> {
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
    // Take all rows, from the front and the back in turn. Each row has a range of its own.
    for number in 0..ROWS {
        let mut rows = draft.rows(Cut::START..Cut::END, Dependency::PartRead, open);
        let end = if number % 2 == 0 { End::Front } else { End::Back };
        let (taken_key, _) = next_row(&mut rows, end).unwrap();
        draft.write(&taken_key, Write::Delete);
    }

    // Each end examines just one deleted row in all. From then on it starts in a deleted span, and seeks
    // past that span.
    assert_eq!(ROWS_EXAMINED.get(), ROWS + 2);
    // The two ends have met in the middle, between the keys 198 and 200.
    assert_eq!(
        draft.reads.ranges(),
        [Cut::START..Cut::after(key(ROWS - 2)), Cut::before(key(ROWS))..Cut::END]
    );
}

#[test]
fn deleted_rows_are_examined_once_by_a_range_its_restarts_and_later_ranges() {
    let all = || Cut::START..Cut::END;
    for end in [End::Front, End::Back] {
        let mut draft = draft();
        let kept = key(ROWS);
        for key in stored_keys().filter(|key| *key != kept) {
            draft.write(&key, Write::Delete);
        }
        let examined_for_first_row = |rows: &mut Merge<Stored>| {
            ROWS_EXAMINED.set(0);
            assert_eq!(next_row(rows, end).unwrap().0, kept);
            ROWS_EXAMINED.get()
        };

        // A later delete must not keep the range from sharing the spans that it joins.
        let mut rows = draft.rows(all(), Dependency::PartRead, open);
        draft.delete_range(Cut::around(key(4 * ROWS)));
        assert!(examined_for_first_row(&mut rows) >= ROWS / 2);

        rows.restart(all());
        assert_eq!(examined_for_first_row(&mut rows), 1);
        assert_eq!(examined_for_first_row(&mut draft.rows(all(), Dependency::PartRead, open)), 1);
    }
}

#[test]
fn f24_repeated_keys_take_bounded_memory_and_keep_their_first_positions() {
    let mut draft = draft();
    // Write 10 MB to three keys, in the order 2, 1, 0.
    for number in 0..10_000 {
        draft.reads.add_key(&key(number % 3));
        draft.write(&key(2 - number % 3), Write::Put(Value::Borrowed(&[0; 1000]), ()));
    }

    assert_eq!(draft.reads.keys().iter().count(), 3);
    let log = draft.take_writes().into_log();
    assert!(log.bytes.len() < 200_000, "{} bytes", log.bytes.len());
    assert_eq!([0, 1, 2].map(|at| log.key(at)), [2, 1, 0].map(key));
}

/// Makes random writes to a draft and to a map, the model. Each range must show the model as it was when the
/// range began. The values are long, so the log is compacted while ranges are open.
#[test]
fn f16_a_draft_reads_and_commits_like_an_ordered_map() {
    // `below` gives repeatable random numbers.
    let mut draws = (0_u64..).map(|number| xxh3_64(&number.to_le_bytes()));
    let mut below = |limit| draws.next().unwrap() % limit;
    // Later rounds use more keys and longer spans.
    for round in (1..50).step_by(4) {
        let mut draft = draft();
        let mut stored = BTreeMap::from_iter(stored_keys().map(|key| (key, Bytes::new())));
        let mut model = stored.clone();
        // The open ranges, each with all its rows, and with the rows that it has yet to return.
        let mut ranges = Vec::new();
        for step in 0..200 {
            let start = below(4 * round);
            let span = Cut::before(key(start))..Cut::before(key(start + below(2 * round)));
            // Of 20 steps, one deletes a range, three open a range, six delete a key, and ten put a key.
            match below(20) {
                0 => {
                    model.retain(|key, _| !contains(&span, key));
                    draft.delete_range(span);
                }
                1..4 => {
                    let in_span = model.clone().into_iter().filter(|(key, _)| contains(&span, key));
                    let all = VecDeque::from_iter(in_span);
                    ranges.push((all.clone(), all, draft.rows(span, Dependency::PartRead, open)));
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

            // Every open range advances by one row, at a random end. Some restart first.
            for (all, expected, rows) in &mut ranges {
                if below(16) == 0 {
                    let part = Cut::before(key(below(4 * round)))..Cut::after(key(below(6 * round)));
                    *expected = all.iter().filter(|(key, _)| contains(&part, key)).cloned().collect();
                    rows.restart(part);
                }
                let end = if below(2) == 0 { End::Back } else { End::Front };
                assert!(next_row(rows, end) == pop(expected, end), "round {round}, step {step}");
            }
        }
        assert_eq!(draft.writes.value_bytes(), model.values().map(Bytes::len).sum::<usize>());

        // Commit the draft to the stored rows: first the deleted ranges, then the writes.
        for span in draft.writes.deleted_ranges() {
            stored.retain(|key, _| !contains(&span, key));
        }
        for (key, write) in draft.writes.last_writes().iter() {
            if let Write::Put(value, ()) = write {
                stored.insert(Bytes::copy_from_slice(key), value.to_bytes().unwrap());
            } else {
                stored.remove(key);
            }
        }
        assert!(stored == model, "round {round}");
    }
}
