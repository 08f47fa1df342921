//! Uploads: long values and long writes, which arrive in many entries and are committed by one.
//!
//! - The pieces are system entries of the store. An upload therefore survives a new leader, a restart and a
//!   snapshot. Reads, watches and the batch log do not see it.
//! - Each replica also appends the pieces to a stream of its store, the *draft*, for up to 16 uploads at a time. The
//!   last entry then puts that stream. A replica that has restarted or installed a snapshot since the first piece
//!   writes the stream at that entry, and applies nothing else meanwhile.
//! - A value reaches the disk three times: in the Raft log, as pieces, and as a value. Compaction frees the pieces
//!   after the commit.
//! - A client discards a dropped upload, and renews an idle one every minute. The leader discards an upload
//!   after five minutes without a step.
//!
//! Invariant: results depend only on the system entries. A replica without the draft copies the pieces at the
//! commit.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::Bytes;
use pentad_engine::{BATCH_BYTES_MAX, Batch, StagedStream, Store, StreamWriter, VALUE_BYTES_MAX};
use pentad_protocol::decode_part;
use pentad_protocol::wire::complete::{self as wire, condition::Expect, operation::Kind, stage::Step};
use pentad_server::writes::join_parts;

use super::keys::{self, UploadKind, UploadRecord};
use crate::command::StagedValues;
use crate::error::{Error, ErrorKind, Result};

/// The limits are part of the storage format: with other limits a node would give other results.
const UPLOADS_MAX: u64 = 10_000;
/// One commit removes all pieces of an upload.
const PIECES_MAX: u64 = 1 << 19;
/// The longest batch, plus its framing and its conditions.
const WRITE_BYTES_MAX: u64 = BATCH_BYTES_MAX + (256 << 20);
/// Each draft holds a file and 2 MiB of memory.
const DRAFTS_MAX: usize = 16;
/// An estimate of the header and the key of a piece.
const PIECE_HEADER_BYTES: u64 = 64;

/// The unfinished uploads by id.
pub(super) struct Uploads {
    store: Store,
    records: BTreeMap<Bytes, UploadRecord>,
    drafts: BTreeMap<Bytes, Draft>,
}

enum Draft {
    Open(Box<StreamWriter>),
    Finished(StagedStream),
}

/// The ids and records of the uploads in `store`.
fn records(store: &Store) -> Result<impl Iterator<Item = (Bytes, UploadRecord)> + use<>> {
    let entries = store.system_entries(keys::UPLOADS)?.into_iter();
    Ok(entries
        .filter_map(|(name, value)| Some((name.slice(keys::UPLOADS.len()..), UploadRecord::decode(&value)?))))
}

/// The uploads that have had no step since `time_ns`.
pub(crate) fn idle_uploads(store: &Store, time_ns: u64) -> Result<Vec<Bytes>> {
    Ok(records(store)?.filter(|(_, record)| record.time_ns < time_ns).map(|(id, _)| id).collect())
}

/// The space that the unfinished uploads take in `store`, without their drafts.
pub(crate) fn upload_bytes(store: &Store) -> Result<u64> {
    Ok(records(store)?.map(|(_, record)| record.length + record.pieces * PIECE_HEADER_BYTES).sum())
}

impl Uploads {
    pub(super) fn load(store: &Store) -> Result<Self> {
        Ok(Self { store: store.clone(), records: records(store)?.collect(), drafts: BTreeMap::new() })
    }

