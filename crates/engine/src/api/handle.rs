//! [`Handle`]: the part of a `Store` that its clones share. It opens the store in the right role, and routes
//! its writes.
//!
//! | role | reads | writes |
//! | --- | --- | --- |
//! | the only writer, or a reader under a lock | its own open store | its own commit queue, if it may write |
//! | a reader beside a writer | a follower, which applies the writer's log | are refused |
//! | a member of a shared store | a follower | its own queue as the leader, or else the leader's socket |
//!
//! A read calls [`Handle::current`]. A write calls [`Handle::route`], and commits locally under a permit,
//! which keeps other members from taking over meanwhile.
//!
//! The process that commits also keeps the queue of turns.
//!
//! Invariant: the drop of a handle closes the store, except in a forked child.

mod serving;

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::sync::{Arc, Weak};

use arc_swap::Guard;
use pentad_core::reports::CompactReport;
use pentad_core::turns::{Claim, Ticket, turn_of_thread};

use crate::env::Permission;
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::create::IfMissing;
use crate::log::head::{Flag, Flags, Word};
use crate::log::leadership::Permit;
use crate::log::publisher::{WriterKind, WriterLock};
use crate::open::directory::find_and_hold;
use crate::open::follow::{PinnedStore, required_flags};
use crate::open::open_store::OpenStore;
use crate::options::Options;
use crate::processes::background::Tasks;
use crate::processes::follower::{Follower, Generation};
use crate::processes::member::Member;
use crate::processes::request::Command;
use crate::processes::turns::Turn;
use crate::read::snapshot::Snapshot;
use crate::state::store_state::StoreState;
use crate::write::batch::Batch;
use crate::write::executor::Executor;
use crate::write::future::CommitFuture;
use crate::write::job::{Job, JobResult, check_limits};
use crate::write::stream::StreamWriter;
use crate::write::turns::{wait_for_turns, written_keys};

#[derive(Debug)]
pub(crate) enum Handle {
    /// The store holds a lock, so only this process changes it.
    Locked(OpenStore),
    /// Other processes may write. With a member, this one may too.
    Following(Arc<Follower>, Option<Arc<Member>>),
}

/// The open store that serves one call.
pub(crate) enum Current<'a> {
    Locked(&'a OpenStore),
    /// One open of a followed store. The follower may replace it at any time, so the guard keeps it alive.
    Following(Guard<Arc<Generation>>),
}

impl Deref for Current<'_> {
    type Target = OpenStore;

    #[cfg_attr(optimized, inline(always))]
    fn deref(&self) -> &OpenStore {
        match self {
            Self::Locked(store) => store,
            Self::Following(generation) => &generation.store,
        }
    }
}

pub(crate) struct CurrentState<'a>(pub(crate) Current<'a>);

impl Deref for CurrentState<'_> {
    type Target = Arc<StoreState>;

    #[cfg_attr(optimized, inline(always))]
    fn deref(&self) -> &Arc<StoreState> {
        &self.0.state
    }
}

