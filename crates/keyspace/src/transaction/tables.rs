//! Keeps the plain ranges of a `Transaction` away from the rows of tables.
//!
//! A range spares the tables that its view lists, and those that the transaction itself has used, which may be new.
//!
//! | call | how it spares them |
//! | --- | --- |
//! | `rows` | `PlainRows` waits for the list, and jumps over a table when it meets a row. |
//! | `count`, `pop` | They await the list. |
//! | `delete_range` | The draft gets the parts between the tables that are known so far. |
//! | `commit` | It sends the whole deleted ranges, and `commit_plain` cuts them around the tables of that moment. |
//!
//! A delete cannot wait for the network. So the next call that can wait lists the tables of the deleted ranges. If
//! a table then turns up within one of them, the draft is built again without that table's rows in its deletes.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use pentad_core::draft::{End, Merge, encloses};
use pentad_core::turns::{Cut, Span};

use super::Transaction;
use super::part::Part;
use super::stored_rows::StoredRows;
use crate::error::Result;
use crate::range::KeyRange;
use crate::tables::{TableId, Tables, has_plain_bounds, is_plain};
use crate::view::{Row, View};

/// The tables that a part knows, and its range deletes.
#[derive(Debug, Default)]
pub(super) struct PartTables {
    /// The names of used tables that are not in `known` yet. Most transactions never need them.
    used: Vec<Cow<'static, str>>,
    /// The tables around which the deletes in the draft are cut.
    known: Tables,
    listing: Option<Arc<Listing>>,
    /// The deleted ranges as the caller has given them.
    deletes: Vec<KeyRange>,
    /// Those of `deletes` that are plain.
    plain_deletes: Vec<KeyRange>,
    /// How many of `plain_deletes` have had their tables listed.
    listed_deletes: usize,
}

impl PartTables {
    /// The ranges that the commit must delete, if some of them are plain.
    pub(super) fn uncut_deletes(&self) -> Option<&[KeyRange]> {
        (!self.plain_deletes.is_empty()).then_some(&self.deletes)
    }

    /// Forgets the deletes after their commit.
    pub(super) fn clear_deletes(&mut self) {
        self.deletes.clear();
        self.plain_deletes.clear();
        self.listed_deletes = 0;
    }

    /// Makes a table known, and returns whether a delete in the draft covers its rows by mistake.
    fn learn(&mut self, start: &[u8]) -> bool {
        if !self.known.insert(start) {
            return false;
        }
        let mut table = Tables::default();
        table.insert(start);
        self.plain_deletes.iter().any(|range| table.starts_in(range).next().is_some())
    }

    /// Makes the used tables known, with the result of [`Self::learn`].
    fn learn_used(&mut self) -> bool {
        let mut is_draft_wrong = false;
        for name in std::mem::take(&mut self.used) {
            is_draft_wrong |= self.learn(&[name.as_bytes(), b"\0"].concat());
        }
        is_draft_wrong
    }

    /// The parts of `range` that a delete takes.
    fn parts_of(&self, range: &KeyRange) -> Vec<KeyRange> {
        if is_plain(range) { self.known.cut(range) } else { vec![range.clone()] }
    }
}

/// Reads the tables of a view, and keeps the last answer, because each read may cost round trips.
#[derive(Debug)]
struct Listing {
    view: Arc<dyn View>,
    namespace: String,
    last: Mutex<Option<(KeyRange, Arc<Tables>)>>,
}

impl Listing {
    /// The tables in `range`, and perhaps others.
    async fn tables_for(&self, range: &KeyRange) -> Result<Arc<Tables>> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let wanted = match last {
            None => range.clone(),
            Some((listed, tables)) if encloses(&listed.clone().into_span(), &range.clone().into_span()) => {
                return Ok(tables);
            }
            // The prefix around both ranges also serves their neighbours. A token that covers both covers it too.
            Some((listed, _)) => {
                let pairs = listed.common_prefix().iter().zip(range.common_prefix());
                let shared = pairs.take_while(|(one, other)| one == other).map(|(byte, _)| *byte);
                KeyRange::prefix(Vec::from_iter(shared))
            }
        };
        let tables = Arc::new(Tables::within(&*self.view, &self.namespace, &wanted).await?);
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((wanted, Arc::clone(&tables)));
        Ok(tables)
    }
}

impl Part {
    pub(super) fn lock_tables(&self) -> MutexGuard<'_, PartTables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a plain range may meet a table. In a store without tables, this test is all that a range pays.
    #[inline]
    pub(super) fn may_have_tables(&self) -> bool {
        self.has_used_tables || self.view.may_have_tables()
    }

