//! `Applier`: openraft's state machine. It applies committed entries, and installs snapshots from other
//! nodes.
//!
//! Both kinds of work block on the disk, so they run on a thread of their own:
//!
//! 1. openraft calls `Applier`, which turns the call into *jobs* and sends them to the thread.
//! 2. The thread runs each job with the `JobRunner`, which owns the `Machine` and so the store.
//! 3. The runner publishes the progress in the `ReplicaState` for readers, and reports the end of the job.
//!
//! There is one shortcut. On an idle leader, the handover to the thread would be a large part of the time of
//! a short write. So a *worker*, a thread of the async runtime, may lock the runner and apply a lone short
//! entry itself. It needs a permit from `DiskPermits`, which lets at most one worker wait for the disk.
//!
//! Invariants: jobs run one at a time, in the order in which openraft submits them. On a full disk a job
//! waits for space, and all later ones wait behind it. After an entry has failed, the runner refuses further
//! entries: the node stops, and its log has the reason. A failed installation leaves the old store in place,
//! and returns its error to openraft.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use pentad_protocol::wire::{command, operation};
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::directory::GroupDirectory;
use super::machine::Machine;
use super::snapshot::{SnapshotData, SnapshotFiles};
use super::snapshotter::Snapshotter;
use super::state::{Progress, ReplicaState};
use crate::env::DiskPermits;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::cause::kind_of;
use crate::raft::log_store::LogStore;
use crate::raft::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// Maximum number of entries in a job.
const ENTRIES_MAX: usize = 256;
/// Maximum number of waiting jobs; beyond it openraft has to wait. Each holds up to a mebibyte of the log,
/// decoded.
const JOBS_MAX: usize = 2;

/// The most operations and conditions, and the most bytes, of a write that a worker applies itself.
const QUICK_ITEMS_MAX: usize = 256;
const QUICK_BYTES_MAX: usize = 256 << 10;

/// The bytes that a blank entry or a membership entry counts towards the next snapshot.
const OTHER_ENTRY_BYTES: usize = 64;

/// The pause before a retry on a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(200);

/// Reports the end of a job to the caller.
type Done<T> = oneshot::Sender<io::Result<T>>;

enum Job {
    /// Applies entries. An entry that this node has proposed comes with a responder, which takes its results.
    Apply(Vec<EntryResponder<Types>>, Done<()>),
    /// The first step of an installation: obtains the store that was restored from the snapshot.
    Install(Box<SnapshotData>, Done<()>),
    /// The second step of an installation: makes that store the current store. It is a job of its own so that
    /// it can be repeated on a full disk.
    Switch(Box<Replacement>, Done<()>),
}

/// A store that was restored from a snapshot, and is about to become the current one.
struct Replacement {
    files: Arc<SnapshotFiles>,
    machine: Machine,
    /// The directory of the store.
    path: PathBuf,
}

/// The state machine for openraft. Dropping it ends the thread.
pub(crate) struct Applier {
    jobs: mpsc::Sender<Job>,
    /// The runner, for a worker that applies an entry itself. The thread owns it.
    runner: Weak<Mutex<JobRunner>>,
    /// `None` turns the shortcut off, so that every job goes to the thread.
    permits: Option<DiskPermits>,
    replica: Arc<ReplicaState>,
    snapshotter: Arc<Snapshotter>,
    /// The Raft log. To save memory, most entries arrive with a placeholder instead of their command, and the
    /// command is loaded from this log. Without `with_log` this is `None`, and entries are applied as they
    /// arrive.
    log: Option<LogStore>,
    /// Whether the store may refer to long values in that log.
    shares_values: bool,
}

