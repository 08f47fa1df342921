//! The committer: the task that makes all commits of a store. The handles of the store send it jobs.
//!
//! It commits the waiting batches as one group:
//!
//! 1. It begins a transaction of SlateDB, and a [`Writer`] converts each batch to rows in it.
//! 2. It sweeps some expired entries, and drops the oldest commits of the batch log.
//! 3. It calls `Writer::seal`, which writes the counters of the store, its [`State`].
//! 4. It commits the transaction, and waits for the object store if a batch must be durable.
//! 5. It publishes the new rows and counters, and answers the callers.
//!
//! After each job it takes a step of the purge, and continues a begun build of the indexes by hash and by
//! age. While such work is left, it does not wait for the next job.
//!
//! | failure | who gets the error | afterwards |
//! | --- | --- | --- |
//! | a *refusal*: one batch is invalid (`is_refusal`) | that batch | The rest of the group commits. |
//! | any other error before step 4 | the whole group | Nothing was written. Later jobs run. |
//! | the write or the wait of step 4 | the whole group | The outcome is unknown. All later writes fail. |
//!
//! Invariants: sequences follow the order of the queue, and a failed commit takes none. A commit is
//! acknowledged and visible only when it is as durable as requested. A refused batch also gets its answer
//! only after the write, because the refusal can depend on an earlier commit of the group. After a write with
//! an unknown outcome, only the next open determines that outcome.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use pentad_keyspace::{self as keyspace, Batch, Content, Outcome, Step};
use slatedb::{Db, DbTransaction, IsolationLevel};
use tokio::sync::watch;

use super::batch::stored_by;
use super::in_flight::InFlight;
use super::layout::{self, FORMAT, Indexes, Space, State};
use super::maintenance::Maintenance;
use super::queue::{Answer, Job, Queue, Submitted, reply};
use super::source::{Published, Source};
use super::stream::Staged;
use super::writer::{INDEXED_ROWS_MAX, KeyFilter, Purge, STEPS_MAX, Writer};
use super::{marker, reading};
use crate::claims::Hold;
use crate::clock::Clock;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{Durability, Retention};
use crate::warning::warning;

/// The most expired entries that a group removes, besides one for each of its steps.
const SWEPT_MAX: usize = 128;
/// The most expired entries that one write of a full sweep removes.
const FULL_SWEEP_STEP: usize = 128 * SWEPT_MAX;
/// The most commits that one write of a prune removes from the batch log.
const PRUNED_MAX: u64 = 1_024;

/// The most entries of a dropped namespace that one write removes.
const PURGED_MAX: usize = 256;

/// How long the build of the indexes rests after a failure.
const INDEXING_PAUSE: Duration = Duration::from_secs(300);

/// A writer that has committed this much has made a *load*, and deletes unused objects when it closes.
const LOAD_BYTES_MIN: u64 = 4 << 20;

/// The writing side of a store.
pub(super) struct Committer {
    pub(super) db: Db,
    pub(super) location: Location,
    pub(super) hold: Hold,
    pub(super) maintenance: Arc<Maintenance>,
    /// The next id for a long value or a namespace. Streams take their ids from it too.
    pub(super) ids: Arc<AtomicU64>,
    /// A Bloom filter of the written keys, which spares lookups of new keys.
    pub(super) filter: KeyFilter,
    pub(super) clock: Clock,
    /// The durability of a batch that asks for none.
    pub(super) durability: Durability,
    /// Whether a write has not waited for the object store, and no sync has followed.
    pub(super) has_unflushed_rows: bool,
    pub(super) retention: Retention,
    pub(super) state: State,
    pub(super) published: watch::Sender<Published>,
    pub(super) purge: Purge,
    /// When the last step of the build of the indexes began, if that step has failed.
    pub(super) indexing_failed_at: Option<Instant>,
    /// Whether the close after a load deletes the replaced tables too.
    pub(super) reclaims_at_close: bool,
    /// SlateDB's own sequence number (not `State::sequence`) of the write with the last acknowledged commit.
    /// The close compares it with SlateDB's durable position.
    pub(super) acknowledged_seq: u64,
    /// The error after which the committer writes nothing more.
    pub(super) fatal_error: Option<Error>,
}

