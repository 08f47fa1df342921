//! Sends a snapshot from the leader to a member that needs it.
//!
//! 1. `send` asks the receiver how many bytes of each file it already has, for example from an interrupted
//!    attempt.
//! 2. A task (`ChunkSender`) reads the files and queues the messages: the list of files, the missing bytes in
//!    chunks with a checksum each, and then one checksum of all files. That last checksum also covers the
//!    bytes that were not sent, so the task reads every file in full.
//! 3. `send` streams the queued messages, and waits for the receipt. The receipt comes after the receiver has
//!    installed or refused the snapshot.
//!
//! After a refusal the leader pauses for a second, and twice as long after each further one, up to a minute.
//! A restart of the receiver ends the pause.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::wire;
use pentad_protocol::wire::peer_client::PeerClient;
use pentad_protocol::wire::snapshot_chunk::Part;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::followers::Followers;
use crate::env;
use crate::env::Channel;
use crate::raft::convert::Wire as _;
use crate::raft::replica::SnapshotFiles;
use crate::raft::types::Vote;

pub(super) const CHUNK_BYTES: usize = 512 << 10;
/// The number of chunks that are read ahead of the network.
const CHUNKS_AHEAD: usize = 4;
/// How long the receiver may take to report its state.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The reason why a snapshot was not installed.
pub(super) enum Unsent {
    /// The receiver has refused it, and will probably do so again.
    Refused(String),
    /// The transfer failed.
    Failed(Status),
}

impl From<Status> for Unsent {
    fn from(status: Status) -> Self {
        // A status with details comes from the other node, and a status without them from the transport.
        let is_from_node = !status.details().is_empty();
        // These two codes say that the node is unavailable or refuses the sender, whatever the snapshot
        // holds.
        let is_about_node = matches!(status.code(), Code::Unavailable | Code::FailedPrecondition);
        if is_from_node && !is_about_node {
            Self::Refused(status.message().to_owned())
        } else {
            Self::Failed(status)
        }
    }
}

/// Sends `snapshot`, and records the progress in `followers`. Returns the vote of the receiver after it has
/// installed the snapshot.
pub(super) async fn send(
    mut client: PeerClient<Channel>,
    followers: &Arc<Followers>,
    header: wire::PeerHeader,
    vote: &Vote,
    snapshot: &Arc<SnapshotFiles>,
) -> Result<Vote, Unsent> {
    let files = snapshot.files().map_err(|error| Status::internal(error.to_string()))?;
    let meta = wire::SnapshotMeta { snapshot_id: snapshot.name.clone(), ..snapshot.meta.to_wire() };

    // Ask which bytes the receiver already has.
    let question = wire::SnapshotStateRequest {
        header: Some(header.clone()),
        meta: Some(meta.clone()),
        files: files.clone(),
    };
    let node = header.to_node_id;
    let snapshot_bytes: u64 = files.iter().map(|file| file.bytes).sum();
    let answer = env::timeout(ANSWER_MAX, client.snapshot_state(question)).await;
    let answer = answer.map_err(|_| Status::unavailable("no answer"))?;
    let present = answer?.into_inner().bytes;
    let reused_bytes: u64 = present.iter().sum();
    let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
    followers.begin_catch_up(node, index, snapshot_bytes, reused_bytes);
    tracing::info!(
        bytes = snapshot_bytes,
        there = reused_bytes,
        "sending the parts of a snapshot that the receiver lacks"
    );

    // Start the task that reads the files.
    let start = wire::SnapshotStart {
        header: Some(header),
        vote: Some(vote.to_wire()),
        meta: Some(meta),
        files: files.clone(),
    };
    let (chunks, queued_chunks) = mpsc::channel(CHUNKS_AHEAD);
    let hasher = crc32fast::Hasher::new();
    let sender = ChunkSender {
        snapshot: Arc::clone(snapshot),
        files,
        present,
        chunks,
        hasher,
        followers: Arc::clone(followers),
        node,
    };
    env::spawn(async move {
        if let Err(error) = sender.run(start).await {
            tracing::warn!(%error, "cannot read a snapshot for sending");
        }
    });

    // Stream the chunks, and wait for the receipt.
    let receipt = client.snapshot(ReceiverStream::new(queued_chunks)).await?.into_inner();
    if let Some(failure) = receipt.failure {
        return Err(Unsent::Refused(failure.message));
    }
    Vote::required(receipt.vote, "a receipt has no vote")
        .map_err(|error| Status::internal(error.to_string()).into())
}