impl Applier {
    /// Opens the state machine of `group` and starts its thread.
    pub(crate) fn start(group: Arc<GroupDirectory>) -> Result<Self> {
        let machine = Machine::load(group.open_current()?)?;
        let newest = SnapshotFiles::newest(&group)?;
        let progress = Progress {
            applied: machine.applied(),
            sequence: machine.store().sequence().0,
            ..Progress::default()
        };
        let replica = ReplicaState::new(
            machine.store().clone(),
            progress,
            machine.membership().clone(),
            machine.highest_id(),
        );
        let snapshotter = Snapshotter::new(Arc::clone(&group), Arc::clone(&replica), newest);
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let runner = JobRunner {
            machine,
            snapshotter: Arc::clone(&snapshotter),
            group,
            replica: Arc::clone(&replica),
            has_failed: false,
            was_full: false,
        };
        let runner = runner
            .start(receiver)
            .map_err(|error| Error::io("start the thread that applies entries", &error))?;
        Ok(Self { jobs, runner, permits: None, replica, snapshotter, log: None, shares_values: false })
    }

    /// Loads commands from `log`. With `shares_values`, the store need not write their long values again.
    pub(crate) fn with_log(self, log: LogStore, shares_values: bool) -> Self {
        Self { log: Some(log), shares_values, ..self }
    }

    /// Takes the entries of the next job from the front of `waiting`, and loads their commands.
    async fn next_job(
        &self,
        waiting: &mut Vec<EntryResponder<Types>>,
    ) -> io::Result<Vec<EntryResponder<Types>>> {
        let mut job = std::mem::take(waiting);
        let Some(log) = &self.log else { return Ok(job) };
        // One load reads a limited number of bytes. The entries beyond them wait for the next job.
        let loaded_count = log.load(&mut job).await?;
        *waiting = job.split_off(loaded_count);
        // A store that compresses its values cannot refer to the log, which holds them uncompressed.
        if self.shares_values && self.replica.store().compression() == pentad_engine::Compression::None {
            log.share(job.iter_mut().map(|(entry, _)| entry)).await?;
        }
        Ok(job)
    }

    /// Lets a worker of the leader apply a lone entry itself.
    pub(crate) fn with_permits(self, permits: Option<DiskPermits>) -> Self {
        Self { permits, ..self }
    }

    pub(crate) fn replica(&self) -> &Arc<ReplicaState> {
        &self.replica
    }

    /// The component that takes the snapshots.
    pub(crate) fn snapshotter(&self) -> &Arc<Snapshotter> {
        &self.snapshotter
    }

    /// Submits a job without blocking the runtime if the thread lags behind.
    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }

    /// Runs a job on this worker if it gets a permit, and otherwise submits it to the thread. The thread must
    /// be idle, and no job may follow before this job is done.
    async fn run_or_send(&self, job: Job) -> io::Result<()> {
        let Some(permit) = self.permits.as_ref().and_then(DiskPermits::try_take) else {
            return self.send(job).await;
        };
        let runner = self.runner.upgrade().ok_or_else(stopped)?;
        let jobs = self.jobs.clone();
        permit.run_when_idle(move || {
            if let Some(unfinished) = JobRunner::perform_shared(&runner, job) {
                // The disk is full, so the thread takes the job over and waits for space. If the thread has
                // ended, the job is dropped, and its caller sees that.
                drop(jobs.try_send(unfinished));
            }
        });
        Ok(())
    }

    /// Submits a job to the thread, and waits for its result.
    async fn send_and_wait<T>(&self, job: impl FnOnce(Done<T>) -> Job) -> io::Result<T> {
        let (done, answer) = oneshot::channel();
        self.send(job(done)).await?;
        answer.await.map_err(|_| stopped())?
    }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = FinishedSnapshot;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.replica.progress().applied, self.replica.membership()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        // The results of the jobs that the thread has yet to confirm.
        let mut pending_answers = Vec::new();
        let mut chunks = entries.ready_chunks(ENTRIES_MAX);
        // The entries of the present chunk that are in no job yet.
        let mut waiting = Vec::new();
        loop {
            if waiting.is_empty() {
                let Some(chunk) = chunks.next().await else { break };
                waiting = chunk.into_iter().collect::<io::Result<_>>()?;
            }
            let job_entries = self.next_job(&mut waiting).await?;
            let (done, answer) = oneshot::channel();
            // Each earlier call has waited for its jobs, so only a job of this call can occupy the thread.
            // The shortcut waits for its answer at once, so that no later job can overtake it.
            let is_thread_idle = pending_answers.is_empty();
            if is_thread_idle && is_lone_quick_entry_of_leader(&job_entries) {
                self.run_or_send(Job::Apply(job_entries, done)).await?;
                answer.await.map_err(|_| stopped())??;
            } else {
                self.send(Job::Apply(job_entries, done)).await?;
                pending_answers.push(answer);
            }
        }
        for answer in pending_answers {
            answer.await.map_err(|_| stopped())??;
        }
        Ok(())
    }

    /// Returns the newest existing snapshot. openraft applies nothing while it waits for this call, and
    /// treats a failure as the end of the node, so snapshots are taken in advance. If openraft requires one,
    /// which happens only during the start, it is taken now.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<FinishedSnapshot> {
        match self.snapshotter.newest() {
            Some(newest) => Some(FinishedSnapshot(Some(Ok(newest)))),
            None if force => Some(self.get_snapshot_builder().await),
            None => None,
        }
    }

    async fn get_snapshot_builder(&mut self) -> FinishedSnapshot {
        FinishedSnapshot(Some(self.snapshotter.take().await.map_err(io::Error::other)))
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        self.send_and_wait(|done| Job::Install(Box::new(snapshot), done)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshotter.newest().map(as_snapshot))
    }
}

