//! A writer of a shared store. It sends its commits to the leader, and takes over when there is none.
//!
//! The threads and futures of a process share one commit queue, and each group becomes one request.
//!
//! Invariant: a request whose connection breaks is repeated with the same id. Its receipts then keep the
//! leader from executing a commit twice. A request to a paused leader is abandoned; it keeps its slot busy in the
//! leader, so it cannot take place after a later request of this member.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::follower::{Follower, Generation};
use super::handover::Handover;
use super::request::{self, Command, Connection, JOBS_MAX};
use super::server::Server;
use super::turns::Waits;
use super::watchdog::SOCKET_TIMEOUT;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Process, Task};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::create::new_nonce;
use crate::log::head::{Flag, Flags, Word};
use crate::log::leadership::{Hooks, depose};
use crate::log::publisher::WriterLock;
use crate::maintenance::compaction::CompactReport;
use crate::open::follow::PinnedStore;
use crate::open::open_store::OpenStore;
use crate::options::Options;
use crate::write::executor::Executor;
use crate::write::job::{Job, JobResult};
use crate::write::queue::{Leader, Queue};

/// The pause between two attempts to find a leader.
const PAUSE: Duration = Duration::from_millis(2);
/// A leader holds the lock for a moment without its flag. After this many pauses, an open concludes that the
/// holder is no leader.
const OPEN_PAUSES_MAX: u32 = 250;
/// A write fails after this many pauses without a leader that answers or is on its way.
const WRITE_PAUSES_MAX: u32 = 2_500;

#[derive(Debug)]
pub(crate) struct Member {
    pub(super) follower: Arc<Follower>,
    queue: Queue<Job, JobResult>,
    task: OnceLock<Task>,
    /// Only the group leader of the queue locks the session.
    session: Mutex<Session>,
    /// Held during a takeover.
    server: Mutex<Option<Server>>,
    /// Orders the transactions of this process, so that only the first on each key asks the leader.
    pub(super) own_turns: pentad_turns::Queue,
    pub(super) waits: Waits,
    pub(super) handover: Arc<Handover>,
    /// Whether this member has led the store, so that its close must sync.
    has_led: AtomicBool,
    is_closed: AtomicBool,
    process: Process,
}