/// Reads the files of a snapshot, and feeds their chunks into the call.
struct ChunkSender {
    /// Keeps the files on the disk until they are read.
    snapshot: Arc<SnapshotFiles>,
    files: Vec<wire::SnapshotFile>,
    /// The bytes of each file that the receiver already has.
    present: Vec<u64>,
    chunks: mpsc::Sender<wire::SnapshotChunk>,
    /// The checksum of all bytes that were read so far.
    hasher: crc32fast::Hasher,
    followers: Arc<Followers>,
    /// The id of the receiver.
    node: u32,
}

impl ChunkSender {
    /// Reads all files for the checksum, and sends the bytes that the receiver lacks. Ends early without the
    /// checksum if the receiver is gone or a file cannot be read.
    async fn run(mut self, start: wire::SnapshotStart) -> io::Result<()> {
        if !self.send_part(Part::Start(start)).await {
            return Ok(());
        }
        let files = std::mem::take(&mut self.files);
        for (number, file) in (0..).zip(&files) {
            let present =
                self.present.get(usize::try_from(number).unwrap_or(usize::MAX)).copied().unwrap_or(0);
            if !self.send_file(number, file, present).await? {
                return Ok(());
            }
        }
        let checksum = self.hasher.clone().finalize();
        self.send_part(Part::Checksum(checksum)).await;
        Ok(())
    }

    /// Adds a file to the checksum, and sends its bytes after the first `present`. Returns whether the
    /// receiver still listens.
    async fn send_file(&mut self, number: u32, file: &wire::SnapshotFile, present: u64) -> io::Result<bool> {
        let mut offset = 0;
        while offset < file.bytes {
            let bytes = self.read_chunk(file, offset).await?;
            let read = bytes.len();
            if read == 0 {
                break;
            }
            self.hasher.update(&bytes);
            let end = offset + read as u64;
            if end > present {
                // The receiver lacks the chunk, or at least its end.
                let first_missing = offset.max(present);
                let skipped = usize::try_from(first_missing - offset).unwrap_or(0);
                let missing = bytes::Bytes::from(bytes).slice(skipped..);
                let checksum = crc32fast::hash(&missing);
                let data =
                    wire::SnapshotData { file: number, offset: first_missing, bytes: missing, checksum };
                if !self.send_part(Part::Data(data)).await {
                    return Ok(false);
                }
                let sent_bytes = end - first_missing;
                self.followers.update_catch_up(self.node, |catch_up| catch_up.sent_bytes += sent_bytes);
            }
            offset = end;
        }
        Ok(true)
    }

    /// Reads the chunk of `file` at `offset`, on a thread that may block. The result is shorter if the file
    /// on the disk ends early.
    async fn read_chunk(&self, file: &wire::SnapshotFile, offset: u64) -> io::Result<Vec<u8>> {
        let path = self.snapshot.path().join(&file.name);
        let wanted = usize::try_from(file.bytes - offset).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
        let reading = env::spawn_blocking(move || {
            let mut bytes = vec![0; wanted];
            let read = path.open()?.read_full_at(&mut bytes, offset)?;
            bytes.truncate(read);
            io::Result::Ok(bytes)
        });
        reading.await.map_err(io::Error::other)?
    }

    /// Queues one message of the transfer. Returns whether the receiver still listens.
    async fn send_part(&self, part: Part) -> bool {
        self.chunks.send(wire::SnapshotChunk { part: Some(part) }).await.is_ok()
    }
}