/// Whether a worker may apply these entries itself. Only the entries of a leader have a responder, and only a
/// leader may call `run_when_idle`.
fn is_lone_quick_entry_of_leader(entries: &[EntryResponder<Types>]) -> bool {
    matches!(entries, [(entry, Some(_))] if is_quick(entry))
}

/// Whether `entry` takes so little time that other tasks can wait for the worker that applies it.
fn is_quick(entry: &Entry) -> bool {
    use operation::Kind::{DeleteRange, DropNamespace, PutStaged, Stage, StagedWrite};
    let EntryPayload::Normal(command) = &entry.payload else { return true };
    match &command.message.kind {
        Some(
            command::Kind::Write(write)
            | command::Kind::ExtendedWrite(write)
            | command::Kind::MergingWrite(write)
            | command::Kind::Level5Write(write),
        ) => {
            let may_take_long = |kind: &operation::Kind| {
                matches!(kind, DeleteRange(_) | DropNamespace(_) | PutStaged(_) | Stage(_) | StagedWrite(_))
            };
            write.operations.len() + write.conditions.len() <= QUICK_ITEMS_MAX
                && write.encoded_len() <= QUICK_BYTES_MAX
                && !write.kinds().any(may_take_long)
        }
        kind => matches!(kind, Some(command::Kind::Clock(_))),
    }
}

/// The snapshot builder for openraft. It builds nothing: it hands out a snapshot that was taken before, or
/// the error of that attempt. It holds `None` afterwards.
pub(crate) struct FinishedSnapshot(Option<io::Result<Arc<SnapshotFiles>>>);

impl RaftSnapshotBuilder<Types> for FinishedSnapshot {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.0.take().unwrap_or_else(|| Err(stopped())).map(as_snapshot)
    }
}

fn as_snapshot(files: Arc<SnapshotFiles>) -> Snapshot {
    Snapshot { meta: files.meta.clone(), snapshot: SnapshotData::of(files) }
}

fn stopped() -> io::Error {
    io::Error::other("the state machine has stopped; see the log of the node")
}

/// The state machine and everything that a job needs. One thread at a time uses it.
struct JobRunner {
    machine: Machine,
    snapshotter: Arc<Snapshotter>,
    group: Arc<GroupDirectory>,
    replica: Arc<ReplicaState>,
    /// Whether an entry could not be applied. The runner then refuses all further entries. Only `switch`
    /// clears this flag, and the failure stays published for readers even then.
    has_failed: bool,
    /// Whether the last attempt met a full disk.
    was_full: bool,
}

