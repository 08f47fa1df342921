//! `LogStore`: openraft's log storage, on top of the engine's `RecordLog`.
//!
//! A record log holds numbered records, and each Raft entry is the record with its index. The record log also
//! holds *small records*, which are values under a name: here the vote and a few ids. A write only enters a
//! queue. The log's own thread writes and syncs the queued calls in order, and then runs their callbacks.
//!
//! This file opens the log and has the writes of openraft. `reader` has its reads, and `stored_entry` the
//! encoding.
//!
//! A node may apply a committed entry before its own log has synced it. If the log lacks the last applied
//! entry after a crash, the node syncs the store, starts the log after that entry, and takes a snapshot for
//! the others.
//!
//! Invariants that openraft relies on:
//! - An entry is readable when `append` returns.
//! - When the callback of an append is called, the entry and all earlier writes, including votes, are on
//!   stable storage. Votes, appends, truncations and purges go through one queue and keep their order.
//! - When `save_vote` returns, the term and the candidate of the vote are on stable storage. If the previous
//!   vote named the same term and candidate, `save_vote` queues the record and does not wait for its sync.
//!   Such a record adds only that the candidate has won, and a crash may lose that fact.
//! - After the first failure every later write fails.
//!
//! No call blocks the tasks of a running group on the disk. In one case another thread than the log's does
//! the work: if the log is idle and the disk permit is free, a worker thread of the node writes and syncs a
//! single short entry. That entry still goes through the queue, so the order stays.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use pentad_engine::replica::{RecordLog, RecordLogOptions};
use pentad_protocol::wire;
use pentad_server::telemetry::Durations;
use prost::Message as _;
use tokio::sync::oneshot;

use super::convert::Wire;
use super::network::pacing::Pacing;
use super::types::{Entry, LogId, Payload, Types, Vote, is_bundle};
use crate::env::{DiskPath, DiskPermits};
use crate::planted::{Bug, planted};

#[cfg(test)]
mod durable;
mod reader;
mod sharing;
mod stopped;
mod stored_entry;
#[cfg(test)]
mod tests;
mod writes;

#[cfg(test)]
pub(crate) use durable::DurableLog;
use writes::Writes;

// The keys of the small records.
/// The vote of this node.
const VOTE: &str = "vote";
/// The id of the last entry that is known to be committed.
const COMMITTED: &str = "committed";
/// The id of the last purged entry. The record log itself knows only its index.
const PURGED: &str = "purged";
/// The id up to which this node has once lost entries that it had acknowledged.
const LOST: &str = "lost";
/// The former ids of the cluster, one after the other.
const FORMER_CLUSTERS: &str = "former-clusters";

const CLUSTER_ID_BYTES: usize = 16;

/// Maximum bytes of entries in one read, if fewer entries than requested are acceptable.
const READ_BYTES_MAX: u64 = 1 << 20;
/// An append waits while more bytes than this are on their way to the disk.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;
/// The longest entry that a worker thread of the node may write and sync itself.
const SHORT_BYTES_MAX: u64 = 64 << 10;

/// The log of a Raft group. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    log: RecordLog,
    /// Counts the entries and votes that are on their way to the disk.
    writes: Arc<Writes>,
    /// The time from the request of an append until it is on stable storage. Votes that wait for their sync
    /// count too.
    appends: Arc<Durations>,
    /// A permit lets a worker thread of the node sync an entry itself, which saves the switch to the log's
    /// thread and back.
    permits: Option<DiskPermits>,
    /// Decides when the leader sends its next append to a follower. It learns of appends and commits here.
    pub(super) pacing: Pacing,
}

impl LogStore {
    /// Opens the log at `path`, or creates it. `segment_bytes` is the length of its segments.
    ///
    /// # Errors
    ///
    /// The errors of [`RecordLogOptions::open`]. The kind [`Damaged`](pentad_engine::ErrorKind::Damaged)
    /// means that acknowledged data is lost, so the node must not take part in the group any more.
    pub(crate) fn open(path: &DiskPath, segment_bytes: u64) -> pentad_engine::Result<Self> {
        Self::open_with(path, &options(path, segment_bytes))
    }