/// A commit in a group. `space` is the namespace in which its batch begins.
struct Pending {
    space: Space,
    batch: Batch,
    answer: Answer<Outcome>,
    /// `None` until the batch is applied or refused. The caller gets the result only after the write.
    result: Option<Result<Outcome>>,
}

/// The result of applying a group to a transaction.
#[derive(PartialEq, Eq)]
enum GroupOutcome {
    /// Each commit of the group has its result.
    Applied,
    /// A refused commit has written rows. The group must be applied to a new transaction, without that
    /// commit.
    MustRestart,
}

impl Committer {
    /// Sets `self.retention` to `wanted`, or else to the recorded retention. A change is recorded durably.
    pub(super) async fn load_retention(&mut self, wanted: Option<Retention>) -> Result<()> {
        let row = reading::get(&self.db, &[layout::RETENTION]).await?;
        let recorded = match row {
            Some(row) => Retention::from_bytes(row)?,
            None => Retention::default(),
        };
        self.retention = wanted.unwrap_or(recorded);
        if self.retention == recorded {
            return Ok(());
        }
        let transaction = self.begin()?;
        let put = transaction.put([layout::RETENTION], self.retention.to_bytes());
        put.map_err(|error| error::of_slate(self.error_context(), &error))?;
        self.commit_transaction(transaction, self.state, Durability::Disk).await
    }

    /// Serves requests until the store is closed or all handles are gone.
    pub(super) async fn run(mut self, mut queue: Queue) {
        let tail_at_open = self.state.tail;
        loop {
            let has_background_work = self.purge.is_due() || self.is_indexing();
            let job = if has_background_work {
                queue.try_next()
            } else {
                let Some(job) = queue.next().await else { return };
                Some(job)
            };
            let mut committed_steps = 0;
            match job {
                Some(Job::Commit(first)) => {
                    let group = queue.group(first);
                    committed_steps = group.iter().map(|commit| commit.batch.steps.len()).sum();
                    self.commit_group(group).await;
                }
                Some(Job::CreateNamespace(name, answer)) => reply(answer, self.create_namespace(&name).await),
                Some(Job::Prune(before, answer)) => reply(answer, self.prune(before).await),
                Some(Job::Sweep(answer)) => reply(answer, self.sweep().await),
                Some(Job::Index(answer)) => {
                    // A read that starts the build does not wait for the answer, so a failure is also logged.
                    reply(answer, self.build_indexes_step().await.inspect_err(warn_of_failed_indexing));
                }
                Some(Job::Upgrade(answer)) => reply(answer, self.upgrade().await),
                Some(Job::Sync(answer)) => reply(answer, self.sync().await),
                Some(Job::Close(answer)) => {
                    queue.close();
                    let committed_bytes = self.state.tail - tail_at_open;
                    let closed = self.close(committed_bytes).await;
                    self.hold.release().await;
                    reply(answer, closed);
                    return;
                }
                None => {}
            }
            if let Err(error) = self.purge().await {
                warning!("the rows of a dropped namespace stay until the next open: {error}");
            }
            // The build passes twice as many rows as the group had steps, so that it outruns a load.
            let extra_index_steps = 2 * committed_steps / INDEXED_ROWS_MAX;
            for _ in 0..=extra_index_steps {
                if self.is_indexing()
                    && let Err(error) = self.build_indexes_step().await
                {
                    warn_of_failed_indexing(&error);
                }
            }
        }
    }

