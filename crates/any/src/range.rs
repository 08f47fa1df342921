//! Ranges of a store, a snapshot or a transaction, as an iterator, a stream and a cursor.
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
use pentad_keyspace::budget::Budget;
use pentad_keyspace::{Bytes, Keyspace, Result, wait};

pub use self::cursor::{AsyncCursor, Cursor};
pub(crate) use self::source::Source;

type Item = Result<(Bytes, Bytes)>;

/// Keys and values in the order of the keys. A cluster sends them page by page, as the iterator advances.
/// [`Range::cursor`] is faster if you need not keep the rows, and can seek.
///
/// After an error, the next call tries the same row again; a directory skips a damaged row. The range ends after
/// at most three failed attempts in a row. If it ends early, its last item is an error.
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

/// [`Range`] as a [`Stream`]. Dropping the future of an item loses no row. Dropping the stream releases its view.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct AsyncRange {
    source: Source,
    pub(crate) is_reverse: bool,
    pub(crate) budget: Budget,
    /// Keeps the store open. It follows the source, so that the view is released first.
    keyspace: Arc<dyn Keyspace>,
}

impl AsyncRange {
    #[inline]
    pub(crate) fn new(source: Source, keyspace: &Arc<dyn Keyspace>) -> Self {
        Self { source, is_reverse: false, budget: Budget::default(), keyspace: Arc::clone(keyspace) }
    }

    /// Takes the view now.
    #[inline]
    pub(crate) fn into_blocking(mut self) -> Range {
        wait(poll_fn(|context| self.poll_open(context)));
        Range(self)
    }

    #[inline]
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if matches!(self.source, Source::Store(..) | Source::Opening(..)) {
            return self.source.poll_open(&self.keyspace, context);
        }
        Poll::Ready(())
    }

    /// The next row of one end.
    #[inline(always)]
    pub(crate) fn poll_owned(&mut self, is_back: bool, context: &mut Context<'_>) -> Poll<Option<Item>> {
        #[cfg(feature = "directory")]
        if let (Source::Engine(rows), false) = (&mut self.source, is_back) {
            return Poll::Ready(source::of_engine(rows, false));
        }
        ready!(self.poll_open(context));
        self.source.poll_any(is_back, context)
    }

    /// Lends the next row of one end to `convert`.
    #[cfg(feature = "tables")]
    #[inline]
    pub(crate) fn poll_with<T>(
        &mut self,
        is_back: bool,
        context: &mut Context<'_>,
        convert: impl FnOnce(&[u8], &[u8]) -> Result<T>,
    ) -> Poll<Option<Result<T>>> {
        ready!(self.poll_open(context));
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.source {
            let row = rows.next_with(is_back, convert);
            return Poll::Ready(row.map(|row| row.map_err(pentad_local_backend::keyspace_error)?));
        }
        let row = ready!(self.source.poll_any(is_back, context));
        Poll::Ready(row.map(|row| row.and_then(|(key, value)| convert(&key, &value))))
    }

    /// Lends the key of the next row of one end to `convert`, and passes it the owned value.
    #[cfg(feature = "tables")]
    #[inline]
    pub(crate) fn poll_with_value<T>(
        &mut self,
        is_back: bool,
        context: &mut Context<'_>,
        convert: impl FnOnce(&[u8], Bytes) -> Result<T>,
    ) -> Poll<Option<Result<T>>> {
        #[cfg(feature = "directory")]
        if let Source::Engine(rows) = &mut self.source {
            let row = rows.next_with_value(is_back, |key, value| convert(key, value.into()));
            return Poll::Ready(row.map(|row| row.map_err(pentad_local_backend::keyspace_error)?));
        }
        let row = ready!(self.poll_owned(is_back, context));
        Poll::Ready(row.map(|row| row.and_then(|(key, value)| convert(&key, value))))
    }

    /// A cursor over the remaining rows; see [`Range::cursor`]. After [`AsyncRange::rev`] it has the opposite order.
    #[inline]
    pub fn cursor(self) -> AsyncCursor {
        AsyncCursor::new(self)
    }

    /// The remaining rows in the opposite order.
    pub fn rev(self) -> Self {
        Self { is_reverse: !self.is_reverse, ..self }
    }

    /// Only the keys. Their values are not read, except in a transaction.
    pub fn keys(self) -> impl Stream<Item = Result<Bytes>> + Send + Unpin {
        self.without_values().map_ok(|(key, _)| key)
    }

    /// The remaining rows, with empty values if that is cheaper.
    pub(crate) fn without_values(self) -> Self {
        Self { source: self.source.keys(), ..self }
    }
}

impl Stream for AsyncRange {
    type Item = Result<(Bytes, Bytes)>;

    #[inline(always)]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        ready!(this.budget.spend(context));
        this.poll_owned(this.is_reverse, context)
    }
}

impl Range {
    /// A cursor over the remaining rows. It lends them, which is faster than the iterator, and it can seek and turn round.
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
        Self(AsyncRange { source: self.0.source.keys(), ..self.0 }).map(|row| Ok(row?.0))
    }
}

impl Iterator for Range {
    type Item = Result<(Bytes, Bytes)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.source.next(false)
    }
}

impl DoubleEndedIterator for Range {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.source.next(true)
    }
}