    /// The tables that the plain `range` must spare. Later writes do not change the answer.
    pub(super) fn tables_in(&self, range: KeyRange) -> BoxFuture<'static, Result<Tables>> {
        let mut state = self.lock_tables();
        if state.learn_used() {
            self.cut_deletes_again(&state);
        }
        let mut tables = Tables::default();
        for start in state.known.starts_in(&range) {
            tables.insert(start);
        }
        let new_listing = || {
            Arc::new(Listing {
                view: Arc::clone(&self.view),
                namespace: self.name.clone(),
                last: Mutex::default(),
            })
        };
        let listing = Arc::clone(state.listing.get_or_insert_with(new_listing));
        Box::pin(async move {
            for start in listing.tables_for(&range).await?.starts_in(&range) {
                tables.insert(start);
            }
            Ok(tables)
        })
    }

    /// The filter for the rows of `span`, if they need one.
    #[inline]
    pub(super) fn plain_rows(&self, span: &Span) -> Option<Box<PlainRows>> {
        if !self.may_have_tables() || span.is_empty() || !has_plain_bounds(Cut::borrowed_bounds(span)) {
            return None;
        }
        Some(Box::new(PlainRows::Listing(self.tables_in(KeyRange::of(span.clone())))))
    }

    /// Takes the rows of `tables`, which lie in `range`, out of the earlier and later plain deletes.
    fn spare(&self, tables: &Tables, range: &KeyRange) {
        let mut state = self.lock_tables();
        let mut is_draft_wrong = false;
        for start in tables.starts_in(range) {
            is_draft_wrong |= state.learn(start);
        }
        if is_draft_wrong {
            self.cut_deletes_again(&state);
        }
    }

    /// Builds the writes of the draft again. The writes of single keys follow the deletes, as in the commit.
    fn cut_deletes_again(&self, state: &PartTables) {
        let mut draft = self.lock();
        let mut writes = draft.take_writes();
        for part in state.deletes.iter().flat_map(|range| state.parts_of(range)) {
            draft.delete_range(part.into_span());
        }
        for (key, write) in writes.last_writes().iter() {
            draft.write(key, write);
        }
    }

    /// Lists the tables in the plain deletes whose tables are not known yet.
    async fn list_deleted_tables(&self) -> Result<()> {
        loop {
            let (index, range) = {
                let state = self.lock_tables();
                let Some(range) = state.plain_deletes.get(state.listed_deletes) else { return Ok(()) };
                (state.listed_deletes, range.clone())
            };
            if self.may_have_tables() {
                self.spare(&self.tables_in(range.clone()).await?, &range);
            }
            self.lock_tables().listed_deletes = index + 1;
        }
    }

    /// Buffers the delete of `range`.
    pub(super) fn delete_range(&mut self, range: KeyRange) {
        if is_plain(&range) {
            let mut state = self.lock_tables();
            if state.learn_used() {
                self.cut_deletes_again(&state);
            }
            drop(state);
            // A store in this process answers at once. After an error, the next call that can fail asks again.
            if self.view.direct().is_some()
                && self.view.may_have_tables()
                && let Some(Ok(tables)) = self.tables_in(range.clone()).now_or_never()
            {
                self.spare(&tables, &range);
            }
            self.lock_tables().plain_deletes.push(range.clone());
        }
        let mut state = self.lock_tables();
        for part in state.parts_of(&range) {
            self.lock().delete_range(part.into_span());
        }
        state.deletes.push(range);
    }
}

impl Transaction {
    /// For `pentad-any`: makes the plain ranges of the selected namespace spare a table that the transaction is
    /// about to write. The catalog may not list that table yet.
    #[doc(hidden)]
    pub fn note_table_write(&mut self, table: &TableId) {
        let part = self.part_mut();
        part.has_used_tables = true;
        part.tables.get_mut().unwrap_or_else(PoisonError::into_inner).used.push(table.name.clone());
        self.note_table_read(table);
    }

    /// For `pentad-any`: takes a table that the transaction is about to read out of its earlier plain deletes.
    #[doc(hidden)]
    #[inline]
    pub fn note_table_read(&self, table: &TableId) {
        if self.has_plain_deletes {
            let part = self.part();
            let mut state = part.lock_tables();
            if state.learn(&table.start()) {
                part.cut_deletes_again(&state);
            }
        }
    }

    /// For the front ends: whether the plain `range` meets a table.
    #[doc(hidden)]
    pub async fn has_tables_in(&self, range: &KeyRange) -> Result<bool> {
        Ok(!self.tables_in(range).await?.is_empty())
    }

    /// The tables that `range` must spare in the selected namespace.
    pub(super) async fn tables_in(&self, range: &KeyRange) -> Result<Tables> {
        if !self.part().may_have_tables() || !is_plain(range) {
            return Ok(Tables::default());
        }
        self.read(self.part().tables_in(range.clone())).await
    }

    /// Makes the drafts exact, so that a read finds the rows that the plain deletes spare.
    pub(super) async fn list_deleted_tables(&self) -> Result<()> {
        for part in &self.parts {
            self.read(part.list_deleted_tables()).await?;
        }
        Ok(())
    }
}

/// Takes the rows of tables out of a range.
pub(super) enum PlainRows {
    Listing(BoxFuture<'static, Result<Tables>>),
    Listed(Result<Tables>),
}

impl PlainRows {
    /// The next plain row from one end of `merge`.
    pub(super) fn poll_next(
        &mut self,
        merge: &mut Merge<StoredRows>,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Row>>> {
        loop {
            let tables = match self {
                Self::Listing(listing) => {
                    *self = Self::Listed(ready!(listing.poll_unpin(context)));
                    continue;
                }
                Self::Listed(tables) => tables.as_ref().map_err(Clone::clone)?,
            };
            let Some(row) = ready!(merge.poll_next(end, context)?) else { return Poll::Ready(None) };
            let Some(table) = tables.span_around(&row.key) else { return Poll::Ready(Some(Ok(row))) };
            let mut remaining = merge.remaining();
            end.pass(&mut remaining, table);
            merge.restart(remaining);
        }
    }
}

impl fmt::Debug for PlainRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainRows").finish_non_exhaustive()
    }
}