    /// Writes a group, and answers each of its commits.
    async fn commit_group(&mut self, group: Vec<Submitted>) {
        let split = |Submitted { space, batch, answer, ticket, .. }| {
            (Pending { space, batch, answer, result: None }, ticket)
        };
        // A ticket holds back the transactions that wait for a turn on the keys of its commit. The tickets
        // live until the commits are visible, so those transactions read them.
        let (mut group, _tickets): (Vec<_>, Vec<_>) = group.into_iter().map(split).unzip();
        let write_result = self.write_group(&mut group).await;
        // All batches are dropped before the first answer, because callers expect to have their buffers back.
        let answers: Vec<_> = group.into_iter().map(|commit| self.conclude(commit, &write_result)).collect();
        for (answer, result) in answers {
            reply(answer, result);
        }
    }

    /// Drops the batch of `commit` after the write of its group, and returns the answer for its caller.
    fn conclude(&self, commit: Pending, write_result: &Result<()>) -> (Answer<Outcome>, Result<Outcome>) {
        let Pending { batch, answer, result, .. } = commit;
        let result = match (write_result, result) {
            (Ok(()), Some(result)) => result,
            (Ok(()), None) => Err(error::internal("a commit was left out of its group")),
            (Err(error), _) => Err(error.clone()),
        };
        let may_be_committed = match &result {
            Ok(outcome) => outcome.applied,
            Err(error) => error.is_outcome_unknown(),
        };
        if may_be_committed {
            keep_staged_pieces(&batch, &self.ids);
        }
        (answer, result)
    }

    /// The strongest durability that a commit of `group` asks for.
    fn durability_of(&self, group: &[Pending]) -> Durability {
        let requested = group.iter().map(|pending| match pending.batch.durability {
            keyspace::Durability::Default => self.durability,
            keyspace::Durability::Durable => Durability::Disk,
            keyspace::Durability::Deferred => Durability::Memory,
        });
        requested.max().unwrap_or(self.durability)
    }

    /// Writes a group, and sets the result of each of its commits. An `Err` overrides all those results.
    ///
    /// The writer cannot undo rows. So if a batch is refused halfway, the loop drops the transaction, and
    /// applies the group again without that batch. Each restart leaves out one more batch, so the loop ends.
    async fn write_group(&mut self, group: &mut [Pending]) -> Result<()> {
        let durability = self.durability_of(group);
        let now_ns = self.clock.now_ns();
        loop {
            let transaction = self.begin()?;
            let mut writer = Writer::new(&transaction, &self.ids, &mut self.filter, self.state, now_ns);
            if apply(&mut writer, group).await? == GroupOutcome::MustRestart {
                continue;
            }
            if writer.written == 0 {
                // A durable commit makes the earlier ones durable, even if it changes nothing.
                if durability == Durability::Disk && self.has_unflushed_rows {
                    self.sync().await?;
                }
                return Ok(());
            }
            let steps: usize = group.iter().map(|pending| pending.batch.steps.len()).sum();
            writer.sweep(SWEPT_MAX + steps).await?;
            // The group may drop more commits than it adds, so a batch log beyond its retention shrinks.
            let dropped_commits_max = 2 * group.len() as u64 + 32;
            writer.retain(self.retention, dropped_commits_max).await?;
            let dropped_namespaces = std::mem::take(&mut writer.dropped);
            let state = writer.seal()?;
            let in_flight = InFlight::of(group.iter().flat_map(|pending| &pending.batch.steps));
            self.commit_in_flight(in_flight, transaction, state, durability).await?;
            for space in dropped_namespaces {
                self.purge.add(space);
            }
            return Ok(());
        }
    }

    /// Begins a transaction, unless an earlier write has stopped the committer.
    fn begin(&self) -> Result<DbTransaction> {
        if let Some(error) = &self.fatal_error {
            return Err(error.clone());
        }
        self.hold.check()?;
        self.db.begin(IsolationLevel::Snapshot).map_err(|error| error::of_slate(self.error_context(), &error))
    }

    fn error_context(&self) -> String {
        format!("cannot write to {}", self.location.name)
    }

