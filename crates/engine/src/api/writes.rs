//! The write methods of `Store`: commits of batches, and shorthands for a batch of one operation.
//!
//! A commit takes three steps here:
//!
//! 1. `job` takes an empty batch, which the thread reuses if it can, and lets a closure fill it.
//! 2. `job_of` binds the batch to the keyspace of the handle, and makes it a `Job` for the commit queue.
//! 3. `run` passes the job to the store and waits for the outcome. `submit_job` returns a future instead.
//!
//! Step 3 goes through `writable`, which refuses a handle that is for reading only. `commit_all` passes many
//! jobs at once, and `commit_recorded` hands its batches to the committer without making jobs of them.
//!
//! Invariant: each shorthand is one commit.

use std::ops::RangeBounds;

use bytes::Bytes;

use super::handle::Handle;
use super::store::Store;
use crate::error::{Error, ErrorKind, Result};
use crate::write::batch::{Batch, Expiry, Outcome, Payload};
use crate::write::future::CommitFuture;
use crate::write::job::Job;
use crate::write::leader::recorded::Recorder;
use crate::write::receipt::Receipt;
use crate::write::stream::StreamWriter;

/// # Writing
impl Store {
    /// Stores `value` under `key` in a commit of its own and waits until it is as durable as the store's
    /// default demands. Clears a deadline that the key had.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn put<'v>(&self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> Result<Outcome> {
        self.commit_with(|batch| {
            batch.put(key, value);
        })
    }

    /// Deletes `key`, if it exists, in a commit of its own.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Outcome> {
        self.commit_with(|batch| {
            batch.delete(key);
        })
    }

    /// Commits a batch and waits until it is durable at the level of the batch, or else of the store. Commits
    /// that arrive together share one write and one sync.
    ///
    /// If a condition of [`Batch::ensure`] does not hold, the commit fails. If a condition of [`Batch::when`]
    /// does not hold, it returns `Ok`, changes nothing, and sets [`Outcome::applied`] to false.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Poisoned`] means that the outcome is unknown until the store
    /// is opened again. If the process that leads a shared store is paused, the outcome is unknown until a
    /// later commit of this handle succeeds. With every other kind nothing was written;
    /// [`ErrorKind::ConditionFailed`] is the kind for a condition of
    /// [`Batch::ensure`].
    pub fn commit(&self, batch: Batch) -> Result<Outcome> {
        self.commit_with(|empty_batch| *empty_batch = batch)
    }

    /// For `pentad-local-backend`: lets `fill` fill an empty batch, and commits it. The batch is reused, so a
    /// short commit needs no allocation.
    #[doc(hidden)]
    #[inline]
    pub fn commit_with(&self, fill: impl FnOnce(&mut Batch)) -> Result<Outcome> {
        self.run(self.job(fill))
    }

    /// Lets `fill` fill an empty batch, and commits it. The outer error is that of `fill`, and means that no
    /// commit was tried. The inner result is that of the commit.
    #[doc(hidden)]
    #[inline]
    pub fn try_commit_with<E>(
        &self,
        fill: impl FnOnce(&mut Batch) -> Result<(), E>,
    ) -> Result<Result<Outcome>, E> {
        let mut batch = Batch::spare();
        fill(&mut batch)?;
        Ok(self.run(self.job_of(batch)))
    }

    #[cfg_attr(optimized, inline(always))]
    fn run(&self, job: Job) -> Result<Outcome> {
        self.writable()?.run(job)
    }

    /// For `pentad-local-backend`: the result that an earlier commit has recorded under the request id `id`.
    /// Returns `None` if there is no such record, or if the store is closed.
    #[doc(hidden)]
    pub fn result_of_request(&self, id: Bytes) -> Option<Result<Outcome>> {
        let state = self.state();
        let result = Receipt::Request(id).find(&state)?;
        state.lifecycle.check_open().is_ok().then_some(result)
    }

    #[inline]
    fn job(&self, fill: impl FnOnce(&mut Batch)) -> Job {
        let mut batch = Batch::spare();
        batch.contents.value_bytes_max = Some(self.handle.options().value_bytes_max);
        fill(&mut batch);
        self.job_of(batch)
    }

    #[cfg_attr(optimized, inline(always))]
    fn job_of(&self, mut batch: Box<Batch>) -> Job {
        batch.keyspace = self.keyspace;
        // Building the full keys in the caller's thread spares the group leader that work.
        batch.contents.prepare_full_keys(self.keyspace);
        // A transaction that has a turn holds back other writes to its keys. A write by the thread that runs
        // the transaction must not wait for that turn, so the batch names it.
        let turn = batch.admission.turn.or_else(pentad_core::turns::turn_of_thread);
        batch.in_turn(turn);
        Job::Commit(batch)
    }

    /// Commits batches in order, as one call of [`Store::commit`] for each would, but with one write and one
    /// sync per 8 MiB of batches. Each batch has its own result, and a refused batch does not stop the later
    /// ones.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`], for all batches together, when the store accepts no writes.
    pub fn commit_all(&self, batches: Vec<Batch>) -> Result<Vec<Result<Outcome>>> {
        let handle = self.writable()?;
        // Only the batches that pass the check become jobs. `refusals` has an element for every batch.
        let mut refusals = Vec::with_capacity(batches.len());
        let mut jobs = Vec::with_capacity(batches.len());
        for batch in batches {
            let job = self.job_of(Box::new(batch));
            let checked = handle.check(&job);
            if checked.is_ok() {
                jobs.push(job);
            }
            refusals.push(checked.err());
        }

        // Put the results of the jobs between the refusals, in the order of the batches.
        let mut job_results = handle.run_all(jobs)?.into_iter();
        let result_of_batch = |refusal: Option<Error>| match refusal {
            Some(error) => Err(error),
            None => job_results.next().unwrap_or_else(|| Err(self.state().lifecycle.closed_error())),
        };
        Ok(refusals.into_iter().map(result_of_batch).collect())
    }

    /// For `pentad-cluster-backend`: commits short batches of the store's own keyspace with one write and no
    /// sync.
    ///
    /// `record` gets the result of each batch in order, and may add system entries. The store writes these
    /// entries with that batch, or in its place if the batch was refused. `record` must not write to the
    /// store. If `record` fails or the disk is full, nothing is written.
    #[doc(hidden)]
    pub fn commit_recorded(&self, batches: &[Batch], record: &mut Recorder<'_>) -> Result<()> {
        let Handle::Locked(store) = self.writable()? else {
            return Err(Error::new(ErrorKind::InvalidInput, "a shared store cannot be a replica"));
        };
        store.committer.commit_recorded(batches, record)
    }

    /// Makes every commit so far durable at level `Disk`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Poisoned`] when the sync fails.
    pub fn sync(&self) -> Result<()> {
        self.handle.run(Job::Sync).map(drop)
    }

    /// [`Store::sync`] without blocking.
    #[doc(hidden)]
    pub fn submit_sync(&self) -> CommitFuture {
        self.handle.submit(Job::Sync).unwrap_or_else(CommitFuture::refused)
    }

    /// Commits a batch without blocking. The work begins at the first poll; see [`CommitFuture`].
    pub fn submit(&self, batch: Batch) -> CommitFuture {
        self.submit_with(|empty_batch| *empty_batch = batch)
    }

    /// [`Store::commit_with`] without blocking.
    #[doc(hidden)]
    #[inline]
    pub fn submit_with(&self, fill: impl FnOnce(&mut Batch)) -> CommitFuture {
        self.submit_job(self.job(fill))
    }

    fn submit_job(&self, job: Job) -> CommitFuture {
        self.writable().and_then(|handle| handle.submit(job)).unwrap_or_else(CommitFuture::refused)
    }

    /// For a server: fails if the store is read-only, closed or poisoned.
    #[doc(hidden)]
    pub fn check_health(&self) -> Result<()> {
        self.writable()?;
        let lifecycle = &self.state().lifecycle;
        // In a shared store, a process may forward its commits to the leading process. Its own state is then
        // read-only, although the handle can write.
        let forwards_commits = lifecycle.is_read_only() && !self.is_read_only();
        if forwards_commits { lifecycle.check_open() } else { lifecycle.check_writable() }
    }

    /// A writer for a value of any length. A batch of this store then puts the finished value.
    ///
    /// # Errors
    ///
    /// When the store is read-only, closed or poisoned.
    pub fn stream(&self) -> Result<StreamWriter> {
        self.writable()?.stream()
    }

    /// Stores `value` under `key` until `expiry`, in a commit of its own. `expiry` is a time to live or a
    /// point in store time; from then on the key is absent.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put_expiring("session", "ada", Duration::from_secs(3600))?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn put_expiring<'v>(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Payload<'v>>,
        expiry: impl Into<Expiry>,
    ) -> Result<Outcome> {
        self.commit_with(|batch| {
            batch.put_expiring(key, value, expiry);
        })
    }

    /// Stores `value` under `key` and returns the previous value, in one commit.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn replace<'v>(&self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> Result<Option<Bytes>> {
        let mut outcome = self.commit_with(|batch| {
            batch.put(key, value).with_previous();
        })?;
        Ok(outcome.previous.pop().flatten())
    }

    /// Deletes `key` and returns its value, in one commit.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn take(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let mut outcome = self.commit_with(|batch| {
            batch.delete(key).with_previous();
        })?;
        Ok(outcome.previous.pop().flatten())
    }

    /// Adds `delta` to the decimal number at `key` and returns the sum; see [`Batch::increment`].
    ///
    /// # Errors
    ///
    /// As [`Store::commit`], [`ErrorKind::WrongType`] when the value is not a number, and
    /// [`ErrorKind::InvalidInput`] when the sum overflows.
    pub fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
        let outcome = self.commit_with(|batch| {
            batch.increment(key, delta);
        })?;
        Ok(outcome.counter.unwrap_or(delta))
    }

    /// Changes the expiry of `key`, keeps its value, and returns whether the key exists. See
    /// [`Batch::set_expiry`]; [`EntryInfo::deadline`](crate::EntryInfo::deadline) has the resulting deadline.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn set_expiry(&self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> Result<bool> {
        let outcome = self.commit_with(|batch| {
            batch.set_expiry(key, expiry);
        })?;
        Ok(outcome.renewed > 0)
    }

    /// Deletes every key in `bounds` in one commit and returns how many they were; see
    /// [`Batch::delete_range`].
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn delete_range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        let outcome = self.commit_with(|batch| {
            batch.delete_range(bounds);
        })?;
        Ok(outcome.deleted)
    }

    /// Deletes every key that starts with `prefix` in one commit and returns how many they were.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
        let outcome = self.commit_with(|batch| {
            batch.delete_prefix(prefix);
        })?;
        Ok(outcome.deleted)
    }
}
