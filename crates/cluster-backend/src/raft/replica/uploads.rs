//! Uploads: long values and long writes, which arrive in many Raft entries and are committed by one.
//!
//! 1. The client sends the upload in *steps*, one in each entry. `plan_step` stores the *piece* of a step as
//!    a system entry of the store. An upload therefore survives a new leader, a restart and a snapshot, but
//!    reads, watches and the batch log do not see it.
//! 2. After the commit of a step, `note_step` also appends the piece of a value to a stream of the store, the
//!    *draft*. A replica keeps drafts for up to 16 uploads at a time.
//! 3. A last write refers to the upload, with a `wire::Staged`. `staged_values` turns the draft into the
//!    value of a put. `join_write` decodes the pieces of a *staged write*, which are called *parts*, into one
//!    write.
//! 4. The commit of that write removes the pieces (`add_removal`), and compaction frees their space.
//!
//! So a value reaches the disk three times: in the Raft log, as pieces, and as a value. A draft only spreads
//! the third write over the steps, and may be missing: after a restart or an installed snapshot since the
//! first piece, beyond the 16 drafts, or after an error of the disk. The replica then writes the whole stream
//! at the last entry, and applies nothing else meanwhile.
//!
//! The pieces of a pack each hold several short values. Its draft has a stream for each value.
//!
//! A client discards a dropped upload, and renews an idle upload every minute. The leader discards an upload
//! after five minutes without a step.
//!
//! Invariant: results depend only on the system entries. A replica without the draft copies the pieces at the
//! commit.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::Bytes;
use pentad_engine::{BATCH_BYTES_MAX, Batch, StagedStream, Store, StreamWriter, VALUE_BYTES_MAX};
use pentad_protocol::wire::{self, condition::Expect, operation::Kind, stage::Step};
use pentad_protocol::{decode_pack, decode_part};
use pentad_server::writes::join_parts;

use super::keys::{self, StoredUpload, UploadKind};
use crate::command::StagedValues;
use crate::error::{Error, ErrorKind, Result};

// The next four limits are part of the storage format: with other limits a node would give other results.
/// The most unfinished uploads.
const UPLOADS_MAX: u64 = 10_000;
/// The most pieces of an upload, because one commit has to remove them all.
const PIECES_MAX: u64 = 1 << 19;
/// The most values of a pack.
const PACK_VALUES_MAX: usize = 1 << 20;
/// The longest staged write: the longest batch, plus space for its framing and its conditions.
const WRITE_BYTES_MAX: u64 = BATCH_BYTES_MAX + (256 << 20);
/// The most drafts that grow with their uploads. Each holds a file and 2 MiB of memory.
const DRAFTS_MAX: usize = 16;
/// An estimate of the header and the key of a piece.
const PIECE_HEADER_BYTES: u64 = 64;

/// The unfinished uploads by id.
pub(super) struct Uploads {
    store: Store,
    /// A copy of the uploads in the store.
    stored: BTreeMap<Bytes, StoredUpload>,
    drafts: BTreeMap<Bytes, Draft>,
}

/// The pieces of an upload, written to streams of the store.
enum Draft {
    /// More pieces can be appended.
    Open(Box<StreamWriter>),
    /// A write has asked for the stream. It is kept in case that write fails or keeps the upload.
    Finished(StagedStream),
    /// The values of a pack so far.
    Pack(Vec<StagedStream>),
}

/// The ids and states of the uploads in `store`.
fn stored_uploads(store: &Store) -> Result<impl Iterator<Item = (Bytes, StoredUpload)> + use<>> {
    let entries = store.system_entries(keys::UPLOADS)?.into_iter();
    Ok(entries.filter_map(|(name, value)| {
        let id = name.slice(keys::UPLOADS.len()..);
        let upload = StoredUpload::decode(&value)?;
        Some((id, upload))
    }))
}

/// The uploads that have had no step since `time_ns`.
pub(crate) fn idle_uploads(store: &Store, time_ns: u64) -> Result<Vec<Bytes>> {
    Ok(stored_uploads(store)?.filter(|(_, upload)| upload.time_ns < time_ns).map(|(id, _)| id).collect())
}

/// The space that the unfinished uploads take in `store`, without their drafts.
pub(crate) fn upload_bytes(store: &Store) -> Result<u64> {
    Ok(stored_uploads(store)?.map(|(_, upload)| upload.length + upload.pieces * PIECE_HEADER_BYTES).sum())
}