    /// Calls `commit_in_flight` for a transaction that is no group. Such a transaction does not list its
    /// keys, so every linearizable read waits for it.
    async fn commit_transaction(
        &mut self,
        transaction: DbTransaction,
        state: State,
        durability: Durability,
    ) -> Result<()> {
        self.commit_in_flight(InFlight::default(), transaction, state, durability).await
    }

    /// Commits a transaction, waits until it is as durable as requested, and publishes it with `state`.
    ///
    /// Another process can read the write before it is published here. So linearizable reads of the keys in
    /// `in_flight` wait meanwhile.
    async fn commit_in_flight(
        &mut self,
        in_flight: InFlight,
        transaction: DbTransaction,
        state: State,
        durability: Durability,
    ) -> Result<()> {
        if state.format > self.state.format {
            // An older program reads the format in the marker first, and so gives up before it fences off
            // this writer.
            marker::raise(&self.location, state.format).await?;
        }
        self.published.send_if_modified(|published| {
            published.in_flight = Some(in_flight);
            // The visible state stays the same, so no watch needs to wake.
            false
        });
        let write = async {
            let handle = transaction.commit().await?;
            if durability == Durability::Disk {
                self.db.flush().await?;
                if let Some(handle) = &handle {
                    handle.await_durable().await?;
                }
            }
            Ok((self.db.snapshot()?, handle))
        };
        // The watchdog ends the wait if requests keep failing.
        let (snapshot, handle) = match self.maintenance.watchdog.call(&self.error_context(), write).await {
            Ok(written) => written,
            Err(error) => return Err(self.fail_write(&error)),
        };
        let has_new_commits = state.sequence > self.state.sequence;
        if has_new_commits && let Some(handle) = handle {
            self.acknowledged_seq = handle.seqnum();
        }
        self.has_unflushed_rows = durability != Durability::Disk;
        self.state = state;
        let rows = Source::Snapshot(snapshot);
        self.published.send_replace(Published { rows, state, failure: None, in_flight: None });
        Ok(())
    }

    /// Stops all writes after a write with an unknown outcome. Returns the error for the callers of that
    /// write.
    ///
    /// The write stays in flight, with a failure. So the linearizable reads that would wait for it fail, and
    /// do not return a value that the write may have replaced.
    fn fail_write(&mut self, error: &Error) -> Error {
        let text = format!("{error}; reopen the store to find out whether this write was committed");
        self.fatal_error = Some(error::reworded(
            error,
            format!("{error}; the store takes no more writes until it is opened again"),
        ));
        self.hold.note_fatal(error);
        self.published.send_modify(|published| {
            if let Some(write) = &mut published.in_flight {
                let text = format!("cannot read after a write with an unknown outcome: {text}");
                write.failure = Some(error::reworded(error, text));
            }
        });
        error::unknown_outcome(error, text)
    }

    /// The namespace `name`, which is created if it is missing.
    async fn create_namespace(&mut self, name: &str) -> Result<Space> {
        let transaction = self.begin()?;
        if let Some(space) = reading::namespace(&transaction, name).await? {
            return Ok(space);
        }
        let mut writer =
            Writer::new(&transaction, &self.ids, &mut self.filter, self.state, self.state.time_ns);
        let space = writer.create_namespace(name)?;
        let state = writer.seal()?;
        self.commit_transaction(transaction, state, self.durability).await?;
        Ok(space)
    }

    /// Writes nothing but the counters, durably.
    pub(super) async fn write_state(&mut self, state: State) -> Result<()> {
        let transaction = self.begin()?;
        let state = Writer::new(&transaction, &self.ids, &mut self.filter, state, state.time_ns).seal()?;
        self.commit_transaction(transaction, state, Durability::Disk).await
    }

