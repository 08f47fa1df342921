//! `migrate_table` and `rename_table`: change the types or the name of a table, in many bounded commits.
//!
//! The *source* has the old rows, and the *target* gets the new ones; they may be one table. A *work table* holds the
//! `State` of the migration, and the *staged* rows, which are converted but not yet in the target.
//!
//! | phase | its commits |
//! | --- | --- |
//! | | The first one *marks* the definitions of the three tables, so that their checks refuse every call. |
//! | `Waiting` | One commit, after the cached checks of all handles have expired. |
//! | `Staging` | They convert the old rows into the work table. After an error, one removes the marks. |
//! | `Swapping` | Each replaces the old rows of an interval of keys by the staged ones. The last removes the marks. |
//! | `Cleaning` | They empty the work table. |
//!
//! This file has the calls, and the loop that reads the state and commits the next batch. `phases` builds the
//! batches, `tables` has the stored names and the state, and `chunk` reads a bounded number of rows.
//!
//! Invariants:
//!
//! - Each commit requires the state that it has read, and changes it. So a kill, a rival and an unknown outcome all
//!   lead to a state from which any caller can go on.
//! - The source does not change before every row has been converted.
//! - A swap replaces an old row only by the conversion of its present value, whoever has written it.

mod chunk;
mod phases;
mod tables;

use pentad_core::tables::{TableDefinition, TableKey};
use pentad_keyspace::{At, Batch, Bytes, Error, ErrorKind, Result, wait};
use serde::Serialize;

use self::phases::Step;
pub(super) use self::tables::start_of_records;
pub use self::tables::table_of_record;
use self::tables::{Phase, Plan, Position};
use super::TableValue;
use super::catalog::TRUSTED;
use super::layout::{Layout, table_named};
use crate::blocking::unblock;
use crate::{AsyncStore, Store};

/// A migration gives up after other writers have overtaken one of its commits this many times.
const ATTEMPTS_MAX: u32 = 100;

/// The new table of [`Store::migrate_table`]. Its function returns the result of [`row`](Self::row).
#[derive(Debug)]
pub struct MigrationTarget<K, V>(Layout<K, V>);

/// An encoded row for the new table of [`Store::migrate_table`].
#[derive(Debug)]
#[must_use = "the function of a migration must return its row"]
pub struct MigratedRow {
    /// The key, without the start of its table.
    key: Bytes,
    value: Bytes,
}

impl<K: TableKey, V: Serialize> MigrationTarget<K, V> {
    /// The row that replaces the old one. It takes the arguments of a `put`, and refuses the same rows.
    pub fn row(&self, key: K::Given<'_>, value: impl std::borrow::Borrow<V>) -> Result<MigratedRow> {
        let (key, value) = self.0.row(&key, value.borrow())?;
        let start_length = self.0.table.name.len() + 1;
        Ok(MigratedRow { key: Bytes::copy_from_slice(&key.0[start_length..]), value: value.into() })
    }
}

/// The reason why a migration stops.
enum Stop<E> {
    Store(Error),
    /// The error of the user's function.
    Function(E),
}

impl<E> From<Error> for Stop<E> {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl<E> Stop<E> {
    /// Whether another call may go on where this one has stopped.
    fn is_interruption(&self) -> bool {
        let Self::Store(error) = self else { return false };
        error.is_outcome_unknown() || matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed)
    }
}

/// Turns the stored key and the value of an old row into the new row.
trait Convert<E>: FnMut(Bytes, Bytes) -> Result<MigratedRow, Stop<E>> {}

impl<E, F: FnMut(Bytes, Bytes) -> Result<MigratedRow, Stop<E>>> Convert<E> for F {}

