//! `Cluster.Backup`: streams a snapshot of the store to a directory of backups elsewhere.
//!
//! The server sends the record of a backup, then the parts that the caller asks for. Names of segments hold a
//! random number of 16 bytes, so the caller knows which segments it already has. A node sends a snapshot. A
//! directory lends its live files, so compaction waits. The server disconnects a caller that stalls for a
//! minute.
//!
//! Invariants: the backup contains every write acknowledged before the request. The caller can read only the
//! files of the snapshot. These files are kept while the caller reads; a caller that stops reading is
//! disconnected.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use pentad_keyspace::files::BackupFiles;
use pentad_protocol::wire;
use pentad_protocol::wire::backup_response::Piece;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::access::Service;
use crate::error::{Failure, FailureKind, Result, failure, failure_of, stopped};
use crate::host::{blocking, spawn};

/// Bytes of one message.
const PIECE_BYTES: usize = 512 << 10;
/// The number of messages that are read ahead of the network.
const PIECES_AHEAD: usize = 4;
/// How long the caller may take to accept a message, or to request the next part.
const CALLER_MAX: Duration = Duration::from_secs(60);
/// The limit on the name of a continuous backup.
const NAME_BYTES_MAX: usize = 64;

type Sent = ReceiverStream<Result<wire::BackupResponse, Status>>;

/// Takes a backup and sends the parts that `requests` name.
pub(super) async fn send(
    service: Arc<Service>,
    mut requests: Streaming<wire::BackupRequest>,
) -> Result<Response<futures_util::stream::Chain<Sent, Sent>>, Status> {
    let first = next(&mut requests).await?.ok_or_else(|| Failure::invalid("no backup was asked for"))?;
    let files = match first.segment.len() {
        0 => service.backend.backup().await?,
        1..=NAME_BYTES_MAX => service.backend.backup_round(&first.segment, first.start).await?,
        _ => return Err(Failure::invalid("the name of the continuous backup is too long").into()),
    };
    let (pieces, receiver) = mpsc::channel(PIECES_AHEAD);
    // The error bypasses the queue, so that a caller who has let the queue fill up still receives it.
    let (failed, failure) = mpsc::channel(1);
    spawn(async move {
        let sent = tokio::select! {
            sent = BackupSender { files, pieces }.run(requests, service.backend.identity().cluster_id) => sent,
            () = service.host.closing() => Err(stopped()),
        };
        if let Err(error) = sent {
            tracing::warn!(%error, "a backup was interrupted");
            // The caller may be gone.
            drop(failed.try_send(Err(error.into())));
        }
    });
    Ok(Response::new(ReceiverStream::new(receiver).chain(ReceiverStream::new(failure))))
}

async fn next(requests: &mut Streaming<wire::BackupRequest>) -> Result<Option<wire::BackupRequest>> {
    match timeout(CALLER_MAX, requests.message()).await {
        Ok(request) => Ok(request?),
        Err(_) => Err(failure(
            FailureKind::TimedOut,
            "the caller sends no further request, and does not close the stream",
        )),
    }
}

struct BackupSender {
    files: Arc<dyn BackupFiles>,
    pieces: mpsc::Sender<Result<wire::BackupResponse, Status>>,
}

impl BackupSender {
    async fn run(self, mut requests: Streaming<wire::BackupRequest>, cluster_id: Bytes) -> Result<()> {
        let record = self.files.record();
        for piece in record.chunks(PIECE_BYTES) {
            self.put(Piece::Record(Bytes::copy_from_slice(piece))).await?;
        }
        let checksum = crc32fast::hash(record);
        self.put(Piece::RecordEnd(wire::BackupRecordEnd { checksum, cluster_id })).await?;
        let mut part = 0;
        loop {
            let request = match next(&mut requests).await {
                Ok(Some(request)) => request,
                Ok(None) => return Ok(()),
                // A caller that finds the store unchanged needs no part, and may exit at once.
                Err(failure) if part == 0 && failure.kind() != FailureKind::TimedOut => return Ok(()),
                Err(failure) => return Err(failure),
            };
            let wire::BackupRequest { segment, start, end } = request;
            if start > end || self.files.length(&segment) < Some(end) {
                return Err(Failure::invalid("the backup has no such part"));
            }
            self.send_part(part, &segment, start..end).await?;
            part += 1;
        }
    }

    /// Sends a range of a segment in pieces, each with the number `part` and its checksum.
    async fn send_part(&self, part: u32, segment: &str, range: std::ops::Range<u64>) -> Result<()> {
        let end = range.end;
        for at in range.step_by(PIECE_BYTES) {
            let files = Arc::clone(&self.files);
            let segment = segment.to_owned();
            let mut bytes = vec![0; usize::try_from(end - at).unwrap_or(PIECE_BYTES).min(PIECE_BYTES)];
            let read = blocking(move || files.read(&segment, at, &mut bytes).map(|()| Bytes::from(bytes)));
            let bytes = read.await.map_err(failure_of)?;
            let checksum = crc32fast::hash(&bytes);
            self.put(Piece::Data(wire::BackupData { part, bytes, checksum })).await?;
        }
        Ok(())
    }

    async fn put(&self, piece: Piece) -> Result<()> {
        let sent = timeout(CALLER_MAX, self.pieces.send(Ok(wire::BackupResponse { piece: Some(piece) })));
        match sent.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(failure(FailureKind::Stopped, "the caller has disconnected")),
            Err(_) => Err(failure(FailureKind::TimedOut, "the caller does not read the requested data")),
        }
    }
}