    /// Closes the database. `committed_bytes` is the length of the commits since the open.
    async fn close(&mut self, committed_bytes: u64) -> Result<()> {
        let is_load = committed_bytes >= LOAD_BYTES_MIN;
        let can_write = self.fatal_error.is_none() && self.hold.check().is_ok();
        let should_clean_up = is_load && can_write && self.db.status().close_reason.is_none();
        // SlateDB closes a failed database without an error, even if that loses acknowledged commits. The
        // sync reports such a loss.
        let has_volatile_commits = self.db.status().durable_seq < self.acknowledged_seq;
        let synced = if should_clean_up || has_volatile_commits { self.sync().await } else { Ok(()) };
        if should_clean_up
            && synced.is_ok()
            && let Err(error) = self.clean_up().await
        {
            warning!("unused objects stay until a later writer deletes them: {error}");
        }
        synced.and(self.maintenance.close(&self.db).await)
    }

    /// Deletes the objects that a load has left.
    async fn clean_up(&mut self) -> Result<()> {
        // SlateDB never deletes the last object of its write-ahead log, so this write makes that object tiny.
        self.write_state(self.state).await?;
        self.maintenance.flush(&self.db).await?;
        if self.reclaims_at_close {
            self.maintenance.reclaim(&self.db).await
        } else {
            self.maintenance.delete_log().await
        }
    }

    async fn upgrade(&mut self) -> Result<()> {
        if self.state.format < FORMAT {
            self.write_state(self.state.raised_to(FORMAT)).await?;
        }
        self.maintenance.use_format(FORMAT);
        Ok(())
    }

    /// Whether the build of the indexes has begun, is unfinished, and does not rest after a failure.
    fn is_indexing(&self) -> bool {
        self.state.indexes == Indexes::Partial
            && self.indexing_failed_at.is_none_or(|at| at.elapsed() > INDEXING_PAUSE)
    }

    /// Adds the index rows of some entries, unless the indexes are complete.
    async fn build_indexes_step(&mut self) -> Result<()> {
        if self.state.indexes == Indexes::Complete {
            return Ok(());
        }
        // The step counts as failed until its end, so each `?` starts the pause.
        self.indexing_failed_at = Some(Instant::now());
        let transaction = self.begin()?;
        let mut writer =
            Writer::new(&transaction, &self.ids, &mut self.filter, self.state, self.state.time_ns);
        writer.build_indexes().await?;
        let state = writer.seal()?;
        self.commit_transaction(transaction, state, Durability::Memory).await?;
        self.indexing_failed_at = None;
        Ok(())
    }

    /// Removes some rows of dropped namespaces. No view shows them, so the write need not be durable.
    async fn purge(&mut self) -> Result<()> {
        if !self.purge.is_due() {
            return Ok(());
        }
        // After an error the default stays in `self.purge`. It is not due, so the committer does not retry at
        // once.
        let purge = std::mem::take(&mut self.purge);
        let transaction = self.begin()?;
        let mut writer =
            Writer::new(&transaction, &self.ids, &mut self.filter, self.state, self.state.time_ns);
        let Some(remaining) = writer.purge(purge, PURGED_MAX).await? else {
            self.purge = Purge::finished();
            return Ok(());
        };
        let state = writer.seal()?;
        self.commit_transaction(transaction, state, Durability::Memory).await?;
        self.purge = remaining;
        Ok(())
    }

    /// The *full sweep*: removes all expired entries and the rows of dropped namespaces. It writes the
    /// counters even if it removes nothing, because `Store::compact` needs that write.
    async fn sweep(&mut self) -> Result<()> {
        self.purge.retry_if_failed();
        while self.purge.is_due() {
            self.purge().await?;
        }
        let now_ns = self.clock.now_ns();
        loop {
            let transaction = self.begin()?;
            let mut writer = Writer::new(&transaction, &self.ids, &mut self.filter, self.state, now_ns);
            writer.sweep(FULL_SWEEP_STEP).await?;
            let is_done = writer.written == 0;
            let state = writer.seal()?;
            self.commit_transaction(transaction, state, Durability::Disk).await?;
            if is_done {
                return Ok(());
            }
        }
    }