    /// Adds a step to `batch`. Returns the record after it, for [`Uploads::note`].
    pub(super) fn plan(
        &self,
        stage: &wire::Stage,
        time_ns: u64,
        batch: &mut Batch,
    ) -> Result<Option<UploadRecord>> {
        let found = self.records.get(&stage.upload).copied();
        let (bytes, kind) = match &stage.step {
            Some(Step::Piece(piece)) => (piece, UploadKind::Value),
            Some(Step::Part(part)) => (part, UploadKind::Write),
            Some(Step::Discard(_)) | None => {
                self.remove(&stage.upload, batch);
                return Ok(None);
            }
        };
        let mut record = match found {
            Some(record) => UploadRecord { time_ns, ..record },
            None if stage.offset > 0 || bytes.is_empty() => return Err(missing()),
            None => {
                check_limit("the number of unfinished uploads", self.records.len() as u64 + 1, UPLOADS_MAX)?;
                UploadRecord { length: 0, pieces: 0, time_ns, kind }
            }
        };
        if !bytes.is_empty() {
            check_fits(&record, stage.offset, kind)?;
            batch.put_system(keys::piece_entry(&stage.upload, record.pieces), bytes);
            record.length += bytes.len() as u64;
            record.pieces += 1;
            check_limit("the number of pieces of the upload", record.pieces, PIECES_MAX)?;
            if kind == UploadKind::Write {
                check_limit("the length in bytes of the staged write", record.length, WRITE_BYTES_MAX)?;
            }
        }
        batch.put_system(keys::upload_entry(&stage.upload), record.encode());
        Ok(Some(record))
    }

    /// Notes a step after its commit.
    pub(super) fn note(&mut self, stage: &wire::Stage, record: Option<UploadRecord>) {
        let Some(record) = record else { return self.forget(&stage.upload) };
        self.records.insert(stage.upload.clone(), record);
        let Some(Step::Piece(piece)) = &stage.step else { return };
        if piece.is_empty() {
            return;
        }
        if let Err(error) = self.extend_draft(stage, piece) {
            tracing::warn!(%error, "cannot write an upload in advance; its commit will copy it");
        }
    }

    fn extend_draft(&mut self, stage: &wire::Stage, piece: &[u8]) -> Result<()> {
        let mut writer = match self.drafts.remove(&stage.upload) {
            Some(Draft::Open(writer)) => writer,
            None if stage.offset == 0 && self.drafts.len() < DRAFTS_MAX => Box::new(self.store.stream()?),
            Some(Draft::Finished(_)) | None => return Ok(()),
        };
        append(&mut writer, piece)?;
        self.drafts.insert(stage.upload.clone(), Draft::Open(writer));
        Ok(())
    }

    /// Adds the removal of an upload to `batch`. Call [`Uploads::forget`] after its commit.
    pub(super) fn remove(&self, id: &Bytes, batch: &mut Batch) {
        let Some(record) = self.records.get(id) else { return };
        batch.delete_system(keys::upload_entry(id));
        for number in 0..record.pieces {
            batch.delete_system(keys::piece_entry(id, number));
        }
    }

    pub(super) fn forget(&mut self, id: &Bytes) {
        self.records.remove(id);
        self.drafts.remove(id);
    }

    /// Removes the files of the drafts. Call this before the store is closed.
    pub(super) fn drop_drafts(&mut self) {
        self.drafts.clear();
    }

    /// Joins the parts of a staged write.
    pub(super) fn write(&self, staged: &wire::Staged) -> Result<wire::Write> {
        let parts = self.pieces(staged, UploadKind::Write)?.map(|part| decode_part(&part?));
        join_parts(parts)?.ok_or_else(missing)
    }

    /// The staged values that `write` puts or expects.
    pub(super) fn values(&mut self, write: &wire::Write) -> Result<StagedValues> {
        let mut values = StagedValues::default();
        let mut expected_bytes = 0_u64;
        for staged in expected(write) {
            expected_bytes = expected_bytes.saturating_add(staged.length);
            check_limit("the length in bytes of the expected values", expected_bytes, VALUE_BYTES_MAX)?;
            let pieces: Vec<Bytes> = self.pieces(staged, UploadKind::Value)?.collect::<Result<_>>()?;
            values.expected.insert(staged.upload.clone(), pieces.concat().into());
        }
        for staged in stored(write) {
            values.streams.insert(staged.upload.clone(), self.stream(staged)?);
        }
        Ok(values)
    }

