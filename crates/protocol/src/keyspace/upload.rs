//! Uploads to a cluster: values of any length, sent in pieces.
//!
//! 1. The user writes bytes to a `Sender`, which collects them in a buffer.
//! 2. When the buffer holds a whole *piece* and more bytes follow, the sender sends the piece. The cluster
//!    stores it invisibly.
//! 3. With the first piece the sender starts a `Lease`. Its thread keeps the upload from expiring, because
//!    the leader discards an upload that has had no step for five minutes.
//! 4. `finish` returns a [`Staged`] value, which holds the lease. A batch then puts that value under a key.
//! 5. The commit removes the upload, or else the drop of the lease discards it.
//!
//! Invariants:
//! - An upload holds one piece in memory. While a member is too old for uploads, it holds the value instead,
//!   up to the length that an ordinary put takes.
//! - A value that is shorter than a piece stays in memory until its commit.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload, wait};

use crate::caller::CompleteCaller;
use crate::limits::VALUE_BYTES_MAX;
use crate::staging::{PIECE_BYTES, Staging};
use crate::wire::{self, FailureKind, stage::Step};

/// The pause between the steps that keep an upload from expiring.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// How long a drop waits for the cluster to discard an upload. The process may end right after it.
const DISCARD_WAIT_MAX: Duration = Duration::from_secs(1);

/// [`Keyspace::upload`] of `keyspace`. The futures of `caller` must need no runtime.
pub fn upload(caller: impl CompleteCaller + 'static, keyspace: &dyn Keyspace) -> Result<Box<dyn Upload>> {
    let caller = Arc::new(caller);
    let staging = Staging::new()?;
    let store_id = keyspace.store_id();
    Ok(Box::new(Sender {
        caller,
        staging,
        store_id,
        buffer: Vec::new(),
        state: State::Unsent,
        discard_wait: DISCARD_WAIT_MAX,
    }))
}

/// An upload that is being written.
struct Sender<C> {
    caller: Arc<C>,
    /// The id of the upload, and the number of bytes that the cluster has acknowledged.
    staging: Staging,
    /// Identifies the store, so that no other store is given the value.
    store_id: Vec<u8>,
    /// The bytes that were not sent yet.
    buffer: Vec<u8>,
    state: State,
    /// How long the drop of the lease will wait for the cluster to discard the upload.
    discard_wait: Duration,
}

enum State {
    /// The buffer has all bytes so far.
    Unsent,
    /// The cluster has at least one piece.
    Sending(Lease),
    /// The first piece was refused with this error, because a member is too old for uploads. The buffer
    /// collects the whole value for an ordinary put, and the error is returned only if the value gets too
    /// long.
    Unsupported(Error),
    /// A write has failed. Later bytes and `finish` get the same error.
    Failed(Error),
}

impl<C: CompleteCaller + 'static> Sender<C> {
    /// Sends the buffer as the next piece. The result of the first piece decides the next state.
    fn send_buffer(&mut self) -> Result<()> {
        let piece = Bytes::from(std::mem::take(&mut self.buffer));
        let sent = wait(self.staging.step(&*self.caller, Step::Piece(piece.clone())));
        match (sent, &self.state) {
            (Ok(()), State::Unsent) => {
                let lease = Lease::start(Arc::clone(&self.caller), self.staging.clone(), self.discard_wait)?;
                self.state = State::Sending(lease);
            }
            (Err(failure), State::Unsent) if failure.kind() == FailureKind::Unsupported => {
                self.buffer = piece.into();
                self.state = State::Unsupported(failure.into());
            }
            (sent, _) => sent?,
        }
        Ok(())
    }

    /// Adds `bytes` to the buffer. A full buffer is sent only when a further byte needs the room.
    fn append(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let free_bytes = match &self.state {
                State::Unsent | State::Sending(_) => PIECE_BYTES - self.buffer.len(),
                State::Unsupported(_) if self.buffer.len() + bytes.len() <= VALUE_BYTES_MAX => bytes.len(),
                State::Unsupported(error) | State::Failed(error) => return Err(error.clone()),
            };
            if free_bytes == 0 {
                self.send_buffer()?;
                continue;
            }
            let (fitting, remaining) = bytes.split_at(free_bytes.min(bytes.len()));
            self.buffer.extend_from_slice(fitting);
            bytes = remaining;
        }
        Ok(())
    }
}

