//! Long values and long writes that clients send in steps. They end with the writer.
//!
//! The pieces of a value go to the store at once. The parts of a write stay in memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_keyspace::{Error, ErrorKind, Keyspace, Result, Staged, Upload};
use pentad_protocol::wire::complete::{self as wire, stage::Step};

const UPLOADS_MAX: usize = 256;
const PART_BYTES_MAX: u64 = 1_280 << 20;
const IDLE_MAX: Duration = Duration::from_secs(300);

enum Contents {
    Pieces(Box<dyn Upload>),
    Value(Staged),
    Parts(Vec<Bytes>),
}

struct OpenUpload {
    contents: Contents,
    length: u64,
    used: Instant,
}

/// The uploads by id. All methods block.
#[derive(Default)]
pub(super) struct Uploads(Mutex<HashMap<Bytes, OpenUpload>>);

impl Uploads {
    fn all(&self) -> MutexGuard<'_, HashMap<Bytes, OpenUpload>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Discards the uploads of clients that have gone.
    pub(super) fn expire(&self) {
        self.all().retain(|_, upload| upload.used.elapsed() < IDLE_MAX);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.all().values().map(|upload| upload.length).sum()
    }

    /// Appends a piece of a value or a part of a write to an upload, or discards the upload.
    pub(super) fn step(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        wire::Stage { upload: id, offset, step }: wire::Stage,
    ) -> Result<()> {
        let mut all = self.all();
        let part_bytes: u64 = all
            .values()
            .filter(|upload| matches!(upload.contents, Contents::Parts(_)))
            .map(|upload| upload.length)
            .sum();
        // After an error the upload stays removed.
        let found = all.remove(&id);
        let (bytes, is_part) = match step {
            Some(Step::Piece(piece)) => (piece, false),
            Some(Step::Part(part)) => (part, true),
            Some(Step::Discard(_)) | None => return Ok(()),
        };
        if all.len() >= UPLOADS_MAX || (is_part && part_bytes > PART_BYTES_MAX) {
            let text = format!(
                "the server holds at most {UPLOADS_MAX} uploads, and {PART_BYTES_MAX} bytes of unfinished writes"
            );
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
        let (mut contents, mut length) = match found {
            Some(upload) => (upload.contents, upload.length),
            None if offset > 0 || bytes.is_empty() => return Err(missing()),
            None if is_part => (Contents::Parts(Vec::new()), 0),
            None => (Contents::Pieces(keyspace.upload()?), 0),
        };
        // A client repeats a step whose answer it has missed.
        if !bytes.is_empty() && offset >= length {
            match &mut contents {
                Contents::Pieces(upload) if offset == length && !is_part => upload.write(&bytes)?,
                Contents::Parts(parts) if offset == length && is_part => parts.push(bytes.clone()),
                _ => return Err(missing()),
            }
            length += bytes.len() as u64;
        }
        all.insert(id, OpenUpload { contents, length, used: Instant::now() });
        Ok(())
    }

    /// Finishes an upload of pieces, and returns its value. The upload stays, so that a repeated write finds it.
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

pub(super) fn missing() -> Error {
    Error::new(
        ErrorKind::InvalidInput,
        "the upload is incomplete, has expired, or went to an earlier writer; send it again",
    )
}
