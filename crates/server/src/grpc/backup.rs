//! The method `Cluster.Backup`: streams a backup of the store to a caller that keeps a directory of backups.
//!
//! 1. The caller's first request starts the backup. A node takes a snapshot for it. The server of a directory
//!    lends its live files instead, and compaction waits meanwhile.
//! 2. The server sends the manifest of the backup, which describes it, and then the checksum of the manifest.
//! 3. The caller requests *parts*: byte ranges of segments. The name of a segment holds a random number of 16
//!    bytes, so the caller knows which segments it already has.
//! 4. The server sends each part in *pieces* of one message each, until the caller closes its stream.
//!
//! Invariants: the backup contains every write acknowledged before the request. The caller can read only the
//! files of the backup. The server keeps these files while the caller reads, and disconnects a caller that
//! stalls for a minute.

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

/// The most bytes of data in one message.
const PIECE_BYTES: usize = 512 << 10;
/// The number of messages that are read ahead of the network.
const PIECES_AHEAD: usize = 4;
/// How long the caller may take to accept a message, or to request the next part.
const CALLER_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit on the name of a continuous backup.
const NAME_BYTES_MAX: usize = 64;

type Responses = ReceiverStream<Result<wire::BackupResponse, Status>>;

/// Takes a backup, and starts a task that sends it. The returned stream has the pieces, and then the error of
/// that task if it has failed.
pub(super) async fn send(
    service: Arc<Service>,
    mut requests: Streaming<wire::BackupRequest>,
) -> Result<Response<futures_util::stream::Chain<Responses, Responses>>, Status> {
    let first = next_request(&mut requests).await?;
    let first = first.ok_or_else(|| Failure::invalid("no backup was asked for"))?;
    // The first request names no part. For a round of a continuous backup, its fields hold the name of that
    // backup and the last log segment of its previous round. For a single backup, they are empty.
    let wire::BackupRequest { segment: backup_name, start: copied_segment, .. } = first;
    let files = match backup_name.len() {
        0 => service.backend.backup().await?,
        1..=NAME_BYTES_MAX => service.backend.backup_round(&backup_name, copied_segment).await?,
        _ => return Err(Failure::invalid("the name of the continuous backup is too long").into()),
    };
    let (pieces, piece_receiver) = mpsc::channel(PIECES_AHEAD);
    // The error has a channel of its own, because a caller that has stalled leaves no room among the pieces.
    let (error_sender, error_receiver) = mpsc::channel(1);
    spawn(async move {
        let sender = BackupSender { files, pieces };
        let sent = tokio::select! {
            sent = sender.run(requests, service.backend.identity().cluster_id) => sent,
            () = service.host.closing() => Err(stopped()),
        };
        if let Err(error) = sent {
            tracing::warn!(%error, "a backup was interrupted");
            // The caller may be gone.
            drop(error_sender.try_send(Err(error.into())));
        }
    });
    Ok(Response::new(ReceiverStream::new(piece_receiver).chain(ReceiverStream::new(error_receiver))))
}

/// The next request of the caller; `None` if the caller has closed its stream.
async fn next_request(requests: &mut Streaming<wire::BackupRequest>) -> Result<Option<wire::BackupRequest>> {
    match timeout(CALLER_TIMEOUT, requests.message()).await {
        Ok(request) => Ok(request?),
        Err(_) => Err(failure(
            FailureKind::TimedOut,
            "the caller sends no further request, and does not close the stream",
        )),
    }
}

/// Sends one backup. The server keeps the files until this is dropped.
struct BackupSender {
    files: Arc<dyn BackupFiles>,
    pieces: mpsc::Sender<Result<wire::BackupResponse, Status>>,
}

impl BackupSender {
    /// Sends the manifest, and then each part that the caller requests.
    async fn run(self, mut requests: Streaming<wire::BackupRequest>, cluster_id: Bytes) -> Result<()> {
        self.send_manifest(cluster_id).await?;
        // The number of the next part.
        let mut part = 0;
        loop {
            let request = match next_request(&mut requests).await {
                Ok(Some(request)) => request,
                Ok(None) => return Ok(()),
                // A caller that finds the store unchanged needs no part, and may exit at once.
                Err(failure) if part == 0 && failure.kind() != FailureKind::TimedOut => return Ok(()),
                Err(failure) => return Err(failure),
            };
            let wire::BackupRequest { segment, start, end } = request;
            // The length of an unknown segment is `None`, which is less than any `Some`.
            if start > end || self.files.length(&segment) < Some(end) {
                return Err(Failure::invalid("the backup has no such part"));
            }
            self.send_part(part, &segment, start..end).await?;
            part += 1;
        }
    }

    /// Sends the manifest in pieces, and then its checksum together with the id of the cluster.
    async fn send_manifest(&self, cluster_id: Bytes) -> Result<()> {
        let manifest = self.files.record();
        for piece in manifest.chunks(PIECE_BYTES) {
            self.send_piece(Piece::Record(Bytes::copy_from_slice(piece))).await?;
        }
        let checksum = crc32fast::hash(manifest);
        self.send_piece(Piece::RecordEnd(wire::BackupRecordEnd { checksum, cluster_id })).await
    }

    /// Sends a range of a segment in pieces, each with the number `part` and its checksum.
    async fn send_part(&self, part: u32, segment: &str, range: std::ops::Range<u64>) -> Result<()> {
        let end = range.end;
        for offset in range.step_by(PIECE_BYTES) {
            let files = Arc::clone(&self.files);
            let segment = segment.to_owned();
            let length = usize::try_from(end - offset).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
            let mut buffer = vec![0; length];
            let read =
                blocking(move || files.read(&segment, offset, &mut buffer).map(|()| Bytes::from(buffer)));
            let bytes = read.await.map_err(failure_of)?;
            let checksum = crc32fast::hash(&bytes);
            self.send_piece(Piece::Data(wire::BackupData { part, bytes, checksum })).await?;
        }
        Ok(())
    }

    /// Queues one message for the caller. Fails if the caller has left, or does not make room in time.
    async fn send_piece(&self, piece: Piece) -> Result<()> {
        let sent = timeout(CALLER_TIMEOUT, self.pieces.send(Ok(wire::BackupResponse { piece: Some(piece) })));
        match sent.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(failure(FailureKind::Stopped, "the caller has disconnected")),
            Err(_) => Err(failure(FailureKind::TimedOut, "the caller does not read the requested data")),
        }
    }
}
