//! `Uploads`: the values and writes that are too long for one message, and that clients therefore send to a
//! `Writer` in steps.
//!
//! 1. The client draws an id, and sends each step with its offset. A step is a *piece* of a value, which goes
//!    to the store at once, or a *part* of a write, which stays in memory.
//! 2. A final write names the id and the total length. It gets the contents from `value` or `parts`.
//! 3. The writer removes the upload when that write is applied, unless the client wants to keep it.
//!
//! An upload also ends when the client discards it, after five minutes without a step, and with its writer.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload};
use pentad_protocol::wire::{self, stage::Step};

/// The most uploads of all clients together.
const UPLOADS_MAX: usize = 256;
/// The server refuses further parts while those of all uploads have more bytes than this.
const PART_BYTES_MAX: u64 = 1_280 << 20;
/// An upload without a step for this long is discarded.
const IDLE_MAX: Duration = Duration::from_secs(300);

enum Contents {
    /// A value that still takes pieces.
    Pieces(Box<dyn Upload>),
    /// A finished value, which a batch can put.
    Value(Staged),
    /// The encoded parts of a write.
    Parts(Vec<Bytes>),
}

struct OpenUpload {
    contents: Contents,
    /// The bytes of all steps so far, and so the offset of the next step.
    length: u64,
    last_step: Instant,
}

/// The uploads by id. All methods may block, because their lock is held while a piece is written to the
/// store.
#[derive(Default)]
pub(super) struct Uploads(Mutex<HashMap<Bytes, OpenUpload>>);

impl Uploads {
    fn all(&self) -> MutexGuard<'_, HashMap<Bytes, OpenUpload>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Discards the uploads of clients that have gone.
    pub(super) fn expire(&self) {
        self.all().retain(|_, upload| upload.last_step.elapsed() < IDLE_MAX);
    }

    /// The total length of all uploads.
    pub(super) fn bytes(&self) -> u64 {
        self.all().values().map(|upload| upload.length).sum()
    }

    /// Appends a piece of a value or a part of a write to an upload, or discards the upload. A step at offset
    /// 0 begins an upload. An empty step only keeps an upload from expiring.
    pub(super) fn step(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        wire::Stage { upload: id, offset, step }: wire::Stage,
    ) -> Result<()> {
        let mut all = self.all();
        let part_bytes = bytes_of_parts(&all);
        // The upload is taken out, and put back at the end. So a discard and every error remove it.
        let existing = all.remove(&id);
        let (bytes, is_part) = match step {
            Some(Step::Piece(piece)) => (piece, false),
            Some(Step::Part(part)) => (part, true),
            Some(Step::Discard(_)) | None => return Ok(()),
        };
        let has_too_many_parts = is_part && part_bytes > PART_BYTES_MAX;
        if all.len() >= UPLOADS_MAX || has_too_many_parts {
            let text = format!(
                "the server holds at most {UPLOADS_MAX} uploads, and {PART_BYTES_MAX} bytes of unfinished \
                 writes"
            );
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
        let (mut contents, mut length) = match existing {
            Some(upload) => (upload.contents, upload.length),
            // The step continues an upload that does not exist.
            None if offset > 0 || bytes.is_empty() => return Err(missing()),
            None if is_part => (Contents::Parts(Vec::new()), 0),
            None => (Contents::Pieces(keyspace.upload()?), 0),
        };
        // A client repeats a step whose answer it has missed. The upload has those bytes already.
        let is_repeated = offset < length;
        if !bytes.is_empty() && !is_repeated {
            match &mut contents {
                Contents::Pieces(upload) if offset == length && !is_part => upload.write(&bytes)?,
                Contents::Parts(parts) if offset == length && is_part => parts.push(bytes.clone()),
                // The step leaves a gap, is of the wrong kind, or follows the end of the value.
                _ => return Err(missing()),
            }
            length += bytes.len() as u64;
        }
        all.insert(id, OpenUpload { contents, length, last_step: Instant::now() });
        Ok(())
    }

    /// Finishes an upload of pieces, and returns its value. The upload stays, so that a repeated write finds
    /// it.
    pub(super) fn value(&self, staged: &wire::Staged) -> Result<Staged> {
        let mut all = self.all();
        let removed = all.remove(&staged.upload);
        let upload = removed.filter(|upload| upload.length == staged.length).ok_or_else(missing)?;
        let value = match upload.contents {
            Contents::Pieces(pieces) => pieces.finish()?,
            Contents::Value(value) => value,
            Contents::Parts(_) => return Err(missing()),
        };
        all.insert(staged.upload.clone(), OpenUpload { contents: Contents::Value(value.clone()), ..upload });
        Ok(value)
    }

    /// The encoded parts of an upload, if it has the length that the client expects.
    pub(super) fn parts(&self, staged: &wire::Staged) -> Result<Vec<Bytes>> {
        match self.all().get(&staged.upload) {
            Some(OpenUpload { contents: Contents::Parts(parts), length, .. }) if *length == staged.length => {
                Ok(parts.clone())
            }
            _ => Err(missing()),
        }
    }

    pub(super) fn remove(&self, ids: &[Bytes]) {
        self.all().retain(|id, _| !ids.contains(id));
    }
}

/// The memory that the parts of writes take.
fn bytes_of_parts(uploads: &HashMap<Bytes, OpenUpload>) -> u64 {
    let with_parts = uploads.values().filter(|upload| matches!(upload.contents, Contents::Parts(_)));
    with_parts.map(|upload| upload.length).sum()
}

/// The error for an upload that the server does not have in the state that the client expects.
pub(super) fn missing() -> Error {
    Error::new(
        ErrorKind::InvalidInput,
        "the upload is incomplete, has expired, or went to an earlier writer; send it again",
    )
}
