//! `Uploads`: the values and writes that are too long for one message, and that clients therefore send to a
//! `Writer` in steps.
//!
//! 1. The client draws an id, and sends each step with its offset. The pieces of a value and the values
//!    of a pack go to the store at once. The parts of a write stay in memory.
//! 2. A final write names the id and the total length. It gets the contents from `value` or `parts`.
//! 3. The writer removes the upload when that write is applied, unless the client wants to keep it.
//!
//! An upload also ends when the client discards it, after five minutes without a step, and with its writer.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload};
use pentad_protocol::wire::{self, stage::Step};
use pentad_protocol::{OPERATIONS_MAX, decode_pack};

/// The most uploads of all clients together.
const UPLOADS_MAX: usize = 256;
/// The server refuses further parts while those of all uploads have more bytes than this.
const PART_BYTES_MAX: u64 = 1_280 << 20;
/// The server refuses further values while the packs of all uploads have this many.
const PACKED_VALUES_MAX: usize = OPERATIONS_MAX;
/// An upload without a step for this long is discarded.
const IDLE_MAX: Duration = Duration::from_secs(300);

enum Contents {
    /// A value that still takes pieces.
    Pieces(Box<dyn Upload>),
    /// A finished value, which a batch can put.
    Value(Staged),
    /// The encoded parts of a write.
    Parts(Vec<Bytes>),
    /// The values of a pack.
    Pack(Vec<Staged>),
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

    /// Appends a step to an upload, or discards the upload. A step at offset 0 begins an upload. An empty step
    /// only keeps an upload from expiring.
    pub(super) fn step(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        wire::Stage { upload: id, offset, step }: wire::Stage,
    ) -> Result<()> {
        let mut all = self.all();
        let room = check_room(&all, &id, step.as_ref());
        // The upload is taken out, and put back at the end. So a discard and every error remove it.
        let existing = all.remove(&id);
        let Some(step @ (Step::Piece(bytes) | Step::Part(bytes) | Step::Pack(bytes))) = &step else {
            return Ok(());
        };
        room?;
        let (mut contents, mut length) = match (existing, step) {
            (Some(upload), _) => (upload.contents, upload.length),
            // The step continues an upload that does not exist.
            (None, _) if offset > 0 || bytes.is_empty() => return Err(missing()),
            (None, Step::Part(_)) => (Contents::Parts(Vec::new()), 0),
            (None, Step::Pack(_)) => (Contents::Pack(Vec::new()), 0),
            (None, _) => (Contents::Pieces(keyspace.upload()?), 0),
        };
        // A client repeats a step whose answer it has missed. The upload has those bytes already.
        let is_repeated = offset < length;
        if !bytes.is_empty() && !is_repeated {
            match (&mut contents, step) {
                _ if offset > length => return Err(missing()),
                (Contents::Pieces(upload), Step::Piece(_)) => upload.write(bytes)?,
                (Contents::Parts(parts), Step::Part(_)) => parts.push(bytes.clone()),
                (Contents::Pack(values), Step::Pack(_)) => {
                    for value in decode_pack(bytes)? {
                        let mut upload = keyspace.upload()?;
                        upload.write(&value)?;
                        values.push(upload.finish()?);
                    }
                }
                // The step is of the wrong kind, or follows the end of the value.
                _ => return Err(missing()),
            }
            length += bytes.len() as u64;
        }
        all.insert(id, OpenUpload { contents, length, last_step: Instant::now() });
        Ok(())
    }

    /// Returns the value that `staged` names, which finishes an upload of pieces. The upload stays, so that a
    /// repeated write finds it.
    pub(super) fn value(&self, staged: &wire::Staged) -> Result<Staged> {
        let mut all = self.all();
        if let Some(OpenUpload { contents: Contents::Pack(values), .. }) = all.get(&staged.upload) {
            let value = values.get(staged.index as usize);
            return value.filter(|value| value.length() == staged.length).cloned().ok_or_else(missing);
        }
        let removed = all.remove(&staged.upload);
        let upload = removed.filter(|upload| upload.length == staged.length).ok_or_else(missing)?;
        let value = match upload.contents {
            Contents::Pieces(pieces) => pieces.finish()?,
            Contents::Value(value) => value,
            Contents::Parts(_) | Contents::Pack(_) => return Err(missing()),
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

    pub(super) fn remove(&self, ids: &HashSet<Bytes>) {
        self.all().retain(|id, _| !ids.contains(id));
    }
}

/// Refuses a `step` of the upload `id` if all uploads together are at a limit that concerns it.
fn check_room(uploads: &HashMap<Bytes, OpenUpload>, id: &Bytes, step: Option<&Step>) -> Result<()> {
    let mut part_bytes = 0;
    let mut packed_values = 0;
    for upload in uploads.values() {
        match &upload.contents {
            Contents::Parts(_) => part_bytes += upload.length,
            Contents::Pack(values) => packed_values += values.len(),
            Contents::Pieces(_) | Contents::Value(_) => {}
        }
    }
    let limit = match step {
        _ if uploads.len() >= UPLOADS_MAX && !uploads.contains_key(id) => format!("{UPLOADS_MAX} uploads"),
        Some(Step::Part(_)) if part_bytes > PART_BYTES_MAX => {
            format!("{PART_BYTES_MAX} bytes of unfinished writes")
        }
        Some(Step::Pack(_)) if packed_values >= PACKED_VALUES_MAX => {
            format!("{PACKED_VALUES_MAX} short streams of unfinished writes")
        }
        _ => return Ok(()),
    };
    Err(Error::new(ErrorKind::LimitExceeded, format!("the server holds at most {limit}")))
}

/// The error for an upload that the server does not have in the state that the client expects.
pub(super) fn missing() -> Error {
    Error::new(
        ErrorKind::InvalidInput,
        "the upload is incomplete, has expired, or went to an earlier writer; send it again",
    )
}
