//! Stages values and writes that do not fit into one message.
//!
//! Invariants: a write that fits is sent as it is, so older nodes take it. Any other write is still one commit,
//! and nothing of it is visible before.

use bytes::Bytes;
use prost::Message;

use crate::complete::CompleteCaller;
use crate::limits::{STAGED_BYTES_MAX, VALUE_BYTES_MAX};
use crate::security::random_bytes;
use crate::wire::complete::{
    self as wire, Failure, FailureKind, Write, WriteRequest, WriteResult, call, condition::Expect,
    operation::Kind, reply, stage::Step,
};

/// The bytes of a piece, and of a part with more than one operation. Other writers wait for one at most.
pub(crate) const PIECE_BYTES: usize = 2 << 20;
/// The most operations or conditions of a part. Short ones take far more memory decoded than encoded.
const PART_ITEMS_MAX: usize = 32_768;
/// In a write that does not fit into a message, longer values get uploads of their own.
const INLINE_BYTES_MAX: usize = 8 << 20;

/// An upload, as far as the cluster has acknowledged it.
#[derive(Clone, Debug)]
pub(crate) struct Staging {
    id: Bytes,
    pub(crate) length: u64,
}

impl Staging {
    pub(crate) fn new() -> Result<Self, Failure> {
        Ok(Self { id: Bytes::copy_from_slice(&random_bytes::<16>()?), length: 0 })
    }

    pub(crate) async fn step(
        &mut self,
        caller: &(impl CompleteCaller + ?Sized),
        step: Step,
    ) -> Result<(), Failure> {
        let length = match &step {
            Step::Piece(bytes) | Step::Part(bytes) => bytes.len() as u64,
            Step::Discard(_) => 0,
        };
        let stage = wire::Stage { upload: self.id.clone(), offset: self.length, step: Some(step) };
        let request = WriteRequest { write: Some(alone(Kind::Stage(stage))), ..WriteRequest::default() };
        // A step changes no key, whatever became of it.
        send(caller, request).await.map_err(|failure| match failure.outcome_unknown {
            true => Failure::new(
                FailureKind::Unavailable,
                format!("an upload was interrupted, and no key was changed: {}", failure.message),
            ),
            false => failure,
        })?;
        self.length += length;
        Ok(())
    }

    pub(crate) async fn discard(&mut self, caller: &(impl CompleteCaller + ?Sized)) -> Result<(), Failure> {
        self.step(caller, Step::Discard(wire::Nothing {})).await
    }

    pub(crate) fn reference(&self, keep: bool) -> wire::Staged {
        wire::Staged { upload: self.id.clone(), length: self.length, keep }
    }
}

fn alone(kind: Kind) -> Write {
    Write { operations: vec![kind.into()], ..Write::default() }
}

async fn send(
    caller: &(impl CompleteCaller + ?Sized),
    request: WriteRequest,
) -> Result<WriteResult, Failure> {
    match caller.call_complete(call::Kind::Write(request)).await? {
        reply::Kind::Write(result) => Ok(result),
        _ => Err(Failure::wrong_reply(true)),
    }
}

/// Executes a write of any permitted size.
pub(crate) async fn write(
    caller: &(impl CompleteCaller + ?Sized),
    request: WriteRequest,
) -> Result<WriteResult, Failure> {
    if request.write.as_ref().is_none_or(fits) {
        return send(caller, request).await;
    }
    // Boxed, because the future of every write is as large as its largest path.
    Box::pin(write_staged(caller, request)).await
}

fn fits(write: &Write) -> bool {
    write.encoded_len() <= VALUE_BYTES_MAX || write.check_limits().is_ok()
}

async fn write_staged(
    caller: &(impl CompleteCaller + ?Sized),
    request: WriteRequest,
) -> Result<WriteResult, Failure> {
    let mut write = request.write.unwrap_or_default();
    check_totals(&write)?;
    let mut uploads = Vec::new();
    let written = async {
        stage_values(caller, &mut write, &mut uploads).await?;
        if !fits(&write) {
            // The leader has to see a fence, and it does not read the parts.
            let conditions = write.take_fences();
            let merges_hashes = std::mem::take(&mut write.merges_hashes);
            let steps = write.into_parts().map(Step::Part);
            let staged = stage(caller, steps, &mut uploads).await?;
            write = Write { conditions, merges_hashes, ..alone(Kind::StagedWrite(staged)) };
        }
        send(caller, WriteRequest { write: Some(write), ..request }).await
    };
    let written = written.await;
    let should_discard = match &written {
        Ok(result) => !result.applied,
        Err(failure) => !matches!(failure.kind(), FailureKind::Unavailable | FailureKind::TimedOut),
    };
    if should_discard {
        for upload in uploads.iter_mut().filter(|upload| upload.length > 0) {
            // The leader discards the others when they expire.
            if upload.discard(caller).await.is_err() {
                break;
            }
        }
    }
    written
}

