//! `Source`: the rows of a range from both ends, in any place. Iterators, streams, cursors and tables read from it.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
#[cfg(feature = "directory")]
use pentad_keyspace::Bytes;
use pentad_keyspace::{At, KeyRange, Keyspace, Result, Row, Rows, Values, View, wait};
#[cfg(feature = "directory")]
use pentad_local_backend::keyspace_error;

use super::Item;
use super::scans::Scans;

#[cfg_attr(
    feature = "directory",
    expect(clippy::large_enum_variant, reason = "a box slows short ranges down")
)]
pub(crate) enum Source {
    /// A range of a store before its first poll.
    Store(KeyRange, Values),
    /// A range of a store that waits for its view.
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

    /// These rows, with empty values if that is cheaper.
    pub(super) fn keys(mut self) -> Self {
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
    pub(super) fn poll_open(&mut self, keyspace: &Arc<dyn Keyspace>, context: &mut Context<'_>) -> Poll<()> {
        let (opened, values) = match self {
            #[cfg(feature = "directory")]
            Self::Store(range, values) if let Some(snapshot) = crate::snapshot::of_directory(&**keyspace) => {
                (Self::Engine(snapshot.into_range(range)), *values)
            }
            Self::Store(range, values) => {
                let store = Arc::clone(keyspace);
                *self =
                    Self::Opening(Box::pin(async move { store.view(At::NOW).await }), range.clone(), *values);
                return self.poll_open(keyspace, context);
            }
            Self::Opening(view, range, values) => {
                (Self::of_view(ready!(view.as_mut().poll(context)), range.clone()), *values)
            }
            _ => return Poll::Ready(()),
        };
        *self = if values == Values::None { opened.keys() } else { opened };
        Poll::Ready(())
    }

    /// The keys that neither end has returned.
    pub(super) fn remaining(&self) -> KeyRange {
        match self {
            Self::Store(range, _) | Self::Opening(_, range, _) => range.clone(),
            Self::View(scans) => scans.rest.clone(),
            Self::Transaction(rows) => rows.remaining(),
            #[cfg(feature = "directory")]
            Self::Engine(rows) => KeyRange::new::<&[u8]>(rows.remaining().unwrap_or_else(|| rows.whole())),
            #[cfg(feature = "directory")]
            Self::EngineKeys(_) => unreachable!("keys have no cursor"),
        }
    }

    /// Yields the rows of `range` from now on, in the same view.
    pub(super) fn restart(&mut self, range: KeyRange) {
        match self {
            Self::Store(rest, _) | Self::Opening(_, rest, _) => *rest = range,
            Self::View(scans) => scans.restart(range),
            Self::Transaction(rows) => rows.restart(range),
            #[cfg(feature = "directory")]
            Self::Engine(rows) => rows.restart(range.as_slices()),
            #[cfg(feature = "directory")]
            Self::EngineKeys(_) => unreachable!("keys have no cursor"),
        }
    }

    /// The next row of one end, from any source that has its view. It is marked as cold, because the compiler would
    /// otherwise inline less of the engine's path beside it.
    #[cold]
    pub(super) fn poll_any(&mut self, reverse: bool, context: &mut Context<'_>) -> Poll<Option<Item>> {
        match self {
            Self::Store(..) | Self::Opening(..) => unreachable!("the range has its view"),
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
    pub(super) fn next(&mut self, reverse: bool) -> Option<Item> {
        #[cfg(feature = "directory")]
        if let Self::Engine(rows) = self {
            return of_engine(rows, reverse);
        }
        wait(poll_fn(|context| self.poll_any(reverse, context)))
    }
}

#[cfg(feature = "directory")]
#[inline(always)]
pub(super) fn of_engine(rows: &mut pentad_engine::Range, reverse: bool) -> Option<Item> {
    rows.next_bytes(reverse, keyspace_error)
}

/// The engine's next row from the back. With both directions in one function, the compiler inlines less of the
/// engine's path.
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
