//! The socket server of the leader.
//!
//! One thread accepts connections, and each connection gets a thread that joins the commit queue like any
//! other thread. So the commits of all processes share their syncs, and a stalled member delays nobody.
//!
//! A server goes through three states:
//!
//! 1. After [`Server::start`] it listens, and connections wait while the leader opens the store.
//! 2. After [`Server::serve`] it answers requests.
//! 3. After [`Server::drain`] connections wait again. The drop then closes the socket, and the members turn
//!    to the next leader.
//!
//! All commits of a member share one connection, so a commit should not wait there. The member therefore lets
//! the server return a batch that a turn holds back: the server answers without a result, and the member
//! waits on another connection, with a claim, and sends the batch again. `run_once` returns such batches one
//! by one. The other batches of a request, such as those of `commit_all`, share one ticket, for which
//! `pass_turns` waits.
//!
//! Invariant: at most one connection uses a slot at a time. So the late request of a dead member cannot
//! replace the receipts of the next one, and a repeated request finds the receipts of the first attempt.

use std::collections::HashMap;
use std::io;
use std::net::Shutdown;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use pentad_core::turns::{Claim, Queue, Ticket};

use super::follower::Generation;
use super::handover::Handover;
use super::request::{Connection, Purpose, Request};
use crate::env::lock::{Condvar, Mutex, MutexGuard};
use crate::env::{Disk, Listener, Stream, Uninherited};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::head::{Flag, Flags};
use crate::log::publisher::{WriterKind, WriterLock};
use crate::open::open_store::OpenStore;
use crate::options::Warning;
use crate::write::executor::Executor;
use crate::write::job::{Job, JobResult};
use crate::write::receipt::Receipt;
use crate::write::turns::written_keys;

/// The pause after a failure to accept, such as a lack of descriptors.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A listening socket. Connections wait until [`Server::serve`], and again after [`Server::drain`].
#[derive(Debug)]
pub(super) struct Server {
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

/// The part of a server that its threads share.
#[derive(Debug)]
struct Shared {
    listener: Listener,
    /// Makes writes and turns wait until the holders of the previous leader's locks have them again.
    handover: Arc<Handover>,
    state: Mutex<State>,
    /// Wakes the acceptor when the server begins to serve, or stops.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The open store; `None` before `serve` and after `drain`.
    generation: Option<Arc<Generation>>,
    is_stopped: bool,
    /// The stream and the thread of each connection.
    connections: Vec<(Weak<Uninherited<Stream>>, JoinHandle<()>)>,
    /// A connection holds the mutex of its slot for as long as it lasts.
    slots: HashMap<u64, Arc<Mutex<()>>>,
}

impl Server {
    /// Begins to listen. The caller must hold the lock of the store.
    pub(super) fn start(flags: &Flags, handover: Arc<Handover>) -> Result<Self> {
        let listen_error = |e| Error::io("listen on", &flags.path.join(names::SOCKET), &e);
        let listener = flags.directory.listen(names::SOCKET, names::IDENTITY).map_err(listen_error)?;
        let shared =
            Arc::new(Shared { listener, handover, state: Mutex::default(), changed: Condvar::new() });
        let accepting = Arc::clone(&shared);
        let acceptor = Builder::new().name("pentad-accept".to_owned()).spawn(move || accepting.accept_all());
        Ok(Self { shared, acceptor: Some(acceptor.map_err(listen_error)?) })
    }

    /// Begins to answer requests with this open store.
    pub(super) fn serve(&self, generation: Arc<Generation>) {
        self.shared.state().generation = Some(generation);
        self.shared.changed.notify_all();
    }

    /// Tells the exclusive transactions of a deposed leader that they have lost their locks.
    pub(super) fn revoke_leases(&self) {
        if let Some(generation) = &self.shared.state().generation {
            generation.store.committer.turns.revoke_leases();
        }
    }

    /// Ends all connections and waits for their requests. The members repeat them with the next leader.
    pub(super) fn drain(&mut self) {
        let is_serving = self.shared.state().generation.is_some();
        if is_serving {
            // The next leader takes over only the locks of this leader. So locks of the previous leader must
            // first move here.
            self.shared.handover.finish();
        }
        let mut state = self.shared.state();
        let generation = state.generation.take();
        let connections = std::mem::take(&mut state.connections);
        let Some(generation) = generation else { return };
        for stream in connections.iter().filter_map(|(stream, _)| stream.upgrade()) {
            // This fails only if the connection has ended already.
            drop(stream.get().and_then(|stream| stream.shutdown(Shutdown::Both)));
        }
        // Stops a compaction that a member has requested.
        generation.store.state.lifecycle.closing.store(true, Ordering::Release);
        let committer = &generation.store.committer;
        if committer.turns.has_exclusive_turns() {
            // The locks go on in the next leader, so the writes that wait for them must not pass here.
            committer.queue.close(&**committer);
        }
        drop(state);
        committer.turns.close();
        for (_, thread) in connections {
            // The panic hook has reported a panic.
            drop(thread.join());
        }
    }