/// Refuses a write that a directory would refuse, before anything is sent.
fn check_totals(write: &Write) -> Result<(), Failure> {
    write.check_operations()?;
    let mut longest = 0;
    let mut total = 0;
    let mut count = 0;
    for kind in write.kinds() {
        let (key, value) = match kind {
            Kind::Put(put) => (put.key.len(), put.value.len()),
            Kind::PutHashed(put) => (8, put.value.len()),
            Kind::Delete(wire::Delete { key })
            | Kind::DeleteWithHashed(wire::Delete { key })
            | Kind::PutStaged(wire::PutStaged { key, .. })
            | Kind::Increment(wire::Increment { key, .. })
            | Kind::SetExpiry(wire::SetExpiry { key, .. }) => (key.len(), 0),
            Kind::Rename(rename) => (rename.from.len() + rename.to.len(), 0),
            Kind::DeleteHashed(_) => (8, 0),
            Kind::DeleteRange(_) | Kind::DropNamespace(_) => (0, 0),
            Kind::Within(_)
            | Kind::MakeNamespace(_)
            | Kind::Stage(_)
            | Kind::StagedWrite(_)
            | Kind::Tail(_) => continue,
        };
        longest = longest.max(value);
        total += key + value;
        count += 1;
    }
    let (measure, actual) = if longest > STAGED_BYTES_MAX {
        ("the value's length in bytes", longest)
    } else if count > 1 && total > STAGED_BYTES_MAX {
        // A single value of the greatest length is allowed, whatever the length of its key.
        ("the batch's length in bytes", total)
    } else {
        return Ok(());
    };
    Err(Failure::invalid(format!(
        "{measure} is {actual}, and the limit is {STAGED_BYTES_MAX}; nothing was written"
    )))
}

/// Sends a new upload, and adds it to `uploads` even if a step fails.
async fn stage(
    caller: &(impl CompleteCaller + ?Sized),
    steps: impl Iterator<Item = Step>,
    uploads: &mut Vec<Staging>,
) -> Result<wire::Staged, Failure> {
    let at = uploads.len();
    uploads.push(Staging::new()?);
    for step in steps {
        uploads[at].step(caller, step).await?;
    }
    Ok(uploads[at].reference(false))
}

/// Takes `value` as the steps of an upload.
fn pieces(value: &mut Bytes) -> impl Iterator<Item = Step> + use<> {
    let mut rest = std::mem::take(value);
    std::iter::from_fn(move || {
        (!rest.is_empty()).then(|| Step::Piece(rest.split_to(rest.len().min(PIECE_BYTES))))
    })
}

/// Replaces the long values of `write` by uploads.
async fn stage_values(
    caller: &(impl CompleteCaller + ?Sized),
    write: &mut Write,
    uploads: &mut Vec<Staging>,
) -> Result<(), Failure> {
    for condition in &mut write.conditions {
        if let Some(Expect::Value(value)) = &mut condition.expect
            && value.len() > INLINE_BYTES_MAX
        {
            condition.expect = Some(Expect::StagedValue(stage(caller, pieces(value), uploads).await?));
        }
    }
    for operation in &mut write.operations {
        match &mut operation.kind {
            Some(Kind::Put(put)) if put.value.len() > INLINE_BYTES_MAX => {
                let value = Some(stage(caller, pieces(&mut put.value), uploads).await?);
                *operation =
                    Kind::PutStaged(wire::PutStaged { key: put.key.clone(), value, expiry: put.expiry })
                        .into();
            }
            Some(Kind::PutHashed(put)) if put.value.len() > INLINE_BYTES_MAX => {
                put.staged = Some(stage(caller, pieces(&mut put.value), uploads).await?);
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
        let conditions =
            split(std::mem::take(&mut self.conditions), |it| matches!(it.expect, Some(Expect::Within(_))));
        let operations =
            split(std::mem::take(&mut self.operations), |it| matches!(it.kind, Some(Kind::Within(_))));
        let flags = self.clone();
        conditions
            .map(move |conditions| Self { conditions, ..flags.clone() })
            .chain(operations.map(move |operations| Self { operations, ..self.clone() }))
            .map(|part| part.encode_to_vec().into())
    }
}

/// Decodes a part of a staged write. The result shares the bytes.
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

/// Divides conditions or operations into parts of about [`PIECE_BYTES`]. Each part begins in the default keyspace, so
/// it repeats the last item that `selects` a namespace.
fn split<T: Message + Clone>(items: Vec<T>, selects: fn(&T) -> bool) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().map(|item| (item.encoded_len(), item)).peekable();
    let mut selection = None;
    std::iter::from_fn(move || {
        items.peek()?;
        let mut part = Vec::from_iter(selection.clone());
        let mut bytes = 0;
        while part.len() < PART_ITEMS_MAX
            && let Some((length, item)) =
                items.next_if(|(length, _)| bytes == 0 || bytes + length <= PIECE_BYTES)
        {
            if selects(&item) {
                selection = Some(item.clone());
            }
            bytes += length;
            part.push(item);
        }
        Some(part)
    })
}
