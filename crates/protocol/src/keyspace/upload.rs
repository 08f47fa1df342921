//! Uploads to a cluster: values of any length, sent in pieces.
//!
//! 1. The user writes bytes to a `Sender`, which collects them in a buffer.
//! 2. When the buffer holds a whole piece and more bytes follow, the sender sends the piece. The cluster
//!    stores it invisibly.
//! 3. With the first piece the sender starts a `Lease`. Its thread keeps the upload from expiring, because
//!    the leader discards an upload that has had no step for five minutes.
//! 4. `finish` returns a [`Staged`] value, which holds the lease. A batch then puts that value under a key.
//! 5. The commit removes the upload, or else the drop of the lease discards it.
//!
//! A value of up to one piece takes only step 1. It stays in its buffer until its commit.
//!
//! Invariant: an upload has at most one piece in its buffer, and the [`Spool`] bounds the memory of all buffers.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload, wait};
use tokio::runtime::Handle;

use crate::spool::{Buffer, Spool, Unsent};
use crate::staging::{Origin, PIECE_BYTES, Staging};
use crate::transport::Transport;
use crate::wire::{self, stage::Step};

/// The pause between the steps that keep an upload from expiring.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// How long a drop waits for the cluster to discard an upload. The process may end right after it.
const DISCARD_WAIT_MAX: Duration = Duration::from_secs(1);

/// [`Keyspace::upload`] of `keyspace`. The futures of `transport` must need no runtime.
pub fn upload(
    transport: impl Transport + 'static,
    runtime: &Handle,
    spool: &Arc<Spool>,
    keyspace: &dyn Keyspace,
) -> Result<Box<dyn Upload>> {
    let transport = Arc::new(transport);
    let staging = Staging::new()?;
    let store_id = keyspace.store_id();
    Ok(Box::new(Sender {
        transport,
        runtime: runtime.clone(),
        staging,
        store_id,
        buffer: Buffer::new(spool),
        state: State::Unsent,
        discard_wait: DISCARD_WAIT_MAX,
    }))
}

/// An upload that is being written.
struct Sender<T> {
    transport: Arc<T>,
    /// Runs the timers and the cleanup of a commit with a pack.
    runtime: Handle,
    /// The id of the upload, and the number of bytes that the cluster has acknowledged.
    staging: Staging,
    /// Identifies the store, so that no other store is given the value.
    store_id: Vec<u8>,
    /// The bytes that were not sent yet.
    buffer: Buffer,
    state: State,
    /// How long the drop of the lease will wait for the cluster to discard the upload.
    discard_wait: Duration,
}

enum State {
    /// The buffer has all bytes so far.
    Unsent,
    /// The cluster has at least one piece.
    Sending(Lease),
    /// A write has failed. Later bytes and `finish` get the same error.
    Failed(Error),
}

impl<T: Transport + 'static> Sender<T> {
    /// Sends the buffer as the next piece.
    fn send_buffer(&mut self) -> Result<()> {
        let piece = self.buffer.take().read()?;
        wait(self.staging.step(&*self.transport, Step::Piece(piece)))?;
        if matches!(self.state, State::Unsent) {
            let lease = Lease::start(Arc::clone(&self.transport), self.staging.clone(), self.discard_wait)?;
            self.state = State::Sending(lease);
        }
        Ok(())
    }

    /// Adds `bytes` to the buffer. A full buffer is sent only when a further byte needs the room.
    fn append(&mut self, mut bytes: &[u8]) -> Result<()> {
        if let State::Failed(error) = &self.state {
            return Err(error.clone());
        }
        while !bytes.is_empty() {
            if self.buffer.len() == PIECE_BYTES {
                self.send_buffer()?;
            }
            let free_bytes = PIECE_BYTES - self.buffer.len();
            let (fitting, remaining) = bytes.split_at(free_bytes.min(bytes.len()));
            self.buffer.append(fitting)?;
            bytes = remaining;
        }
        Ok(())
    }
}

impl<T: Transport + 'static> Upload for Sender<T> {
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        let stays_short =
            matches!(self.state, State::Unsent) && self.buffer.len() + more_bytes <= PIECE_BYTES;
        stays_short && self.buffer.stays_in_memory(more_bytes)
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
        if matches!(self.state, State::Sending(_)) && self.buffer.len() > 0 {
            self.send_buffer()?;
        }
        let Self { transport, runtime, staging, store_id, buffer, state, .. } = *self;
        let (length, value) = match state {
            State::Unsent => {
                let length = buffer.len() as u64;
                let origin = Origin::new(transport, runtime, buffer.spool());
                (length, Value::Short(buffer.finish()?, Arc::new(origin)))
            }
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
    /// The commit sends the value.
    Short(Unsent, Arc<Origin>),
    /// The cluster has the value. A put names it by this reference, and the lease keeps it alive.
    Uploaded(wire::Staged, Arc<Lease>),
}

impl Value {
    /// Unwraps `staged` for a commit to the store `store_id`. Refuses a value that was uploaded to another store.
    pub(super) fn of(staged: &Staged, store_id: &[u8]) -> Result<Self> {
        let receipt = staged.receipt::<Receipt>()?;
        if receipt.store_id != store_id {
            let text = "a staged value can be put only into the store that it was written to";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(receipt.value.clone())
    }
}

/// Keeps an upload from expiring, by a thread of its own. Dropping the lease discards the upload.
pub(super) struct Lease {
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
        transport: Arc<impl Transport + 'static>,
        staging: Staging,
        discard_wait: Duration,
    ) -> Result<Self> {
        let (ending, ending_receiver) = mpsc::channel();
        let (thread_alive, thread_ended) = mpsc::channel();
        std::thread::Builder::new().name("pentad-upload".to_owned()).spawn(move || {
            // The drop of this sender closes `thread_ended`.
            let _thread_alive = thread_alive;
            renew_until_end(&*transport, staging, &ending_receiver);
        })?;
        Ok(Self { ending, thread_ended: Mutex::new(thread_ended), discard_wait })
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
fn renew_until_end(transport: &impl Transport, mut staging: Staging, ending: &mpsc::Receiver<Ending>) {
    loop {
        match ending.recv_timeout(RENEWAL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {
                // An empty piece only keeps the upload from expiring.
                drop(wait(staging.step(transport, Step::Piece(Bytes::new()))));
            }
            Ok(Ending::Discard) | Err(RecvTimeoutError::Disconnected) => {
                drop(wait(staging.discard(transport)));
                return;
            }
            Ok(Ending::Committed) => return,
        }
    }
}