    /// Removes the socket if no other member needs it, because some programs cannot copy a directory with one.
    /// The caller must have lowered its flags and released the lock, so one of two closing members is the last.
    pub(super) fn remove_socket(flags: &Flags, disk: &Arc<dyn Disk>) -> Result<()> {
        if flags.is_raised(Flag::Member)? || matches!(flags.directory.inode(names::SOCKET), Ok(None)) {
            return Ok(());
        }
        // The lock keeps a new leader from creating its socket meanwhile.
        let _lock = match WriterLock::take(disk, &flags.path, WriterKind::Leader) {
            Err(error) if error.kind() == ErrorKind::Locked => return Ok(()),
            lock => lock?,
        };
        let path = flags.path.join(names::SOCKET);
        match disk.remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", &path, &e)),
            _ => Ok(()),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.drain();
        self.shared.state().is_stopped = true;
        self.shared.changed.notify_all();
        if self.shared.listener.stop().is_ok()
            && let Some(acceptor) = self.acceptor.take()
        {
            drop(acceptor.join());
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The acceptor thread: starts a thread for each connection, until the server is dropped.
    fn accept_all(self: Arc<Self>) {
        while let Some(accepted) = self.listener.accept().transpose() {
            let mut state = self.state();
            while state.generation.is_none() && !state.is_stopped {
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            let Some(generation) = state.generation.clone() else { return };
            state.connections.retain(|(_, thread)| !thread.is_finished());
            let started = accepted.and_then(|stream| self.start_serving(stream, &generation, &mut state));
            drop(state);
            let store_state = &generation.store.state;
            let has_failed = started.is_err();
            let started = started.map_err(|e| Error::io("accept a writer of", &store_state.dir, &e));
            store_state.background_errors.record("serving the other writers", started);
            if has_failed {
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    }

    /// Starts the thread of a new connection, and adds the connection to `state`.
    fn start_serving(
        self: &Arc<Self>,
        stream: Uninherited<Stream>,
        generation: &Arc<Generation>,
        state: &mut State,
    ) -> io::Result<()> {
        let stream = Arc::new(stream);
        let shared = Arc::clone(self);
        let generation = Arc::clone(generation);
        let weak_stream = Arc::downgrade(&stream);
        // A connection usually ends with an error. Its member repeats the request, or reports the failure.
        let serve = move || drop(shared.serve(Connection::new(stream, None), &generation.store));
        let thread = Builder::new().name("pentad-serve".to_owned()).spawn(serve)?;
        state.connections.push((weak_stream, thread));
        Ok(())
    }

    /// Answers the requests of one connection until it ends.
    fn serve(&self, mut connection: Connection, store: &OpenStore) -> io::Result<()> {
        // A permit keeps other members from taking over. A leader that they have already deposed gets none,
        // and ends the connection, so that the member turns to its successor.
        let take_permit = || store.state.permit()?.ok_or(io::Error::from(io::ErrorKind::ConnectionAborted));
        take_permit()?;
        let slot = match connection.receive_greeting(&store.state.dir)? {
            Ok(slot) => slot,
            Err(refusal) => {
                // The answer to a greeting has no room for a text, so only this process can give the remedy.
                store.state.options.warn(Warning::OlderWriter, &refusal.to_string());
                return connection.answer_greeting();
            }
        };
        let slot_lock = slot.map(|slot| Arc::clone(self.state().slots.entry(slot).or_default()));
        let _slot_guard = slot_lock.as_ref().map(|lock| lock.lock().unwrap_or_else(PoisonError::into_inner));
        connection.answer_greeting()?;

        let turns = &store.committer.turns;
        loop {
            // The leader holds no permit while it waits for a member.
            connection.wait_for_request()?;
            let permit = take_permit()?;
            match Request::receive(&mut connection, &store.committer)? {
                Request::Command(command) => connection.answer_command(&command.run(store))?,
                Request::Jobs { id, is_repeated, jobs } => {
                    let slot = slot.ok_or(io::ErrorKind::InvalidData)?;
                    // Waits until the holders of the previous leader's locks have them again.
                    self.handover.finish();
                    let ticket = pass_turns(store, &jobs);
                    let is_turned_away = ticket.as_ref().is_some_and(Ticket::is_turned_away);
                    let results = run_once(store, slot, id, is_repeated, is_turned_away, jobs);
                    drop(ticket);
                    drop(permit);
                    connection.answer_jobs(&results)?;
                }
                Request::Claim(claim, purpose) => {
                    drop(permit);
                    let ticket = self.wait_in(turns, &claim, purpose);
                    // The claim lasts until the connection ends.
                    let ended = connection.answer_claim(ticket.as_ref(), claim.lease());
                    // If `drain` has ended the connection, the ticket must last until no write can pass.
                    // `drain` holds this mutex until then.
                    drop(self.state());
                    return ended;
                }
            }
        }
    }

    /// Waits until the queue grants the claim; `None` if the queue refuses it.
    fn wait_in(&self, turns: &Queue, claim: &Claim, purpose: Purpose) -> Option<Ticket> {
        if let Purpose::Resume(grant) = purpose {
            // The member has this lock from the previous leader. The queue must grant it at once, or another
            // transaction has had the keys.
            let resume = || turns.turn_with_id(claim, grant.id).filter(Ticket::is_ready);
            return self.handover.resume(grant.epoch, resume).filter(Ticket::is_intact);
        }
        self.handover.finish();
        let ticket = match purpose {
            Purpose::Write => turns.write_unfenced(None, || claim.keys().clone()),
            _ => turns.turn(claim)?,
        };
        // A long lock turns an impatient ticket away, instead of making it wait.
        if claim.is_impatient() {
            ticket.make_impatient();
        }
        ticket.wait();
        let is_refused = ticket.is_turned_away() || (claim.is_exclusive() && !ticket.is_intact());
        (!is_refused).then_some(ticket)
    }
}

/// Takes one ticket for all batches that cannot be returned to the member one by one, and waits for it.
/// `None` if there is no such batch.
fn pass_turns(store: &OpenStore, jobs: &[Result<Job>]) -> Option<Ticket> {
    let batches = jobs.iter().flatten().filter_map(Job::batch);
    let mut batches = batches.filter(|batch| batch.admission.returned.is_none()).peekable();
    batches.peek()?;
    let keys = || written_keys(&store.state, batches);
    let ticket = store.committer.turns.write_unfenced(None, keys);
    // The member has waited already, so the ticket goes ahead of the turns, and waits only for locks.
    ticket.overtake();
    // A long lock turns the ticket away, and the member takes all these batches back. The holder of the lock
    // may need this connection for its own commit.
    ticket.make_impatient();
    ticket.wait();
    Some(ticket)
}

/// Runs the jobs of a request that have no receipt yet. Returns the result of each job, or `None` for a job
/// that a turn holds back. `is_turned_away` says that a long lock has refused the ticket from [`pass_turns`].
fn run_once(
    store: &OpenStore,
    slot: u64,
    request: u128,
    is_repeated: bool,
    is_turned_away: bool,
    jobs: Vec<Result<Job>>,
) -> Vec<Option<JobResult>> {
    let count = jobs.len();
    let mut answers = vec![None; count];
    // The jobs that must run now, and their positions in the request.
    let mut runnable = Vec::with_capacity(count);
    let mut positions = Vec::new();
    for (position, job) in jobs.into_iter().enumerate() {
        let receipt =
            Receipt::Slot { slot, position: position as u64, request, is_last: position + 1 == count };
        if is_repeated && let Some(result) = receipt.find(&store.state) {
            answers[position] = Some(result);
            continue;
        }
        let mut job = match job {
            Ok(job) => job,
            Err(error) => {
                answers[position] = Some(Err(error));
                continue;
            }
        };
        if let Job::Commit(batch) = &mut job {
            // A batch with the request id of a client keeps that id as its receipt.
            batch.receipt.get_or_insert_with(|| Box::new(receipt));
            // A batch that can be returned takes its own ticket, and does not wait for it.
            let can_be_returned = batch.admission.returned.is_some();
            let is_held_back = if can_be_returned {
                store.committer.ticket(&mut job).is_some_and(|ticket| !ticket.is_ready())
            } else {
                is_turned_away
            };
            if is_held_back {
                continue;
            }
        }
        runnable.push(job);
        positions.push(position);
    }

    let results = match runnable.len() {
        0 | 1 => runnable.drain(..).map(|job| store.committer.run(job)).collect(),
        job_count => store.committer.run_all(runnable).unwrap_or_else(|error| vec![Err(error); job_count]),
    };
    for (position, result) in positions.into_iter().zip(results) {
        answers[position] = Some(result.map_err(name_leader));
    }
    answers
}

/// Adds this process to the error of a poisoned store, because the member's user must know which process to
/// restart.
fn name_leader(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Poisoned => {
            Error::new(error.kind(), format!("in the leader, process {}: {error}", std::process::id()))
        }
        _ => error,
    }
}