#[derive(Debug)]
struct Session {
    /// Names the receipts of this member.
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

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Member {
    /// Opens the store as its leader, or beside the leader.
    pub(super) fn open(flags: Flags, options: Options) -> Result<Arc<Self>> {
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
            own_turns: pentad_turns::Queue::default(),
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

    /// Opens the first generation: as the leader if the store has none, and otherwise as a reader. A leader also gets
    /// its server.
    fn lead_or_follow(
        flags: &Flags,
        options: &Options,
        handover: &Arc<Handover>,
    ) -> Result<(Generation, Option<Server>)> {
        let dir = &flags.path;
        let mut pauses = 0;
        let has_socket = || !matches!(flags.directory.inode(names::SOCKET), Ok(None));
        let follow = || {
            // Fails here, and not at the first write, if this user may only read.
            flags.map_head(true)?;
            Generation::of_reader(PinnedStore::open(dir, options)?)
        };
        loop {
            if flags.is_raised(Flag::Leader)?
                && let Some(head) = flags.map_head(false)?
                && flags.has_leader(head.load(Word::Epoch))?
            {
                return Ok((follow()?, None));
            }
            match WriterLock::take(&options.environment.disk, dir, true) {
                Ok(lock) => {
                    handover.begin(flags, options)?;
                    let server = Server::start(flags, Arc::clone(handover))?;
                    let opened = OpenStore::open_writer(dir, options, lock);
                    if opened.is_err() {
                        flags.directory.lower_all();
                        // The error of the open matters more.
                        drop(Server::remove_socket(flags, &options.environment.disk));
                    }
                    return Ok((Generation::of_writer(opened?), Some(server)));
                }
                Err(error) if error.kind() != ErrorKind::Locked => return Err(error),
                // A leader without a socket may be about to find that the directory takes none.
                Err(_) if flags.is_raised(Flag::Leader)? && (has_socket() || pauses == OPEN_PAUSES_MAX) => {
                    return Ok((follow()?, None));
                }
                Err(error) if pauses == OPEN_PAUSES_MAX || flags.is_raised(Flag::Exclusive)? => {
                    return Err(error);
                }
                Err(_) => pauses += 1,
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Begins to answer the other members. Only a leader with background tasks lets them depose it, and not
    /// a tool that merely admits them.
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
                has_jobs: Box::new(move || committer.upgrade().is_some_and(|it| it.queue.has_jobs())),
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
        let mut running = lock(&self.server);
        let generation = self.follower.generation();
        if let Some(server) = &*running
            && !generation.is_leader()
        {
            server.revoke_leases();
            if generation.is_writer() {
                self.follower.reload(&generation)?;
            }
            *running = None;
        }
        Ok(())
    }

    /// Becomes the leader, unless another process holds the lock.
    pub(super) fn take_over(&self) -> Result<()> {
        let Follower { dir, options, flags, .. } = &*self.follower;
        self.resign_if_deposed()?;
        let mut running = lock(&self.server);
        self.check_writable()?;
        if running.is_some() {
            return Ok(());
        }
        let lock = match WriterLock::take(&options.environment.disk, dir, true) {
            Err(error) if error.kind() == ErrorKind::Locked => return Ok(()),
            lock => lock?,
        };
        self.handover.begin(flags, options)?;
        let server = Server::start(flags, Arc::clone(&self.handover))?;
        self.follower.promote(lock)?;
        Self::serve(running.insert(server), &self.follower);
        self.has_led.store(true, Ordering::Release);
        Ok(())
    }

    /// Runs a command in the leader. It has its own connection, so that commits do not wait for it.
    pub(super) fn command(&self, command: &Command) -> Result<CompactReport> {
        self.check_writable()?;
        self.call(&mut None, None, RequestKind::Write, |connection, _| {
            request::send_command(connection, command)
        })?
    }

    /// Sends one request. A job has no result if a turn holds it back.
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

    fn forward(&self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        let results = self.send_jobs(jobs)?;
        let give_back = |job: &Job| {
            if let Some(returned) = job.batch().and_then(|batch| batch.admission.returned.as_ref()) {
                *lock(returned) = job.batch().cloned();
            }
            Err(Error::new(ErrorKind::Conflict, "a transaction has its turn on a key; nothing was written"))
        };
        let answers = results.into_iter().zip(jobs);
        Ok(answers.map(|(result, job)| result.unwrap_or_else(|| give_back(job))).collect())
    }

    /// Repeats `send` until a leader answers. The second argument of `send` says whether it has run before.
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
        let (error, was_sent) = loop {
            let connected = match connection {
                Some(connected) => connected,
                None => match (self.connect(slot, &mut pauses), &broken) {
                    (Ok(connected), _) => connection.insert(connected),
                    (Err(error), None) => break (error, false),
                    (Err(error), Some(cause)) => {
                        let text = format!("the leader did not answer ({cause}), and {error}");
                        break (Error::new(error.kind(), text), true);
                    }
                },
            };
            match send(connected, broken.is_some()) {
                Ok(answer) => return Ok(answer),
                Err(e) if e.kind() == io::ErrorKind::TimedOut => {
                    *connection = None;
                    break (Error::new(ErrorKind::Locked, e.to_string()), true);
                }
                // A request that breaks every connection must not be sent thousands of times.
                Err(e) => {
                    *connection = None;
                    broken = Some(e);
                    pauses += WRITE_PAUSES_MAX / 50;
                }
            }
        };
        Err(match error.kind() {
            _ if was_sent && kind == RequestKind::Write => {
                Error::new(ErrorKind::Poisoned, format!("the outcome is unknown: {error}"))
            }
            ErrorKind::Locked => Error::new(ErrorKind::Locked, format!("{error}; nothing was written")),
            _ => error,
        })
    }

    fn connect(&self, slot: Option<u64>, pauses: &mut u32) -> Result<Connection> {
        let Follower { dir, flags, options, .. } = &*self.follower;
        let path = dir.join(names::SOCKET);
        let mut cause = "a program without the option `shared` has the store open, or the socket was removed";
        while *pauses < WRITE_PAUSES_MAX {
            let inode =
                flags.directory.inode(names::SOCKET).map_err(|e| Error::io("connect to", &path, &e))?;
            if inode.is_none() && *pauses >= OPEN_PAUSES_MAX {
                // A cleaner has removed the socket, and only a new leader creates one.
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
                Some(Ok(greeted)) => return greeted,
                Some(Err(e)) if e.kind() == io::ErrorKind::TimedOut => {
                    return Err(Error::new(ErrorKind::Locked, e.to_string()));
                }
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
            // `Locked` would invite the caller to repeat commits that the leader has, or may still apply.
            Some(Err(error)) if error.kind() == ErrorKind::Locked => {
                let cause = error.to_string().replace("; nothing was written", "");
                let text = format!("the outcome is unknown for the last commits: {cause}");
                Err(Error::new(ErrorKind::Poisoned, text))
            }
            Some(Err(error)) => Err(error),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    pub(super) fn close(&self) -> Result<()> {
        self.queue.close(self);
        // A close makes the commits of its handle durable.
        let permit = self.follower.generation().permit();
        let has_written = self.has_led.load(Ordering::Acquire) || lock(&self.session).needs_sync;
        let needs_sync = has_written && matches!(permit, Ok(None)) && !self.is_closed.load(Ordering::Acquire);
        let synced = if needs_sync { self.sync_in_leader() } else { Ok(()) };
        let was_closed = self.is_closed.swap(true, Ordering::AcqRel);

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
        // Until `server` is dropped, the other members wait in its backlog.
        let closed = self.follower.close();
        drop(server);
        let Follower { flags, options, .. } = &*self.follower;
        // The cause of a failure may be a writer on the other side of a shared folder, which now owns the socket.
        let has_failed = || self.follower.generation().store.state.lifecycle.poisoned.get().is_some();
        let removed = if was_closed || has_failed() {
            Ok(())
        } else {
            Server::remove_socket(flags, &options.environment.disk)
        };
        closed.and(synced).and(removed)
    }
}

impl Leader<Job, JobResult> for Member {
    fn lead(&self, jobs: &[Job], results: &mut Vec<JobResult>) {
        let forward = |jobs: &[Job]| self.forward(jobs).unwrap_or_else(|error| vec![Err(error); jobs.len()]);
        results.extend(jobs.chunks(JOBS_MAX).flat_map(forward));
    }

    fn waits_for_disk(&self, _: &Job) -> bool {
        true
    }

    fn panicked(&self, message: &str) -> JobResult {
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
