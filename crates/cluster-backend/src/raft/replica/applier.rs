//! The thread that applies entries and installs snapshots from other nodes. A worker of an idle leader applies a
//! lone entry itself.
//!
//! Invariants: jobs run one at a time, in the order in which openraft submits them. On a full disk a job
//! waits for space, and all later ones wait behind it. After a failed job no other one runs: the node stops,
//! and its log has the reason.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use pentad_protocol::wire::complete::{command, operation};
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::directory::GroupDirectory;
use super::machine::Machine;
use super::snapshot::{SnapshotData, SnapshotFiles};
use super::snapshotter::Snapshotter;
use super::view::{Progress, View};
use crate::env::DiskPermits;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::cause::kind_of;
use crate::raft::log_store::LogStore;
use crate::raft::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// Maximum number of entries in a job.
const ENTRIES_MAX: usize = 256;
/// Maximum number of waiting jobs; beyond it openraft has to wait. Each holds up to a mebibyte of the log, decoded.
const JOBS_MAX: usize = 2;

/// The most operations and conditions, and the most bytes, of a write that a worker applies itself.
const QUICK_ITEMS_MAX: usize = 256;
const QUICK_BYTES_MAX: usize = 256 << 10;

/// The pause before a retry on a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(200);

type Done<T> = oneshot::Sender<io::Result<T>>;

enum Job {
    Apply(Vec<EntryResponder<Types>>, Done<()>),
    Install(Box<SnapshotData>, Done<()>),
    /// The second step of an installation.
    Switch(Box<Replacement>, Done<()>),
}

/// A store that was restored from a snapshot, and is about to become the current one.
struct Replacement {
    files: Arc<SnapshotFiles>,
    machine: Machine,
    path: PathBuf,
}

/// The state machine for openraft. Dropping it ends the thread.
pub(crate) struct Applier {
    jobs: mpsc::Sender<Job>,
    worker: Weak<Mutex<Worker>>,
    permits: Option<DiskPermits>,
    view: Arc<View>,
    snapshotter: Arc<Snapshotter>,
    /// The log that has the commands of placeholders.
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
        let view =
            View::new(machine.store().clone(), progress, machine.membership().clone(), machine.highest_id());
        let snapshotter = Snapshotter::new(Arc::clone(&group), Arc::clone(&view), newest);
        let (jobs, receiver) = mpsc::channel(JOBS_MAX);
        let worker = Worker {
            machine,
            snapshotter: Arc::clone(&snapshotter),
            group,
            view: Arc::clone(&view),
            has_failed: false,
            was_full: false,
        };
        let worker = worker
            .start(receiver)
            .map_err(|error| Error::io("start the thread that applies entries", &error))?;
        Ok(Self { jobs, worker, permits: None, view, snapshotter, log: None, shares_values: false })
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
        let whole = log.load(&mut job).await?;
        *waiting = job.split_off(whole);
        // A store that compresses writes other bytes than the log has.
        if self.shares_values && self.view.store().compression() == pentad_engine::Compression::None {
            log.share(job.iter_mut().map(|(entry, _)| entry)).await?;
        }
        Ok(job)
    }

    /// Lets a worker of the leader apply a lone entry itself.
    pub(crate) fn with_permits(self, permits: Option<DiskPermits>) -> Self {
        Self { permits, ..self }
    }

    /// The view for readers.
    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The component that takes the snapshots.
    pub(crate) fn snapshotter(&self) -> &Arc<Snapshotter> {
        &self.snapshotter
    }

    /// Submits a job without blocking the runtime if the thread lags behind.
    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }

    /// Runs a job on this worker if it gets a permit, and otherwise submits it. The thread must be idle, and no
    /// job may follow before this one is done.
    async fn run_or_send(&self, job: Job) -> io::Result<()> {
        let Some(permit) = self.permits.as_ref().and_then(DiskPermits::try_take) else {
            return self.send(job).await;
        };
        let worker = self.worker.upgrade().ok_or_else(stopped)?;
        let jobs = self.jobs.clone();
        permit.run_when_idle(move || {
            if let Some(rest) = Worker::perform_shared(&worker, job) {
                // The thread waits for disk space. If it has ended, the dropped job reports that.
                drop(jobs.try_send(rest));
            }
        });
        Ok(())
    }

    async fn ask<T>(&self, job: impl FnOnce(Done<T>) -> Job) -> io::Result<T> {
        let (done, answer) = oneshot::channel();
        self.send(job(done)).await?;
        answer.await.map_err(|_| stopped())?
    }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = FinishedSnapshot;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.view.progress().applied, self.view.membership()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        let mut chunks = entries.ready_chunks(ENTRIES_MAX);
        let mut waiting = Vec::new();
        loop {
            if waiting.is_empty() {
                let Some(chunk) = chunks.next().await else { break };
                waiting = chunk.into_iter().collect::<io::Result<_>>()?;
            }
            let chunk = self.next_job(&mut waiting).await?;
            let (done, answer) = oneshot::channel();
            // Only the entries of a leader have a responder.
            let is_lone_quick_entry =
                answers.is_empty() && matches!(&chunk[..], [(entry, Some(_))] if is_quick(entry));
            if is_lone_quick_entry {
                self.run_or_send(Job::Apply(chunk, done)).await?;
                answer.await.map_err(|_| stopped())??;
            } else {
                self.send(Job::Apply(chunk, done)).await?;
                answers.push(answer);
            }
        }
        for answer in answers {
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
        self.ask(|done| Job::Install(Box::new(snapshot), done)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshotter.newest().map(as_snapshot))
    }
}

