//! The leader's side of the socket: one thread for each connection, which joins the commit queue like any
//! other thread. So the commits of all processes share their syncs, and a stalled member delays nobody.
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

use pentad_turns::{Claim, KeySet, Queue, Ticket};

use super::follower::Generation;
use super::handover::Handover;
use super::request::{Connection, Purpose, Request};
use crate::env::lock::{Condvar, Mutex, MutexGuard};
use crate::env::{Disk, Listener, Stream, Uninherited};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::head::{Flag, Flags};
use crate::log::publisher::WriterLock;
use crate::open::open_store::OpenStore;
use crate::write::batch::{Batch, Expect};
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

#[derive(Debug)]
struct Shared {
    listener: Listener,
    handover: Arc<Handover>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    generation: Option<Arc<Generation>>,
    is_stopped: bool,
    connections: Vec<(Weak<Uninherited<Stream>>, JoinHandle<()>)>,
    slots: HashMap<u64, Arc<Mutex<()>>>,
}

impl Server {
    /// The caller must hold the lock of the store.
    pub(super) fn start(flags: &Flags, handover: Arc<Handover>) -> Result<Self> {
        let io = |e| Error::io("listen on", &flags.path.join(names::SOCKET), &e);
        let listener = flags.directory.listen(names::SOCKET, names::IDENTITY).map_err(io)?;
        let shared =
            Arc::new(Shared { listener, handover, state: Mutex::default(), changed: Condvar::new() });
        let accepting = Arc::clone(&shared);
        let acceptor = Builder::new().name("pentad-accept".to_owned()).spawn(move || accepting.accept_all());
        Ok(Self { shared, acceptor: Some(acceptor.map_err(io)?) })
    }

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
            // The next leader takes over only the locks of this one.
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
        let _lock = match WriterLock::take(disk, &flags.path, true) {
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
            let state = &generation.store.state;
            let has_failed = started.is_err();
            let started = started.map_err(|e| Error::io("accept a writer of", &state.dir, &e));
            state.background_errors.record("serving the other writers", started);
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
        // Every connection ends with an error. Its member repeats the request, or reports the failure.
        let serve = move || drop(shared.serve(Connection::new(stream, None), &generation.store));
        let thread = Builder::new().name("pentad-serve".to_owned()).spawn(serve)?;
        state.connections.push((weak_stream, thread));
        Ok(())
    }

    /// Answers the requests of one connection until it ends.
    fn serve(&self, mut connection: Connection, store: &OpenStore) -> io::Result<()> {
        // A deposed leader ends the connection, so the member turns to its successor.
        let permit = || store.state.permit()?.ok_or(io::Error::from(io::ErrorKind::ConnectionAborted));
        permit()?;
        let slot = connection.receive_greeting()?;
        let slot_lock = slot.map(|slot| Arc::clone(self.state().slots.entry(slot).or_default()));
        let _alone = slot_lock.as_ref().map(|lock| lock.lock().unwrap_or_else(PoisonError::into_inner));
        connection.answer_greeting()?;
        let turns = &store.committer.turns;
        let mut older = OlderMember::default();
        loop {
            connection.wait_for_request()?;
            let permit = permit()?;
            match Request::receive(&mut connection, &store.committer)? {
                Request::Command(command) => connection.answer_command(&command.run(store))?,
                Request::Jobs { id, is_repeated, jobs } => {
                    let slot = slot.ok_or(io::ErrorKind::InvalidData)?;
                    self.handover.finish();
                    let ticket = pass_turns(store, &jobs, older.turn.take(), &connection);
                    let is_locked = ticket.as_ref().is_some_and(Ticket::is_turned_away);
                    let keys = if connection.protocol.has_turns() {
                        None
                    } else {
                        keys_of_transactions(store, &jobs)
                    };
                    let results = run_once(store, slot, id, is_repeated, is_locked, jobs);
                    drop(ticket);
                    if let Some(keys) = keys {
                        older.count_conflict(turns, keys, &results);
                    }
                    drop(permit);
                    connection.answer_jobs(&results)?;
                }
                Request::Claim(claim, purpose) => {
                    drop(permit);
                    let ticket = self.wait_in(turns, &claim, purpose);
                    let ended = connection.answer_claim(ticket.as_ref(), claim.lease());
                    // If a drain has ended the connection, the ticket must last until no write can pass.
                    drop(self.state());
                    return ended;
                }
            }
        }
    }