    /// Opens a log that must exist. If it is missing, votes and entries that this node has acknowledged are
    /// lost.
    ///
    /// # Errors
    ///
    /// The errors of [`LogStore::open`], and [`StoreNotFound`](pentad_engine::ErrorKind::StoreNotFound).
    pub(crate) fn open_existing(path: &DiskPath, segment_bytes: u64) -> pentad_engine::Result<Self> {
        Self::open_with(path, &options(path, segment_bytes).create(false))
    }

    fn open_with(path: &Path, options: &RecordLogOptions) -> pentad_engine::Result<Self> {
        let store = Self {
            log: options.open(path)?,
            writes: Arc::default(),
            appends: Arc::default(),
            permits: None,
            pacing: Pacing::default(),
        };
        // A purge first writes the id of its last entry, and then removes the records. Finish a purge that a
        // power cut has interrupted between the two steps. If the id is damaged, `get_log_state` reports
        // that.
        if let Ok(Some(purged)) = store.id(PURGED) {
            store.log.purge(purged.index)?;
        }
        Ok(store)
    }

    /// Records the durations of appends in `appends`.
    pub(crate) fn timed(self, appends: Arc<Durations>) -> Self {
        Self { appends, ..self }
    }

    /// Lets a worker thread write and sync a single short entry itself while the log is idle.
    pub(crate) fn with_permits(self, permits: Option<DiskPermits>) -> Self {
        Self { permits, ..self }
    }

    pub(super) fn writes(&self) -> &Writes {
        &self.writes
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> Option<u64> {
        self.log.purged()
    }

    /// The newest entry that begins at least `bytes` before the entry `last`. A purge through it keeps less
    /// than `bytes` before `last`. For example, if each entry takes 100 bytes, `cut_for(10, 250)` is entry 7.
    pub(crate) fn cut_for(&self, last: u64, bytes: u64) -> Option<u64> {
        self.log.cut_for(last, bytes)
    }

    /// Whether the log holds this entry.
    fn has(&self, id: LogId) -> io::Result<bool> {
        Ok(self.entries(id.index..id.index + 1)?.first().is_some_and(|entry| entry.log_id == id))
    }

    /// Whether this entry is neither in the log nor purged from it.
    pub(super) fn lacks(&self, id: LogId) -> io::Result<bool> {
        Ok(self.purged() < Some(id.index) && !self.has(id)?)
    }

    /// The end of the entries that this node has acknowledged and then lost, if that ever happened.
    pub(super) fn lost(&self) -> io::Result<Option<LogId>> {
        self.id(LOST)
    }

    /// Records the value of [`LogStore::lost`]. The record is durable before any later entry.
    pub(super) fn save_lost(&self, lost: Option<LogId>) -> io::Result<()> {
        // The callback drops the result. A failure ends the log, so the next write reports it.
        Ok(self.queue().put_small(LOST, stored_entry::encode_id(lost), drop)?)
    }

    /// The ids that the cluster had before, oldest first. Each recovery from a lost majority gives it a new
    /// id.
    pub(super) fn former_clusters(&self) -> Vec<Bytes> {
        let ids = self.log.small(FORMER_CLUSTERS.as_bytes()).unwrap_or_default();
        ids.as_chunks::<CLUSTER_ID_BYTES>().0.iter().map(|id| ids.slice_ref(id)).collect()
    }

    /// Adds the new ids among `ids` to [`LogStore::former_clusters`]. They are durable before any later
    /// entry.
    pub(super) fn add_former_clusters(&self, ids: &[Bytes]) -> io::Result<()> {
        for id in ids.iter().filter(|id| id.len() == CLUSTER_ID_BYTES) {
            let mut known = self.former_clusters();
            if !known.contains(id) {
                known.push(id.clone());
                self.queue().put_small(FORMER_CLUSTERS, known.concat(), drop)?;
            }
        }
        Ok(())
    }

    /// Waits until all earlier calls are durable.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let (sender, outcome) = oneshot::channel();
        self.queue().flush(move |result| drop(sender.send(result)))?;
        callback_result(outcome.await)
    }