    fn stream(&mut self, staged: &wire::Staged) -> Result<StagedStream> {
        let pieces = self.pieces(staged, UploadKind::Value)?;
        let stream = match self.drafts.remove(&staged.upload) {
            Some(Draft::Finished(stream)) => stream,
            Some(Draft::Open(writer)) => writer.finish()?,
            None => {
                let mut writer = self.store.stream()?;
                for piece in pieces {
                    append(&mut writer, &piece?)?;
                }
                writer.finish()?
            }
        };
        self.drafts.insert(staged.upload.clone(), Draft::Finished(stream.clone()));
        Ok(stream)
    }

    /// The pieces of a complete upload, read as they are taken.
    fn pieces(
        &self,
        staged: &wire::Staged,
        kind: UploadKind,
    ) -> Result<impl Iterator<Item = Result<Bytes>> + use<>> {
        pieces(&self.store, self.records.get(&staged.upload).ok_or_else(missing)?, staged, kind)
    }
}

/// Joins the parts of a staged write outside the state machine; `None` if `store` lacks a part.
pub(crate) fn staged_write(store: &Store, staged: &wire::Staged) -> Result<Option<wire::Write>> {
    let record = || Ok::<_, Error>(store.get_system(keys::upload_entry(&staged.upload))?);
    let found = record()?.and_then(|value| UploadRecord::decode(&value));
    // A new leader may not have applied the last parts yet, so only the state machine can refuse the length.
    let Some(found) = found.filter(|found| found.length == staged.length) else { return Ok(None) };
    let parts = pieces(store, &found, staged, UploadKind::Write)?;
    match join_parts(parts.map(|part| decode_part(&part?).map_err(Error::from))) {
        // An earlier attempt has committed it meanwhile.
        Err(_) if record()?.is_none() => Ok(None),
        joined => joined,
    }
}

fn pieces(
    store: &Store,
    record: &UploadRecord,
    staged: &wire::Staged,
    kind: UploadKind,
) -> Result<impl Iterator<Item = Result<Bytes>> + use<>> {
    check_fits(record, staged.length, kind)?;
    let store = store.clone();
    let id = staged.upload.clone();
    Ok((0..record.pieces).map(move |number| {
        let lost = || {
            let text = format!("{}: piece {number} of an upload is missing", store.path().display());
            Error::new(ErrorKind::Damaged, text)
        };
        Ok(store.get_system(keys::piece_entry(&id, number))?.ok_or_else(lost)?.into())
    }))
}

/// The uploads that `write` refers to as values.
pub(super) fn used_by(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
    expected(write).chain(stored(write))
}

fn expected(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
    write.conditions.iter().filter_map(|condition| match &condition.expect {
        Some(Expect::StagedValue(staged)) => Some(staged),
        _ => None,
    })
}

fn stored(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
    write.kinds().filter_map(|kind| match kind {
        Kind::PutStaged(put) => put.value.as_ref(),
        Kind::PutHashed(put) => put.staged.as_ref(),
        _ => None,
    })
}

fn append(writer: &mut StreamWriter, piece: &[u8]) -> Result<()> {
    writer.write_all(piece).map_err(|error| Error::io("write an upload", &error))
}

/// Refuses an upload that is not of this `kind`, or does not have exactly this `length` so far.
fn check_fits(record: &UploadRecord, length: u64, kind: UploadKind) -> Result<()> {
    let text = if record.kind != kind {
        "an upload holds either a value or a write, and this one holds the other".to_owned()
    } else if record.length != length {
        format!("the upload has {} bytes, not {length}", record.length)
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::InvalidInput, format!("{text}; nothing was written")))
}

fn check_limit(measure: &str, actual: u64, limit: u64) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    let text = format!("{measure} is {actual}, and the limit is {limit}; nothing was written");
    Err(Error::new(ErrorKind::LimitExceeded, text))
}

fn missing() -> Error {
    let text = "the cluster does not have the upload: it was committed or discarded, or it was idle for five \
         minutes; nothing was written";
    Error::new(ErrorKind::InvalidInput, text)
}
