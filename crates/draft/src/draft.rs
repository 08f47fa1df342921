//! `Draft`: the reads and the writes of a transaction in one namespace.

use pentad_turns::Span;

use crate::log::{HeldValue, Write};
use crate::merge::{Item, Merge, Source};
use crate::reads::{Dependency, Reads};
use crate::spans::{End, prefix_span};
use crate::writes::{Memory, Writes};

/// The reads and the writes of a transaction in one namespace.
#[derive(Debug)]
pub struct Draft<V, E, S: Source> {
    /// The keys and ranges on which the commit depends.
    pub reads: Reads,
    /// The buffered writes.
    pub writes: Writes<V, E>,
    /// The prefix and the range of the last pop. The next pop needs no seek, unless another call has written there.
    queue: Option<Box<(Vec<u8>, Merge<S>)>>,
}

impl<V: HeldValue, E: Copy, S: Source> Draft<V, E, S> {
    /// A draft without reads and writes.
    pub fn new(memory: Memory) -> Self {
        Self { reads: Reads::default(), writes: Writes::new(memory), queue: None }
    }

    /// Buffers a write.
    #[inline]
    pub fn write(&mut self, key: &[u8], write: Write<'_, V, E>) {
        self.queue.take_if(|queue| key.starts_with(&queue.0));
        self.writes.push(key, write);
    }

    /// Buffers the delete of a range, which replaces the earlier writes in it.
    pub fn delete_range(&mut self, span: Span) {
        self.queue = None;
        self.writes.delete_range(span);
    }

    /// Begins a range. `open` returns the stored rows of the span.
    #[inline]
    pub fn rows(&mut self, span: Span, dependency: Dependency, open: impl FnOnce(&Span) -> S) -> Merge<S> {
        Merge::new(open(&span), self.reads.add_range(span, dependency), self.writes.overlay())
    }

    /// Deletes and returns the row at one end of a prefix. The source must never wait.
    pub fn pop(&mut self, prefix: &[u8], end: End, open: impl FnOnce(&Span) -> S) -> Option<Item<S>> {
        let mut queue = match self.queue.take() {
            Some(queue) if queue.0.iter().eq(prefix) => queue,
            _ => Box::new((prefix.to_vec(), self.rows(prefix_span(prefix), Dependency::PartRead, open))),
        };
        let item = queue.1.next_from(end);
        // An error drops the range, so the next pop meets the same row.
        if let Some(Ok(row)) = &item {
            self.writes.push(S::key(row), Write::Delete);
            self.queue = Some(queue);
        }
        item
    }

    /// Removes all writes. The reads stay.
    pub fn take_writes(&mut self) -> Writes<V, E> {
        self.queue = None;
        self.writes.take()
    }
}
