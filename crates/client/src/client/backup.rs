//! `BackupStream`: a backup of one replica, streamed from its node.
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
    asking: Option<mpsc::UnboundedSender<BackupRequest>>,
    answers: Result<Streaming<BackupResponse>, Failure>,
    record: Bytes,
    cluster_id: Bytes,
}

impl fmt::Debug for BackupStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupStream").field("record_bytes", &self.record.len()).finish_non_exhaustive()
    }
}

impl BackupStream {
    /// Makes the node of `link` take a backup, with the request `first`.
    pub(super) async fn open(link: &Link, first: BackupRequest) -> Result<Self, Failure> {
        let (asking, requests) = mpsc::unbounded_channel();
        drop(asking.send(first));
        let answers = link.cluster().backup(UnboundedReceiverStream::new(requests)).await?.into_inner();
        let mut stream = Self {
            asking: Some(asking),
            answers: Ok(answers),
            record: Bytes::new(),
            cluster_id: Bytes::new(),
        };
        let mut record = BytesMut::new();
        loop {
            match stream.piece().await? {
                Some(Piece::Record(bytes)) => record.extend_from_slice(&bytes),
                Some(Piece::RecordEnd(end)) if end.checksum == crc32fast::hash(&record) => {
                    stream.record = record.freeze();
                    stream.cluster_id = end.cluster_id;
                    return Ok(stream);
                }
                _ => return Err(Failure::malformed("the record of the backup is incomplete")),
            }
        }
    }

    async fn piece(&mut self) -> Result<Option<Piece>, Failure> {
        let answer = self.answers.as_mut().map_err(|failure| failure.clone())?.message().await?;
        let unknown = || Failure::malformed("a piece of the backup is of an unknown kind");
        answer.map(|answer| answer.piece.ok_or_else(unknown)).transpose()
    }

    /// The record of the backup: the list of its parts, as a directory of backups stores it.
    pub fn record(&self) -> &Bytes {
        &self.record
    }

    /// The id of the cluster that the backup belongs to.
    pub fn cluster_id(&self) -> &Bytes {
        &self.cluster_id
    }

    /// Requests parts of the backup, all at once. [`BackupStream::next`] returns them in this order.
    pub fn ask(&mut self, parts: impl IntoIterator<Item = BackupRequest>) {
        let Some(asking) = self.asking.take() else { return };
        for part in parts {
            // If the node is gone, the next response shows it.
            drop(asking.send(part));
        }
    }

    /// The next bytes and the number of their part; `None` after the last requested part.
    ///
    /// # Errors
    ///
    /// If the node fails, or cannot read a part. Every later call returns the same error.
    pub async fn next(&mut self) -> Result<Option<(usize, Bytes)>, Failure> {
        let next = self.piece().await.and_then(|piece| match piece {
            None => Ok(None),
            Some(Piece::Data(data)) if data.checksum == crc32fast::hash(&data.bytes) => {
                Ok(Some((usize::try_from(data.part).unwrap_or(usize::MAX), data.bytes)))
            }
            Some(_) => Err(Failure::malformed("a piece of the backup fails its checksum")),
        });
        if let Err(failure) = &next {
            self.asking = None;
            self.answers = Err(failure.clone());
        }
        next
    }
}
