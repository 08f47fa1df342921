//! The spare batch of a thread: the memory of its last short commit, which its next commit uses again.
//!
//! Invariant: a spare batch equals a new one, so it holds no value, snapshot or ticket.

use std::cell::Cell;

use super::Batch;

thread_local! {
    static SPARE: Cell<Option<Box<Batch>>> = const { Cell::new(None) };
}

impl Batch {
    /// An empty batch.
    #[inline]
    pub(crate) fn spare() -> Box<Self> {
        // A thread that is ending has lost its spare.
        SPARE.try_with(Cell::take).ok().flatten().unwrap_or_default()
    }

    #[inline]
    pub(crate) fn keep_as_spare(mut self: Box<Self>) {
        *self = Self { contents: self.contents.take_memory(), ..Self::default() };
        // A thread that is ending drops the batch.
        _ = SPARE.try_with(|spare| spare.set(Some(self)));
    }
}