impl JobRunner {
    /// Starts the thread, which runs `jobs` until their sender is dropped, and then closes the store. Returns
    /// a handle for the workers.
    fn start(self, mut jobs: mpsc::Receiver<Job>) -> io::Result<Weak<Mutex<Self>>> {
        #[cfg(test)]
        if crate::simulation::is_running() {
            crate::env::spawn(self.run_simulated(jobs));
            return Ok(Weak::new());
        }
        let runner = Arc::new(Mutex::new(self));
        let shared = Arc::downgrade(&runner);
        let run = move || {
            while let Some(mut job) = jobs.blocking_recv() {
                while let Some(unfinished) = Self::perform_shared(&runner, job) {
                    thread::sleep(FULL_PAUSE);
                    job = unfinished;
                }
            }
            runner.lock().unwrap_or_else(PoisonError::into_inner).close();
        };
        thread::Builder::new().name("pentad-apply".into()).spawn(run).map(|_| shared)
    }

    /// Locks the runner and calls `perform`. `Some` is a job to repeat, because the disk is full. After a
    /// panic has poisoned the lock, this drops every job and returns `None`, which stops the node.
    fn perform_shared(runner: &Mutex<Self>, job: Job) -> Option<Job> {
        runner.lock().ok()?.perform(job)
    }

    /// The loop of the thread as a task of the simulation.
    #[cfg(test)]
    async fn run_simulated(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(mut job) = jobs.recv().await {
            crate::simulation::store_latency().await;
            while let Some(unfinished) = self.perform(job) {
                crate::env::sleep(FULL_PAUSE).await;
                job = unfinished;
            }
        }
        self.close();
    }

    /// Performs a job, and reports its result. If the disk is full, it returns the unfinished part of the job
    /// instead, for another attempt. So `None` means that the job has ended, with success or with an error.
    /// The three `perform_…` functions below return the same.
    fn perform(&mut self, job: Job) -> Option<Job> {
        match job {
            Job::Apply(entries, done) => self.perform_apply(entries, done),
            Job::Install(snapshot, done) => self.perform_install(*snapshot, done),
            Job::Switch(replacement, done) => self.perform_switch(replacement, done),
        }
    }

    fn perform_apply(&mut self, mut entries: Vec<EntryResponder<Types>>, done: Done<()>) -> Option<Job> {
        let applied = self.apply(&mut entries);
        if self.waits_for_space(&applied, &done) {
            return Some(Job::Apply(entries, done));
        }
        if let Err(error) = &applied {
            self.fail(&entries, error);
        }
        drop(entries);
        report(done, applied);
        None
    }

    fn perform_install(&mut self, snapshot: SnapshotData, done: Done<()>) -> Option<Job> {
        let (files, prepared) = match snapshot.into_prepared(&self.group) {
            Ok(files_and_store) => files_and_store,
            Err(error) => {
                report(done, Err(io::Error::other(error)));
                return None;
            }
        };
        // `into_prepared` returns only a store that has passed its check, so `take` always finds one.
        let Some((machine, path)) = prepared.take() else {
            drop(files);
            report(done, Ok(()));
            return None;
        };
        self.perform_switch(Box::new(Replacement { files, machine, path }), done)
    }

    fn perform_switch(&mut self, replacement: Box<Replacement>, done: Done<()>) -> Option<Job> {
        let path = if planted(Bug::InstalledStoreNotNamed) {
            self.machine.store().path()
        } else {
            &replacement.path
        };
        // The new store becomes current on the disk first, so that a restart finds the store that readers
        // saw.
        let made_current = self.group.set_current(path).map_err(io::Error::other);
        if self.waits_for_space(&made_current, &done) {
            return Some(Job::Switch(replacement, done));
        }
        if made_current.is_ok() {
            self.switch(*replacement);
        } else {
            drop(replacement);
        }
        report(done, made_current);
        None
    }

    /// Stops the state machine at the first of the `unapplied` entries. Only the first failure is logged.
    fn fail(&mut self, unapplied: &[EntryResponder<Types>], error: &io::Error) {
        if self.has_failed {
            return;
        }
        let index = unapplied.first().map(|(entry, _)| entry.log_id.index);
        tracing::error!(index, %error, "cannot apply an entry; the node stops");
        self.has_failed = true;
        self.replica.fail();
    }

