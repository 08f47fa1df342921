//! The committer: the only task that writes. It commits all waiting batches as one group.
//!
//! Invariants: sequences follow the order of the queue, and a failed commit takes none. A commit is
//! acknowledged and visible only when it is as durable as requested. A refusal waits as well, because it can
//! depend on an earlier commit of the group. After a write with an unknown outcome the committer writes
//! nothing more. The next open determines the outcome.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use pentad_keyspace::{self as keyspace, Batch, Content, Outcome, Step};
use slatedb::{Db, DbTransaction, IsolationLevel};
use tokio::sync::{mpsc, watch};

use super::batch::stored_by;
use super::in_flight::InFlight;
use super::layout::{self, FORMAT, Indexes, Space, State};
use super::maintenance::Maintenance;
use super::queue::{Answer, Job, Queue, Submitted, reply};
use super::source::{Published, Source};
use super::stream::Staged;
use super::writer::{INDEXED_ROWS_MAX, KeyFilter, Purge, STEPS_MAX, Writer};
use super::{marker, reading};
use crate::clock::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{Durability, Retention};
use crate::warning::warning;

/// The most expired entries that a group removes, besides one for each of its steps.
const SWEPT_MAX: usize = 128;
/// The most commits that one write of a prune removes from the batch log.
const PRUNED_MAX: u64 = 1_024;

/// The most entries of a dropped namespace that one write removes.
const PURGED_MAX: usize = 256;

/// How long the build of the indexes rests after a failure.
const INDEXING_PAUSE: Duration = Duration::from_secs(300);

/// A writer that has committed this much deletes unused objects when it closes.
const LOAD_BYTES_MIN: u64 = 4 << 20;

/// The writing side of a store.
pub(super) struct Committer {
    pub(super) db: Db,
    pub(super) location: Location,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) ids: Arc<AtomicU64>,
    pub(super) filter: KeyFilter,
    pub(super) clock: Clock,
    pub(super) durability: Durability,
    /// Whether some rows were written after the last flush.
    pub(super) has_unflushed_rows: bool,
    pub(super) retention: Retention,
    pub(super) state: State,
    pub(super) published: watch::Sender<Published>,
    pub(super) purge: Purge,
    /// When the last step of the build of the indexes began, if it has failed.
    pub(super) indexing_failed: Option<Instant>,
    /// Whether the close after a load deletes the replaced tables too.
    pub(super) reclaims_at_close: bool,
    /// SlateDB's sequence number of the last acknowledged commit.
    pub(super) acknowledged_seq: u64,
    /// The error after which the committer writes nothing more.
    pub(super) failed: Option<Error>,
}

/// A commit in a group.
struct Pending {
    space: Space,
    batch: Batch,
    answer: Answer<Outcome>,
    result: Option<Result<Outcome>>,
}

/// The result of applying a group to a transaction.
#[derive(PartialEq, Eq)]
enum GroupOutcome {
    /// Each commit of the group has its result.
    Applied,
    /// A refused commit has written rows. The group must be applied to a new transaction, without that commit.
    MustRestart,
}

impl Committer {
    /// Takes the retention that the store has recorded. If another retention is `wanted`, it records that durably.
    pub(super) async fn load_retention(&mut self, wanted: Option<Retention>) -> Result<()> {
        let row = reading::get(&self.db, &[layout::RETENTION]).await?;
        let recorded = row.map_or_else(|| Ok(Retention::default()), Retention::from_bytes)?;
        self.retention = wanted.unwrap_or(recorded);
        if self.retention == recorded {
            return Ok(());
        }
        let rows = self.begin()?;
        let put = rows.put([layout::RETENTION], self.retention.to_bytes());
        put.map_err(|error| Error::slate(self.doing(), &error))?;
        self.settle(rows, self.state, Durability::Disk).await
    }

