//! `Source`: the rows of a range from both ends, in any place. Iterators, streams, cursors and tables read
//! from it.
//!
//! A source needs a view. A snapshot or a transaction has one already. A range of a store gets its view in
//! `poll_open`, and changes its variant on the way:
//!
//! ```text
//! Store ──> Engine              a directory has its view at once
//! Store ──> Opening ──> View    any other place may have to wait for it
//! ```
//!
//! In a store with typed tables, a plain range also passes through `Opening`, to get a view without their rows.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use pentad_core::draft::End;
#[cfg(feature = "directory")]
use pentad_keyspace::Bytes;
use pentad_keyspace::tables::{is_plain, plain_view};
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
    /// A range of a store before its first poll: its keys, and whether it reads the values. After a seek, the
    /// first field has the whole range, which decides whether the rows of tables are left out.
    Store(Option<Box<KeyRange>>, KeyRange, Values),
    /// A range that waits for its view.
    Opening(BoxFuture<'static, Result<Arc<dyn View>>>, KeyRange, Values),
    /// The scans of a view, through the trait that every place implements.
    View(Box<Scans>),
    /// The rows of a transaction, which include its own writes.
    Transaction(Box<Rows>),
    /// The engine's range of a directory. It bypasses the `Keyspace` trait, which would double the cost of a
    /// row.
    #[cfg(feature = "directory")]
    Engine(pentad_engine::Range),
    /// Like `Engine`, without reading the values.
    #[cfg(feature = "directory")]
    EngineKeys(Box<dyn DoubleEndedIterator<Item = pentad_engine::Result<Bytes>> + Send>),
}

impl Source {
    /// The rows of `range` in `view`, a view of `namespace`.
    pub(crate) fn of_snapshot(view: Arc<dyn View>, namespace: &str, range: KeyRange) -> Self {
        if !view.may_have_tables() || !is_plain(&range) {
            return Self::of_view(Ok(view), range);
        }
        let namespace = namespace.to_owned();
        let whole = range.clone();
        Self::Opening(Box::pin(async move { plain_view(view, &namespace, &whole).await }), range, Values::All)
    }

    /// All keys of `range` in `view`. If `view` is an error, the source returns that error as its item.
    fn of_view(view: Result<Arc<dyn View>>, range: KeyRange) -> Self {
        #[cfg(feature = "directory")]
        if let Ok(view) = &view
            && let Some(snapshot) = crate::snapshot::engine_snapshot(&**view)
        {
            return Self::Engine(snapshot.range(range));
        }
        Self::View(Box::new(Scans::new(view, range)))
    }

    /// These rows, with empty values if that is cheaper.
    pub(super) fn without_values(mut self) -> Self {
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
            Self::Store(whole, range, values)
                if let Some(snapshot) = crate::snapshot::of_directory(&**keyspace)
                    && !(snapshot.may_have_tables() && is_plain(whole.as_deref().unwrap_or(range))) =>
            {
                (Self::Engine(snapshot.into_range(range)), *values)
            }
            Self::Store(whole, range, values) => {
                let store = Arc::clone(keyspace);
                let whole = whole.as_deref().unwrap_or(range).clone();
                let opening =
                    Box::pin(
                        async move { plain_view(store.view(At::NOW).await?, store.name(), &whole).await },
                    );
                *self = Self::Opening(opening, range.clone(), *values);
                return self.poll_open(keyspace, context);
            }
            Self::Opening(opening, range, values) => {
                let view = ready!(opening.as_mut().poll(context));
                (Self::of_view(view, range.clone()), *values)
            }
            _ => return Poll::Ready(()),
        };
        *self = if values == Values::None { opened.without_values() } else { opened };
        Poll::Ready(())
    }

    /// The keys that neither end has returned.
    pub(super) fn remaining(&self) -> KeyRange {
        match self {
            Self::Store(_, range, _) | Self::Opening(_, range, _) => range.clone(),
            Self::View(scans) => scans.remaining.clone(),
            Self::Transaction(rows) => rows.remaining(),
            // The engine's `remaining` is `None` until an end has moved.
            #[cfg(feature = "directory")]
            Self::Engine(rows) => KeyRange::new::<&[u8]>(rows.remaining().unwrap_or_else(|| rows.whole())),
            #[cfg(feature = "directory")]
            Self::EngineKeys(_) => unreachable!("keys have no cursor"),
        }
    }

    /// Yields the rows of `range` from now on, in the same view.
    pub(super) fn restart(&mut self, range: KeyRange) {
        match self {
            Self::Store(whole, keys, _) => {
                let former_keys = std::mem::replace(keys, range);
                whole.get_or_insert_with(|| Box::new(former_keys));
            }
            Self::Opening(_, keys, _) => *keys = range,
            Self::View(scans) => scans.restart(range),
            Self::Transaction(rows) => rows.restart(range),
            #[cfg(feature = "directory")]
            Self::Engine(rows) => rows.restart(range.as_slices()),
            #[cfg(feature = "directory")]
            Self::EngineKeys(_) => unreachable!("keys have no cursor"),
        }
    }

    /// The next row of one end, from any source that has its view. Callers test for `Engine` first on their
    /// hot path. This function is marked as cold, because the compiler would otherwise inline less of that
    /// path.
    #[cold]
    pub(super) fn poll_any(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item>> {
        match self {
            Self::Store(..) | Self::Opening(..) => unreachable!("the range has its view"),
            Self::View(scans) => scans.poll_next(end, context),
            Self::Transaction(rows) => rows.poll_row(end, context).map_ok(Row::into_pair),
            #[cfg(feature = "directory")]
            Self::Engine(rows) if end == End::Back => poll_back(rows),
            #[cfg(feature = "directory")]
            Self::Engine(rows) => Poll::Ready(next_of_engine(rows, End::Front)),
            #[cfg(feature = "directory")]
            Self::EngineKeys(keys) => {
                let key = Poll::Ready(if end == End::Back { keys.next_back() } else { keys.next() });
                key.map_ok(|key| (key, Bytes::new())).map_err(keyspace_error)
            }
        }
    }

    /// The next row of one end, for a blocking iterator. The source must have its view.
    #[inline(always)]
    pub(super) fn next(&mut self, end: End) -> Option<Item> {
        #[cfg(feature = "directory")]
        if let Self::Engine(rows) = self {
            return next_of_engine(rows, end);
        }
        wait(poll_fn(|context| self.poll_any(end, context)))
    }
}

#[cfg(feature = "directory")]
#[inline(always)]
pub(super) fn next_of_engine(rows: &mut pentad_engine::Range, end: End) -> Option<Item> {
    rows.next_bytes(end, keyspace_error)
}

/// The engine's next row from the back. It is a function of its own, because with both directions in
/// `poll_any`, the compiler inlines less of the engine's code.
#[cfg(feature = "directory")]
#[inline(never)]
fn poll_back(rows: &mut pentad_engine::Range) -> Poll<Option<Item>> {
    Poll::Ready(next_of_engine(rows, End::Back))
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
