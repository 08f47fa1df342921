//! [`Member`]: a process that writes to a shared store.
//!
//! The leader holds the lock of the store and commits for all. The other members read through their
//! followers, and send their commits to the leader's socket:
//!
//! 1. The threads and futures of a process share one commit queue. Each group in it becomes one request.
//! 2. [`Member::call`] connects, sends the request, and waits for the answer.
//! 3. If no leader answers, the member tries to take the lock. With it, the member becomes the leader, starts
//!    a server, and sends the request to that server.
//!
//! The leader finds the receipts under the member's slot. Ids begin at a random number, so a receipt of the
//! slot's previous holder never matches. A refused job gets a receipt too, unless it is the last of its
//! request. A repeat would otherwise evaluate it after its successors.
//!
//! Invariant: a request whose connection breaks is repeated with the same id. Its receipts then keep the
//! leader from executing a commit twice. A request to a paused leader is abandoned. It keeps its slot busy in
//! the leader, so it cannot take place after a later request of this member.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use pentad_core::reports::CompactReport;

use super::follower::{Follower, Generation};
use super::handover::Handover;
use super::request::{self, Command, Connection, JOBS_MAX};
use super::server::Server;
use super::turns::Waits;
use super::watchdog::SOCKET_TIMEOUT;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Permission, Process, Task};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::create::new_nonce;
use crate::log::head::{Flag, Flags, Word};
use crate::log::leadership::{Hooks, depose};
use crate::log::publisher::{WriterKind, WriterLock};
use crate::open::follow::PinnedStore;
use crate::open::open_store::OpenStore;
use crate::options::Options;
use crate::write::executor::Executor;
use crate::write::job::{Job, JobResult};
use crate::write::queue::{Leader, Queue};

/// The pause between two attempts to find a leader. The limits below count these pauses: an open waits for
/// about half a second, and a write for about five seconds.
const PAUSE: Duration = Duration::from_millis(2);
/// A leader holds the lock for a moment before it raises its flag. After this many pauses, an open concludes
/// that the holder of the lock is not a leader.
const OPEN_PAUSES_MAX: u32 = 250;
/// A write fails after this many pauses without a leader that answers or is on its way.
const WRITE_PAUSES_MAX: u32 = 2_500;

/// A broken connection counts as this many pauses. So a request that breaks every connection is sent at most
/// fifty times.
const PAUSES_PER_BROKEN_CONNECTION: u32 = WRITE_PAUSES_MAX / 50;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) follower: Arc<Follower>,
    /// The commits that wait to be sent.
    queue: Queue<Job, JobResult>,
    /// Sends the commits of futures. Unset if the store has no background threads.
    task: OnceLock<Task>,
    /// In a running store, only the thread that sends a request locks the session.
    session: Mutex<Session>,
    /// `Some` while this member leads. The mutex is held during a takeover.
    server: Mutex<Option<Server>>,
    /// Orders the transactions of this process, so that only the first on each key asks the leader.
    pub(super) own_turns: pentad_core::turns::Queue,
    /// The turns and writes of this process that wait in the leader.
    pub(super) waits: Waits,
    /// Takes over the locks that the previous leader has granted.
    handover: Arc<Handover>,
    /// Whether this member has led the store, so that its close must sync.
    has_led: AtomicBool,
    is_closed: AtomicBool,
    /// The process that opened the store, to recognize a forked child.
    process: Process,
}

/// The state of the connection that carries the commits.
#[derive(Debug)]
struct Session {
    /// Names the receipts of this member. Taken at the first request.
    slot: Option<u64>,
    connection: Option<Connection>,
    /// The id of the last request. It begins at a random number, so earlier holders of the slot had other ids.
    request: u128,
    /// Whether a leader has answered a request, so that the close must sync.
    needs_sync: bool,
}

/// The kind of a request, which decides what a lost answer means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Jobs or a command. The leader may have executed them, so the outcome is unknown.
    Write,
    /// A wait in the queue of turns, which writes nothing.
    Claim,
}

impl RequestKind {
    /// The caller's error for a request that was sent, and has no answer because of `error`.
    fn unanswered(self, error: Error) -> Error {
        match self {
            Self::Write => Error::new(ErrorKind::Poisoned, format!("the outcome is unknown: {error}")),
            Self::Claim => nothing_written(error),
        }
    }
}