    /// Serves requests until the store is closed or all handles are gone.
    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Job>, mut queue: Queue) {
        let first_tail = self.state.tail;
        loop {
            let has_background_work = self.purge.is_due() || self.is_indexing();
            if !queue.receive(&mut requests, !has_background_work).await {
                return;
            }
            let mut steps = 0;
            match queue.pop() {
                Some(Job::Commit(first)) => {
                    let mut group = queue.group(first);
                    // A turn begins only when these commits are visible.
                    let _tickets = Vec::from_iter(group.iter_mut().map(|commit| commit.ticket.take()));
                    steps = group.iter().map(|commit| commit.batch.steps.len()).sum();
                    self.commit(group).await;
                }
                Some(Job::CreateNamespace(name, answer)) => reply(answer, self.create_namespace(&name).await),
                Some(Job::Prune(before, answer)) => reply(answer, self.prune(before).await),
                Some(Job::Sweep(answer)) => reply(answer, self.sweep().await),
                Some(Job::Index(answer)) => {
                    // A read that starts the build does not wait for the answer.
                    reply(answer, self.index().await.inspect_err(report_indexing));
                }
                Some(Job::Upgrade(answer)) => reply(answer, self.upgrade().await),
                Some(Job::Sync(answer)) => reply(answer, self.sync().await),
                Some(Job::Close(answer)) => {
                    // Later requests get the error that the store is closed.
                    requests.close();
                    reply(answer, self.close(self.state.tail - first_tail).await);
                    return;
                }
                None => {}
            }
            if let Err(error) = self.purge().await {
                warning!("the rows of a dropped namespace stay until the next open: {error}");
            }
            // The build must outrun a load.
            for _ in 0..=2 * steps / INDEXED_ROWS_MAX {
                if self.is_indexing()
                    && let Err(error) = self.index().await
                {
                    report_indexing(&error);
                }
            }
        }
    }

    /// Writes a group, and answers each of its commits.
    async fn commit(&mut self, group: Vec<Submitted>) {
        let pending = |Submitted { space, batch, answer, .. }| Pending { space, batch, answer, result: None };
        let mut group: Vec<_> = group.into_iter().map(pending).collect();
        let written = self.write(&mut group).await;
        // The batches are dropped before the answers go out, because callers expect to have their buffers back.
        let answers: Vec<_> = group
            .into_iter()
            .map(|Pending { batch, answer, result, .. }| {
                let result = match (&written, result) {
                    (Ok(()), Some(result)) => result,
                    (Ok(()), None) => {
                        Err(Error::new(ErrorKind::Internal, "a commit was left out of its group"))
                    }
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
            })
            .collect();
        for (answer, result) in answers {
            reply(answer, result);
        }
    }

    /// Writes a group, and sets the result of each of its commits.
    async fn write(&mut self, group: &mut [Pending]) -> Result<()> {
        let durability = group.iter().map(|pending| match pending.batch.durability {
            keyspace::Durability::Default => self.durability,
            keyspace::Durability::Durable => Durability::Disk,
            keyspace::Durability::Deferred => Durability::Memory,
        });
        let durability = durability.max().unwrap_or(self.durability);
        let now_ns = self.clock.now_ns();
        loop {
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, now_ns);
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
            // More commits than the group adds, so that a log beyond its window becomes shorter.
            writer.retain(self.retention, 2 * group.len() as u64 + 32).await?;
            let dropped = std::mem::take(&mut writer.dropped);
            let state = writer.seal()?;
            let write = InFlight::of(group.iter().flat_map(|pending| &pending.batch.steps));
            self.settle_as(write, rows, state, durability).await?;
            for space in dropped {
                self.purge.add(space);
            }
            return Ok(());
        }
    }

    fn begin(&self) -> Result<DbTransaction> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.db.begin(IsolationLevel::Snapshot).map_err(|error| Error::slate(self.doing(), &error))
    }

    fn doing(&self) -> String {
        format!("cannot write to {}", self.location.name)
    }

    /// Commits the transaction, waits until it is durable, and publishes it.
    async fn settle(&mut self, rows: DbTransaction, state: State, durability: Durability) -> Result<()> {
        self.settle_as(InFlight::default(), rows, state, durability).await
    }

    /// Commits, syncs and publishes a transaction that changes only the keys of `write`. Linearizable reads of other
    /// keys need not wait for it.
    async fn settle_as(
        &mut self,
        write: InFlight,
        rows: DbTransaction,
        state: State,
        durability: Durability,
    ) -> Result<()> {
        if state.format > self.state.format {
            // An older program reads the marker first, so it gives up before it fences off this writer.
            marker::raise(&self.location, state.format).await?;
        }
        // The visible state stays the same, so no watch needs to wake.
        self.published.send_if_modified(|published| {
            published.in_flight = Some(write);
            false
        });
        let settled = async {
            let handle = rows.commit().await?;
            if durability == Durability::Disk {
                self.db.flush().await?;
                if let Some(handle) = &handle {
                    handle.await_durable().await?;
                }
            }
            Ok((self.db.snapshot()?, handle))
        };
        match self.maintenance.watchdog.call(&self.doing(), settled).await {
            Ok((rows, handle)) => {
                if state.sequence > self.state.sequence
                    && let Some(handle) = handle
                {
                    self.acknowledged_seq = handle.seqnum();
                }
                self.has_unflushed_rows = durability != Durability::Disk;
                self.state = state;
                self.published.send_replace(Published {
                    rows: Source::Snapshot(rows),
                    state,
                    failure: None,
                    in_flight: None,
                });
                Ok(())
            }
            Err(error) => Err(self.fail_write(&error)),
        }
    }

    /// Stops all writes after a write with an unknown outcome. Returns the error for the callers of that write.
    fn fail_write(&mut self, error: &Error) -> Error {
        let text = format!("{error}; reopen the store to find out whether this write was committed");
        self.failed = Some(Error::new(
            error.kind(),
            format!("{error}; the store takes no more writes until it is opened again"),
        ));
        self.published.send_modify(|published| match &mut published.in_flight {
            Some(write) if error.kind() != ErrorKind::Fenced => {
                let text = format!("cannot read after a write with an unknown outcome: {text}");
                write.failure = Some(Error::new(error.kind(), text));
            }
            // A replaced writer is behind in any case, and its reads go on.
            write => *write = None,
        });
        Error::new(error.kind(), text).with_unknown_outcome()
    }

    /// The namespace `name`, which is created if it is missing.
    async fn create_namespace(&mut self, name: &str) -> Result<Space> {
        let rows = self.begin()?;
        if let Some(space) = reading::namespace(&rows, name).await? {
            return Ok(space);
        }
        let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, self.state.time_ns);
        let space = writer.create_namespace(name)?;
        let state = writer.seal()?;
        self.settle(rows, state, self.durability).await?;
        Ok(space)
    }

    /// Writes nothing but the counters, durably.
    pub(super) async fn write_state(&mut self, state: State) -> Result<()> {
        let rows = self.begin()?;
        let state = Writer::new(&rows, &self.ids, &mut self.filter, state, state.time_ns).seal()?;
        self.settle(rows, state, Durability::Disk).await
    }

    /// Closes the database. `committed` is the length of the commits since the open.
    async fn close(&mut self, committed: u64) -> Result<()> {
        let has_loaded =
            committed >= LOAD_BYTES_MIN && self.failed.is_none() && self.db.status().close_reason.is_none();
        // SlateDB closes a failed database without an error, even if it loses deferred commits.
        let has_deferred = self.db.status().durable_seq < self.acknowledged_seq;
        let synced = if has_loaded || has_deferred { self.sync().await } else { Ok(()) };
        if has_loaded
            && synced.is_ok()
            && let Err(error) = self.clean_up().await
        {
            warning!("unused objects stay until a later writer deletes them: {error}");
        }
        synced.and(self.maintenance.close(&self.db).await)
    }

    /// Deletes the objects that a load has left.
    async fn clean_up(&mut self) -> Result<()> {
        // SlateDB keeps the last object of its log, so a tiny one comes last.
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

    fn is_indexing(&self) -> bool {
        self.state.indexes == Indexes::Partial
            && self.indexing_failed.is_none_or(|at| at.elapsed() > INDEXING_PAUSE)
    }

    /// Indexes some entries.
    async fn index(&mut self) -> Result<()> {
        if self.state.indexes != Indexes::Complete {
            self.indexing_failed = Some(Instant::now());
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, self.state.time_ns);
            writer.build_indexes().await?;
            let state = writer.seal()?;
            self.settle(rows, state, Durability::Memory).await?;
            self.indexing_failed = None;
        }
        Ok(())
    }

    /// Removes some rows of dropped namespaces. No view shows them, so the write need not be durable.
    async fn purge(&mut self) -> Result<()> {
        if !self.purge.is_due() {
            return Ok(());
        }
        let purge = std::mem::take(&mut self.purge);
        let rows = self.begin()?;
        let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, self.state.time_ns);
        let Some(rest) = writer.purge(purge, PURGED_MAX).await? else {
            self.purge = Purge::finished();
            return Ok(());
        };
        let state = writer.seal()?;
        self.settle(rows, state, Durability::Memory).await?;
        self.purge = rest;
        Ok(())
    }

    /// Removes all expired entries and the rows of dropped namespaces. Always writes the counters.
    async fn sweep(&mut self) -> Result<()> {
        self.purge.retry_if_failed();
        while self.purge.is_due() {
            self.purge().await?;
        }
        let now_ns = self.clock.now_ns();
        loop {
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, now_ns);
            writer.sweep(128 * SWEPT_MAX).await?;
            let is_done = writer.written == 0;
            let state = writer.seal()?;
            self.settle(rows, state, Durability::Disk).await?;
            if is_done {
                return Ok(());
            }
        }
    }

    async fn prune(&mut self, before: u64) -> Result<u64> {
        let end = before.min(self.state.sequence + 1);
        let mut pruned = 0;
        while self.state.oldest < end {
            let rows = self.begin()?;
            let mut writer = Writer::new(&rows, &self.ids, &mut self.filter, self.state, self.clock.now_ns());
            let count = (end - self.state.oldest).min(PRUNED_MAX);
            for _ in 0..count {
                writer.drop_oldest().await?;
            }
            let state = writer.seal()?;
            self.settle(rows, state, self.durability).await?;
            pruned += count;
        }
        Ok(pruned)
    }

    async fn sync(&mut self) -> Result<()> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let doing = format!("cannot make the last commits to {} durable", self.location.name);
        if let Err(error) = self.maintenance.watchdog.call(&doing, self.db.flush()).await {
            self.failed = Some(error.clone());
            return Err(error.with_unknown_outcome());
        }
        self.has_unflushed_rows = false;
        Ok(())
    }
}

