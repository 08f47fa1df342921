//! Stages values and writes that do not fit into one message.
//!
//! An upload has a random id, and grows by *steps*. Each step is a small write of its own, which changes no
//! key. It carries a *piece* of a value, a *part* of a write, or some values of a [`pack`].
//!
//! The function `write` first sends the spooled streams of a write as a pack. The rest may have up to 1 GiB. If
//! it is too large for one message of 64 MiB:
//!
//! 1. Each value of more than 8 MiB becomes an upload of pieces, and the write refers to that upload.
//! 2. If the write is still too large, it becomes an upload of parts. A part is an encoded `Write` with some
//!    of the conditions or some of the operations.
//! 3. A last write refers to the uploads, and commits everything.
//! 4. If that write is not applied, the uploads are discarded, or else they expire.
//!
//! A commit sends at most 8 MiB of streams in one message, and only a few commits read from the client's
//! spool at a time. The pieces of a stream have 2 MiB.
//!
//! Invariants: a write that fits is sent as it is. Any other write is still one commit,
//! and nothing of it is visible before that commit.

mod pack;
mod senders;

use bytes::Bytes;
use prost::Message;

pub use self::pack::decode_pack;
pub(crate) use self::pack::{Origin, SpooledPut};
pub(crate) use self::senders::Senders;
use crate::limits::{STAGED_BYTES_MAX, VALUE_BYTES_MAX, check_key};
use crate::security::random_bytes;
use crate::transport::Transport;
use crate::wire::{
    self, Failure, FailureKind, Write, WriteRequest, WriteResult, call, condition::Expect, operation::Kind,
    reply, stage::Step,
};

/// The most bytes of a piece, and of a part with more than one operation. Steps are this small, so that other
/// writers never wait long behind one.
pub(crate) const PIECE_BYTES: usize = 2 << 20;
/// The most operations or conditions of a part. The limit on bytes is not enough, because short operations
/// take far more memory decoded than encoded.
const PART_ITEMS_MAX: usize = 32_768;
/// In a write that does not fit into a message, longer values get uploads of their own. The short streams
/// within any write have at most this length together.
pub(crate) const INLINE_BYTES_MAX: usize = 8 << 20;
/// The length of the random id of an upload.
const UPLOAD_ID_BYTES: usize = 16;
/// The bytes that a hash counts as, in place of a key.
const HASH_BYTES: usize = 8;

/// An upload, as far as the cluster has acknowledged it.
#[derive(Clone, Debug)]
pub(crate) struct Staging {
    id: Bytes,
    /// The bytes of all acknowledged steps, which is the offset of the next step.
    pub(crate) length: u64,
}

impl Staging {
    /// An upload without steps. The cluster learns of it with its first step.
    pub(crate) fn new() -> Result<Self, Failure> {
        Ok(Self { id: Bytes::copy_from_slice(&random_bytes::<UPLOAD_ID_BYTES>()?), length: 0 })
    }

    /// Sends the next step, and waits until the cluster has acknowledged it.
    pub(crate) async fn step(&mut self, transport: &impl Transport, step: Step) -> Result<(), Failure> {
        let length = match &step {
            Step::Piece(bytes) | Step::Part(bytes) | Step::Pack(bytes) => bytes.len() as u64,
            Step::Discard(_) => 0,
        };
        let stage = wire::Stage { upload: self.id.clone(), offset: self.length, step: Some(step) };
        let request =
            WriteRequest { write: Some(single_operation(Kind::Stage(stage))), ..WriteRequest::default() };
        if let Err(failure) = send(transport, request).await {
            // A step changes no key, so the user need not wonder whether it took place.
            if failure.outcome_unknown {
                let text = format!("an upload was interrupted, and no key was changed: {}", failure.message);
                return Err(Failure::new(FailureKind::Unavailable, text));
            }
            return Err(failure);
        }
        self.length += length;
        Ok(())
    }

    /// Asks the cluster to remove the upload.
    pub(crate) async fn discard(&mut self, transport: &impl Transport) -> Result<(), Failure> {
        self.step(transport, Step::Discard(wire::Nothing {})).await
    }

    /// The reference by which a write names this upload. It does not set `keep`, so the commit of that write
    /// removes the upload.
    pub(crate) fn reference(&self) -> wire::Staged {
        wire::Staged { upload: self.id.clone(), length: self.length, keep: false, index: 0 }
    }
}

/// A write that has only this operation.
fn single_operation(kind: Kind) -> Write {
    Write { operations: vec![kind.into()], ..Write::default() }
}

/// Sends a write as one message.
async fn send(transport: &impl Transport, request: WriteRequest) -> Result<WriteResult, Failure> {
    match transport.call(call::Kind::Write(request)).await? {
        reply::Kind::Write(result) => Ok(result),
        _ => Err(Failure::wrong_reply_to_write()),
    }
}

