//! Runs a transaction again until it commits without a conflict.

use super::Transaction;
use super::commit::conflict;
use super::rows::Dependency;
use crate::api::store::Store;
use crate::error::{Error, Result};
use crate::write::batch::Batch;

/// How many times [`Store::transact`] runs a transaction before it fails. The limit ends the starvation of a
/// transaction that always conflicts.
const ATTEMPTS: u32 = 100;

impl Store {
    /// Runs `run` in a transaction and commits it. If another commit interferes, runs it again from the
    /// start. Returns the result of the run that was committed. An error from `run` ends the transaction, and
    /// nothing is written. To return errors of your own type, use [`Store::try_transact`].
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
    /// As [`Transaction::commit`], and any error of `run`. [`Conflict`](crate::ErrorKind::Conflict) only after a hundred
    /// conflicts in a row: the transaction then reads too much, or too many others write the same keys.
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
        // A conflict means that another commit succeeded, so the system as a whole makes progress.
        for _ in 0..ATTEMPTS {
            let mut transaction = Transaction::begin(self, Dependency::PartRead)?;
            let result = run(&mut transaction)?;
            if transaction.commit_with(Batch::new())?.is_ok() {
                return Ok(result);
            }
        }
        Err(conflict().into())
    }
}
