//! Ranges of a store, a snapshot or a transaction, as a stream and as an iterator.
//!
//! Invariants: each row is returned once, also when the two ends meet. A dropped poll loses no row.

mod scans;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt as _};
use pentad_keyspace::budget::Budget;
use pentad_keyspace::{At, Bytes, KeyRange, Keyspace, Result, Row, Rows, Values, View, wait};
#[cfg(feature = "directory")]
use pentad_local_backend::keyspace_error;

use self::scans::Scans;

type Item = Result<(Bytes, Bytes)>;

/// Keys and values in the order of the keys. A cluster sends them page by page, as the iterator advances.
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
pub struct Range(pub(crate) Source);

/// [`Range`] as a [`Stream`]. Dropping the future of an item loses no row. Dropping the stream releases its view.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct AsyncRange {
    source: Source,
    is_reverse: bool,
    budget: Budget,
}

#[cfg_attr(
    feature = "directory",
    expect(clippy::large_enum_variant, reason = "a box slows short ranges down")
)]
pub(crate) enum Source {
    /// A range of a store before its first poll.
    Store(Arc<dyn Keyspace>, KeyRange, Values),
    Opening(BoxFuture<'static, Result<Arc<dyn View>>>, KeyRange, Values),
    View(Box<Scans>),
    Transaction(Box<Rows>),
    /// A directory bypasses the keyspace, which would double the cost of a row.
    #[cfg(feature = "directory")]
    Engine(pentad_engine::Range),
    #[cfg(feature = "directory")]
    EngineKeys(Box<dyn DoubleEndedIterator<Item = pentad_engine::Result<Bytes>> + Send>),
}

impl Source {
    pub(crate) fn of_view(view: Result<Arc<dyn View>>, range: KeyRange) -> Self {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = view.as_deref().ok().and_then(crate::snapshot::of_engine) {
            return Self::Engine(snapshot.range(range));
        }
        Self::View(Box::new(Scans::new(view, range)))
    }

    /// The same rows, with empty values if that is cheaper.
    fn keys(mut self) -> Self {
        match self {
            Self::Store(.., ref mut values) | Self::Opening(.., ref mut values) => *values = Values::None,
            Self::View(ref mut scans) => scans.values = Values::None,
            #[cfg(feature = "directory")]
            Self::Engine(rows) => return Self::EngineKeys(Box::new(rows.keys())),
            _ => {}
        }
        self
    }

    /// Takes the view, unless the range has one.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let (opened, values) = match self {
            #[cfg(feature = "directory")]
            Self::Store(keyspace, range, values)
                if let Some(Ok(store)) = crate::store::directory(&**keyspace).map(|it| it.present())
                    && let Ok(snapshot) = store.snapshot() =>
            {
                (Self::Engine(snapshot.range::<&[u8]>(range.as_slices())), *values)
            }
            Self::Store(keyspace, range, values) => {
                let keyspace = Arc::clone(keyspace);
                *self = Self::Opening(
                    Box::pin(async move { keyspace.view(At::NOW).await }),
                    range.clone(),
                    *values,
                );
                return self.poll_open(context);
            }
            Self::Opening(view, range, values) => {
                (Self::of_view(ready!(view.as_mut().poll(context)), range.clone()), *values)
            }
            _ => return Poll::Ready(()),
        };
        *self = if values == Values::None { opened.keys() } else { opened };
        Poll::Ready(())
    }

    /// Marked as cold, because the compiler would otherwise inline less of the engine's path beside it.
    #[cold]
    fn poll_any(&mut self, reverse: bool, context: &mut Context<'_>) -> Poll<Option<Item>> {
        match self {
            Self::Store(..) | Self::Opening(..) => {
                ready!(self.poll_open(context));
                self.poll_any(reverse, context)
            }
            Self::View(scans) => scans.poll_next(reverse, context),
            Self::Transaction(rows) => rows.poll_row(reverse, context).map_ok(Row::into_pair),
            #[cfg(feature = "directory")]
            Self::Engine(rows) if reverse => poll_back(rows),
            #[cfg(feature = "directory")]
            Self::Engine(rows) => Poll::Ready(of_engine(rows, false)),
            #[cfg(feature = "directory")]
            Self::EngineKeys(keys) => {
                let key = Poll::Ready(if reverse { keys.next_back() } else { keys.next() });
                key.map_ok(|key| (key, Bytes::new())).map_err(keyspace_error)
            }
        }
    }

    #[inline(always)]
    fn next(&mut self, reverse: bool) -> Option<Item> {
        #[cfg(feature = "directory")]
        if let Self::Engine(rows) = self {
            return of_engine(rows, reverse);
        }
        wait(poll_fn(|context| self.poll_any(reverse, context)))
    }
}

#[cfg(feature = "directory")]
#[inline(always)]
fn of_engine(rows: &mut pentad_engine::Range, reverse: bool) -> Option<Item> {
    let row = if reverse { rows.next_back() } else { rows.next() };
    Some(row?.map(|(key, value)| (key, value.into())).map_err(keyspace_error))
}

/// With both directions in one function, the compiler inlines less of the engine's path.
#[cfg(feature = "directory")]
#[inline(never)]
fn poll_back(rows: &mut pentad_engine::Range) -> Poll<Option<Item>> {
    Poll::Ready(of_engine(rows, true))
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl AsyncRange {
    #[inline]
    pub(crate) fn new(source: Source) -> Self {
        Self { source, is_reverse: false, budget: Budget::default() }
    }

    /// Takes the view now.
    #[inline]
    pub(crate) fn into_blocking(mut self) -> Range {
        wait(poll_fn(|context| self.source.poll_open(context)));
        Range(self.source)
    }

    /// The remaining rows in the opposite order.
    pub fn rev(self) -> Self {
        Self { is_reverse: !self.is_reverse, ..self }
    }

    /// Only the keys. Their values are not read, except in a transaction.
    pub fn keys(self) -> impl Stream<Item = Result<Bytes>> + Send + Unpin {
        Self { source: self.source.keys(), ..self }.map_ok(|(key, _)| key)
    }
}

impl Stream for AsyncRange {
    type Item = Result<(Bytes, Bytes)>;

    #[inline(always)]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { source, is_reverse, budget } = self.get_mut();
        ready!(budget.spend(context));
        #[cfg(feature = "directory")]
        if let (Source::Engine(rows), false) = (&mut *source, *is_reverse) {
            return Poll::Ready(of_engine(rows, false));
        }
        source.poll_any(*is_reverse, context)
    }
}

impl Range {
    /// Only the keys. Their values are not read.
    pub fn keys(self) -> impl DoubleEndedIterator<Item = Result<Bytes>> {
        Self(self.0.keys()).map(|row| Ok(row?.0))
    }
}

impl Iterator for Range {
    type Item = Result<(Bytes, Bytes)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(false)
    }
}

impl DoubleEndedIterator for Range {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next(true)
    }
}