impl<C: CompleteCaller + 'static> Upload for Sender<C> {
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        matches!(self.state, State::Unsent) && self.buffer.len() + more_bytes <= PIECE_BYTES
    }

    fn write(&mut self, piece: &[u8]) -> Result<()> {
        let appended = self.append(piece);
        if let Err(error) = &appended {
            self.state = State::Failed(error.clone());
        }
        appended
    }

    fn discard_in_background(&mut self) {
        self.discard_wait = Duration::ZERO;
    }

    fn finish(mut self: Box<Self>) -> Result<Staged> {
        if matches!(self.state, State::Sending(_)) && !self.buffer.is_empty() {
            self.send_buffer()?;
        }
        let Self { staging, store_id, buffer, state, .. } = *self;
        let (length, value) = match state {
            State::Unsent | State::Unsupported(_) => (buffer.len() as u64, Value::Bytes(buffer.into())),
            State::Sending(lease) => {
                // The staged value may be cloned and put again. The commit of its last clone clears `keep`.
                let reference = wire::Staged { keep: true, ..staging.reference() };
                (staging.length, Value::Uploaded(reference, Arc::new(lease)))
            }
            State::Failed(error) => return Err(error),
        };
        Ok(Staged::new(length, Receipt { store_id, value }))
    }
}

/// The contents of a [`Staged`] value that was made here.
struct Receipt {
    store_id: Vec<u8>,
    value: Value,
}

/// The value of a finished upload.
#[derive(Clone)]
pub(super) enum Value {
    /// Nothing was sent, so the value travels in an ordinary put.
    Bytes(Bytes),
    /// The cluster has the value. A put names it by this reference, and the lease keeps it alive.
    Uploaded(wire::Staged, Arc<Lease>),
}

impl Value {
    /// Unwraps `staged` for a commit to `keyspace`. Refuses a value that was uploaded to another store.
    pub(super) fn of(staged: &Staged, keyspace: &dyn Keyspace) -> Result<Self> {
        let receipt = staged.receipt::<Receipt>()?;
        if receipt.store_id != keyspace.store_id() {
            let text = "a staged value can be put only into the store that it was written to";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(receipt.value.clone())
    }
}

/// Keeps an upload from expiring, by a thread of its own. Dropping the lease discards the upload.
pub(super) struct Lease {
    /// The id of the upload.
    pub(super) id: Bytes,
    /// Tells the thread how to end. Only the first message counts.
    ending: mpsc::Sender<Ending>,
    /// A channel without messages, which closes when the thread ends. Unlike a join, a wait for it can time
    /// out. The mutex only makes the lease `Sync`.
    thread_ended: Mutex<mpsc::Receiver<Infallible>>,
    /// How long the drop waits for the thread.
    discard_wait: Duration,
}

/// How a lease ends.
enum Ending {
    /// A commit has removed the upload.
    Committed,
    /// The thread has to ask the cluster to remove the upload.
    Discard,
}

impl Lease {
    /// Starts the thread for the upload `staging`.
    fn start(
        caller: Arc<impl CompleteCaller + 'static>,
        staging: Staging,
        discard_wait: Duration,
    ) -> Result<Self> {
        let (ending, ending_receiver) = mpsc::channel();
        let (thread_alive, thread_ended) = mpsc::channel();
        let id = staging.reference().upload;
        std::thread::Builder::new().name("pentad-upload".to_owned()).spawn(move || {
            // The drop of this sender closes `thread_ended`.
            let _thread_alive = thread_alive;
            renew_until_end(&*caller, staging, &ending_receiver);
        })?;
        Ok(Self { id, ending, thread_ended: Mutex::new(thread_ended), discard_wait })
    }

    /// Ends the lease after a commit has removed the upload.
    pub(super) fn end(&self) {
        _ = self.ending.send(Ending::Committed);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // After `Lease::end` the thread does not read this message.
        _ = self.ending.send(Ending::Discard);
        let thread_ended = self.thread_ended.get_mut().unwrap_or_else(PoisonError::into_inner);
        _ = thread_ended.recv_timeout(self.discard_wait);
    }
}

/// The thread of a lease. It ignores the failure of a step: the upload then expires at worst, and its next
/// piece or its commit reports that.
fn renew_until_end(caller: &impl CompleteCaller, mut staging: Staging, ending: &mpsc::Receiver<Ending>) {
    loop {
        match ending.recv_timeout(RENEWAL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {
                // An empty piece only keeps the upload from expiring.
                drop(wait(staging.step(caller, Step::Piece(Bytes::new()))));
            }
            Ok(Ending::Discard) | Err(RecvTimeoutError::Disconnected) => {
                drop(wait(staging.discard(caller)));
                return;
            }
            Ok(Ending::Committed) => return,
        }
    }
}
