//! Uploads to a cluster: values of any length, sent in pieces.
//!
//! Invariants:
//! - An upload holds one piece in memory. While a member is too old for uploads, it holds the value instead, up
//!   to the length that an ordinary put takes.
//! - A value that is shorter than a piece stays in memory until its commit.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload, wait};

use crate::complete::CompleteCaller;
use crate::limits::VALUE_BYTES_MAX;
use crate::staging::{PIECE_BYTES, Staging};
use crate::wire::complete::{self as wire, FailureKind, stage::Step};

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

struct Sender<C> {
    caller: Arc<C>,
    staging: Staging,
    store_id: Vec<u8>,
    /// The bytes that were not sent yet.
    buffer: Vec<u8>,
    state: State,
    discard_wait: Duration,
}

enum State {
    Unsent,
    Sending(Lease),
    /// A member is too old for uploads.
    Unsupported(Error),
    Failed(Error),
}

impl<C: CompleteCaller + 'static> Sender<C> {
    fn send(&mut self) -> Result<()> {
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

    fn append(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let capacity = match &self.state {
                State::Unsent | State::Sending(_) => PIECE_BYTES - self.buffer.len(),
                State::Unsupported(_) if self.buffer.len() + bytes.len() <= VALUE_BYTES_MAX => bytes.len(),
                State::Unsupported(error) | State::Failed(error) => return Err(error.clone()),
            };
            if capacity == 0 {
                self.send()?;
                continue;
            }
            let (taken, rest) = bytes.split_at(capacity.min(bytes.len()));
            self.buffer.extend_from_slice(taken);
            bytes = rest;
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
            self.send()?;
        }
        let Self { staging, store_id, buffer, state, .. } = *self;
        let (length, value) = match state {
            State::Unsent | State::Unsupported(_) => (buffer.len() as u64, Value::Bytes(buffer.into())),
            State::Sending(lease) => {
                (staging.length, Value::Uploaded(staging.reference(true), Arc::new(lease)))
            }
            State::Failed(error) => return Err(error),
        };
        Ok(Staged::new(length, Receipt { store_id, value }))
    }
}

struct Receipt {
    store_id: Vec<u8>,
    value: Value,
}

/// The value of a finished upload.
#[derive(Clone)]
pub(super) enum Value {
    Bytes(Bytes),
    Uploaded(wire::Staged, Arc<Lease>),
}

impl Value {
    /// Refuses a value that was uploaded to another store.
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
    pub(super) id: Bytes,
    /// The first message ends the thread.
    ending: mpsc::Sender<Ending>,
    /// Closes when the thread ends.
    ended: Mutex<mpsc::Receiver<Infallible>>,
    discard_wait: Duration,
}

/// How a lease ends.
enum Ending {
    /// A commit has removed the upload.
    Committed,
    Discard,
}

impl Lease {
    fn start(
        caller: Arc<impl CompleteCaller + 'static>,
        mut staging: Staging,
        discard_wait: Duration,
    ) -> Result<Self> {
        let (ending, end) = mpsc::channel();
        let (running, ended) = mpsc::channel();
        let id = staging.reference(true).upload;
        // If a step fails here, the upload expires. Its next piece or its commit then reports that.
        std::thread::Builder::new().name("pentad-upload".to_owned()).spawn(move || {
            let _running = running;
            loop {
                match end.recv_timeout(RENEWAL_INTERVAL) {
                    Err(RecvTimeoutError::Timeout) => {
                        drop(wait(staging.step(&*caller, Step::Piece(Bytes::new()))))
                    }
                    Ok(Ending::Discard) | Err(RecvTimeoutError::Disconnected) => {
                        drop(wait(staging.discard(&*caller)));
                        return;
                    }
                    Ok(Ending::Committed) => return,
                }
            }
        })?;
        Ok(Self { id, ending, ended: Mutex::new(ended), discard_wait })
    }

    /// Ends the lease after a commit has removed the upload.
    pub(super) fn end(&self) {
        _ = self.ending.send(Ending::Committed);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        _ = self.ending.send(Ending::Discard);
        _ = self.ended.get_mut().unwrap_or_else(PoisonError::into_inner).recv_timeout(self.discard_wait);
    }
}