    /// Whether this node has ever voted or received an entry.
    pub(crate) fn is_used(&self) -> bool {
        self.log.small(VOTE.as_bytes()).is_some()
            || self.log.last_index().is_some()
            || self.log.purged().is_some()
    }

    /// Writes pending records, and the end of the log, so that the next open need not search for it.
    ///
    /// # Errors
    ///
    /// If the end of the log could not be made durable. No acknowledged entry is lost.
    pub(crate) fn close(&self) -> pentad_engine::Result<()> {
        self.log.close()
    }

    /// The record log, for a call that queues a write. The simulation delays writes here.
    fn queue(&self) -> &RecordLog {
        #[cfg(test)]
        crate::simulation::delay_writes(&self.log);
        &self.log
    }

    fn vote(&self) -> io::Result<Option<Vote>> {
        let Some(bytes) = self.log.small(VOTE.as_bytes()) else { return Ok(None) };
        let message = wire::RaftVote::decode(bytes).map_err(|error| self.damaged(VOTE, &error))?;
        Vote::from_wire(message).map(Some).map_err(|error| self.damaged(VOTE, &error))
    }

    /// The log id in the small record `key`; `None` if there is none.
    fn id(&self, key: &str) -> io::Result<Option<LogId>> {
        let Some(bytes) = self.log.small(key.as_bytes()) else { return Ok(None) };
        stored_entry::decode_stored_id(bytes).map_err(|error| self.damaged(key, &error))
    }

