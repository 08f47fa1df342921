//! `Cursor` and `AsyncCursor`: a position in a range, which lends its row.
//!
//! A cursor reads from one end of its source. A seek or a turn restarts the source with the keys on that side.
//!
//! Invariant: `None` means that the range has no further row in that direction. An error never ends a cursor.

use std::future::poll_fn;
use std::ops::Bound;
use std::task::{Context, Poll, ready};

use pentad_keyspace::turns::{Cut, Span};
use pentad_keyspace::{Bytes, KeyRange, Result, wait};

use super::{AsyncRange, Source};

/// A position in a [`Range`](crate::Range). It lends one row at a time, and never leaves the range or its view.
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
/// After an error, the next call tries the same row again. Outside a transaction, a directory skips a damaged row.
/// If the range could not take its view, each call returns that error, and you need a new range.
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
    /// The lent row, unless the source is the engine.
    row: Option<(Bytes, Bytes)>,
    range: AsyncRange,
    /// `None` while the source knows the bounds, and the cursor has neither sought nor turned.
    anchor: Option<Box<Anchor>>,
    state: State,
    /// Whether the source is read from its greatest key.
    is_back: bool,
}

/// The data from which a cursor computes the keys for a restart of its source.
#[derive(Debug)]
struct Anchor {
    /// The bounds of the whole range.
    whole: Span,
    /// The position at the last seek or turn: a row, or an empty span between two rows.
    position: Option<Span>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The source has the whole range, and is ready for either direction.
    New,
    /// The source must restart at the position.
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
        let anchor = match &range.source {
            #[cfg(feature = "directory")]
            Source::Engine(rows) if rows.remaining().is_none() => None,
            source => Some(Anchor::new(Cut::span(&source.remaining()))),
        };
        let state = match &range.source {
            // An error may have ended the iterator before its last row.
            Source::Transaction(rows) if rows.has_stopped() => State::Sought,
            _ => State::New,
        };
        Self { row: None, range, anchor, state, is_back: false }
    }

    /// Moves to the next row, and lends its key and its value.
    #[inline]
    pub async fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(self.range.is_reverse).await
    }

    /// Moves to the previous row, and lends its key and its value.
    #[inline]
    pub async fn prev(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(!self.range.is_reverse).await
    }

    /// Moves to just before `key`, which need not exist. It reads nothing; see [`Cursor::seek`].
    pub fn seek(&mut self, key: impl AsRef<[u8]>) {
        let key = Bytes::copy_from_slice(key.as_ref());
        let cut = if self.range.is_reverse { Cut::after(key) } else { Cut::before(key) };
        self.anchor().position = Some(cut.clone()..cut);
        self.state = State::Sought;
    }

    #[inline]
    async fn advance(&mut self, is_back: bool) -> Result<Option<(&[u8], &[u8])>> {
        self.face(is_back);
        poll_fn(|context| {
            ready!(self.range.budget.spend(context));
            if self.lends_in_place() { Poll::Ready(Ok(())) } else { self.poll_fetch(context) }
        })
        .await?;
        self.lend(is_back)
    }

    /// Prepares the source for one direction.
    #[inline]
    fn face(&mut self, is_back: bool) {
        match self.state {
            State::Ready | State::OnRow | State::Ended if self.is_back == is_back => return,
            State::New => {}
            _ => self.restart(is_back),
        }
        self.state = State::Ready;
        self.is_back = is_back;
    }

    #[cold]
    fn restart(&mut self, is_back: bool) {
        self.note_position();
        let keys = self.anchor().keys_ahead(is_back);
        self.range.source.restart(keys);
    }

    /// Saves the present position in the anchor, if the cursor has moved since the last restart.
    fn note_position(&mut self) {
        let position = match (self.state, self.is_back) {
            (State::New | State::Sought | State::Ready, _) => return,
            (State::Ended, false) => Cut::END..Cut::END,
            (State::Ended, true) => Cut::START..Cut::START,
            (State::OnRow, _) => Cut::around(self.last_key()),
        };
        self.anchor().position = Some(position);
    }

    /// The key of the row on which the cursor stands.
    fn last_key(&self) -> Bytes {
        if let Some((key, _)) = &self.row {
            return key.clone();
        }
        let KeyRange { start, end } = self.range.source.remaining();
        let bound = if self.is_back { end } else { start };
        match bound {
            Bound::Excluded(key) => key,
            _ => unreachable!("a range ends right beside its last row"),
        }
    }

    /// The anchor. For a range of the engine, the first call creates it.
    fn anchor(&mut self) -> &mut Anchor {
        #[cfg(feature = "directory")]
        if let (None, Source::Engine(rows)) = (&self.anchor, &self.range.source) {
            self.anchor = Some(Anchor::new(Cut::span::<&[u8]>(&rows.whole())));
        }
        self.anchor.as_mut().expect("the bounds of other sources were copied")
    }

    /// Whether the source is the engine, which lends its rows without a fetch.
    #[inline]
    fn lends_in_place(&self) -> bool {
        #[cfg(feature = "directory")]
        if let Source::Engine(_) = self.range.source {
            return true;
        }
        false
    }

    /// Takes the view, and the next row of a source that owns its rows.
    #[cold]
    fn poll_fetch(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        ready!(self.range.poll_open(context));
        if self.lends_in_place() || self.state == State::Ended {
            return Poll::Ready(Ok(()));
        }
        if let Source::View(scans) = &mut self.range.source {
            scans.has_cursor = true;
        }
        match ready!(self.range.source.poll_any(self.is_back, context)).transpose() {
            Ok(row) => {
                self.state = if row.is_some() { State::OnRow } else { State::Ended };
                self.row = row;
                Poll::Ready(Ok(()))
            }
            Err(error) => {
                self.note_position();
                self.state = State::Sought;
                Poll::Ready(Err(error))
            }
        }
    }

    /// Lends the next row of the engine, or the row that `poll_fetch` has taken from another source.
    #[inline(always)]
    #[cfg_attr(not(feature = "directory"), expect(unused_variables, reason = "the row was fetched"))]
    fn lend(&mut self, is_back: bool) -> Result<Option<(&[u8], &[u8])>> {
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.range.source {
            let row = rows.lend(is_back).map_err(pentad_local_backend::keyspace_error)?;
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

    /// The keys of the range on one side of the position.
    fn keys_ahead(&self, is_back: bool) -> KeyRange {
        let Span { start, end } = &self.whole;
        let (start, end) = match &self.position {
            None => (start, end),
            Some(position) if is_back => (start, end.min(&position.start)),
            Some(position) => (start.max(&position.end), end),
        };
        if start < end { KeyRange::of(start.clone()..end.clone()) } else { KeyRange::new("".."") }
    }
}

impl Cursor {
    /// Moves to the next row, and lends its key and its value.
    #[inline]
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot lend its items")]
    pub fn next(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(false)
    }

    /// Moves to the previous row, and lends its key and its value.
    #[inline]
    pub fn prev(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        self.advance(true)
    }

    /// Moves to just before `key`, which need not exist. `next` then returns the first row from `key` on, and `prev`
    /// the last row before it. A key outside the range leads to that end of the range.
    ///
    /// To find the last row at or before a key, append a zero byte to that key, seek, and call `prev`.
    pub fn seek(&mut self, key: impl AsRef<[u8]>) {
        self.0.seek(key);
    }

    #[inline(always)]
    fn advance(&mut self, is_back: bool) -> Result<Option<(&[u8], &[u8])>> {
        self.0.face(is_back);
        if !self.0.lends_in_place() {
            self.fetch()?;
        }
        self.0.lend(is_back)
    }

    #[inline(never)]
    fn fetch(&mut self) -> Result<()> {
        wait(poll_fn(|context| self.0.poll_fetch(context)))
    }
}