impl Store {
    /// Changes the types of a table, its name, or both. `convert` gets the key and the value of each row of `from`,
    /// and returns [the row](MigrationTarget::row) for `to`. Rows keep their deadlines.
    ///
    /// The store records `name` for the table `from`, even if that has no rows, and a later call with this name does
    /// nothing. So call all your migrations at each start, in their order. Several processes may do so at once, and
    /// each call returns when the table is ready.
    ///
    /// ```
    /// use pentad_any::{Store, TableDefinition};
    ///
    /// const EUROS: TableDefinition<&str, u32> = TableDefinition::new("prices");
    /// const CENTS: TableDefinition<&str, u64> = TableDefinition::new("prices");
    ///
    /// let store = Store::in_memory()?;
    /// store.table(EUROS).put("tea", 3)?;
    /// for _start in 0..2 {
    ///     store.migrate_table("cents", EUROS, CENTS, |item, euros, new| new.row(&item, u64::from(euros) * 100))?;
    /// }
    /// assert_eq!(store.table(CENTS).get("tea")?, Some(300));
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    ///
    /// # While it runs
    ///
    /// - Calls on both tables fail with [`ErrorKind::WrongType`], and their watches end. Earlier snapshots keep the
    ///   old table. Plain calls on stored keys are not refused, and see old and new rows.
    /// - It first waits 2 s, until every handle in any process refuses the tables. The writes that they have accepted
    ///   until then are migrated.
    /// - A commit has about 2,000 rows or 1 MiB at most. The store needs room for a second copy of the table.
    /// - After a kill or an outage, the tables stay refused until the next call finishes the work. `convert` may
    ///   get a row several times, so it must always give the same result.
    ///
    /// Except in a bucket, the earlier state is kept for a day, as before a range delete, unless the commits of the migration
    /// exceed the retention. After a restart, automatic compaction may wait for that.
    ///
    /// # The record
    ///
    /// `pentad tables` shows the record as `NAME (migrated: …)`, and the work of an unfinished migration as
    /// `NAME (migration)`. Copies and exports take the record along, and refuse to mix rows from before and after a
    /// migration.
    ///
    /// # Programs with the old types
    ///
    /// Stop them. The store does not record the type of the values, so it refuses such a program afterwards only if
    /// the table has kept its name and changed its key type.
    ///
    /// A put that is delayed for seconds is not lost: it is converted, or it stays as it was written if the migration has
    /// passed its key. If it changes the new key of its row, the row may appear under both. Such a delete or increment
    /// fails with an unknown outcome.
    ///
    /// Versions before 0.2.0 and `pentad-engine` do not notice a migration. They may read half a table, and a row that they
    /// delete may come back. A lagging reader of a bucket notices it up to a second late.
    ///
    /// # Errors
    ///
    /// These errors leave the old table as it was, and usable:
    ///
    /// - An error of `convert`.
    /// - [`ErrorKind::InvalidInput`] if two rows get the same key, or `to` is another table and has rows.
    /// - [`ErrorKind::WrongType`] if the table or a row does not have the types of `from`.
    ///
    /// [`ErrorKind::Conflict`] means that another migration of one of the tables is unfinished. After any other
    /// error, or if the row of such a late writer has caused the error, the tables may stay refused until you call again.
    pub fn migrate_table<K: TableKey, V: TableValue, L: TableKey, W: Serialize, E: From<Error>>(
        &self,
        name: &str,
        from: TableDefinition<K, V>,
        to: TableDefinition<L, W>,
        convert: impl FnMut(K::Read, V, &MigrationTarget<L, W>) -> Result<MigratedRow, E>,
    ) -> Result<(), E> {
        wait(self.inner().migrate_table(name, from, to, convert))
    }

    /// Moves all rows of the table `from` to the table `to`, as [`Store::migrate_table`] does, with their key type.
    /// The migrations of `from` then count as done under both names.
    ///
    /// It does nothing if `from` has no rows, so you can call it at each start. The store records no rename: remove
    /// the call before you use the old name for another table.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// store.table_named::<u64, bool>("users")?.put(7, true)?;
    /// store.rename_table("users", "members")?;
    /// assert_eq!(store.table_named::<u64, bool>("members")?.get(7)?, Some(true));
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if both tables have rows, and the errors of [`Store::migrate_table`].
    pub fn rename_table(&self, from: &str, to: &str) -> Result<()> {
        wait(self.inner().rename_table(from, to))
    }
}