/// Where a write is executed.
pub(crate) enum Route<'a> {
    /// In this process, which may change files while it keeps the permit.
    Local(Current<'a>, Permit),
    /// Through the leader's server.
    Forwarded(&'a Arc<Member>),
}

/// The outcome of a request for a turn.
enum QueuedTurn<'a> {
    /// This process has the queue. `None` if the queue gives no ticket.
    Local(Option<Ticket>),
    /// Another process has the queue, so this member must ask it.
    Forwarded(&'a Arc<Member>),
}

impl Handle {
    /// Opens the store for writing. The options decide the role:
    ///
    /// - With `shared`, the handle is a member. It is the only writer if the file system has no sockets.
    /// - With `join_shared` alone, the handle is a member if other members run. If none runs, it still tries
    ///   to be one if the last writer shared the store, or if `admit_shared` is set.
    /// - In all other cases the handle is the only writer.
    pub(crate) fn open(path: &Path, options: &Options) -> Result<Self> {
        let if_missing = if options.create { IfMissing::Create } else { IfMissing::Fail };
        let (dir, mut options) = find_and_hold(path, options, if_missing)?;
        // Whether an error concerns the file `name` of the store. The test searches the message for its path.
        let is_about = |error: &Error, name| error.to_string().contains(&*dir.join(name).to_string_lossy());

        // A tool with `join_shared` does as the other writers do.
        if options.join_shared
            && let Some(flags) = Flags::open(&*options.environment.disk, &dir, Permission::Write)?
        {
            options.shared |= flags.is_raised(Flag::Member)?;
            // The head file records whether the last writer shared the store. If the head file cannot be
            // mapped, the open below reports that.
            let was_shared =
                matches!(flags.map_head(Permission::Read), Ok(Some(head)) if head.load(Word::Shared) == 1);
            // From here on, `admit_shared` means that only this option makes the store shared.
            options.admit_shared &= !was_shared;
            // No member runs, so sharing is optional.
            if !options.shared && (was_shared || options.admit_shared) {
                match Self::open_shared(flags, options.clone().shared(true)) {
                    // A tool must also work on a disk that has no space or no support for these two files. It
                    // then opens the store alone.
                    Err(error) if is_about(&error, names::SOCKET) || is_about(&error, names::HEAD) => {}
                    opened => return opened,
                }
            }
        }

        if options.shared {
            let lacks_sockets = |error: &Error| {
                error.io_kind() == Some(io::ErrorKind::Unsupported) && is_about(error, names::SOCKET)
            };
            return match Self::open_shared(required_flags(&dir, &options)?, options.clone()) {
                // On a file system without sockets, the first writer gets the store alone.
                Err(error) if lacks_sockets(&error) => {
                    let lock = WriterLock::take_without_socket(&options.environment.disk, &dir)?;
                    OpenStore::open_writer(&dir, &options.shared(false), lock).map(Self::Locked)
                }
                opened => opened,
            };
        }

        let lock = WriterLock::take(&options.environment.disk, &dir, WriterKind::Exclusive)?;
        OpenStore::open_writer(&dir, &options, lock).map(Self::Locked)
    }

    fn open_shared(flags: Flags, options: Options) -> Result<Self> {
        let member = Member::open(flags, options)?;
        Tasks::start(&member.follower, Arc::downgrade(&member));
        Ok(Self::Following(Arc::clone(&member.follower), Some(member)))
    }

    /// Opens the store beside any writer. If processes cannot share a store on this disk, it takes a lock
    /// that excludes writers instead.
    pub(crate) fn open_read_only(path: &Path, options: &Options) -> Result<Self> {
        let (dir, mut options) = find_and_hold(path, options, IfMissing::Fail)?;
        options.shared = false;
        let Some(flags) = Flags::open(&*options.environment.disk, &dir, Permission::Read)? else {
            return OpenStore::open_locked_reader(&dir, &options).map(Self::Locked);
        };
        let first = Generation::of_reader(PinnedStore::open(&dir, &options)?)?;
        let follower = Follower::new(dir, options, flags, first)?;
        Tasks::start(&follower, Weak::new());
        Ok(Self::Following(follower, None))
    }

    /// The store with every acknowledged commit.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn current(&self) -> Current<'_> {
        match self {
            Self::Locked(store) => Current::Locked(store),
            Self::Following(follower, _) => Current::Following(follower.current()),
        }
    }

    /// The newest open store, without catching up. It may lack acknowledged commits.
    fn maybe_stale(&self) -> Current<'_> {
        match self {
            Self::Locked(store) => Current::Locked(store),
            Self::Following(follower, _) => Current::Following(Guard::from_inner(follower.generation())),
        }
    }

    /// The store with every acknowledged commit; `None` if it first has to catch up with another process.
    pub(crate) fn try_current(&self) -> Option<Current<'_>> {
        match self {
            Self::Locked(store) => Some(Current::Locked(store)),
            Self::Following(follower, _) => follower.try_current().map(Current::Following),
        }
    }

    /// Runs `work`, which opens the files of the store by their names. The caller must exclude the
    /// compactions of this process.
    pub(crate) fn with_files<T>(&self, work: impl FnOnce(&OpenStore) -> Result<T>) -> Result<T> {
        self.current().state.lifecycle.check_open()?;
        match (self, self.route(&[])?) {
            // Another process may compact. A second open pins the files, so that the writer keeps them.
            (Self::Following(follower, None), _) | (Self::Following(follower, _), Route::Forwarded(_)) => {
                work(&PinnedStore::open(&follower.dir, &follower.options)?.store)
            }
            // The binding keeps the permit, so no other process can take over during the work.
            (_, _permitted) => work(&self.maybe_stale()),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        match self {
            Self::Locked(store) => &store.state.dir,
            Self::Following(follower, _) => &follower.dir,
        }
    }

    pub(crate) fn is_shared(&self) -> bool {
        matches!(self, Self::Following(_, Some(_)))
    }

    /// Whether this process makes all commits, so that a transaction can look here for changes since
    /// `snapshot`. If another process takes over meanwhile, [`Self::route`] reports a conflict.
    pub(crate) fn can_validate(&self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Following(follower, Some(member)) => {
                follower.generation().can_validate(snapshot) && !member.is_handover_pending()
            }
            Self::Locked(_) | Self::Following(_, None) => true,
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        !self.is_shared() && self.maybe_stale().state.lifecycle.is_read_only()
    }

    /// Decides where these jobs are executed. Other work that changes files passes no jobs.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn route(&self, jobs: &[Job]) -> Result<Route<'_>> {
        let Self::Following(follower, Some(member)) = self else {
            return Ok(Route::Local(self.maybe_stale(), Permit::default()));
        };
        let generation = follower.generation();
        // Only the server can copy a spool into the store.
        let needs_server = |job: &Job| job.batch().is_some_and(Batch::has_spool);
        let mut permit = generation.permit()?;
        // So even the leader sends such jobs to its own server. It sends all jobs there during a handover,
        // because the server makes them wait for the locks that the previous leader has granted.
        if permit.is_some() && (jobs.iter().any(needs_server) || member.is_handover_pending()) {
            permit = None;
        }
        // The reads of a transaction refer to a snapshot in this process, so only a local commit can check
        // them.
        let mut validations = jobs.iter().filter_map(Job::batch).flat_map(|batch| &batch.reads);
        if validations.any(|reads| permit.is_none() || !generation.can_validate(&reads.snapshot)) {
            let text =
                "another process became the writer during the transaction; nothing was written, run it again";
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        Ok(match permit {
            Some(permit) => Route::Local(Current::Following(Guard::from_inner(generation)), permit),
            None => Route::Forwarded(member),
        })
    }

    /// The options with which the handle was opened.
    #[inline]
    pub(crate) fn options(&self) -> &Options {
        match self {
            Self::Locked(store) => &store.state.options,
            Self::Following(follower, _) => &follower.options,
        }
    }

    /// Refuses a job that exceeds the limits of this handle.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn check(&self, job: &Job) -> Result<()> {
        let Some(batch) = job.batch() else { return Ok(()) };
        match self {
            Self::Locked(store) => check_limits(batch, &store.state.options),
            Self::Following(_, Some(_)) if batch.calls_back() => {
                let text = "a shared store cannot run the function of `put_system_with`; nothing was written";
                Err(Error::new(ErrorKind::InvalidInput, text))
            }
            Self::Following(follower, _) => check_limits(batch, &follower.options),
        }
    }

    /// Runs one job, and waits for its result. A commit first waits for the turns on its keys.
    #[inline]
    pub(crate) fn run(&self, job: Job) -> JobResult {
        match self {
            Self::Locked(store) => store.committer.run_after_turns(job),
            Self::Following(..) => self.route_and_run(job),
        }
    }

    fn route_and_run(&self, job: Job) -> JobResult {
        self.check(&job)?;
        match self.route(std::slice::from_ref(&job))? {
            Route::Local(store, _permit) => store.committer.run_after_turns(job),
            Route::Forwarded(member) => member.commit(job),
        }
    }

    /// Runs jobs that have passed [`Self::check`], in order. They wait for the turns as one write.
    pub(crate) fn run_all(&self, jobs: Vec<Job>) -> Result<Vec<JobResult>> {
        let (store, _permit) = match self.route(&jobs)? {
            Route::Local(store, permit) => (store, permit),
            Route::Forwarded(member) => return member.commit_all(&jobs),
        };
        let committer = &store.committer;
        committer.check_writable()?;
        let keys = || written_keys(&committer.state, jobs.iter().filter_map(Job::batch));
        let ticket = committer.turns.write_unfenced(turn_of_thread(), keys);
        wait_for_turns(&ticket, &store.state.options)?;
        committer.run_all(jobs)
    }

    /// Starts one job, and returns the future of its result.
    pub(crate) fn submit(&self, job: Job) -> Result<CommitFuture> {
        match self.route(std::slice::from_ref(&job))? {
            Route::Forwarded(member) => {
                member.check_writable()?;
                self.check(&job)?;
                Ok(CommitFuture::forwarded(Arc::clone(member).submit(job)))
            }
            Route::Local(store, permit) => {
                store.committer.check_writable()?;
                self.check(&job)?;
                Ok(CommitFuture::after_turns(Arc::clone(&store.committer), job, permit))
            }
        }
    }

    /// Waits for a turn. `None` if the queue is full.
    pub(crate) fn turn_blocking(&self, claim: &Claim) -> Result<Option<Turn>> {
        match self.queue_turn(claim)? {
            QueuedTurn::Local(Some(ticket)) => {
                ticket.wait();
                Ok(Some(Turn::of(ticket)))
            }
            QueuedTurn::Local(None) => Ok(None),
            QueuedTurn::Forwarded(member) => member.turn_blocking(claim),
        }
    }

    /// Waits for a turn without blocking the thread. `None` if the queue is full, or an exclusive turn has
    /// already been lost.
    pub(crate) async fn turn(&self, claim: &Claim) -> Result<Option<Turn>> {
        match self.queue_turn(claim)? {
            QueuedTurn::Local(Some(ticket)) => {
                ticket.ready().await;
                if claim.is_exclusive() && !ticket.is_intact() {
                    return Ok(None);
                }
                Ok(Some(Turn::of(ticket)))
            }
            QueuedTurn::Local(None) => Ok(None),
            QueuedTurn::Forwarded(member) => member.turn(claim.clone()).await,
        }
    }

    /// Joins the queue of turns, if this process has it.
    fn queue_turn(&self, claim: &Claim) -> Result<QueuedTurn<'_>> {
        match self.route(&[])? {
            Route::Local(store, _) => {
                store.committer.check_writable()?;
                Ok(QueuedTurn::Local(store.committer.turns.turn(claim)))
            }
            Route::Forwarded(member) => Ok(QueuedTurn::Forwarded(member)),
        }
    }

    /// Runs a command in the process that writes.
    pub(crate) fn command(&self, command: &Command) -> Result<CompactReport> {
        match self.route(&[])? {
            Route::Forwarded(member) => member.command(command),
            Route::Local(store, _permit) => command.run(&store),
        }
    }

    /// Begins a stream. A member that does not lead writes a spool, which the leader copies at the commit.
    pub(crate) fn stream(&self) -> Result<StreamWriter> {
        match self.route(&[])? {
            Route::Forwarded(member) => {
                member.check_writable()?;
                Ok(StreamWriter::new(&self.maybe_stale().state, None, Permit::default()))
            }
            Route::Local(store, permit) => store.committer.stream(permit),
        }
    }

    /// Lets the background work know of a new watch.
    pub(crate) fn note_watch(&self) {
        if let Self::Following(follower, _) = self
            && let Some(tasks) = follower.tasks.get()
        {
            tasks.wake();
        }
    }

    pub(crate) fn close(&self) -> Result<()> {
        self.maybe_stale().state.lifecycle.check_process()?;
        match self {
            Self::Locked(store) => store.close(),
            Self::Following(_, Some(member)) => member.close(),
            Self::Following(follower, None) => follower.close(),
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let Self::Following(follower, member) = &*self else { return };
        if self.maybe_stale().state.lifecycle.process.is_current() {
            // A caller who needs the error calls `close`.
            drop(self.close());
        } else {
            // The threads belong to the parent of this process.
            std::mem::forget((Arc::clone(follower), member.clone()));
        }
    }
}