impl Uploads {
    pub(super) fn load(store: &Store) -> Result<Self> {
        Ok(Self { store: store.clone(), stored: stored_uploads(store)?.collect(), drafts: BTreeMap::new() })
    }

    /// Adds the system entries of a step to `batch`. Returns the state of the upload after the step, or
    /// `None` if the step discards the upload. Pass that result to [`Uploads::note_step`] after the commit.
    pub(super) fn plan_step(
        &self,
        stage: &wire::Stage,
        time_ns: u64,
        batch: &mut Batch,
    ) -> Result<Option<StoredUpload>> {
        let found = self.stored.get(&stage.upload).copied();
        let (bytes, kind) = match &stage.step {
            Some(Step::Piece(piece)) => (piece, UploadKind::Value),
            Some(Step::Part(part)) => (part, UploadKind::Write),
            Some(Step::Pack(step)) => (step, UploadKind::Pack),
            Some(Step::Discard(_)) | None => {
                self.add_removal(&stage.upload, batch);
                return Ok(None);
            }
        };
        let mut upload = match found {
            Some(upload) => StoredUpload { time_ns, ..upload },
            // Only a step with bytes at offset 0 begins an upload.
            None if stage.offset > 0 || bytes.is_empty() => return Err(missing_upload()),
            None => {
                check_limit("the number of unfinished uploads", self.stored.len() as u64 + 1, UPLOADS_MAX)?;
                StoredUpload { length: 0, pieces: 0, time_ns, kind }
            }
        };
        // A step without bytes only renews the upload.
        if !bytes.is_empty() {
            check_fits(&upload, stage.offset, kind)?;
            batch.put_system(keys::piece_entry(&stage.upload, upload.pieces), bytes);
            upload.length += bytes.len() as u64;
            upload.pieces += 1;
            check_limit("the number of pieces of the upload", upload.pieces, PIECES_MAX)?;
            if kind == UploadKind::Write {
                check_limit("the length in bytes of the staged write", upload.length, WRITE_BYTES_MAX)?;
            }
        }
        batch.put_system(keys::upload_entry(&stage.upload), upload.encode());
        Ok(Some(upload))
    }

    /// Updates the state in memory and the draft, after the commit of a step. `upload` is the result of
    /// [`Uploads::plan_step`].
    pub(super) fn note_step(&mut self, stage: &wire::Stage, upload: Option<StoredUpload>) {
        let Some(upload) = upload else { return self.forget(&stage.upload) };
        self.stored.insert(stage.upload.clone(), upload);
        let extended = match &stage.step {
            Some(Step::Piece(piece)) if !piece.is_empty() => self.extend_draft(stage, piece),
            Some(Step::Pack(step)) => self.extend_pack(stage, step),
            _ => return,
        };
        if let Err(error) = extended {
            tracing::warn!(%error, "cannot write an upload in advance; its commit will copy it");
        }
    }

    /// Appends a piece to the draft of its upload. After an error the upload has no draft.
    fn extend_draft(&mut self, stage: &wire::Stage, piece: &[u8]) -> Result<()> {
        let mut writer = match self.drafts.remove(&stage.upload) {
            Some(Draft::Open(writer)) => writer,
            // A draft must begin with the first piece.
            None if stage.offset == 0 && self.drafts.len() < DRAFTS_MAX => Box::new(self.store.stream()?),
            // A finished draft cannot grow, and would lack this piece, so it stays removed.
            Some(Draft::Finished(_) | Draft::Pack(_)) | None => return Ok(()),
        };
        append(&mut writer, piece)?;
        self.drafts.insert(stage.upload.clone(), Draft::Open(writer));
        Ok(())
    }

    /// Adds the values of a step to the draft of their pack. After an error the pack has no draft.
    fn extend_pack(&mut self, stage: &wire::Stage, step: &Bytes) -> Result<()> {
        let mut streams = match self.drafts.remove(&stage.upload) {
            Some(Draft::Pack(streams)) => streams,
            None if stage.offset == 0 && self.drafts.len() < DRAFTS_MAX => Vec::new(),
            _ => return Ok(()),
        };
        // All drafts together keep no more values than one pack may have, which bounds their memory.
        let value_count = |draft: &Draft| if let Draft::Pack(streams) = draft { streams.len() } else { 0 };
        let other_values: usize = self.drafts.values().map(value_count).sum();
        if other_values + streams.len() < PACK_VALUES_MAX {
            self.unpack(step, &mut streams)?;
            self.drafts.insert(stage.upload.clone(), Draft::Pack(streams));
        }
        Ok(())
    }