impl AsyncStore {
    /// See [`Store::migrate_table`]. Dropping the future interrupts the migration like a kill.
    pub async fn migrate_table<K: TableKey, V: TableValue, L: TableKey, W: Serialize, E: From<Error>>(
        &self,
        name: &str,
        from: TableDefinition<K, V>,
        to: TableDefinition<L, W>,
        mut convert: impl FnMut(K::Read, V, &MigrationTarget<L, W>) -> Result<MigratedRow, E>,
    ) -> Result<(), E> {
        let old = Layout::new(from);
        let new = MigrationTarget(Layout::new(to));
        let plan = Plan::new(Some(name), old.table.clone(), new.0.table.clone())?;
        let convert_stored = move |key, value| {
            let (key, value) = old.read_row((key, value))?;
            convert(key, value, &new).map_err(Stop::Function)
        };
        self.migrate(&plan, convert_stored).await
    }

    /// See [`Store::rename_table`]. Dropping the future interrupts the migration like a kill.
    pub async fn rename_table(&self, from: &str, to: &str) -> Result<()> {
        let plan = Plan::new(None, table_named(from)?, table_named(to)?)?;
        if from == to {
            return Ok(());
        }
        let start_length = plan.source.start().len();
        self.migrate(&plan, |key: Bytes, value| Ok(MigratedRow { key: key.slice(start_length..), value }))
            .await
    }

    async fn migrate<E: From<Error>>(&self, plan: &Plan, mut convert: impl Convert<E>) -> Result<(), E> {
        self.run_migration(plan, &mut convert).await.map_err(|stop| match stop {
            Stop::Store(error) => error.context(format!("cannot finish {plan}")).into(),
            Stop::Function(error) => error,
        })
    }

    /// Commits batches until nothing is left to do.
    async fn run_migration<E>(&self, plan: &Plan, convert: &mut impl Convert<E>) -> Result<(), Stop<E>> {
        // The error for which this call has cancelled the migration. It is returned after the cleaning.
        let mut cancelled_by = None;
        let mut last_position = None;
        let mut failures = 0;
        loop {
            let view = self.keyspace().view(At::NOW).await?;
            let position = Position::read(&*view, plan).await?;
            let phase = position.state.as_ref().map(|state| state.phase);
            if phase != Some(Phase::Cleaning)
                && let Some(stop) = cancelled_by
            {
                return Err(stop);
            }
            failures = if last_position == Some(position.sequence) { failures + 1 } else { 0 };
            last_position = Some(position.sequence);
            if failures == ATTEMPTS_MAX {
                let text = "another program keeps writing the table; stop it, and call again";
                return Err(Error::new(ErrorKind::Conflict, text).into());
            }
            let step = Step { plan, keyspace: self.keyspace(), view, position, failures };
            let outcome = match step.next_batch(convert).await {
                Ok(None) => return Ok(()),
                Ok(Some(batch)) => self.commit_step(batch, phase).await.map_err(Stop::Store),
                Err(stop) => Err(stop),
            };
            if let Err(stop) = outcome {
                let Some(batch) = step.cancellation()? else { return Err(stop) };
                if stop.is_interruption() {
                    return Err(stop);
                }
                // If a rival has got further meanwhile, this call follows it.
                if self.commit_as_it_is(batch).await?.applied {
                    cancelled_by = Some(stop);
                }
            }
        }
    }

    /// Commits the batch of a step in `phase`. The next state shows whether its conditions have held.
    async fn commit_step(&self, batch: Batch, phase: Option<Phase>) -> Result<()> {
        if phase == Some(Phase::Waiting) {
            // The first half lets the cached checks expire. The second is for the calls that have just passed one.
            let sleep = || {
                std::thread::sleep(2 * TRUSTED);
                Ok(())
            };
            unblock(sleep).await?;
        }
        self.commit_as_it_is(batch).await.map(drop)
    }
}