    /// The error for the small record `key`, which cannot be decoded.
    fn damaged(&self, key: &str, error: &dyn std::fmt::Display) -> io::Error {
        let text = format!("`{key}` in {} cannot be read: {error}", self.log.path().display());
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    /// Waits until the pending writes are below their limit.
    async fn wait_for_capacity(&self) -> io::Result<()> {
        if self.writes.waiting_bytes() <= UNWRITTEN_BYTES_MAX {
            return Ok(());
        }
        self.sync().await
    }
}

/// The entries of one append, in their stored form.
struct EncodedEntries {
    /// The index of the first entry; `None` if there are no entries.
    first: Option<u64>,
    records: Vec<Bytes>,
    /// The total length of `records`.
    bytes: u64,
    /// Whether an entry is a bundle, which several writes share.
    has_bundle: bool,
    /// Whether a planted bug acknowledges the entries before their sync.
    is_premature: bool,
}

impl EncodedEntries {
    /// Encodes `entries`. Fails with a message unless their indexes are consecutive.
    fn of(entries: impl IntoIterator<Item = Entry>) -> Result<Self, String> {
        let mut first = None;
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut has_bundle = false;
        let mut is_premature = planted(Bug::AcknowledgedBeforeSync);
        for entry in entries {
            is_premature |= planted(Bug::ChangeOvertaken) && matches!(entry.payload, Payload::Membership(_));
            let first_index = *first.get_or_insert(entry.log_id.index);
            let expected_index = first_index + records.len() as u64;
            if entry.log_id.index != expected_index {
                return Err(format!(
                    "entry {} of the Raft log cannot follow entry {}",
                    entry.log_id,
                    expected_index - 1
                ));
            }
            let record = stored_entry::encode(&entry);
            bytes += record.len() as u64;
            records.push(record);
            has_bundle |= is_bundle(&entry);
        }
        Ok(Self { first, records, bytes, has_bundle, is_premature })
    }
}

/// The options of the record log at `path`. openraft gives up after any failure of the log, so on a full disk
/// the log waits instead of failing. Nothing is acknowledged in the meantime.
fn options(path: &DiskPath, segment_bytes: u64) -> RecordLogOptions {
    RecordLogOptions::new()
        .segment_bytes(segment_bytes)
        .wait_for_room(true)
        .erase_purged()
        .environment(path.environment())
}

/// The result that a callback of the record log has sent. A callback that was dropped counts as a failure.
fn callback_result(outcome: Result<pentad_engine::Result<()>, oneshot::error::RecvError>) -> io::Result<()> {
    Ok(outcome.map_err(|_| io::Error::other("the Raft log was closed"))??)
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState { last_purged_log_id: self.id(PURGED)?, last_log_id: self.last_id()? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // openraft saves a vote twice: when the node grants it, and when its candidate has won. A crash may
        // lose the second record without harm, and a wait for its sync would silence the heartbeats.
        let is_promised = self.last_vote()?.is_some_and(|last| last.leader_id == vote.leader_id);
        let begun = crate::env::now();
        let (sender, outcome) = oneshot::channel();
        let record = vote.to_wire().encode_to_vec();
        let writes = Arc::clone(&self.writes);
        let bytes = record.len() as u64;
        writes.begin(bytes);
        self.queue().put_small(VOTE, record, move |result| {
            writes.finish(bytes);
            drop(sender.send(result));
        })?;
        if is_promised || planted(Bug::VoteNotSynced) {
            return Ok(());
        }
        callback_result(outcome.await)?;
        let took = crate::env::now() - begun;
        // After a slow sync the election timers have expired, so the node holds back pre-votes for a moment.
        self.writes.note_saved_vote(took);
        self.appends.record(took);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.pacing.committed(committed.map(|id| id.index));
        // This record only saves time after a restart, so nothing waits for it.
        Ok(self.queue().put_small_later(COMMITTED, stored_entry::encode_id(committed))?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.id(COMMITTED)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        #[cfg(test)]
        let entries = crate::simulation::observe_append(|| self.last_id(), entries);
        let EncodedEntries { first, records, bytes, has_bundle, is_premature } =
            match EncodedEntries::of(entries) {
                Ok(encoded) => encoded,
                Err(text) => {
                    callback.io_completed(Err(io::Error::new(io::ErrorKind::InvalidInput, text.clone())));
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
                }
            };
        self.wait_for_capacity().await?;

        // A single short write to an idle log is fastest if a worker thread syncs it itself.
        let writes = Arc::clone(&self.writes);
        let was_idle = writes.begin(bytes);
        let is_single_short_write = records.len() == 1 && !has_bundle && bytes <= SHORT_BYTES_MAX;
        let permit = if was_idle && is_single_short_write {
            self.permits.as_ref().and_then(DiskPermits::try_take)
        } else {
            None
        };

        let appends = Arc::clone(&self.appends);
        let begun = Instant::now();
        let on_synced = move |result: pentad_engine::Result<()>| {
            appends.record(begun.elapsed());
            writes.finish(bytes);
            callback.io_completed(result.map_err(io::Error::from));
        };

        let last = first.map(|first| first + records.len() as u64 - 1);
        let queued = match first {
            Some(first) if is_premature => {
                self.queue().append(first, records, drop).map(|()| on_synced(Ok(())))
            }
            // Queue the entry without waking the log's thread, and let the holder of the permit write it.
            Some(first) if let Some(permit) = permit => {
                let log = self.log.clone();
                log.append_later(first, records, on_synced).map(|()| permit.spawn(move || log.write_now()))
            }
            Some(first) => self.queue().append(first, records, on_synced),
            // Without entries, the callback still has to wait for all earlier writes.
            None => self.queue().flush(on_synced),
        };
        if let Some(last) = last {
            self.pacing.appended(last);
        }
        queued.map_err(io::Error::from)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        Ok(self.queue().truncate_after(last.map(|last| last.index))?)
    }

    async fn purge(&mut self, through: LogId) -> io::Result<()> {
        if self.id(PURGED)?.is_some_and(|purged| purged.index >= through.index) {
            return Ok(());
        }
        // The id goes first. After a crash, the open can finish a purge whose id it finds. But it cannot
        // recover the id from records that are gone.
        self.queue().put_small_later(PURGED, stored_entry::encode_id(Some(through)))?;
        Ok(self.queue().purge(through.index)?)
    }
}
