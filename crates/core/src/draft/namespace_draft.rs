//! `Draft`: the reads and the writes of a transaction in one namespace, before its commit.
//!
//! A transaction has one draft for each namespace. It records what it has read in `reads`, so that the commit can
//! detect conflicts. It buffers its writes in `writes`, and its later reads see them. The draft reads no store
//! itself: for a range, the caller opens a `Source` of the stored rows in a span.
//!
//! A write only appends its key and a short value to one buffer. The draft indexes its writes when a read
//! needs that:
//!
//! | read | index |
//! | --- | --- |
//! | a key | a hash table of positions in the buffer |
//! | a range | persistent sorted maps, which the range copies in constant time |
//! | a count | a sorted set of the written keys |
//!
//! So a transaction that only writes makes no allocation for each row. That matters for a large load: the
//! allocator would stall a later commit for seconds while it joins millions of freed rows.
//!
//! A *pop* deletes and returns the first or the last row of a prefix. Successive pops of one prefix continue
//! the same range, instead of opening a range for each row.

use std::task::{Context, Poll, Waker, ready};

use crate::limits::clip_key;
use crate::turns::Span;

use crate::draft::log::{HeldValue, Write};
use crate::draft::merge::{Item, Merge, Source};
use crate::draft::reads::{Dependency, Reads};
use crate::draft::spans::{End, prefix_span};
use crate::draft::writes::{CountChange, Memory, Writes};

/// The reads and the writes of a transaction in one namespace.
///
/// `V` is a value that the buffer does not copy, `E` is an expiry, and `S` supplies the stored rows of a
/// range.
#[derive(Debug)]
pub struct Draft<V, E, S: Source> {
    /// The keys and ranges on which the commit depends.
    pub reads: Reads,
    /// The buffered writes.
    pub writes: Writes<V, E>,
    pop_range: Option<Box<PopRange<S>>>,
}

/// The range of the last pop. The next pop of the same prefix continues it.
#[derive(Debug)]
struct PopRange<S: Source> {
    prefix: Vec<u8>,
    rows: Merge<S>,
    /// Whether a write other than a pop has changed the prefix since the range began. The range does not show
    /// that write, so the next pop needs a new range.
    is_outdated: bool,
}

impl<V: HeldValue, E: Copy, S: Source> Draft<V, E, S> {
    /// A draft without reads and writes.
    pub fn new(memory: Memory) -> Self {
        Self { reads: Reads::default(), writes: Writes::new(memory), pop_range: None }
    }

    /// Buffers a write.
    #[inline]
    pub fn write(&mut self, key: &[u8], write: Write<'_, V, E>) {
        if let Some(pop_range) = &mut self.pop_range {
            // Every key has the empty prefix, which needs no comparison.
            pop_range.is_outdated |= pop_range.prefix.is_empty() || key.starts_with(&pop_range.prefix);
        }
        self.writes.push(key, write);
    }

    /// Buffers the delete of a range, which replaces the earlier writes in it.
    pub fn delete_range(&mut self, span: Span) {
        self.pop_range = None;
        self.writes.delete_range(span);
    }

    /// Begins a range over the stored rows and the writes so far. `open` returns the stored rows of the span,
    /// and `dependency` says how much of the span the commit depends on.
    #[inline]
    pub fn rows(&mut self, span: Span, dependency: Dependency, open: impl FnOnce(&Span) -> S) -> Merge<S> {
        let stored_rows = open(&span);
        let read = self.reads.add_range(span, dependency);
        Merge::new(stored_rows, read, self.writes.overlay())
    }

    /// Makes the commit depend on all of `span`, and returns how the writes change its number of rows.
    pub fn count(&mut self, span: &Span) -> CountChange {
        self.reads.add_range(span.clone(), Dependency::WholeRange);
        self.writes.count_change(span)
    }

    /// Deletes and returns the row at one end of a prefix. Calls `open` only if it needs a new source of
    /// stored rows.
    #[inline]
    pub fn poll_pop(
        &mut self,
        prefix: &[u8],
        end: End,
        open: impl FnOnce(&Span) -> S,
        context: &mut Context<'_>,
    ) -> Poll<Option<Item<S>>> {
        let prefix = clip_key(prefix);
        let pop_range = match &mut self.pop_range {
            Some(pop_range) if !pop_range.is_outdated && pop_range.prefix.iter().eq(prefix) => pop_range,
            _ => self.begin_pop_range(prefix, open),
        };
        let item = ready!(pop_range.rows.poll_next(end, context));
        match &item {
            // The range has passed this row, so the delete does not outdate the range.
            Some(Ok(row)) => self.writes.push(S::key(row), Write::Delete),
            // The next pop must meet the unreadable row again, so it needs a new range.
            Some(Err(_)) => self.pop_range = None,
            None => {}
        }
        Poll::Ready(item)
    }

    /// Begins a new range for the pops of `prefix`. If an outdated range has the same prefix, the new range
    /// restarts its source instead of opening another one.
    fn begin_pop_range(&mut self, prefix: &[u8], open: impl FnOnce(&Span) -> S) -> &mut PopRange<S> {
        let outdated = self.pop_range.take().filter(|pop_range| pop_range.prefix == prefix);
        let rows = self.rows(prefix_span(prefix), Dependency::PartRead, |span| {
            let Some(pop_range) = outdated else { return open(span) };
            let mut source = pop_range.rows.into_source();
            source.restart(span);
            source
        });
        self.pop_range.insert(Box::new(PopRange { prefix: prefix.to_vec(), rows, is_outdated: false }))
    }

    /// Deletes and returns the row at one end of a prefix, for a source that never waits.
    pub fn pop(&mut self, prefix: &[u8], end: End, open: impl FnOnce(&Span) -> S) -> Option<Item<S>> {
        match self.poll_pop(prefix, end, open, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => item,
            Poll::Pending => unreachable!("the source never waits"),
        }
    }

    /// Removes all writes. The reads stay.
    pub fn take_writes(&mut self) -> Writes<V, E> {
        self.pop_range = None;
        self.writes.take()
    }
}
