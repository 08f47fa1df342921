//! Sends the spooled streams of a write as a *pack*: one upload with many short values.
//!
//! The receiver stores each value as a stream, and the write names it by its index. So the values are never in
//! memory together, and do not count towards the bytes of the commit. Values that fit into one step need no
//! pack, and travel within their write.
//!
//! A write carries up to 8 MiB of short streams from the client's memory, and the others go ahead of it in
//! the pack. While a member runs 0.1.3, the client sends them all within the write instead, up to 1 GiB.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::on_thread;
use prost::Message as _;
use tokio::runtime::Handle;

use super::{PIECE_BYTES, Senders, Staging, write_inline};
use crate::limits::STAGED_BYTES_MAX;
use crate::spool::{Spool, Unsent};
use crate::transport::Transport;
use crate::wire::{
    self, Failure, FailureKind, Write, WriteRequest, WriteResult, operation::Kind, stage::Step,
};

/// The most values of a step. The receiver may create a file for each, while other writes wait.
const STEP_VALUES_MAX: usize = 256;
/// The longest step that a receiver takes: a piece, and room for the framing of its values.
const STEP_BYTES_MAX: usize = 3 << 20;

/// A put whose value is still in the spool, in its file or its memory.
pub(crate) struct SpooledPut {
    /// The position of the put among the operations of its write.
    pub(crate) position: usize,
    pub(crate) value: Unsent,
    pub(crate) origin: Arc<Origin>,
}

/// The client or the node on which a stream was written. It outlasts the future of a commit.
pub(crate) struct Origin {
    runtime: Handle,
    spool: Arc<Spool>,
    /// Discards an upload in the background.
    discard: Box<dyn Fn(Staging) + Send + Sync>,
}

impl Origin {
    pub(crate) fn new(transport: Arc<impl Transport + 'static>, runtime: Handle, spool: &Arc<Spool>) -> Self {
        let tasks = runtime.clone();
        let discard = move |mut upload: Staging| {
            let transport = Arc::clone(&transport);
            // If the discard fails, the upload expires.
            tasks.spawn(async move { drop(upload.discard(&*transport).await) });
        };
        Self { runtime, spool: Arc::clone(spool), discard: Box::new(discard) }
    }
}

/// Discards a pack when its commit ends or is cancelled, unless that commit has used it up.
struct PackGuard<'o> {
    upload: Option<Staging>,
    origin: &'o Origin,
}

impl Drop for PackGuard<'_> {
    fn drop(&mut self) {
        if let Some(upload) = self.upload.take() {
            (self.origin.discard)(upload);
        }
    }
}

/// Executes a write whose `puts` have no values yet. There must be at least one.
pub(super) async fn write(
    transport: &impl Transport,
    mut request: WriteRequest,
    puts: &[SpooledPut],
) -> Result<WriteResult, Failure> {
    let origin = &*puts[0].origin;
    let senders = &origin.spool.senders;
    // The other senders may be waiting for the turn of this write.
    let _share = if request.turn.is_none() { Some(senders.join(&origin.runtime).await?) } else { None };

    let write = request.write.get_or_insert_default();
    super::check_totals(write)?;
    let mut guard = PackGuard { upload: None, origin };
    if next_step_count(puts) == puts.len() {
        put_within_write(write, puts).await?;
    } else {
        send(transport, write, puts, guard.upload.insert(Staging::new()?), senders).await?;
    }
    let result = write_inline(transport, request).await?;
    senders.note_progress();
    if result.applied {
        guard.upload = None;
    }
    Ok(result)
}

/// Sends the values of `puts` to `upload`, and makes these puts of `write` name them.
///
/// A server of 0.1.3 knows no packs. It gets the values within the write, if they fit into a commit.
async fn send(
    transport: &impl Transport,
    write: &mut Write,
    puts: &[SpooledPut],
    upload: &mut Staging,
    senders: &Senders,
) -> Result<(), Failure> {
    let fits_into_commit = puts.iter().map(|put| put.value.len()).sum::<usize>() <= STAGED_BYTES_MAX;
    let mut unsent = puts;
    while !unsent.is_empty() {
        let (step, later) = unsent.split_at(next_step_count(unsent));
        let pack = wire::Pack { values: read_values(step).await? }.encode_to_vec();
        match upload.step(transport, Step::Pack(pack.into())).await {
            Err(failure) if failure.kind() == FailureKind::Unsupported && fits_into_commit => {
                return put_within_write(write, puts).await;
            }
            sent => sent?,
        }
        senders.note_progress();
        unsent = later;
    }
    for (put, index) in puts.iter().zip(0..) {
        let staged = Some(wire::Staged { length: put.value.len() as u64, index, ..upload.reference() });
        let operation = &mut write.operations[put.position];
        operation.kind = match operation.kind.take() {
            Some(Kind::Put(wire::Put { key, expiry, .. })) => {
                Some(Kind::PutStaged(wire::PutStaged { key, value: staged, expiry }))
            }
            Some(Kind::PutHashed(put)) => Some(Kind::PutHashed(wire::PutHashed { staged, ..put })),
            _ => unreachable!("only a put has a value"),
        };
    }
    Ok(())
}

/// How many of `puts` the next step carries. No spooled value is longer than a piece, so that is at least one.
fn next_step_count(puts: &[SpooledPut]) -> usize {
    let mut step_bytes = 0;
    let fits = |put: &&SpooledPut| {
        step_bytes += put.value.len();
        step_bytes <= PIECE_BYTES
    };
    puts.iter().take(STEP_VALUES_MAX).take_while(fits).count()
}

async fn put_within_write(write: &mut Write, puts: &[SpooledPut]) -> Result<(), Failure> {
    for (put, bytes) in puts.iter().zip(read_values(puts).await?) {
        match &mut write.operations[put.position].kind {
            Some(Kind::Put(wire::Put { value, .. }) | Kind::PutHashed(wire::PutHashed { value, .. })) => {
                *value = bytes;
            }
            _ => unreachable!("only a put has a value"),
        }
    }
    Ok(())
}

/// Reads on another thread, because a poll must not wait for the disk.
async fn read_values(puts: &[SpooledPut]) -> Result<Vec<Bytes>, Failure> {
    let unsent = Vec::from_iter(puts.iter().map(|put| put.value.clone()));
    let read_all = move || unsent.iter().map(Unsent::read).collect::<pentad_keyspace::Result<_>>();
    let values = async { on_thread("pentad-spool", move |_| read_all())?.await? };
    values.await.map_err(|error: pentad_keyspace::Error| Failure::new(FailureKind::Io, error.to_string()))
}

/// Decodes a step of a pack. The values share the memory of `step`.
pub fn decode_pack(step: &Bytes) -> Result<Vec<Bytes>, Failure> {
    if step.len() > STEP_BYTES_MAX {
        let text = format!("a step of a pack has {} bytes, and {STEP_BYTES_MAX} is the limit", step.len());
        return Err(Failure::invalid(text));
    }
    let wire::Pack { values } = wire::Pack::decode(step.clone())
        .map_err(|error| Failure::invalid(format!("a step of a pack cannot be decoded: {error}")))?;
    if values.len() > STEP_VALUES_MAX {
        let text =
            format!("a step of a pack has {} values, and {STEP_VALUES_MAX} is the limit", values.len());
        return Err(Failure::invalid(text));
    }
    Ok(values)
}