/// Adds to a `Locked` error that nothing was written, so that the caller knows that it may try again.
fn nothing_written(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Locked => Error::new(ErrorKind::Locked, format!("{error}; nothing was written")),
        _ => error,
    }
}

/// Locks a mutex, even if a thread has panicked with it.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Member {
    /// Opens the store as its leader, or beside the leader.
    pub(crate) fn open(flags: Flags, options: Options) -> Result<Arc<Self>> {
        let dir = flags.path.clone();
        let process = Process::current().map_err(|e| Error::io("open", &dir, &e))?;
        let request = u128::from_le_bytes(new_nonce(&options.environment, &dir)?);
        flags.raise(Flag::Member)?;
        let handover = Arc::<Handover>::default();
        let (first, server) = Self::lead_or_follow(&flags, &options, &handover)?;
        let follower = Follower::new(dir, options, flags, first)?;
        if let Some(server) = &server {
            Self::serve(server, &follower);
        }
        let member = Arc::new(Self {
            queue: Queue::new(follower.options.queue_bytes_max),
            follower,
            task: OnceLock::new(),
            session: Mutex::new(Session { slot: None, connection: None, request, needs_sync: false }),
            own_turns: pentad_core::turns::Queue::default(),
            waits: Waits::default(),
            handover,
            has_led: server.is_some().into(),
            server: Mutex::new(server),
            is_closed: AtomicBool::new(false),
            process,
        });
        if member.follower.options.environment.background {
            let task = Queue::start_task(&member, |member| &member.queue);
            let task = task.map_err(|e| Error::io("start a thread for", &member.follower.dir, &e))?;
            member.task.get_or_init(|| task);
        }
        Ok(member)
    }

    /// Opens the store for the first time: as the leader if the store has none, and otherwise as a reader. A
    /// leader also gets its server. Each round of the loop tries three things:
    ///
    /// 1. If a leader has published the epoch in the head file, follow it.
    /// 2. Take the lock, and lead.
    /// 3. If the holder of the lock has the flag `Leader` and a socket, follow it, although it may still
    ///    be opening the store. If it has the flag `Exclusive`, it admits no other writer, so fail.
    fn lead_or_follow(
        flags: &Flags,
        options: &Options,
        handover: &Arc<Handover>,
    ) -> Result<(Generation, Option<Server>)> {
        let dir = &flags.path;
        let has_socket = || !matches!(flags.directory.inode(names::SOCKET), Ok(None));
        let follow = || {
            // If this user may only read, the writable map fails here, and not the first write.
            flags.map_head(Permission::Write)?;
            Generation::of_reader(PinnedStore::open(dir, options)?)
        };
        let mut pauses = 0;
        loop {
            // A deposed leader keeps its flag while it is paused, so the epoch in the head file must match
            // too.
            if flags.is_raised(Flag::Leader)?
                && let Some(head) = flags.map_head(Permission::Read)?
                && flags.has_leader(head.load(Word::Epoch))?
            {
                return Ok((follow()?, None));
            }
            let refusal = match WriterLock::take(&options.environment.disk, dir, WriterKind::Leader) {
                Ok(lock) => {
                    let (generation, server) = Self::open_as_leader(flags, options, handover, lock)?;
                    return Ok((generation, Some(server)));
                }
                Err(error) if error.kind() == ErrorKind::Locked => error,
                Err(error) => return Err(error),
            };
            let has_waited_enough = pauses == OPEN_PAUSES_MAX;
            // A leader without a socket may be about to find that the file system supports none. It then
            // becomes the only writer, so this member waits for the socket.
            if flags.is_raised(Flag::Leader)? && (has_socket() || has_waited_enough) {
                return Ok((follow()?, None));
            }
            if has_waited_enough || flags.is_raised(Flag::Exclusive)? {
                return Err(refusal);
            }
            pauses += 1;
            std::thread::sleep(PAUSE);
        }
    }

    /// Opens the store for writing. The server listens first, so that other members can connect and wait.
    fn open_as_leader(
        flags: &Flags,
        options: &Options,
        handover: &Arc<Handover>,
        lock: WriterLock,
    ) -> Result<(Generation, Server)> {
        handover.begin(flags, options)?;
        let server = Server::start(flags, Arc::clone(handover))?;
        let opened = OpenStore::open_writer(&flags.path, options, lock);
        if opened.is_err() {
            flags.directory.lower_all();
            // The error of the open matters more than a failed removal.
            drop(Server::remove_socket(flags, &options.environment.disk));
        }
        Ok((Generation::of_writer(opened?), server))
    }

    /// Begins to answer the other members, and lets them depose this leader while it is idle.
    ///
    /// Two kinds of leaders cannot be deposed: one without background tasks, and a tool that shares the store
    /// only because of `admit_shared`.
    fn serve(server: &Server, follower: &Arc<Follower>) {
        let generation = follower.generation();
        let OpenStore { state, committer, .. } = &generation.store;
        if let Some(publisher) = state.log.catalog.publisher.get()
            && let Some(context) = &committer.context
            && state.environment.background
            && !state.options.admit_shared
        {
            let committer = Arc::downgrade(committer);
            let follower = Arc::downgrade(follower);
            let hooks = Hooks {
                has_jobs: Box::new(move || {
                    committer.upgrade().is_some_and(|committer| committer.queue.has_jobs())
                }),
                // The poll task of the follower then calls `resign_if_deposed`.
                on_deposed: Box::new(move || {
                    if let Some(follower) = follower.upgrade()
                        && let Some(tasks) = follower.tasks.get()
                    {
                        tasks.wake();
                    }
                }),
                next_segment: Arc::clone(&context.next_segment),
                process: state.lifecycle.process,
            };
            let made_revocable = publisher.leadership.make_revocable(hooks);
            state.background_errors.record("unlocking an idle store", made_revocable);
        }
        server.serve(generation);
    }

    /// Makes a deposed leader an ordinary member.
    pub(super) fn resign_if_deposed(&self) -> Result<()> {
        let mut running_server = lock(&self.server);
        let generation = self.follower.generation();
        if let Some(server) = &*running_server
            && !generation.is_leader()
        {
            server.revoke_leases();
            if generation.is_writer() {
                self.follower.reload(&generation)?;
            }
            *running_server = None;
        }
        Ok(())
    }

    /// Becomes the leader, unless another process holds the lock.
    pub(super) fn take_over(&self) -> Result<()> {
        let Follower { dir, options, flags, .. } = &*self.follower;
        self.resign_if_deposed()?;
        let mut running_server = lock(&self.server);
        self.check_writable()?;
        if running_server.is_some() {
            return Ok(());
        }
        let lock = match WriterLock::take(&options.environment.disk, dir, WriterKind::Leader) {
            Err(error) if error.kind() == ErrorKind::Locked => return Ok(()),
            lock => lock?,
        };
        self.handover.begin(flags, options)?;
        let server = Server::start(flags, Arc::clone(&self.handover))?;
        self.follower.promote(lock)?;
        Self::serve(running_server.insert(server), &self.follower);
        self.has_led.store(true, Ordering::Release);
        Ok(())
    }

    /// Whether this member leads, and holders of the previous leader's locks may still ask for them again.
    #[inline]
    pub(crate) fn is_handover_pending(&self) -> bool {
        self.handover.is_pending()
    }

    /// Runs a command in the leader. It has its own connection, so that commits do not wait for it.
    pub(crate) fn command(&self, command: &Command) -> Result<CompactReport> {
        self.check_writable()?;
        // A command needs no slot, because a repeat of it is harmless. The outer result is that of the
        // connection, and the inner one is the leader's.
        self.call(&mut None, None, RequestKind::Write, |connection, _| {
            request::send_command(connection, command)
        })?
    }

    /// Sends one request. A job has no result if the leader has not run it, because a transaction has its
    /// turn on one of its keys.
    pub(super) fn send_jobs(&self, jobs: &[Job]) -> Result<Vec<Option<JobResult>>> {
        let Follower { options, flags, .. } = &*self.follower;
        let Session { slot, connection, request, needs_sync } = &mut *lock(&self.session);
        if slot.is_none() {
            *slot = Some(flags.take_slot()?);
        }
        *request = request.wrapping_add(1);
        let results = self.call(connection, *slot, RequestKind::Write, |connection, is_repeated| {
            request::send_jobs(connection, *request, is_repeated, jobs, options.durability)
        })?;
        *needs_sync = true;
        Ok(results)
    }

    /// Sends one request. A job that a turn holds back fails with a conflict, and its batch is handed back to
    /// its caller, who can wait for the turn and try again.
    fn forward(&self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        let results = self.send_jobs(jobs)?;
        let give_back = |job: &Job| {
            if let Some(batch) = job.batch()
                && let Some(returned) = &batch.admission.returned
            {
                *lock(returned) = job.batch().cloned();
            }
            Err(Error::new(ErrorKind::Conflict, "a transaction has its turn on a key; nothing was written"))
        };
        let answers = results.into_iter().zip(jobs);
        Ok(answers.map(|(result, job)| result.unwrap_or_else(|| give_back(job))).collect())
    }

    /// Repeats `send` until a leader answers. The second argument of `send` says whether it has run before.
    ///
    /// `connection` is used if it is open, and holds the connection of the answer afterwards. A new
    /// connection names `slot` in its greeting.
    pub(super) fn call<T>(
        &self,
        connection: &mut Option<Connection>,
        slot: Option<u64>,
        kind: RequestKind,
        mut send: impl FnMut(&mut Connection, bool) -> io::Result<T>,
    ) -> Result<T> {
        let mut pauses = 0;
        // The error that broke the last connection, if the request was sent before.
        let mut broken = None;
        loop {
            let connected = match connection {
                Some(connected) => connected,
                None => match (self.connect(slot, &mut pauses), &broken) {
                    (Ok(connected), _) => connection.insert(connected),
                    (Err(error), None) => return Err(nothing_written(error)),
                    (Err(error), Some(cause)) => {
                        let text = format!("the leader did not answer ({cause}), and {error}");
                        return Err(kind.unanswered(Error::new(error.kind(), text)));
                    }
                },
            };
            match send(connected, broken.is_some()) {
                Ok(answer) => return Ok(answer),
                // The watchdog has given up on the leader, so the request is abandoned.
                Err(e) if e.kind() == io::ErrorKind::TimedOut => {
                    *connection = None;
                    return Err(kind.unanswered(Error::new(ErrorKind::Locked, e.to_string())));
                }
                Err(e) => {
                    *connection = None;
                    broken = Some(e);
                    pauses += PAUSES_PER_BROKEN_CONNECTION;
                }
            }
        }
    }

    /// Connects to the leader, and tries to take over whenever none answers. `pauses` counts the waits of the
    /// whole request, which may need several connections.
    fn connect(&self, slot: Option<u64>, pauses: &mut u32) -> Result<Connection> {
        let Follower { dir, flags, options, .. } = &*self.follower;
        let path = dir.join(names::SOCKET);
        let mut cause = "a program without the option `shared` has the store open, or the socket was removed";
        while *pauses < WRITE_PAUSES_MAX {
            let inode =
                flags.directory.inode(names::SOCKET).map_err(|e| Error::io("connect to", &path, &e))?;
            if inode.is_none() && *pauses >= OPEN_PAUSES_MAX {
                // A cleaner of temporary files has removed the socket, and only a new leader creates one.
                depose(&*options.environment.disk, flags, None)
                    .map_err(|e| Error::io("replace", &path, &e))?;
            }
            let stream = match flags.directory.connect(names::SOCKET, SOCKET_TIMEOUT) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    cause = "the leader accepts no more connections, and may be paused";
                    None
                }
                stream => stream.map_err(|e| Error::io("connect to", &path, &e))?,
            };
            // The leader accepts connections while it opens the store, and answers afterwards.
            match stream.map(|stream| Connection::greet(stream, inode, slot, &self.follower)) {
                // The leader has answered. `greeted` is an error if the versions do not match.
                Some(Ok(greeted)) => return greeted,
                Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut => {
                    return Err(Error::new(ErrorKind::Locked, e.to_string()));
                }
                // Nobody listens, or the connection broke.
                Some(Err(_)) | None => self.take_over()?,
            }
            *pauses += 1;
            std::thread::sleep(PAUSE);
        }
        if flags.is_raised(Flag::NoSocket)? {
            cause = "the file system does not support sockets, so only one process can write";
        }
        let text = format!("no process answers on {}: {cause}", path.display());
        Err(Error::new(ErrorKind::Locked, text))
    }

    /// Asks the leader to make the commits of this member durable.
    fn sync_in_leader(&self) -> Result<()> {
        let mut results = Vec::new();
        self.lead(&[Job::Sync], &mut results);
        match results.pop() {
            // `Locked` would invite the caller to repeat commits that the leader has applied, or may still
            // apply.
            Some(Err(error)) if error.kind() == ErrorKind::Locked => {
                let cause = error.to_string().replace("; nothing was written", "");
                let text = format!("the outcome is unknown for the last commits: {cause}");
                Err(Error::new(ErrorKind::Poisoned, text))
            }
            Some(Err(error)) => Err(error),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Makes the commits of this member durable, and closes the store. A leader also ends its server.
    pub(crate) fn close(&self) -> Result<()> {
        self.queue.close(self);

        // 1. A leader syncs when it closes its store. Any other member that has written asks the leader to
        // sync. A leader gets a permit here, which keeps others from deposing it until the close has ended.
        let permit = self.follower.generation().permit();
        let has_written = self.has_led.load(Ordering::Acquire) || lock(&self.session).needs_sync;
        let has_other_leader = matches!(permit, Ok(None));
        let needs_sync = has_written && has_other_leader && !self.is_closed.load(Ordering::Acquire);
        let synced = if needs_sync { self.sync_in_leader() } else { Ok(()) };
        let was_closed = self.is_closed.swap(true, Ordering::AcqRel);

        // 2. End the connections. A leader compacts first, while it still serves the other members.
        if let Some(task) = self.task.get() {
            task.stop();
        }
        let mut server = lock(&self.server).take();
        if let Some(server) = &mut server {
            self.follower.generation().store.compact_before_close();
            server.drain();
        }
        let mut session = lock(&self.session);
        session.connection = None;
        session.slot = None;
        session.needs_sync = false;
        drop(session);

        // 3. Close the store. Until `server` is dropped, the other members wait in the backlog of its socket.
        let closed = self.follower.close();
        drop(server);

        // 4. Remove the socket if this was the last member. A poisoned store leaves it: the cause may be a
        // writer on the other side of a shared folder, which now owns the socket.
        let Follower { flags, options, .. } = &*self.follower;
        let is_poisoned = || self.follower.generation().store.state.lifecycle.poisoned.get().is_some();
        let removed = if was_closed || is_poisoned() {
            Ok(())
        } else {
            Server::remove_socket(flags, &options.environment.disk)
        };
        closed.and(synced).and(removed)
    }
}

// This `Leader` is the thread that runs a group of the commit queue, and not the leader of the store. It
// sends the group in requests of at most `JOBS_MAX` jobs.
impl Leader<Job, JobResult> for Member {
    fn lead(&self, jobs: &[Job], results: &mut Vec<JobResult>) {
        let forward = |jobs: &[Job]| self.forward(jobs).unwrap_or_else(|error| vec![Err(error); jobs.len()]);
        results.extend(jobs.chunks(JOBS_MAX).flat_map(forward));
    }

    fn waits_for_disk(&self, _: &Job) -> bool {
        true
    }

    fn panicked(&self, message: &str) -> JobResult {
        // The connection may be in the middle of a message.
        lock(&self.session).connection = None;
        Err(Error::new(ErrorKind::Poisoned, format!("a thread panicked while it sent a commit: {message}")))
    }
}

impl Executor for Member {
    fn queue(&self) -> &Queue<Job, JobResult> {
        &self.queue
    }

    fn check_writable(&self) -> Result<()> {
        if !self.process.is_current() {
            return self.follower.generation().store.state.lifecycle.check_process();
        }
        if self.is_closed.load(Ordering::Acquire) { Err(self.closed_error()) } else { Ok(()) }
    }

    fn closed_error(&self) -> Error {
        Error::new(ErrorKind::Closed, format!("{} was closed", self.follower.dir.display()))
    }

    fn has_threads(&self) -> bool {
        self.follower.options.environment.background
    }
}