    /// Appends a stream for each value in this step of a pack.
    fn unpack(&self, step: &Bytes, streams: &mut Vec<StagedStream>) -> Result<()> {
        let values = decode_pack(step)?;
        let count = streams.len() + values.len();
        check_limit("the number of values of the pack", count as u64, PACK_VALUES_MAX as u64)?;
        for value in values {
            let mut writer = self.store.stream()?;
            append(&mut writer, &value)?;
            streams.push(writer.finish()?);
        }
        Ok(())
    }

    pub(super) fn is_pack(&self, id: &Bytes) -> bool {
        self.stored.get(id).is_some_and(|upload| upload.kind == UploadKind::Pack)
    }

    /// Adds the removal of an upload to `batch`. Call [`Uploads::forget`] after its commit.
    pub(super) fn add_removal(&self, id: &Bytes, batch: &mut Batch) {
        let Some(upload) = self.stored.get(id) else { return };
        batch.delete_system(keys::upload_entry(id));
        for number in 0..upload.pieces {
            batch.delete_system(keys::piece_entry(id, number));
        }
    }

    /// Removes an upload and its draft from memory.
    pub(super) fn forget(&mut self, id: &Bytes) {
        self.stored.remove(id);
        self.drafts.remove(id);
    }

    /// Removes the files of the drafts. Call this before the store is closed.
    pub(super) fn drop_drafts(&mut self) {
        self.drafts.clear();
    }

    pub(super) fn join_write(&self, staged: &wire::Staged) -> Result<wire::Write> {
        let parts = self.pieces(staged, UploadKind::Write)?.map(|part| decode_part(&part?));
        join_parts(parts)?.ok_or_else(missing_upload)
    }

    /// The uploaded values of `write`: those that its conditions expect, read into memory, and those that it
    /// puts, as streams. This finishes the drafts of the puts, and leaves the stored uploads as they are, so
    /// the call can be repeated.
    pub(super) fn staged_values(&mut self, write: &wire::Write) -> Result<StagedValues> {
        let mut values = StagedValues::default();
        let mut expected_bytes = 0_u64;
        for staged in uploads_in_conditions(write) {
            expected_bytes = expected_bytes.saturating_add(staged.length);
            check_limit("the length in bytes of the expected values", expected_bytes, VALUE_BYTES_MAX)?;
            let pieces: Vec<Bytes> = self.pieces(staged, UploadKind::Value)?.collect::<Result<_>>()?;
            values.expected.insert(staged.upload.clone(), pieces.concat().into());
        }
        for staged in uploads_in_puts(write) {
            let stream = match self.stored.get(&staged.upload).copied() {
                Some(upload) if upload.kind == UploadKind::Pack => {
                    self.packed_value(staged, upload.length)?
                }
                _ => self.finish_draft(staged)?,
            };
            values.streams.insert((staged.upload.clone(), staged.index), stream);
        }
        Ok(values)
    }