/// Executes a write of any permitted size. The puts in `spooled` have no values in `request` yet.
pub(crate) async fn write(
    transport: &impl Transport,
    request: WriteRequest,
    spooled: &[SpooledPut],
) -> Result<WriteResult, Failure> {
    if spooled.is_empty() {
        return write_inline(transport, request).await;
    }
    // Boxed, because the future of every write is as large as its largest path.
    Box::pin(pack::write(transport, request, spooled)).await
}

/// Executes a write that has all its values, or names their uploads.
async fn write_inline(transport: &impl Transport, request: WriteRequest) -> Result<WriteResult, Failure> {
    if request.write.as_ref().is_none_or(fits_one_message) {
        return send(transport, request).await;
    }
    Box::pin(write_staged(transport, request)).await
}

/// Whether `write` needs no staging. The first test spares all but the largest writes the full check. So a
/// short write that breaks another limit also counts as fitting; staging would not help it.
fn fits_one_message(write: &Write) -> bool {
    write.encoded_len() <= VALUE_BYTES_MAX || write.check_limits().is_ok()
}

/// Stages a write that is too large for one message, and commits it.
async fn write_staged(transport: &impl Transport, request: WriteRequest) -> Result<WriteResult, Failure> {
    let mut write = request.write.unwrap_or_default();
    check_totals(&write)?;
    let mut uploads = Vec::new();
    // The block catches each `?`, so that the uploads can be discarded after a failure.
    let stage_and_commit = async {
        stage_values(transport, &mut write, &mut uploads).await?;
        if !fits_one_message(&write) {
            // The leader does not look for a fence in the parts. So the fence stays in the last write, and so
            // does `merges_hashes`, which means nothing in a part.
            let conditions = write.take_fences();
            let merges_hashes = std::mem::take(&mut write.merges_hashes);
            let steps = write.into_parts().map(Step::Part);
            let staged = stage(transport, steps, &mut uploads).await?;
            write = Write { conditions, merges_hashes, ..single_operation(Kind::StagedWrite(staged)) };
        }
        send(transport, WriteRequest { write: Some(write), ..request }).await
    };
    let outcome = stage_and_commit.await;

    // An applied write has removed its uploads. After an outage or a timeout a discard would probably fail
    // too, so the uploads are left to expire.
    let should_discard = match &outcome {
        Ok(result) => !result.applied,
        Err(failure) => !matches!(failure.kind(), FailureKind::Unavailable | FailureKind::TimedOut),
    };
    if should_discard {
        for upload in uploads.iter_mut().filter(|upload| upload.length > 0) {
            let discarded = upload.discard(transport).await;
            if discarded.is_err() {
                // The leader discards the remaining uploads when they expire.
                break;
            }
        }
    }
    outcome
}

/// Refuses a write that is too large even for staging, before anything is sent. The limits are those of a
/// store in a local directory.
fn check_totals(write: &Write) -> Result<(), Failure> {
    write.check_operations()?;
    let mut longest_value = 0;
    for condition in &write.conditions {
        check_key(&condition.key)?;
        if let Some(Expect::Value(value)) = &condition.expect {
            longest_value = longest_value.max(value.len());
        }
    }
    let checked_length = |key: &[u8]| check_key(key).map(|()| key.len());
    let mut total_bytes = 0;
    let mut operation_count = 0;
    for kind in write.kinds() {
        let (key_bytes, value_bytes) = match kind {
            Kind::Put(put) => (checked_length(&put.key)?, put.value.len()),
            Kind::PutHashed(put) => (HASH_BYTES, put.value.len()),
            Kind::Delete(wire::Delete { key })
            | Kind::DeleteWithHashed(wire::Delete { key })
            | Kind::PutStaged(wire::PutStaged { key, .. })
            | Kind::Increment(wire::Increment { key, .. })
            | Kind::CheckedIncrement(wire::CheckedIncrement { key, .. })
            | Kind::SetExpiry(wire::SetExpiry { key, .. }) => (checked_length(key)?, 0),
            Kind::Rename(rename) => (checked_length(&rename.from)? + checked_length(&rename.to)?, 0),
            Kind::DeleteHashed(_) => (HASH_BYTES, 0),
            Kind::DeleteRange(_) | Kind::DropNamespace(_) => (0, 0),
            Kind::Within(_)
            | Kind::MakeNamespace(_)
            | Kind::Stage(_)
            | Kind::StagedWrite(_)
            | Kind::Tail(_) => continue,
        };
        longest_value = longest_value.max(value_bytes);
        total_bytes += key_bytes + value_bytes;
        operation_count += 1;
    }
    let (measure, actual) = if longest_value > STAGED_BYTES_MAX {
        ("the value's length in bytes", longest_value)
    } else if operation_count > 1 && total_bytes > STAGED_BYTES_MAX {
        // A single value of the greatest length is allowed, whatever the length of its key.
        ("the batch's length in bytes", total_bytes)
    } else {
        return Ok(());
    };
    Err(Failure::invalid(format!(
        "{measure} is {actual}, and the limit is {STAGED_BYTES_MAX}; nothing was written"
    )))
}

