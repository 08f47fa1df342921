//! `KeptRows`: the stored rows of a range that the transaction has not deleted, from either end.
//!
//! Invariant: a pending poll loses no row.

use std::task::{Context, Poll, ready};

use crate::draft::merge::Source;
use crate::draft::overlay::Overlay;
use crate::draft::skipper::Skipper;
use crate::draft::spans::End;
use crate::turns::Span;

pub(super) struct KeptRows<S: Source> {
    span: Span,
    /// The skipper of each [`End`], from its first read on.
    skippers: [Option<Skipper>; 2],
    /// The next row of each end. It waits here while puts come before it.
    next: [Option<S::Row>; 2],
    /// Whether the source has returned all its rows, at either end.
    is_exhausted: bool,
}

impl<S: Source> KeptRows<S> {
    /// The rows of a source that has just begun with `span`.
    pub(super) fn new(span: Span) -> Self {
        Self { span, skippers: [None, None], next: [None, None], is_exhausted: false }
    }

    /// The slot with the next row of `end`, which is empty if no row is left. The row stays until the caller takes it.
    pub(super) fn poll_peek(
        &mut self,
        source: &mut S,
        overlay: &mut Overlay,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Result<&mut Option<S::Row>, S::Error>> {
        let skipper = self.skippers[end as usize]
            .get_or_insert_with(|| Skipper::new(source, overlay, end.cut(&self.span).clone(), end));
        let next = &mut self.next[end as usize];
        while next.is_none() && !self.is_exhausted {
            match ready!(source.poll_row(end, context)) {
                Some(Ok(row)) => {
                    if skipper.keeps(S::key(&row), source, overlay) {
                        *next = Some(row);
                    }
                }
                Some(Err(error)) => {
                    skipper.pass_unreadable_row();
                    return Poll::Ready(Err(error));
                }
                None => {
                    skipper.finish(overlay);
                    self.is_exhausted = true;
                }
            }
        }
        // The last row of an exhausted source may wait at the other end.
        let holder = if next.is_some() { end } else { end.opposite() };
        Poll::Ready(Ok(&mut self.next[holder as usize]))
    }
}
