//! An index of the keys of past commits. Watches that catch up share it, so the log is read once for all of them.
//!
//! Invariant: the index has every change of the commits in `indexed`.

use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};

use super::queue::{Queue, push};
use crate::error::Result;
use crate::range::KeyRange;
use crate::watch::{Event, Watch};

/// The index stops growing at this size. Each key counts [`KEY_OVERHEAD`] more.
const KEY_BYTES_MAX: usize = 64 << 20;
const KEY_OVERHEAD: usize = 64;

/// Opens a watch of all keys at a commit.
type Open<'o> = &'o dyn Fn(u64) -> Result<Box<dyn Watch>>;

#[derive(Default)]
pub(super) struct History {
    changes: BTreeSet<(Bytes, u64)>,
    bytes: usize,
    indexed: Range<u64>,
}

impl History {
    /// The commits of `span` that may change `range`, whose keys begin with `prefix`.
    pub(super) fn select(
        &mut self,
        open: Open<'_>,
        span: Range<u64>,
        prefix: &Bytes,
        range: &KeyRange,
    ) -> Queue {
        let Range { start, end } = self.indexed;
        let reached = self.index(open, span.start..start);
        let (start, end) =
            if (start..=end).contains(&reached) { (start, end) } else { (span.start, reached) };
        self.indexed = start.min(span.start)..self.index(open, end..span.end);
        let (known, mut queue) = (span.start..span.end.min(self.indexed.end), Queue::new());
        let changes = self.changes.range((prefix.clone(), 0)..);
        let up_to_end = KeyRange { start: Unbounded, end: range.end.clone() };
        let found = changes.take_while(|(key, _)| up_to_end.holds(key));
        let found = found.filter(|(key, at)| range.holds(key) && known.contains(at)).map(|(_, at)| *at);
        BTreeSet::from_iter(found).into_iter().for_each(|at| push(&mut queue, at..at + 1));
        push(&mut queue, known.end..span.end);
        queue
    }

    /// Returns the first commit that it has not indexed. A watch reads the rest itself, and so meets any error.
    fn index(&mut self, open: Open<'_>, mut span: Range<u64>) -> u64 {
        let Ok(mut log) = open(span.start) else { return span.start };
        while !span.is_empty() && self.bytes < KEY_BYTES_MAX {
            match log.next().now_or_never() {
                Some(Some(Ok(Event::Commit(commit)))) => commit.changes.into_iter().for_each(|change| {
                    self.bytes += change.key.len() + KEY_OVERHEAD;
                    self.changes.insert((change.key, commit.sequence));
                }),
                Some(Some(Ok(Event::Expired { .. }))) | None => {}
                Some(_) => break,
            }
            span.start = log.resume_at().min(span.end);
        }
        span.start
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::{Context, Poll};

    use super::super::queue::Notice;
    use super::*;
    use crate::watch::{Change, Commit};

    static READS: AtomicU64 = AtomicU64::new(0);

    /// Each commit deletes one of a hundred keys.
    struct Log(u64);

    fn key(sequence: u64) -> Bytes {
        (sequence % 100).to_string().into()
    }

    impl futures_util::Stream for Log {
        type Item = Result<Event>;

        fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
            READS.fetch_add(1, Ordering::Relaxed);
            let changes = vec![Change { key: key(self.0), value: None, deadline: None, previous: None }];
            self.0 += 1;
            Poll::Ready(Some(Ok(Event::Commit(Commit { sequence: self.0 - 1, time: 0, changes }))))
        }
    }

    impl Watch for Log {
        fn resume_at(&self) -> u64 {
            self.0
        }
    }

    /// Each watch that resumed used to read every commit since its start.
    #[test]
    fn f33_watches_that_catch_up_read_the_log_once() {
        let mut history = History::default();
        for number in 0..100 {
            let (span, watched) = (100 - number * 7 % 100..902 + number, key(number));
            let range = KeyRange::only(watched.clone());
            let queue = history.select(&|from| Ok(Box::new(Log(from))), span.clone(), &watched, &range);
            let found =
                queue.into_iter().flat_map(|it| if let Notice::Commits(span) = it { span } else { 0..1 });
            assert!(found.eq(span.filter(|at| key(*at) == watched)));
        }
        assert_eq!(READS.load(Ordering::Relaxed), 1_000);
    }
}