/// Applies the commits of a group in order, except for those that an earlier attempt has refused.
async fn apply(writer: &mut Writer<'_>, group: &mut [Pending]) -> Result<GroupOutcome> {
    // The steps since the last prefetch. This start value makes the first commit with steps prefetch.
    let mut steps = STEPS_MAX;
    for at in 0..group.len() {
        steps += group[at].batch.steps.len();
        if steps > STEPS_MAX {
            steps = group[at].batch.steps.len();
            // Each batch prefetches the steps in other namespaces itself.
            let rows = writer.rows_of(group[at..].iter().flat_map(|Pending { batch, space, .. }| {
                let at_home = batch.steps.iter().take_while(|step| !matches!(step, Step::InNamespace(_)));
                at_home.map(move |step| (step, space))
            }));
            writer.prefetch(rows).await?;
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
                writer.state = state_before;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(GroupOutcome::Applied)
}

fn report_indexing(error: &Error) {
    warning!("the build of the indexes pauses: {error}");
}

/// Whether an error concerns only one batch.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::KeyNotFound | ErrorKind::LimitExceeded | ErrorKind::WrongType
    )
}

/// Keeps the pieces of the staged values in `batch` from being removed when these values are dropped.
fn keep_staged_pieces(batch: &Batch, ids: &AtomicU64) {
    for (_, value) in batch.steps.iter().filter_map(stored_by) {
        if let Some(Content::Staged(staged)) = value
            && let Ok(staged) = Staged::of_receipt(staged, ids)
        {
            staged.keep_pieces();
        }
    }
}