/// Sends `steps` as a new upload, and returns the reference to it. The upload is added to `uploads` first, so
/// that the caller can discard it if a step fails.
async fn stage(
    transport: &impl Transport,
    steps: impl Iterator<Item = Step>,
    uploads: &mut Vec<Staging>,
) -> Result<wire::Staged, Failure> {
    let index = uploads.len();
    uploads.push(Staging::new()?);
    for step in steps {
        uploads[index].step(transport, step).await?;
    }
    Ok(uploads[index].reference())
}

/// Empties `value`, and returns its bytes as the pieces of an upload.
fn take_pieces(value: &mut Bytes) -> impl Iterator<Item = Step> + use<> {
    let mut remaining = std::mem::take(value);
    std::iter::from_fn(move || {
        if remaining.is_empty() {
            return None;
        }
        let length = remaining.len().min(PIECE_BYTES);
        Some(Step::Piece(remaining.split_to(length)))
    })
}

/// Replaces the long values of `write` by uploads.
async fn stage_values(
    transport: &impl Transport,
    write: &mut Write,
    uploads: &mut Vec<Staging>,
) -> Result<(), Failure> {
    for condition in &mut write.conditions {
        if let Some(Expect::Value(value)) = &mut condition.expect
            && value.len() > INLINE_BYTES_MAX
        {
            let staged = stage(transport, take_pieces(value), uploads).await?;
            condition.expect = Some(Expect::StagedValue(staged));
        }
    }
    for operation in &mut write.operations {
        match &mut operation.kind {
            Some(Kind::Put(put)) if put.value.len() > INLINE_BYTES_MAX => {
                let staged = stage(transport, take_pieces(&mut put.value), uploads).await?;
                let put_staged =
                    wire::PutStaged { key: put.key.clone(), value: Some(staged), expiry: put.expiry };
                *operation = Kind::PutStaged(put_staged).into();
            }
            Some(Kind::PutHashed(put)) if put.value.len() > INLINE_BYTES_MAX => {
                put.staged = Some(stage(transport, take_pieces(&mut put.value), uploads).await?);
            }
            _ => {}
        }
    }
    Ok(())
}

impl Write {
    /// The encoded parts of a staged write, of about 2 MiB each. The iterator builds one at a time.
    #[doc(hidden)]
    pub fn into_parts(mut self) -> impl Iterator<Item = Bytes> + Send {
        let condition_lists = split(std::mem::take(&mut self.conditions), |condition| {
            matches!(condition.expect, Some(Expect::Within(_)))
        });
        let operation_lists = split(std::mem::take(&mut self.operations), |operation| {
            matches!(operation.kind, Some(Kind::Within(_)))
        });
        // Only the flags of the write are left in `self`, and each part repeats them.
        let flags = self.clone();
        let condition_parts = condition_lists.map(move |conditions| Self { conditions, ..flags.clone() });
        let operation_parts = operation_lists.map(move |operations| Self { operations, ..self.clone() });
        condition_parts.chain(operation_parts).map(|part| part.encode_to_vec().into())
    }
}

/// Decodes a part of a staged write. Its keys and values share the memory of `part`. Refuses a part that
/// itself stages something.
pub fn decode_part(part: &Bytes) -> Result<Write, Failure> {
    let part = Write::decode(part.clone())
        .map_err(|error| Failure::invalid(format!("a part of a staged write cannot be decoded: {error}")))?;
    let is_nested = part.kinds().any(|kind| matches!(kind, Kind::Stage(_) | Kind::StagedWrite(_)));
    if is_nested { Err(not_alone()) } else { Ok(part) }
}

/// The refusal of a write that mixes staging with other operations.
pub fn not_alone() -> Failure {
    Failure::invalid("a step of an upload and a staged write must each be a write of their own")
}

/// Divides conditions or operations into parts of about [`PIECE_BYTES`].
///
/// An item for which `is_selection` holds selects the namespace of the items after it. Each part begins in
/// the default keyspace, so it starts with a copy of the latest selection.
///
/// ```text
/// items   within "a", put 1, put 2, put 3
/// parts   (within "a", put 1, put 2), (within "a", put 3)
/// ```
fn split<T: Message + Clone>(items: Vec<T>, is_selection: fn(&T) -> bool) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().map(|item| (item.encoded_len(), item)).peekable();
    let mut latest_selection = None;
    std::iter::from_fn(move || {
        // Without a further item there is no further part.
        items.peek()?;
        let mut part = Vec::from_iter(latest_selection.clone());
        let mut part_bytes = 0;
        // An empty part takes an item of any length.
        while part.len() < PART_ITEMS_MAX
            && let Some((length, item)) =
                items.next_if(|(length, _)| part_bytes == 0 || part_bytes + length <= PIECE_BYTES)
        {
            if is_selection(&item) {
                latest_selection = Some(item.clone());
            }
            part_bytes += length;
            part.push(item);
        }
        Some(part)
    })
}