    /// Drops the commits below `before` from the batch log, and returns their number.
    async fn prune(&mut self, before: u64) -> Result<u64> {
        let end = before.min(self.state.sequence + 1);
        let mut pruned = 0;
        while self.state.oldest < end {
            let transaction = self.begin()?;
            let mut writer =
                Writer::new(&transaction, &self.ids, &mut self.filter, self.state, self.clock.now_ns());
            let count = (end - self.state.oldest).min(PRUNED_MAX);
            for _ in 0..count {
                writer.drop_oldest().await?;
            }
            let state = writer.seal()?;
            self.commit_transaction(transaction, state, self.durability).await?;
            pruned += count;
        }
        Ok(pruned)
    }

    /// Makes all earlier writes durable. A failure stops the committer.
    async fn sync(&mut self) -> Result<()> {
        if let Some(error) = &self.fatal_error {
            return Err(error.clone());
        }
        let error_context = format!("cannot make the last commits to {} durable", self.location.name);
        if let Err(error) = self.maintenance.watchdog.call(&error_context, self.db.flush()).await {
            self.fatal_error = Some(error.clone());
            self.hold.note_fatal(&error);
            return Err(error::unknown_outcome(&error, error.to_string()));
        }
        self.has_unflushed_rows = false;
        Ok(())
    }
}

/// Applies the commits of a group in order, except for those that an earlier attempt has refused.
async fn apply(writer: &mut Writer<'_>, group: &mut [Pending]) -> Result<GroupOutcome> {
    // A *prefetch* reads the rows of up to `STEPS_MAX` steps at once, across batches, so that many small
    // batches do not each wait for the object store. The next prefetch is due at the first batch that reaches
    // beyond those steps. This start value makes the first batch with steps prefetch.
    let mut steps_since_prefetch = STEPS_MAX;
    for at in 0..group.len() {
        let steps = group[at].batch.steps.len();
        steps_since_prefetch += steps;
        if steps_since_prefetch > STEPS_MAX {
            steps_since_prefetch = steps;
            let keys = rows_to_prefetch(writer, &group[at..]);
            writer.prefetch(keys).await?;
        }
        let pending = &mut group[at];
        if matches!(pending.result, Some(Err(_))) {
            continue;
        }
        let state_before = writer.state;
        let written_before = writer.written;
        match writer.apply_once(pending.space, &pending.batch).await {
            Ok(outcome) => pending.result = Some(Ok(outcome)),
            Err(error) if is_refusal(&error) => {
                pending.result = Some(Err(error));
                if writer.written > written_before {
                    return Ok(GroupOutcome::MustRestart);
                }
                // The batch has written no row, so restoring the counters undoes it.
                writer.state = state_before;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(GroupOutcome::Applied)
}

/// The keys of the rows that the first steps of `commits` read. A step after a switch of the namespace is
/// left out, because the writer prefetches its rows when it applies that batch.
fn rows_to_prefetch(writer: &Writer<'_>, commits: &[Pending]) -> Vec<Vec<u8>> {
    writer.rows_of(commits.iter().flat_map(|Pending { batch, space, .. }| {
        let before_switch = batch.steps.iter().take_while(|step| !matches!(step, Step::InNamespace(_)));
        before_switch.map(move |step| (step, space))
    }))
}

fn warn_of_failed_indexing(error: &Error) {
    warning!("the build of the indexes pauses: {error}");
}

/// Whether an error concerns only one batch, so that the other batches of the group can still commit.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::KeyNotFound | ErrorKind::LimitExceeded | ErrorKind::WrongType
    )
}

/// Keeps the rows of the streamed values in `batch`. Otherwise the drop of the batch would remove them.
fn keep_staged_pieces(batch: &Batch, ids: &AtomicU64) {
    for (_, value) in batch.steps.iter().filter_map(stored_by) {
        if let Some(Content::Staged(staged)) = value
            && let Ok(staged) = Staged::of_receipt(staged, ids)
        {
            staged.keep_pieces();
        }
    }
}