    /// Closes the store after the last job.
    fn close(&mut self) {
        self.machine.uploads.drop_drafts();
        // This cancels a snapshot in progress, so that the store can be closed.
        self.replica.fail();
        if let Err(error) = self.machine.store().close() {
            tracing::warn!(%error, "the store of the state machine was not closed cleanly; the Raft log will replay the \
                 missing entries");
        }
        self.replica.close();
    }

    /// Whether to repeat an attempt, because the disk was full and the caller still waits. Logs the beginning
    /// and the end of such a wait.
    fn waits_for_space(&mut self, attempt: &io::Result<()>, done: &Done<()>) -> bool {
        match attempt {
            Err(error) if self.is_worth_repeating(error, done) => {
                if !self.was_full {
                    tracing::error!(%error, "the disk is full: this node lags behind until space is free");
                }
                self.was_full = true;
            }
            Err(_) => self.was_full = false,
            Ok(()) => {
                if self.was_full {
                    tracing::info!("the disk has free space again; this node continues");
                }
                self.was_full = false;
            }
        }
        self.was_full
    }

    /// Whether the disk was full, the group is not stopping, and the caller still waits for `done`.
    fn is_worth_repeating(&self, error: &io::Error, done: &Done<()>) -> bool {
        let is_disk_full = kind_of(error) == ErrorKind::DiskFull;
        is_disk_full && !self.replica.is_ending() && !done.is_closed()
    }

    /// Applies entries. After an error, `entries` holds those that were not applied.
    fn apply(&mut self, entries: &mut Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut unapplied = std::mem::take(entries).into_iter();
        // An entry leaves `unapplied` only after it has been applied.
        while let Some((entry, _)) = unapplied.as_slice().first() {
            if self.has_failed {
                return Err(stopped());
            }
            let results = match self.machine.apply(entry) {
                Ok(results) => results,
                Err(error) => {
                    entries.extend(unapplied);
                    return Err(error);
                }
            };
            let (entry, responder) = unapplied.next().expect("it was the first");
            #[cfg(test)]
            crate::simulation::observe_apply(&entry, &results, self.machine.store());
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                self.replica.set_membership(self.machine.membership().clone(), self.machine.highest_id());
            }
            self.replica.advance(self.machine.applied(), self.machine.store().sequence().0, bytes_of(&entry));
            if let Some(responder) = responder {
                responder.send(results);
            }
        }
        Ok(())
    }

    /// Makes the store of an installed snapshot the one that readers see and entries change.
    fn switch(&mut self, replacement: Replacement) {
        let Replacement { files, machine, path } = replacement;
        self.machine.uploads.drop_drafts();
        let old = std::mem::replace(&mut self.machine, machine);
        self.replica.swap(self.machine.store().clone(), self.machine.applied());
        self.replica.set_membership(self.machine.membership().clone(), self.machine.highest_id());
        // The installed snapshot covers everything that was applied.
        self.replica.saved(u64::MAX);
        self.has_failed = false;
        discard(&self.group, &old);
        tracing::info!(index = files.meta.last_log_id.map(|id| id.index), store = %path.display(), "a snapshot was installed");
        // The node keeps the snapshot as its own, so that it can send it to other nodes.
        match SnapshotFiles::adopt(&self.group, files) {
            Ok(files) => self.snapshotter.keep(files),
            Err(error) => tracing::warn!(%error, "cannot keep the snapshot for other nodes"),
        }
    }
}

/// Sends the result of a job to its caller, who may be gone.
fn report(done: Done<()>, result: io::Result<()>) {
    drop(done.send(result));
}

/// Removes a store after a snapshot has replaced it. Readers of the old store can finish.
fn discard(group: &GroupDirectory, old: &Machine) {
    if let Err(error) = old.store().close() {
        tracing::warn!(%error, "the store before the snapshot was not closed cleanly; it is removed anyway");
    }
    group.discard_store(old.store());
}

/// The bytes that an entry counts towards the next snapshot.
fn bytes_of(entry: &Entry) -> u64 {
    let bytes = match &entry.payload {
        EntryPayload::Normal(command) => command.message.encoded_len(),
        _ => OTHER_ENTRY_BYTES,
    };
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
