//! Runs a transaction again until it commits without a conflict.

use std::any::Any;

use pentad_draft::Dependency;
use pentad_turns::{Claim, Retries, holding};

use super::Transaction;
use super::commit::CommitAttempt;
use crate::api::store::Store;
use crate::error::{Error, ErrorKind, Result};
use crate::processes::turns::Turn;

impl Store {
    /// Runs `run` in a transaction and commits it. If another commit interferes, runs it again from the
    /// start. Returns the result of the run that was committed. An error from `run` ends the transaction, and
    /// nothing is written. To return errors of your own type, use [`Store::try_transact`].
    ///
    /// After a conflict the transaction gets a *turn*: other writes to its keys wait for its next commit. So it
    /// finishes within a few runs. A turn ends after three times the duration of the lost run, but it lasts at
    /// least a second and at most a minute.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let visits = store.transact(|transaction| {
    ///     let visits = transaction.get("visits")?.map_or(0, |value| value.len()) + 1;
    ///     transaction.put("visits", "|".repeat(visits));
    ///     Ok(visits)
    /// })?;
    /// assert_eq!(visits, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`], and any error of `run`. [`ErrorKind::Conflict`] only after a hundred
    /// runs: the transaction then outlasts every turn, or `run` changes its own keys through the store.
    pub fn transact<T>(&self, run: impl FnMut(&mut Transaction) -> Result<T>) -> Result<T> {
        self.try_transact(run)
    }

    /// [`Store::transact`] with an error type of your own, into which errors of the store are converted. An
    /// error from `run` rolls the transaction back and is returned to the caller.
    ///
    /// ```
    /// # use pentad_engine::{Error, Store};
    /// #[derive(Debug)]
    /// enum SaleError {
    ///     SoldOut,
    ///     Store(Error),
    /// }
    ///
    /// impl From<Error> for SaleError {
    ///     fn from(error: Error) -> Self {
    ///         Self::Store(error)
    ///     }
    /// }
    ///
    /// fn sell(store: &Store, item: &str) -> Result<usize, SaleError> {
    ///     store.try_transact(|transaction| {
    ///         let stock = transaction.get(item)?.map_or(0, |stock| stock.len());
    ///         let left = stock.checked_sub(1).ok_or(SaleError::SoldOut)?;
    ///         transaction.put(item, "|".repeat(left));
    ///         Ok(left)
    ///     })
    /// }
    /// # let dir = tempfile::tempdir()?;
    /// # let store = Store::open(dir.path())?;
    ///
    /// store.put("tea", "|")?;
    /// assert!(matches!(sell(&store, "tea"), Ok(0)));
    /// assert!(matches!(sell(&store, "tea"), Err(SaleError::SoldOut)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::transact`].
    pub fn try_transact<T, E: From<Error>>(
        &self,
        mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut retries = Retries::default();
        let mut turn = None::<Turn>;
        loop {
            let id = turn.as_ref().map(|turn| turn.id);
            let mut transaction = Transaction::begin(self, Dependency::PartRead)?;
            let result = holding(id, || run(&mut transaction))?;
            retries.begin_commit();
            let footprint = match transaction.commit_in(id.zip(retries.claim()))? {
                CommitAttempt::Committed(_) => return Ok(result),
                CommitAttempt::Conflict(footprint) => footprint,
            };
            drop(turn);
            let lost = retries.lose(|keys, has_whole_ranges| footprint.add_to(keys, has_whole_ranges));
            lost.map_err(|text| Error::new(ErrorKind::Conflict, text))?;
            turn = match retries.claim() {
                Some(claim) => self.writable()?.turn_blocking(claim)?,
                None => None,
            };
            retries.begin_run();
        }
    }

    /// For `pentad-local-backend`: waits for a turn. Returns its id, and a guard whose drop ends it.
    #[doc(hidden)]
    pub async fn turn(&self, claim: &Claim) -> Result<Option<(u64, Box<dyn Any + Send + Sync>)>> {
        if self.is_read_only() && !claim.is_exclusive() {
            return Ok(None);
        }
        // No other process waits for an unshared store. But the client of a server may be paused, and keeps its limit.
        let is_local_lock = claim.is_exclusive() && claim.length() > Claim::SERVED_LENGTH_MAX;
        let unlimited =
            (is_local_lock && !self.handle.is_shared()).then(|| claim.clone().without_time_limit());
        let turn = self.writable()?.turn(unlimited.as_ref().unwrap_or(claim)).await?;
        Ok(turn.map(|turn| (turn.id, turn.guard)))
    }
}