    /// Waits until the queue grants the claim; `None` if the queue refuses it.
    fn wait_in(&self, turns: &Queue, claim: &Claim, purpose: Purpose) -> Option<Ticket> {
        if let Purpose::Resume(grant) = purpose {
            let resume = || turns.turn_with_id(claim, grant.id).filter(Ticket::is_ready);
            return self.handover.resume(grant.epoch, resume).filter(Ticket::is_intact);
        }
        self.handover.finish();
        let ticket = match purpose {
            Purpose::Write => turns.write(None, false, || claim.keys().clone()),
            _ => turns.turn(claim)?,
        };
        if claim.is_impatient() {
            ticket.make_impatient();
        }
        ticket.wait();
        let is_refused = ticket.is_turned_away() || (claim.is_exclusive() && !ticket.is_intact());
        (!is_refused).then_some(ticket)
    }
}

/// A member with version 1 cannot ask for turns, so it gets one after every third conflict in a row.
#[derive(Default)]
struct OlderMember {
    conflicts: u32,
    turn: Option<Ticket>,
}

impl OlderMember {
    fn count_conflict(&mut self, turns: &Queue, keys: KeySet, results: &[Option<JobResult>]) {
        let has_lost = results.iter().flatten().flatten().all(|outcome| !outcome.applied);
        self.conflicts = if has_lost { self.conflicts.saturating_add(1) } else { 0 };
        // A transaction gives up after a hundred runs. A condition that never holds must not delay others for ever.
        if (1..100).contains(&self.conflicts) && self.conflicts.is_multiple_of(3) {
            let turn = turns.turn(&Claim::new(keys, Duration::ZERO, false));
            if let Some(turn) = &turn {
                turn.wait();
            }
            self.turn = turn;
        }
    }
}

/// The written keys of the batches that depend on versions; `None` if there is no such batch.
fn keys_of_transactions(store: &OpenStore, jobs: &[Result<Job>]) -> Option<KeySet> {
    let is_optimistic = |Batch { contents, .. }: &&Batch| {
        !contents.range_conditions.is_empty()
            || contents.conditions.iter().any(|one| matches!(one.expect, Expect::Unmodified(_)))
    };
    let mut batches = jobs.iter().flatten().filter_map(Job::batch).filter(is_optimistic).peekable();
    batches.peek()?;
    Some(written_keys(&store.state, batches))
}

/// Lets the jobs that cannot be returned one by one pass the turns. A member with version 1 has not waited for them
/// yet. One with version 5 takes them all back from a long lock, whose holder may need this connection.
fn pass_turns(
    store: &OpenStore,
    jobs: &[Result<Job>],
    turn: Option<Ticket>,
    connection: &Connection,
) -> Option<Ticket> {
    let batches = jobs.iter().flatten().filter_map(Job::batch);
    let mut batches = batches.filter(|batch| batch.admission.returned.is_none()).peekable();
    batches.peek()?;
    let keys = || written_keys(&store.state, batches);
    let ticket = store.committer.turns.write(turn.as_ref().map(Ticket::id), false, keys);
    if connection.protocol.has_turns() {
        ticket.overtake();
    }
    if connection.protocol.returns_all_jobs() {
        ticket.make_impatient();
    }
    ticket.wait();
    Some(ticket)
}

/// Runs the jobs that have no receipt yet. Returns the results of all, or `None` for a job that a turn holds back.
fn run_once(
    store: &OpenStore,
    slot: u64,
    request: u128,
    is_repeated: bool,
    is_locked: bool,
    jobs: Vec<Result<Job>>,
) -> Vec<Option<JobResult>> {
    let count = jobs.len();
    let mut answers = vec![None; count];
    // The jobs that must run now, and their positions in the request.
    let mut new = Vec::with_capacity(count);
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
            batch.receipt.get_or_insert_with(|| Box::new(receipt));
            let is_held_back = match batch.admission.returned {
                Some(_) => store.committer.ticket(&mut job).is_some_and(|ticket| !ticket.is_ready()),
                None => is_locked,
            };
            if is_held_back {
                continue;
            }
        }
        new.push(job);
        positions.push(position);
    }
    let results = match new.len() {
        0 | 1 => new.drain(..).map(|job| store.committer.run(job)).collect(),
        count => store.committer.run_all(new).unwrap_or_else(|error| vec![Err(error); count]),
    };
    let name_leader = |error: Error| match error.kind() {
        ErrorKind::Poisoned => {
            Error::new(error.kind(), format!("in the leader, process {}: {error}", std::process::id()))
        }
        _ => error,
    };
    for (position, result) in positions.into_iter().zip(results) {
        answers[position] = Some(result.map_err(name_leader));
    }
    answers
}
