//! `BackupStream`: a backup of one replica, streamed from its node.
//!
//! A backup consists of *parts*, which are byte ranges of segment files, and of a manifest, which lists them.
//! The transfer uses one bidirectional stream:
//!
//! 1. `open` sends the first request. The node takes a backup, and sends its manifest in pieces.
//! 2. The caller reads the manifest, and requests the parts that it lacks with [`BackupStream::ask`].
//! 3. [`BackupStream::next`] returns the bytes of those parts, piece by piece.
//!
//! Invariant: bytes are returned only after their checksum was verified.

use std::fmt;

use bytes::{Bytes, BytesMut};
use pentad_protocol::wire::{BackupRequest, BackupResponse, Failure, backup_response::Piece};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::link::Link;

/// A backup in transfer. The node keeps the files of the backup until this is dropped.
pub struct BackupStream {
    /// Sends requests to the node. `None` after `ask` or a failure, which ends the stream of requests.
    requests: Option<mpsc::UnboundedSender<BackupRequest>>,
    /// The responses of the node, or the failure that has ended the transfer.
    responses: Result<Streaming<BackupResponse>, Failure>,
    manifest: Bytes,
    cluster_id: Bytes,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream").field("manifest_bytes", &self.manifest.len()).finish_non_exhaustive()
    }
}

impl BackupStream {
    /// Makes the node of `link` take a backup, and receives the manifest of that backup.
    pub(super) async fn open(link: &Link, first_request: BackupRequest) -> Result<Self, Failure> {
        let (requests, receiver) = mpsc::unbounded_channel();
        // This cannot fail, because the receiver is still here.
        drop(requests.send(first_request));
        let responses = link.cluster().backup(UnboundedReceiverStream::new(receiver)).await?.into_inner();
        let mut stream = Self {
            requests: Some(requests),
            responses: Ok(responses),
            manifest: Bytes::new(),
            cluster_id: Bytes::new(),
        };
        let mut manifest = BytesMut::new();
        loop {
            match stream.receive_piece().await? {
                Some(Piece::Record(bytes)) => manifest.extend_from_slice(&bytes),
                Some(Piece::RecordEnd(end)) if end.checksum == crc32fast::hash(&manifest) => {
                    stream.manifest = manifest.freeze();
                    stream.cluster_id = end.cluster_id;
                    return Ok(stream);
                }
                // The checksum is wrong, or the stream has ended or moved on before the end of the manifest.
                _ => return Err(Failure::malformed("the manifest of the backup is incomplete")),
            }
        }
    }

    /// The next piece, unverified; `None` at the end of the stream.
    async fn receive_piece(&mut self) -> Result<Option<Piece>, Failure> {
        let responses = self.responses.as_mut().map_err(|failure| failure.clone())?;
        let Some(response) = responses.message().await? else { return Ok(None) };
        match response.piece {
            Some(piece) => Ok(Some(piece)),
            None => Err(Failure::malformed("a piece of the backup is of an unknown kind")),
        }
    }

    /// The manifest of the backup: the list of its parts, as a directory of backups stores it.
    pub fn record(&self) -> &Bytes {
        &self.manifest
    }

    /// The id of the cluster that the backup belongs to.
    pub fn cluster_id(&self) -> &Bytes {
        &self.cluster_id
    }

    /// Requests parts of the backup, all at once: a second call has no effect. [`BackupStream::next`] returns
    /// the parts in this order.
    pub fn ask(&mut self, parts: impl IntoIterator<Item = BackupRequest>) {
        let Some(requests) = self.requests.take() else { return };
        for part in parts {
            // If the node is gone, the next response shows it.
            drop(requests.send(part));
        }
    }

    /// The next bytes and the number of their part; `None` after the last requested part.
    ///
    /// # Errors
    ///
    /// If the node fails, or cannot read a part. Every later call returns the same error.
    pub async fn next(&mut self) -> Result<Option<(usize, Bytes)>, Failure> {
        let result = match self.receive_piece().await {
            Ok(None) => Ok(None),
            Ok(Some(Piece::Data(data))) if data.checksum == crc32fast::hash(&data.bytes) => {
                let part_number = usize::try_from(data.part).unwrap_or(usize::MAX);
                Ok(Some((part_number, data.bytes)))
            }
            Ok(Some(_)) => Err(Failure::malformed("a piece of the backup fails its checksum")),
            Err(failure) => Err(failure),
        };
        // A failure closes both directions of the stream, so that no later call continues after missing bytes.
        if let Err(failure) = &result {
            self.requests = None;
            self.responses = Err(failure.clone());
        }
        result
    }
}
