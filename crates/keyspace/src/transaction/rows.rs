//! `Rows`: the iterator that `Transaction::rows` returns.
//!
//! A `Merge` does the reading: it merges the stored rows of the transaction's view with the transaction's own
//! writes. `Rows` wraps each read in three steps:
//!
//! 1. In an exclusive transaction, it renews the lock and checks that the lock still holds.
//! 2. It takes the next row from the merge, and counts the row against the limit of the scan.
//! 3. It records an error in the transaction, so that the commit fails.
//!
//! Invariants: the transaction knows of an error before the caller gets it. A dropped future loses no row.

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures_util::{StreamExt as _, stream};
use pentad_core::draft::{End, Merge};
use pentad_core::turns::Lease;

use super::stored_rows::{Loan, StoredRows};
use super::tables::PlainRows;
use super::turn::lock_lost;
use crate::error::{Error, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row};

/// The rows of a range from both ends, as the transaction saw them when the range began.
///
/// An error is the last item, and the transaction cannot commit after it.
#[derive(Debug)]
pub struct Rows {
    /// `None` if the transaction had ended before the range began. `failure` then has the cause.
    pub(super) merge: Option<Merge<StoredRows>>,
    /// Set if the range may meet rows of tables, which it must leave out.
    pub(super) plain: Option<Box<PlainRows>>,
    /// If this is set, the drop hands the stored rows back to the transaction, whose next range can reuse
    /// them.
    pub(super) loan: Option<Loan>,
    /// Set in an exclusive transaction. Each read renews the lock through this lease.
    pub(super) lease: Option<Arc<Lease>>,
    /// The first failed read of the transaction, which shares this cell.
    pub(super) failure: Arc<OnceLock<Error>>,
    /// Whether [`Rows::next`] begins at the highest key.
    pub(super) is_reverse: bool,
    /// The most rows that the scan asked for.
    pub(super) limit: usize,
    /// Counts down from `limit`. An error or the end of the range sets it to 0.
    pub(super) rows_left: usize,
}

impl Rows {
    /// The next row in the direction of the scan.
    pub async fn next(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(End::Front, context)).await
    }

    /// The next row from the other end.
    pub async fn next_back(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(End::Back, context)).await
    }

    /// For `pentad-any`: begins again with those keys of the original range that lie in `range`, and resets
    /// the limit. The rows show the transaction's writes as they were when the original range began. The
    /// commit still depends on the earlier reads.
    #[doc(hidden)]
    pub fn restart(&mut self, range: KeyRange) {
        self.rows_left = self.limit;
        if let Some(merge) = &mut self.merge {
            merge.restart(range.into_span());
        }
    }

    /// For `pentad-any`: the keys that neither end has passed since the last restart.
    #[doc(hidden)]
    pub fn remaining(&self) -> KeyRange {
        self.merge.as_ref().map_or(KeyRange::ALL, |merge| KeyRange::of(merge.remaining()))
    }

    /// For `pentad-any`: whether an error, the limit or the end has stopped the rows until a restart.
    #[doc(hidden)]
    pub fn has_stopped(&self) -> bool {
        self.rows_left == 0
    }

    pub(super) fn into_items(mut self) -> Items<Row> {
        stream::poll_fn(move |context| self.poll_row(End::Front, context)).boxed()
    }

    /// For `pentad-any`: [`Rows::next`] or [`Rows::next_back`] without a future.
    #[doc(hidden)]
    #[inline]
    pub fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        if self.rows_left == 0 {
            return Poll::Ready(None);
        }
        let mut may_read = true;
        if let Some(lease) = &self.lease {
            lease.touch();
            may_read = ready!(lease.poll_held(context));
        }
        let item = match &mut self.merge {
            _ if !may_read => Some(Err(lock_lost())),
            Some(merge) => {
                // In a reverse scan, the caller's front is the back of the key range.
                let end = if self.is_reverse { end.opposite() } else { end };
                ready!(match &mut self.plain {
                    None => merge.poll_next(end, context),
                    Some(plain) => plain.poll_next(merge, end, context),
                })
            }
            None => self.failure.get().cloned().map(Err),
        };
        match &item {
            Some(Ok(_)) => self.rows_left -= 1,
            None => self.rows_left = 0,
            Some(Err(error)) => {
                self.rows_left = 0;
                self.failure.get_or_init(|| error.clone());
                // The next range must not reuse stored rows after a failure.
                self.loan = None;
            }
        }
        Poll::Ready(item)
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        // Stored rows that were never read are not reused. They may hold a refusal of this range, which need
        // not apply to the next range.
        let was_read = self.rows_left < self.limit;
        if was_read
            && let Some(loan) = self.loan.take()
            && let Some(merge) = self.merge.take()
        {
            loan.give_back(merge.into_source());
        }
    }
}
