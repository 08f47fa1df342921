//! `Cursor` and `AsyncCursor`: a position in a range, which lends its row.
//!
//! A cursor is built on the `Source` of a range, which only hands out rows from its front or its back, and never
//! goes backwards. So after a seek or a change of direction, the cursor restarts the source with the keys that lie
//! ahead. For example, a cursor over `a..z` has read `a` and `c` from the front. `prev` then restarts the source
//! with `a..c`, and reads from the back.
//!
//! | source | how the cursor gets a row |
//! | --- | --- |
//! | `Engine`, the range of a directory | The engine lends the row in place, and never waits. |
//! | `View`, the scans of any place | The cursor fetches an owned row, and keeps it in `row`. |
//! | `Transaction`, with its own writes | As for `View`. |
//!
//! An asynchronous range of a store begins without a view. Its first fetch takes the view, and turns the
//! source into `Engine` or `View`.
//!
//! Each move takes three steps:
//!
//! 1. `prepare_direction` restarts the source if that is needed.
//! 2. `poll_fetch` waits for the next row, and stores it. The engine's source of a directory needs no fetch.
//! 3. `lend` returns the stored row, or moves the engine's source and returns its row in place.
//!
//! While the cursor runs in one direction, only the source knows its position. The `Anchor` gets that position at a
//! seek, a change of direction or an error. `End::Back` always moves towards the lesser keys, so in a reversed
//! range `next` reads from the back.
//!
//! Invariant: `None` means that the range has no further row in that direction. An error never ends a cursor.

use std::future::poll_fn;
use std::ops::Bound;
use std::task::{Context, Poll, ready};

use pentad_core::draft::End;
use pentad_keyspace::limits::clip_key;
use pentad_keyspace::turns::{Cut, Span};
use pentad_keyspace::{Bytes, KeyRange, Result, wait};

use super::{AsyncRange, Source};

/// A position in a [`Range`](crate::Range). It lends one row at a time, and never leaves the range or its
/// view.
///
/// | the cursor stands | `next` returns | `prev` returns |
/// | --- | --- | --- |
/// | nowhere, because it is new | the first row | the last row |
/// | on the row that it has returned | the row after it | the row before it |
/// | before `key`, after `seek(key)` | the first row from `key` on | the last row before `key` |
/// | after the last row | `None` | the last row |
/// | before the first row | the first row | `None` |
///
/// ```
/// let store = pentad_any::Store::in_memory()?;
/// store.put("price:09", "12")?;
/// store.put("price:11", "14")?;
///
/// let mut prices = store.prefix("price:").cursor();
/// prices.seek("price:10");
/// assert_eq!(prices.next()?.unwrap().1, b"14");
/// assert_eq!(prices.prev()?.unwrap().1, b"12");
/// assert_eq!(prices.prev()?, None);
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// After an error, the next call tries the same row again. Outside a transaction, a directory skips a damaged
/// row. If the range could not take its view, each call returns that error, and you need a new range.
///
/// A file that compaction has replaced keeps its disk space until the next row, or until you drop the cursor.
#[derive(Debug)]
#[must_use = "a cursor reads nothing until it moves"]
pub struct Cursor(pub(super) AsyncCursor);

/// [`Cursor`] for asynchronous code. Dropping the future of a row does not move it.
///
/// A cursor of a store takes its view at the first `next` or `prev`.
#[derive(Debug)]
#[must_use = "a cursor reads nothing until it moves"]
pub struct AsyncCursor {
    /// The row that the last fetch has taken. The engine's source lends its rows itself, and leaves this
    /// `None`.
    row: Option<(Bytes, Bytes)>,
    range: AsyncRange,
    /// `None` only for an engine's source that has not been restarted or sought. Such a source still knows
    /// its bounds, so a cursor that runs in one direction never copies them.
    anchor: Option<Box<Anchor>>,
    state: State,
    /// The end from which the source is read.
    end: End,
}

