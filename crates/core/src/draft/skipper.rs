//! `Skipper`: takes one end of a range past the stored rows that the transaction has deleted.
//!
//! It skips those rows one by one, and seeks past a deleted span that proves long. It also joins the deleted spans
//! that have no row between them, so that the next range crosses them with one seek. For example, the store has `a`,
//! `c` and `e`, and the transaction deletes `a` and `c`. The first range skips both rows, and leaves one span that
//! reaches up to `e`. A delete of `e` then extends that span.
//!
//! Invariant: a joined span has only keys that this end has passed without meeting a kept or unreadable row.

use bytes::Bytes;

use crate::draft::merge::Source;
use crate::draft::overlay::Overlay;
use crate::draft::spans::End;
use crate::turns::{Cut, Span};

/// After an end has skipped this many rows of one span, a seek is cheaper than skipping further rows.
const SKIPPED_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Skipper {
    end: End,
    /// The deleted span that this end is in, or else the next one ahead.
    ahead: Option<Span>,
    /// The number of rows of `ahead` that this end has skipped.
    skipped: usize,
    behind: Behind,
}

/// What an end has passed last.
#[derive(Debug)]
enum Behind {
    /// Nothing: the end still stands at this cut, where it started.
    Start(Cut),
    /// Only deleted rows since this cut.
    DeletedSince(Cut),
    /// A row that is kept, or may be.
    Row,
}

impl Skipper {
    /// Begins at `start`. If that cut is in a deleted span, the source seeks past the span at once.
    pub(super) fn new(source: &mut impl Source, overlay: &Overlay, start: Cut, end: End) -> Self {
        let ahead = overlay.deleted_ahead_of(&start, end);
        let behind = match &ahead {
            Some(span) if span.start <= start && start <= span.end => {
                source.seek_past(span, end);
                Behind::DeletedSince(start)
            }
            _ => Behind::Start(start),
        };
        Self { end, ahead, skipped: 0, behind }
    }

    /// Moves to the stored row `key`, and returns whether the transaction has kept that row.
    pub(super) fn keeps(&mut self, key: &Bytes, source: &mut impl Source, overlay: &mut Overlay) -> bool {
        let end = self.end;
        let cut_at_row = || end.cut(&Cut::around(key.clone())).clone();
        if self.ahead.as_ref().is_some_and(|span| end.opposite().excludes(span, key)) {
            // The row lies beyond that span.
            self.ahead = overlay.deleted_ahead_of(&cut_at_row(), end);
            self.skipped = 0;
        }

        let behind = std::mem::replace(&mut self.behind, Behind::Row);
        let Some(span) = self.ahead.as_ref().filter(|span| !end.excludes(span, key)) else {
            if let Behind::DeletedSince(since) = behind {
                overlay.note_deleted(end.span_between(since, cut_at_row()));
            }
            return true;
        };
        self.behind = Behind::DeletedSince(match behind {
            Behind::Start(since) | Behind::DeletedSince(since) => since,
            Behind::Row => end.cut(span).clone(),
        });
        self.skipped += 1;
        if self.skipped == SKIPPED_MAX {
            source.seek_past(span, end);
        }
        false
    }

    /// Moves past a row that cannot be read.
    pub(super) fn pass_unreadable_row(&mut self) {
        self.behind = Behind::Row;
    }

    /// Joins the last spans after the source has run out of rows. The joined span stops with them, because the other
    /// end may have taken the rows beyond.
    pub(super) fn finish(&mut self, overlay: &mut Overlay) {
        if let Behind::DeletedSince(since) = std::mem::replace(&mut self.behind, Behind::Row)
            && let Some(last) = &self.ahead
        {
            overlay.note_deleted(self.end.span_between(since, self.end.opposite().cut(last).clone()));
        }
    }
}