    /// The stream with the value of a complete upload. Without a draft, this writes the stream from the
    /// pieces.
    fn finish_draft(&mut self, staged: &wire::Staged) -> Result<StagedStream> {
        // This reads nothing yet. It checks the upload, so that a replica with a draft refuses the same
        // writes as a replica without it.
        let pieces = self.pieces(staged, UploadKind::Value)?;
        let stream = match self.drafts.remove(&staged.upload) {
            Some(Draft::Finished(stream)) => stream,
            Some(Draft::Open(writer)) => writer.finish()?,
            Some(Draft::Pack(_)) | None => {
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

    /// The stream with the value that `staged` names in a pack of `pack_length` bytes. Without a draft, this
    /// writes the streams of all values from the pieces.
    fn packed_value(&mut self, staged: &wire::Staged, pack_length: u64) -> Result<StagedStream> {
        let streams = match self.drafts.remove(&staged.upload) {
            Some(Draft::Pack(streams)) => streams,
            _ => {
                let whole_pack = wire::Staged { length: pack_length, ..staged.clone() };
                let mut streams = Vec::new();
                for step in self.pieces(&whole_pack, UploadKind::Pack)? {
                    self.unpack(&step?, &mut streams)?;
                }
                streams
            }
        };
        let stream =
            streams.get(staged.index as usize).filter(|stream| stream.length() == staged.length).cloned();
        self.drafts.insert(staged.upload.clone(), Draft::Pack(streams));
        stream.ok_or_else(|| {
            let wire::Staged { index, length, .. } = staged;
            let text = format!("the pack has no value {index} of {length} bytes; nothing was written");
            Error::new(ErrorKind::InvalidInput, text)
        })
    }

    /// The pieces of a complete upload, read as they are taken.
    fn pieces(
        &self,
        staged: &wire::Staged,
        kind: UploadKind,
    ) -> Result<impl Iterator<Item = Result<Bytes>> + use<>> {
        let upload = self.stored.get(&staged.upload).ok_or_else(missing_upload)?;
        read_pieces(&self.store, upload, staged, kind)
    }
}

/// Joins the parts of a staged write outside the state machine, so that the leader can check the write
/// against the size bound before it proposes it. Where `Uploads::join_write` refuses an upload that is
/// missing or has another length, this returns `None`, because entries are applied to `store` meanwhile.
pub(crate) fn staged_write(store: &Store, staged: &wire::Staged) -> Result<Option<wire::Write>> {
    let read_upload = || Ok::<_, Error>(store.get_system(keys::upload_entry(&staged.upload))?);
    let Some(upload) = read_upload()?.and_then(|value| StoredUpload::decode(&value)) else { return Ok(None) };
    // A new leader may not have applied the last parts yet, so only the state machine can refuse the length.
    if upload.length != staged.length {
        return Ok(None);
    }
    let parts = read_pieces(store, &upload, staged, UploadKind::Write)?;
    match join_parts(parts.map(|part| decode_part(&part?).map_err(Error::from))) {
        // The upload has vanished during the read, for example because an earlier attempt has committed it.
        Err(_) if read_upload()?.is_none() => Ok(None),
        joined => joined,
    }
}

/// Checks that `upload` has the length of `staged` and this `kind`. Returns its pieces, which are read as
/// they are taken.
fn read_pieces(
    store: &Store,
    upload: &StoredUpload,
    staged: &wire::Staged,
    kind: UploadKind,
) -> Result<impl Iterator<Item = Result<Bytes>> + use<>> {
    check_fits(upload, staged.length, kind)?;
    let store = store.clone();
    let id = staged.upload.clone();
    Ok((0..upload.pieces).map(move |number| {
        let lost = || {
            let text = format!("{}: piece {number} of an upload is missing", store.path().display());
            Error::new(ErrorKind::Damaged, text)
        };
        Ok(store.get_system(keys::piece_entry(&id, number))?.ok_or_else(lost)?.into())
    }))
}

/// The uploads that `write` refers to as values.
pub(super) fn used_by(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
    uploads_in_conditions(write).chain(uploads_in_puts(write))
}

fn uploads_in_conditions(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
    write.conditions.iter().filter_map(|condition| match &condition.expect {
        Some(Expect::StagedValue(staged)) => Some(staged),
        _ => None,
    })
}

fn uploads_in_puts(write: &wire::Write) -> impl Iterator<Item = &wire::Staged> {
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
fn check_fits(upload: &StoredUpload, length: u64, kind: UploadKind) -> Result<()> {
    let refuse = |why: &str| Err(Error::new(ErrorKind::InvalidInput, format!("{why}; nothing was written")));
    if upload.kind != kind {
        return refuse("an upload holds either a value or a write, and this one holds the other");
    }
    if upload.length != length {
        return refuse(&format!("the upload has {} bytes, not {length}", upload.length));
    }
    Ok(())
}

fn check_limit(measure: &str, actual: u64, limit: u64) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    let text = format!("{measure} is {actual}, and the limit is {limit}; nothing was written");
    Err(Error::new(ErrorKind::LimitExceeded, text))
}

fn missing_upload() -> Error {
    let text = "the cluster does not have the upload: it was committed or discarded, or it was idle for five \
         minutes; nothing was written";
    Error::new(ErrorKind::InvalidInput, text)
}
