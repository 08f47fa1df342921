//! `Store::transact`: runs a transaction again until it commits without a conflict.
//!
//! The first run is purely optimistic. After a conflict, the transaction waits for a turn. `Retries` counts
//! the runs, and decides on the keys and the length of the next turn.

use std::any::Any;

use pentad_core::draft::Dependency;
use pentad_core::turns::{Claim, Retries, holding};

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
    /// After a conflict the transaction gets a *turn*: other writes to its keys wait for its next commit. So
    /// it finishes within a few runs. A turn ends after three times the duration of the lost run, but it
    /// lasts at least a second and at most a minute.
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
        let mut turn: Option<Turn> = None;
        loop {
            let turn_id = turn.as_ref().map(|turn| turn.id);
            let mut transaction = Transaction::begin(self, Dependency::PartRead)?;
            // `run` may also write through the store. `holding` keeps such writes from waiting for our turn.
            let result = holding(turn_id, || run(&mut transaction))?;

            // `Retries` times each run, because the length of the next turn depends on that time.
            retries.begin_commit();
            let turn_with_claim = turn_id.zip(retries.claim());
            let footprint = match transaction.commit_in(turn_with_claim)? {
                CommitAttempt::Committed(_) => return Ok(result),
                CommitAttempt::Conflict(footprint) => footprint,
            };

            // End this turn, and wait for one that also has the keys of the run that was just lost. `lose`
            // fails after too many runs. It makes no claim for a transaction that keeps outlasting its turns.
            drop(turn);
            retries
                .lose(|keys, extent| footprint.add_to(keys, extent))
                .map_err(|message| Error::new(ErrorKind::Conflict, message))?;
            turn = match retries.claim() {
                Some(claim) => self.writable()?.turn_blocking(claim)?,
                None => None,
            };
            retries.begin_run();
        }
    }

    /// For `pentad-local-backend`: waits for a turn. Returns its id, and a guard whose drop ends the turn.
    /// Returns `None` if the store grants no turn.
    #[doc(hidden)]
    pub async fn turn(&self, claim: &Claim) -> Result<Option<(u64, Box<dyn Any + Send + Sync>)>> {
        if self.is_read_only() && !claim.is_exclusive() {
            return Ok(None);
        }
        // An exclusive claim locks whole namespaces. In an unshared store no other process waits for that
        // lock, so a local caller may hold it without a time limit. The client of a server may be paused, and
        // keeps its limit. A server grants only short turns, so a longer claim comes from a local caller.
        let is_local_lock = claim.is_exclusive() && claim.length() > Claim::SERVED_LENGTH_MAX;
        let unlimited_claim = if is_local_lock && !self.handle.is_shared() {
            Some(claim.clone().without_time_limit())
        } else {
            None
        };
        let turn = self.writable()?.turn(unlimited_claim.as_ref().unwrap_or(claim)).await?;
        Ok(turn.map(|turn| (turn.id, turn.guard)))
    }
}
