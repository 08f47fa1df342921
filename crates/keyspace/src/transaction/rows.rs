//! `Rows`: a range of a transaction.
//!
//! Invariants: the transaction knows of an error before the caller gets it. A dropped future loses no row.

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures_util::{StreamExt as _, stream};
use pentad_draft::{End, Merge};
use pentad_turns::Lease;

use super::stored_rows::{Loan, StoredRows};
use super::turn::lock_lost;
use crate::error::{Error, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row};

/// The rows of a range from both ends, as the transaction saw them when the range began.
///
/// An error is the last item, and the transaction cannot commit after it.
#[derive(Debug)]
pub struct Rows {
    /// `None` if the transaction had ended. `failure` then has the cause.
    pub(super) merge: Option<Merge<StoredRows>>,
    pub(super) loan: Option<Loan>,
    /// Each row renews the lock of an exclusive transaction.
    pub(super) lease: Option<Arc<Lease>>,
    pub(super) failure: Arc<OnceLock<Error>>,
    pub(super) is_reverse: bool,
    pub(super) limit: usize,
    pub(super) rows_left: usize,
}

impl Rows {
    /// The next row in the direction of the scan.
    pub async fn next(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(false, context)).await
    }

    /// The next row from the other end.
    pub async fn next_back(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(true, context)).await
    }

    /// For `pentad-any`: begins again with the rows that the original range has in `range`, and with the same own
    /// writes. The commit still depends on the earlier reads.
    #[doc(hidden)]
    pub fn restart(&mut self, range: KeyRange) {
        self.rows_left = self.limit;
        if let Some(merge) = &mut self.merge {
            merge.restart(range.into_span());
        }
    }

    /// For `pentad-any`: the keys between the last rows of the two ends, since the last restart.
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
        stream::poll_fn(move |context| self.poll_row(false, context)).boxed()
    }

    /// For `pentad-any`: [`Rows::next`] or [`Rows::next_back`] without a future.
    #[doc(hidden)]
    #[inline]
    pub fn poll_row(&mut self, is_back: bool, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        if self.rows_left == 0 {
            return Poll::Ready(None);
        }
        let mut is_held = true;
        if let Some(lease) = &self.lease {
            lease.touch();
            is_held = ready!(lease.poll_held(context));
        }
        let item = match &mut self.merge {
            _ if !is_held => Some(Err(lock_lost())),
            Some(merge) => ready!(merge.poll_next(End::of(is_back != self.is_reverse), context)),
            None => self.failure.get().cloned().map(Err),
        };
        self.rows_left = if matches!(item, Some(Ok(_))) { self.rows_left - 1 } else { 0 };
        if let Some(Err(error)) = &item {
            self.failure.get_or_init(|| error.clone());
            self.loan = None;
        }
        Poll::Ready(item)
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        // Rows that nobody has read may hold a refusal, which need not apply to the next range.
        if self.rows_left < self.limit
            && let Some(loan) = self.loan.take()
            && let Some(merge) = self.merge.take()
        {
            loan.give_back(merge.into_source());
        }
    }
}