/// The data from which a cursor computes the keys for a restart of its source.
#[derive(Debug)]
struct Anchor {
    /// The bounds of the whole range.
    whole: Span,
    /// The position at the last seek, change of direction or failed fetch: the span of a row, or an empty span
    /// between two rows. `None` if the cursor stands nowhere yet.
    position: Option<Span>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The source has the whole range, and is ready for either direction.
    New,
    /// The source must restart at the anchor's position, after a seek or an error.
    Sought,
    /// The source is ready for one direction, but has returned no row.
    Ready,
    /// The cursor stands on the row that the source has returned last.
    OnRow,
    /// The source has no further row in its direction.
    Ended,
}

impl AsyncCursor {
    #[inline]
    pub(super) fn new(range: AsyncRange) -> Self {
        // The cursor covers the keys that the range has not returned yet. The engine's `remaining` is `None`
        // if the range has returned nothing.
        let anchor = match &range.source {
            #[cfg(feature = "directory")]
            Source::Engine(rows) if rows.remaining().is_none() => None,
            source => Some(Anchor::new(Cut::span(&source.remaining()))),
        };
        let state = match &range.source {
            // An error may have stopped the rows before their end, and only a restart resumes them.
            Source::Transaction(rows) if rows.has_stopped() => State::Sought,
            _ => State::New,
        };
        Self { row: None, range, anchor, state, end: End::Front }
    }

    /// Moves to the next row, and lends its key and its value.
    #[inline]
    pub async fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(self.range.end).await
    }

    /// Moves to the previous row, and lends its key and its value.
    #[inline]
    pub async fn prev(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(self.range.end.opposite()).await
    }

    /// Moves to just before `key`, which need not exist. It reads nothing; see [`Cursor::seek`].
    pub fn seek(&mut self, key: impl AsRef<[u8]>) {
        let key = Bytes::copy_from_slice(clip_key(key.as_ref()));
        // In a reversed range, "before `key`" is on the side of the greater keys.
        let cut = if self.range.end == End::Back { Cut::after(key) } else { Cut::before(key) };
        self.anchor().position = Some(cut.clone()..cut);
        self.state = State::Sought;
    }

    /// Moves by one row. From the back, it moves towards the lesser keys.
    #[inline]
    async fn advance(&mut self, end: End) -> Result<Option<(&[u8], &[u8])>> {
        self.prepare_direction(end);
        poll_fn(|context| {
            // Yield to other tasks now and then, even if the source is always ready.
            ready!(self.range.budget.spend(context));
            if self.has_engine_source() { Poll::Ready(Ok(())) } else { self.poll_fetch(context) }
        })
        .await?;
        self.lend(end)
    }

    /// Prepares the source for reading in one direction.
    #[inline]
    fn prepare_direction(&mut self, end: End) {
        match self.state {
            State::Ready | State::OnRow | State::Ended if self.end == end => return,
            State::New => {}
            State::Sought | State::Ready | State::OnRow | State::Ended => self.restart(end),
        }
        self.state = State::Ready;
        self.end = end;
    }

    #[cold]
    fn restart(&mut self, end: End) {
        self.save_position();
        let keys = self.anchor().keys_ahead(end);
        self.range.source.restart(keys);
    }

    /// Saves the present position in the anchor, if the cursor has moved since the last restart.
    fn save_position(&mut self) {
        let position = match self.state {
            State::New | State::Sought | State::Ready => return,
            State::Ended if self.end == End::Back => Cut::START..Cut::START,
            State::Ended => Cut::END..Cut::END,
            State::OnRow => Cut::around(self.last_key()),
        };
        self.anchor().position = Some(position);
    }

    /// The key of the row on which the cursor stands.
    fn last_key(&self) -> Bytes {
        if let Some((key, _)) = &self.row {
            return key.clone();
        }
        // The engine's source keeps no row here. But its remaining keys begin right after the row that it has
        // returned last, so the excluded bound is that row's key.
        let KeyRange { start, end } = self.range.source.remaining();
        let bound = if self.end == End::Back { end } else { start };
        match bound {
            Bound::Excluded(key) => key,
            _ => unreachable!("a range ends right beside its last row"),
        }
    }

    /// The anchor. For a range of the engine, the first call creates it.
    fn anchor(&mut self) -> &mut Anchor {
        #[cfg(feature = "directory")]
        if self.anchor.is_none()
            && let Source::Engine(rows) = &self.range.source
        {
            self.anchor = Some(Anchor::new(Cut::span::<&[u8]>(&rows.whole())));
        }
        self.anchor.as_mut().expect("the bounds of other sources were copied")
    }

    /// Whether the source is the engine, which lends its rows without a fetch.
    #[inline]
    fn has_engine_source(&self) -> bool {
        #[cfg(feature = "directory")]
        if let Source::Engine(_) = self.range.source {
            return true;
        }
        false
    }

    /// Takes the view if the range has none yet. Then it stores the next row in `self.row`, unless the source
    /// is the engine.
    #[cold]
    fn poll_fetch(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        ready!(self.range.poll_open(context));
        // The open may just have replaced the source with the engine's.
        if self.has_engine_source() || self.state == State::Ended {
            return Poll::Ready(Ok(()));
        }
        if let Source::View(scans) = &mut self.range.source {
            // The scans must keep their view at their end. Each restart clears this flag.
            scans.has_cursor = true;
        }
        match ready!(self.range.source.poll_any(self.end, context)).transpose() {
            Ok(row) => {
                self.state = if row.is_some() { State::OnRow } else { State::Ended };
                self.row = row;
                Poll::Ready(Ok(()))
            }
            Err(error) => {
                // The error may have ended the source, so the next move restarts it at this position.
                self.save_position();
                self.state = State::Sought;
                Poll::Ready(Err(error))
            }
        }
    }

    /// Lends the next row of the engine, or the row that `poll_fetch` has taken from another source.
    #[inline(always)]
    #[cfg_attr(not(feature = "directory"), expect(unused_variables, reason = "the row was fetched"))]
    fn lend(&mut self, end: End) -> Result<Option<(&[u8], &[u8])>> {
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.range.source {
            let row = rows.lend(end).map_err(pentad_local_backend::keyspace_error)?;
            self.state = if row.is_some() { State::OnRow } else { State::Ended };
            return Ok(row);
        }
        Ok(self.row.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }
}