/// Whether a worker may apply `entry` itself. Another task may have to wait for that worker.
fn is_quick(entry: &Entry) -> bool {
    use operation::Kind::{DeleteRange, DropNamespace, PutStaged, Stage, StagedWrite};
    let EntryPayload::Normal(command) = &entry.payload else { return true };
    match &command.message.kind {
        Some(
            command::Kind::Write(write)
            | command::Kind::ExtendedWrite(write)
            | command::Kind::MergingWrite(write),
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

/// The builder for openraft. It only hands out a snapshot that was taken before.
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
struct Worker {
    machine: Machine,
    snapshotter: Arc<Snapshotter>,
    group: Arc<GroupDirectory>,
    view: Arc<View>,
    has_failed: bool,
    /// Whether the last attempt met a full disk.
    was_full: bool,
}

impl Worker {
    fn start(self, mut jobs: mpsc::Receiver<Job>) -> io::Result<Weak<Mutex<Self>>> {
        #[cfg(test)]
        if crate::simulation::is_running() {
            crate::env::spawn(self.run_simulated(jobs));
            return Ok(Weak::new());
        }
        let worker = Arc::new(Mutex::new(self));
        let shared = Arc::downgrade(&worker);
        let run = move || {
            while let Some(mut job) = jobs.blocking_recv() {
                while let Some(rest) = Self::perform_shared(&worker, job) {
                    thread::sleep(FULL_PAUSE);
                    job = rest;
                }
            }
            worker.lock().unwrap_or_else(PoisonError::into_inner).close();
        };
        thread::Builder::new().name("pentad-apply".into()).spawn(run).map(|_| shared)
    }

    /// Locks the worker and [performs](Worker::perform) a job. After a panic it drops every job, which stops the node.
    fn perform_shared(worker: &Mutex<Self>, job: Job) -> Option<Job> {
        worker.lock().ok()?.perform(job)
    }

    /// The loop of the thread as a task of the simulation.
    #[cfg(test)]
    async fn run_simulated(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(mut job) = jobs.recv().await {
            crate::simulation::store_latency().await;
            while let Some(rest) = self.perform(job) {
                crate::env::sleep(FULL_PAUSE).await;
                job = rest;
            }
        }
        self.close();
    }

    /// Performs a job. Returns the rest of it if that has to wait for disk space.
    fn perform(&mut self, job: Job) -> Option<Job> {
        let (result, done) = match job {
            Job::Apply(mut entries, done) => {
                let applied = self.apply(&mut entries);
                if self.waits_for_space(&applied, &done) {
                    return Some(Job::Apply(entries, done));
                }
                if let Err(error) = &applied {
                    self.fail(&entries, error);
                }
                (applied, done)
            }
            Job::Install(data, done) => match data.into_prepared(&self.group) {
                Ok((files, prepared)) => match prepared.take() {
                    Some((machine, path)) => {
                        let replacement = Box::new(Replacement { files, machine, path });
                        return self.perform(Job::Switch(replacement, done));
                    }
                    None => (Ok(()), done),
                },
                Err(error) => (Err(io::Error::other(error)), done),
            },
            Job::Switch(replacement, done) => {
                let path = if planted(Bug::InstalledStoreNotNamed) {
                    self.machine.store().path()
                } else {
                    &replacement.path
                };
                let named = self.group.set_current(path).map_err(io::Error::other);
                if self.waits_for_space(&named, &done) {
                    return Some(Job::Switch(replacement, done));
                }
                if named.is_ok() {
                    self.switch(*replacement);
                }
                (named, done)
            }
        };
        // The caller may be gone.
        drop(done.send(result));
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
        self.view.fail();
    }

    fn close(&mut self) {
        self.machine.uploads.drop_drafts();
        // This cancels a snapshot in progress, so that the store can be closed.
        self.view.fail();
        if let Err(error) = self.machine.store().close() {
            tracing::warn!(%error, "the store of the state machine was not closed cleanly; the Raft log will replay the \
                 missing entries");
        }
        self.view.close();
    }

    /// Whether to repeat an attempt, because the disk was full and the caller still waits.
    fn waits_for_space(&mut self, attempt: &io::Result<()>, done: &Done<()>) -> bool {
        let full = attempt.as_ref().err().filter(|error| {
            kind_of(*error) == ErrorKind::DiskFull && !self.view.is_ending() && !done.is_closed()
        });
        match full {
            Some(error) if !self.was_full => {
                tracing::error!(%error, "the disk is full: this node lags behind until space is free");
            }
            None if self.was_full && attempt.is_ok() => {
                tracing::info!("the disk has free space again; this node continues");
            }
            _ => {}
        }
        self.was_full = full.is_some();
        self.was_full
    }

    /// Applies entries. After an error, `entries` holds those that were not applied.
    fn apply(&mut self, entries: &mut Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut rest = std::mem::take(entries).into_iter();
        while let Some((entry, _)) = rest.as_slice().first() {
            if self.has_failed {
                return Err(stopped());
            }
            let results = match self.machine.apply(entry) {
                Ok(results) => results,
                Err(error) => {
                    entries.extend(rest);
                    return Err(error);
                }
            };
            let (entry, responder) = rest.next().expect("it was the first");
            #[cfg(test)]
            crate::simulation::observe_apply(&entry, &results, self.machine.store());
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                self.view.set_membership(self.machine.membership().clone(), self.machine.highest_id());
            }
            self.view.advance(self.machine.applied(), self.machine.store().sequence().0, bytes_of(&entry));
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
        self.view.swap(self.machine.store().clone(), self.machine.applied());
        self.view.set_membership(self.machine.membership().clone(), self.machine.highest_id());
        self.view.saved(u64::MAX);
        self.has_failed = false;
        discard(&self.group, &old);
        tracing::info!(index = files.meta.last_log_id.map(|id| id.index), store = %path.display(), "a snapshot was installed");
        match SnapshotFiles::adopt(&self.group, files) {
            Ok(files) => self.snapshotter.keep(files),
            Err(error) => tracing::warn!(%error, "cannot keep the snapshot for other nodes"),
        }
    }
}

/// Removes a store after a snapshot has replaced it. Readers of the old store can finish.
fn discard(group: &GroupDirectory, old: &Machine) {
    if let Err(error) = old.store().close() {
        tracing::warn!(%error, "the store before the snapshot was not closed cleanly; it is removed anyway");
    }
    group.discard_store(old.store());
}

fn bytes_of(entry: &Entry) -> u64 {
    let bytes = match &entry.payload {
        EntryPayload::Normal(command) => command.message.encoded_len(),
        _ => 64,
    };
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
