//! Ranges of a store, a snapshot or a transaction, as an iterator, a stream and a cursor.
//!
//! `AsyncRange` is the stream, and the blocking `Range` wraps it. Both take their rows from a `Source`, which can
//! be read from the *front*, its least key, or from the *back*. A source reads one view. A `Range` has its view
//! from the start. An `AsyncRange` of a store *opens*, which means that it takes its view, at the first poll.
//!
//! For a directory, the source is the engine's own range, `Source::Engine`. It is always ready, and the
//! methods here test for it separately, because that is the hot path.
//!
//! Invariants: each row is returned once, also when the two ends meet. A dropped poll loses no row.

mod cursor;
mod scans;
mod source;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::{Stream, TryStreamExt as _};
use pentad_core::draft::End;
use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Bytes, Keyspace, Result, wait};

pub use self::cursor::{AsyncCursor, Cursor};
pub(crate) use self::source::Source;

/// A key and its value, or an error.
type Item = Result<(Bytes, Bytes)>;

/// Keys and values in the order of the keys. A cluster sends them page by page, as the iterator advances.
/// [`Range::cursor`] is faster if you need not keep the rows, and can seek.
///
/// After an error, the next call tries the same row again; a directory skips a damaged row. The range ends
/// after at most three failed attempts in a row. If it ends early, its last item is an error.
///
/// ```
/// let store = pentad_any::Store::in_memory()?;
/// for row in store.range("a".."n").rev() {
///     let (key, value) = row?;
///     println!("{key:?} = {value:?}");
/// }
/// # Ok::<(), pentad_any::Error>(())
/// ```
#[derive(Debug)]
pub struct Range(pub(crate) AsyncRange);

/// [`Range`] as a [`Stream`]. Dropping the future of an item loses no row. Dropping the stream releases its
/// view.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct AsyncRange {
    source: Source,
    /// The end from which the stream reads.
    pub(crate) end: End,
    /// Makes the stream yield now and then, because a source that is always ready would starve other tasks.
    pub(crate) budget: Budget,
    /// Keeps the store open. This field is declared after `source`, so that a drop releases the view first.
    keyspace: Arc<dyn Keyspace>,
}

impl AsyncRange {
    #[inline]
    pub(crate) fn new(source: Source, keyspace: &Arc<dyn Keyspace>) -> Self {
        Self { source, end: End::Front, budget: Budget::default(), keyspace: Arc::clone(keyspace) }
    }

    /// Converts the stream to an iterator. It takes the view now, if the source has none yet.
    #[inline]
    pub(crate) fn into_blocking(mut self) -> Range {
        wait(poll_fn(|context| self.poll_open(context)));
        Range(self)
    }

    /// Takes the view, unless the source has one. This test is inlined, so an open range makes no call.
    #[inline]
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if matches!(self.source, Source::Store(..) | Source::Opening(..)) {
            return self.source.poll_open(&self.keyspace, context);
        }
        Poll::Ready(())
    }

    /// The next row of one end, with an owned key and value.
    #[inline(always)]
    pub(crate) fn poll_owned(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item>> {
        #[cfg(feature = "directory")]
        if end == End::Front
            && let Source::Engine(rows) = &mut self.source
        {
            return Poll::Ready(source::next_of_engine(rows, End::Front));
        }
        ready!(self.poll_open(context));
        self.source.poll_any(end, context)
    }

    /// For tables: lends the key and the value of the next row of one end to `convert`, which decodes them.
    #[cfg(feature = "tables")]
    #[inline]
    pub(crate) fn poll_with<T>(
        &mut self,
        end: End,
        context: &mut Context<'_>,
        convert: impl FnOnce(&[u8], &[u8]) -> Result<T>,
    ) -> Poll<Option<Result<T>>> {
        ready!(self.poll_open(context));
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.source {
            let row = rows.next_with(end, convert);
            // The `?` returns the error of the engine, and leaves the result of `convert`.
            return Poll::Ready(row.map(|row| row.map_err(pentad_local_backend::keyspace_error)?));
        }
        let row = ready!(self.source.poll_any(end, context));
        Poll::Ready(row.map(|row| row.and_then(|(key, value)| convert(&key, &value))))
    }

    /// Like `poll_with`, but `convert` gets the owned value, and can keep it without a copy.
    #[cfg(feature = "tables")]
    #[inline]
    pub(crate) fn poll_with_value<T>(
        &mut self,
        end: End,
        context: &mut Context<'_>,
        convert: impl FnOnce(&[u8], Bytes) -> Result<T>,
    ) -> Poll<Option<Result<T>>> {
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.source {
            let row = rows.next_with_value(end, convert);
            // The `?` returns the error of the engine, and leaves the result of `convert`.
            return Poll::Ready(row.map(|row| row.map_err(pentad_local_backend::keyspace_error)?));
        }
        let row = ready!(self.poll_owned(end, context));
        Poll::Ready(row.map(|row| row.and_then(|(key, value)| convert(&key, value))))
    }

    /// A cursor over the remaining rows; see [`Range::cursor`]. After [`AsyncRange::rev`] it has the opposite
    /// order.
    #[inline]
    pub fn cursor(self) -> AsyncCursor {
        AsyncCursor::new(self)
    }

    /// The remaining rows in the opposite order.
    pub fn rev(self) -> Self {
        Self { end: self.end.opposite(), ..self }
    }

    /// Only the keys. Their values are not read, except in a transaction.
    pub fn keys(self) -> impl Stream<Item = Result<Bytes>> + Send + Unpin {
        self.without_values().map_ok(|(key, _)| key)
    }

    /// The remaining rows, with empty values if that is cheaper.
    pub(crate) fn without_values(self) -> Self {
        Self { source: self.source.without_values(), ..self }
    }
}

impl Stream for AsyncRange {
    type Item = Result<(Bytes, Bytes)>;

    #[inline(always)]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        ready!(this.budget.spend(context));
        this.poll_owned(this.end, context)
    }
}

impl Range {
    /// A cursor over the remaining rows. It lends them, which is faster than the iterator, and it can seek
    /// and turn round.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// store.put("user:1", "Ada")?;
    /// store.put("user:2", "Grace")?;
    ///
    /// let mut bytes = 0;
    /// let mut users = store.prefix("user:").cursor();
    /// while let Some((_key, name)) = users.next()? {
    ///     bytes += name.len();
    /// }
    /// assert_eq!(bytes, 8);
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    #[inline]
    pub fn cursor(self) -> Cursor {
        Cursor(self.0.cursor())
    }

    /// Only the keys. Their values are not read, except in a transaction.
    pub fn keys(self) -> impl DoubleEndedIterator<Item = Result<Bytes>> {
        Self(self.0.without_values()).map(|row| row.map(|(key, _)| key))
    }
}

impl Iterator for Range {
    type Item = Result<(Bytes, Bytes)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.source.next(End::Front)
    }
}

impl DoubleEndedIterator for Range {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.source.next(End::Back)
    }
}