impl Anchor {
    fn new(whole: Span) -> Box<Self> {
        Box::new(Self { whole, position: None })
    }

    /// The keys of the range that a move can reach: those after the position from the front, and those before it
    /// from the back. Without a position, these are all keys of the range.
    ///
    /// The span of a row contains its key, so both directions skip that row. The empty span of a seek skips
    /// none.
    fn keys_ahead(&self, from: End) -> KeyRange {
        let Span { start, end } = &self.whole;
        let (start, end) = match &self.position {
            None => (start, end),
            Some(position) if from == End::Back => (start, end.min(&position.start)),
            Some(position) => (start.max(&position.end), end),
        };
        if start < end {
            KeyRange::of(start.clone()..end.clone())
        } else {
            // No key lies ahead, so any empty range will do.
            KeyRange::new("".."")
        }
    }
}

impl Cursor {
    /// Moves to the next row, and lends its key and its value.
    #[inline]
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot lend its items")]
    pub fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(End::Front)
    }

    /// Moves to the previous row, and lends its key and its value.
    #[inline]
    pub fn prev(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(End::Back)
    }

    /// Moves to just before `key`, which need not exist. `next` then returns the first row from `key` on, and
    /// `prev` the last row before it. A key outside the range leads to that end of the range.
    ///
    /// To find the last row at or before a key, append a zero byte to that key, seek, and call `prev`.
    pub fn seek(&mut self, key: impl AsRef<[u8]>) {
        self.0.seek(key);
    }

    /// The blocking form of `AsyncCursor::advance`. For the engine's source, it needs no future. The source
    /// of a blocking range is never reversed, so `next` always reads from the front.
    #[inline(always)]
    fn advance(&mut self, end: End) -> Result<Option<(&[u8], &[u8])>> {
        self.0.prepare_direction(end);
        if !self.0.has_engine_source() {
            self.fetch()?;
        }
        self.0.lend(end)
    }

    #[inline(never)]
    fn fetch(&mut self) -> Result<()> {
        wait(poll_fn(|context| self.0.poll_fetch(context)))
    }
}
