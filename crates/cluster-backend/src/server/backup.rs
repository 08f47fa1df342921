//! `Cluster.Backup`: streams a snapshot of this replica to a directory of backups elsewhere.
//!
//! Invariants: the backup contains every write acknowledged before the request. The caller can read only the
//! files of the snapshot. These files are kept while the caller reads; a caller that stops reading is
//! disconnected.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use pentad_client::wire;
use pentad_client::wire::backup_response::Piece;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::env;
use crate::error::{Error, ErrorKind, Result, error_of, status_of};
use crate::raft::SnapshotFiles;
use crate::state::Shared;

/// Bytes of one message.
const PIECE_BYTES: usize = 512 << 10;
/// The number of messages that are read ahead of the network.
const PIECES_AHEAD: usize = 4;
/// How long the caller may take to accept a message, or to request the next part.
const CALLER_MAX: Duration = Duration::from_secs(60);

pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<wire::BackupResponse, Status>> + Send>>;

/// Takes a backup and sends the parts that `requests` name.
pub(super) async fn send(
    shared: &Arc<Shared>,
    mut requests: Streaming<wire::BackupRequest>,
) -> Result<Pieces, Status> {
    if next(&mut requests).await.map_err(status_of)?.is_none() {
        return Err(status_of(Error::new(ErrorKind::InvalidInput, "no backup was asked for")));
    }
    let snapshot = shared.backup().await.map_err(status_of)?;
    let (pieces, receiver) = mpsc::channel(PIECES_AHEAD);
    let mut closing = shared.closing.subscribe();
    let cluster_id = shared.me.now().cluster_id.clone();
    // The error bypasses the queue, so that a caller who has let the queue fill up still receives it.
    let (failed, failure) = mpsc::channel(1);
    env::spawn(async move {
        let sending = Sending { snapshot, pieces };
        let sent = tokio::select! {
            sent = sending.run(requests, cluster_id) => sent,
            _ = closing.wait_for(|closing| *closing) => Err(Error::new(ErrorKind::Stopped, "the node is shutting down")),
        };
        if let Err(error) = sent {
            tracing::warn!(%error, "a backup was interrupted");
            // The caller may be gone.
            drop(failed.try_send(Err(status_of(error))));
        }
    });
    Ok(Box::pin(futures_util::StreamExt::chain(ReceiverStream::new(receiver), ReceiverStream::new(failure))))
}

async fn next(requests: &mut Streaming<wire::BackupRequest>) -> Result<Option<wire::BackupRequest>> {
    match timeout(CALLER_MAX, requests.message()).await {
        Ok(Ok(request)) => Ok(request),
        Ok(Err(status)) => Err(error_of(&status)),
        Err(_) => Err(Error::new(
            ErrorKind::TimedOut,
            "the caller sends no further request, and does not close the stream",
        )),
    }
}

struct Sending {
    snapshot: Arc<SnapshotFiles>,
    pieces: mpsc::Sender<Result<wire::BackupResponse, Status>>,
}

impl Sending {
    async fn run(self, mut requests: Streaming<wire::BackupRequest>, cluster_id: Bytes) -> Result<()> {
        let files = self.snapshot.files()?;
        let record = files.iter().find(|file| file.name.ends_with(".backup"));
        let record = record.ok_or_else(|| Error::new(ErrorKind::Damaged, "the snapshot has no record"))?;
        let path = self.snapshot.path().join(&record.name);
        let mut hasher = crc32fast::Hasher::new();
        let mut at = 0;
        while at < record.bytes {
            let bytes = read(path.clone(), at, record.bytes).await?;
            at += bytes.len() as u64;
            hasher.update(&bytes);
            self.put(Piece::Record(bytes)).await?;
        }
        let checksum = hasher.finalize();
        self.put(Piece::RecordEnd(wire::BackupRecordEnd { checksum, cluster_id })).await?;
        let mut part = 0;
        while let Some(request) = next(&mut requests).await? {
            let wire::BackupRequest { segment, start, end } = request;
            let name = format!("segments/{segment}");
            // A lookup in the list of files, so the caller cannot reach any other path.
            let file = files.iter().find(|file| file.name == name && start <= end && end <= file.bytes);
            let unknown = || Error::new(ErrorKind::InvalidInput, "the backup has no such part");
            let path = self.snapshot.path().join(&file.ok_or_else(unknown)?.name);
            let mut at = start;
            while at < end {
                let bytes = read(path.clone(), at, end).await?;
                at += bytes.len() as u64;
                let checksum = crc32fast::hash(&bytes);
                self.put(Piece::Data(wire::BackupData { part, bytes, checksum })).await?;
            }
            part += 1;
        }
        Ok(())
    }

    async fn put(&self, piece: Piece) -> Result<()> {
        let sent = timeout(CALLER_MAX, self.pieces.send(Ok(wire::BackupResponse { piece: Some(piece) })));
        match sent.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Error::new(ErrorKind::Stopped, "the caller has disconnected")),
            Err(_) => Err(Error::new(ErrorKind::TimedOut, "the caller does not read the requested data")),
        }
    }
}

/// The next bytes of a file, from `at` up to `end`.
async fn read(path: env::DiskPath, at: u64, end: u64) -> Result<Bytes> {
    let failed = {
        let path = path.clone();
        move |error: io::Error| Error::io(format!("read {}", path.display()), &error)
    };
    let reading = tokio::task::spawn_blocking(move || {
        let wanted = usize::try_from(end - at).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        let mut bytes = vec![0; wanted];
        if path.open()?.read_full_at(&mut bytes, at)? < wanted {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Bytes::from(bytes))
    });
    let ended = |_| Err(io::Error::other("the node is shutting down"));
    reading.await.unwrap_or_else(ended).map_err(failed)
}
