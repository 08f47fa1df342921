//! `Draft`: the reads and the writes of a transaction in one namespace.
//!
//! A transaction has one *draft* for each namespace. A write appends its key and a short value to one buffer.
//! The draft indexes its writes only for a read:
//!
//! | read | index |
//! | --- | --- |
//! | a key | a hash table of positions in the buffer |
//! | a range | persistent sorted maps, which the range copies in constant time |
//! | a count | a sorted set of the written keys |
//!
//! So a load allocates nothing for a row. Millions of freed rows would stall a later commit for seconds,
//! while the allocator joins them.
//!
//! A range records how far each of its ends has come. When it passes deleted rows, it joins them into one
//! *gap*, and the next range skips them with one seek. Successive pops of a prefix share one range.

use std::task::{Context, Poll, Waker, ready};

use pentad_turns::Span;

use crate::log::{HeldValue, Write};
use crate::merge::{Item, Merge, Source};
use crate::reads::{Dependency, Reads};
use crate::spans::{End, prefix_span};
use crate::writes::{CountChange, Memory, Writes};

/// The reads and the writes of a transaction in one namespace.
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
    /// Whether another call has written in the prefix.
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
            pop_range.is_outdated |= pop_range.prefix.is_empty() || key.starts_with(&pop_range.prefix);
        }
        self.writes.push(key, write);
    }

    /// Buffers the delete of a range, which replaces the earlier writes in it.
    pub fn delete_range(&mut self, span: Span) {
        self.pop_range = None;
        self.writes.delete_range(span);
    }

    /// Begins a range. `open` returns the stored rows of the span.
    #[inline]
    pub fn rows(&mut self, span: Span, dependency: Dependency, open: impl FnOnce(&Span) -> S) -> Merge<S> {
        Merge::new(open(&span), self.reads.add_range(span, dependency), self.writes.overlay())
    }

    /// Makes the commit depend on all of `span`, and returns how the writes change its number of rows.
    pub fn count(&mut self, span: &Span) -> CountChange {
        self.reads.add_range(span.clone(), Dependency::WholeRange);
        self.writes.count_change(span)
    }

    /// Deletes and returns the row at one end of a prefix.
    #[inline]
    pub fn poll_pop(
        &mut self,
        prefix: &[u8],
        end: End,
        open: impl FnOnce(&Span) -> S,
        context: &mut Context<'_>,
    ) -> Poll<Option<Item<S>>> {
        let pop_range = match &mut self.pop_range {
            Some(pop_range) if !pop_range.is_outdated && pop_range.prefix.iter().eq(prefix) => pop_range,
            _ => self.begin_pop_range(prefix, open),
        };
        let item = ready!(pop_range.rows.poll_next(end, context));
        match &item {
            Some(Ok(row)) => self.writes.push(S::key(row), Write::Delete),
            // The next pop must meet the same row.
            Some(Err(_)) => self.pop_range = None,
            None => {}
        }
        Poll::Ready(item)
    }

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
