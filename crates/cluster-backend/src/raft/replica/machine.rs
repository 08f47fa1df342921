//! `Machine`: applies each entry of the Raft log as a commit of the store. The applier calls `Machine::apply`
//! for each committed entry, in order.
//!
//! Besides the keys of users, the store holds system entries with the state of the machine: the position of
//! the last applied Raft entry, the membership, and the table of requests. A command is applied in these
//! steps:
//!
//! 1. If the table shows that the request is a repetition, the command gets its first result, or a refusal.
//!    Only the position and the time are committed.
//! 2. Otherwise the machine builds a batch. The modules `write` and `bundle` do that for writes.
//! 3. It adds the position and the result to the batch, and commits the batch.
//! 4. It updates its copy of that state in memory.
//!
//! Each way to commit an entry also writes its position:
//!
//! | function | commits | used for |
//! | --- | --- | --- |
//! | `commit_system` | system entries | blank and membership entries, repetitions |
//! | `commit_result` | those, and a result that is known already | commands that change no key |
//! | `refuse` | an error as that result | commands that every replica refuses |
//! | `add_bookkeeping` | nothing itself; it completes a batch | writes, whose commit decides the result |
//!
//! The store records the highest level that was used (`used_level`), so that the cluster admits no node that
//! is too old. It also records the level that the present members understand (`known_level`), which may be
//! higher.
//!
//! Invariants:
//! - The changes of an entry and the note that it was applied are one commit. After a crash, the replay
//!   starts from the position in the store. Only the namespaces that an entry creates exist before its
//!   commit; a replay finds them and creates no others. A [bundle](super::bundle) has several commits.
//! - The result of an entry and the resulting store depend only on the log up to that entry, never on a clock
//!   or the disk. An error of the disk is therefore never a result. A full disk has written nothing, so the
//!   same entry is applied again when there is space. Every other disk error ends the node.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::io;

use openraft::EntryPayload;
use pentad_engine::{Batch, Durability, Outcome, Sequence, Store, Timestamp};
use pentad_protocol::wire::{self, command::Kind, command_result};
use prost::Message;

use super::keys::{self, CLIENT_BYTES, EarlierResults, RequestKey, StoredRequest};
use super::offsets::Offsets;
use super::requests::{Eviction, RequestStatus, Requests, Row};
use super::uploads::Uploads;
use crate::clock::Reading;
use crate::command::write_result;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::convert::Wire;
use crate::raft::types::{CommandResults, Entry, LogId, Membership, SnapshotMeta, StoredMembership};

/// The level of a `Kind::ExtendedWrite`.
const EXTENDED_WRITE_LEVEL: u64 = 1;
/// The level of a `Kind::MergingWrite`.
/// Level 2 is that of bundles, whose use `has_bundles` reports separately.
const MERGING_WRITE_LEVEL: u64 = 3;

/// The state machine without its thread.
pub(super) struct Machine {
    pub(super) store: Store,
    /// The last applied entry.
    pub(super) applied: Option<LogId>,
    /// The last applied membership.
    membership: StoredMembership,
    /// The highest id that a member ever had.
    highest_id: u64,
    /// The first commit that the store's batch log has to keep. Commands of the kind `PruneBatches` raise it.
    retention_watermark: u64,
    /// The table of requests, without the results.
    pub(super) requests: Requests,
    /// The highest level of any applied write.
    pub(super) used_level: u64,
    /// The count of the bytes that were written, which is equal on all nodes.
    pub(super) offsets: Offsets,
    /// The long values and writes that are arriving in pieces.
    pub(super) uploads: Uploads,
}

impl Machine {
    /// Loads the state machine from `store`.
    pub(super) fn load(store: Store) -> Result<Self> {
        let SnapshotMeta { last_log_id: applied, last_membership: membership } = meta_of(&store)?;
        let highest_id = stored_number(&store, keys::HIGHEST_ID)?;
        let retention_watermark = stored_number(&store, keys::RETENTION_WATERMARK)?;
        let used_level = used_level(&store)?;
        let offsets = Offsets::load(&store)?;
        let uploads = Uploads::load(&store)?;
        let mut machine = Self {
            store,
            applied,
            membership,
            highest_id,
            retention_watermark,
            requests: Requests::default(),
            used_level,
            offsets,
            uploads,
        };
        if !planted(Bug::RequestsNotLoaded) {
            machine.load_requests()?;
        }
        // The process may have stopped between the commit of the last prune and the prune itself.
        machine.prune()?;
        Ok(machine)
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn applied(&self) -> Option<LogId> {
        self.applied
    }

    pub(super) fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// The highest id that a member ever had.
    pub(super) fn highest_id(&self) -> u64 {
        self.highest_id
    }

    /// Applies the next entry.
    ///
    /// # Errors
    ///
    /// If the store cannot be written, or the entry does not follow the last one. The entry was not applied,
    /// and no later one may be.
    pub(super) fn apply(&mut self, entry: &Entry) -> io::Result<CommandResults> {
        let next = self.applied.map_or(0, |applied| applied.index + 1);
        if entry.log_id.index != next {
            let text =
                format!("received entry {}, but entry {next} must be applied next", entry.log_id.index);
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let results = match &entry.payload {
            EntryPayload::Blank => {
                self.commit_system(entry, Batch::new())?;
                CommandResults::default()
            }
            EntryPayload::Membership(membership) => {
                self.change_membership(entry, membership)?;
                CommandResults::default()
            }
            EntryPayload::Normal(command) => match &command.message.kind {
                Some(Kind::Commands(bundle)) => {
                    let commands = crate::command::unbundle(bundle)?;
                    self.apply_bundle(entry.log_id, command.message.time_ns, &commands)?
                }
                _ => vec![self.apply_command(entry, &command.message)?],
            },
        };
        self.applied = Some(entry.log_id);
        self.used_level = self.used_level.max(level_of_entry(entry));
        Ok(results)
    }

    fn change_membership(&mut self, entry: &Entry, membership: &Membership) -> io::Result<()> {
        let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
        let highest_present = stored.nodes().map(|(id, _)| u64::from(id.0)).max().unwrap_or(0);
        let highest = highest_present.max(self.highest_id);
        // The membership is stored in the message of a snapshot's metadata, without a position.
        let meta = SnapshotMeta { last_log_id: None, last_membership: stored };
        let mut batch = Batch::new();
        batch.put_system(keys::MEMBERSHIP, meta.to_wire().encode_to_vec());
        batch.put_system(keys::HIGHEST_ID, highest.to_be_bytes());
        self.commit_system(entry, batch)?;
        self.membership = meta.last_membership;
        self.highest_id = highest;
        Ok(())
    }

    /// Applies a command that has an entry of its own. A repeated request only gets its first result.
    fn apply_command(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
    ) -> io::Result<command_result::Result> {
        let request_id = match request_of(command) {
            Ok(request_id) => request_id,
            Err(error) => return self.refuse(entry, command, None, error),
        };
        if let Some(RequestId { key, .. }) = &request_id
            && let Some(result) = self.result_of_repetition(key, self.requests.lookup(key))?
        {
            self.commit_system(entry, empty_batch_at(command))?;
            return Ok(result);
        }
        let request = request_id.map(|RequestId { key, settled_below }| Request {
            key,
            settled_below,
            eviction: self.requests.plan_eviction(&key, settled_below),
        });
        match command.kind.as_ref() {
            Some(
                Kind::Write(write)
                | Kind::LargeWrite(write)
                | Kind::ExtendedWrite(write)
                | Kind::MergingWrite(write)
                | Kind::Level5Write(write),
            ) => self.apply_write(entry, command, request, write),
            Some(Kind::Clock(_)) => {
                // A clock command advances the time of the store, and may record the level that the members
                // know.
                let result = command_result::Result::Clock(wire::Nothing {});
                let mut batch = empty_batch_at(command);
                if let Some(known) = &command.known_level {
                    batch.put_system(keys::KNOWN_LEVEL, known.encode_to_vec());
                }
                self.commit_result(entry, batch, request, result)
            }
            Some(Kind::PruneBatches(prune)) => self.prune_batches(entry, command, request, prune.before),
            None | Some(Kind::Commands(_)) => {
                let text = "the entry holds a command of no known kind: the leader is newer than this node";
                // Nodes that know this command change the store by it. Continuing without it would make this
                // replica differ.
                Err(io::Error::new(io::ErrorKind::Unsupported, text))
            }
        }
    }

    /// Raises the retention watermark towards `before`, and then drops the batches below the watermark.
    fn prune_batches(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        before: u64,
    ) -> io::Result<command_result::Result> {
        // Sequences begin at 1. The watermark never falls, and never passes the next commit.
        let old_watermark = self.retention_watermark.max(1);
        let next_sequence = self.store.sequence().0.saturating_add(1);
        // For example, with watermark 5 and last commit 9, a `before` of 3 gives 5, and one of 50 gives 10.
        let new_watermark = before.clamp(old_watermark, next_sequence.max(old_watermark));

        let dropped = new_watermark - old_watermark;
        let result = command_result::Result::PruneBatches(wire::PruneBatchesResult { dropped });
        let mut batch = empty_batch_at(command);
        batch.put_system(keys::RETENTION_WATERMARK, new_watermark.to_be_bytes());
        let result = self.commit_result(entry, batch, request, result)?;
        self.retention_watermark = new_watermark;

        if let Err(error) = self.prune() {
            if error.kind() != ErrorKind::DiskFull {
                return Err(fatal(error));
            }
            // The prune is committed. The next prune, or the next start, drops these batches too.
            tracing::warn!(%error, "cannot prune old batches yet");
        }
        Ok(result)
    }

    /// Refuses a command: commits `error` as its result, and changes no key.
    pub(super) fn refuse(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        error: Error,
    ) -> io::Result<command_result::Result> {
        let batch = empty_batch_at(command);
        self.commit_result(entry, batch, request, command_result::Result::Failure(error.into()))
    }

    /// The result of a repeated request: its first result, or a refusal if the table no longer has that
    /// result. `None` if the request is new, and must be applied.
    pub(super) fn result_of_repetition(
        &self,
        key: &RequestKey,
        status: RequestStatus,
    ) -> io::Result<Option<command_result::Result>> {
        let text = match status {
            RequestStatus::New => return Ok(None),
            RequestStatus::Answered if planted(Bug::RetryAppliedTwice) => return Ok(None),
            RequestStatus::Answered => return self.first_result(key).map(Some),
            RequestStatus::Settled => {
                "the request was answered before, and its client has declared that it will not repeat it"
            }
            RequestStatus::Forgotten => {
                "the node has evicted this request from its table, and cannot determine whether it was applied before"
            }
        };
        Ok(Some(command_result::Result::Failure(Error::new(ErrorKind::RequestForgotten, text).into())))
    }

    /// Commits a batch that has only system entries, together with the position of `entry` and the `result`
    /// of `request`. Returns `result`.
    pub(super) fn commit_result(
        &mut self,
        entry: &Entry,
        mut batch: Batch,
        request: Option<Request>,
        result: command_result::Result,
    ) -> io::Result<command_result::Result> {
        if let Some(request) = &request {
            let stored = StoredRequest::encode(entry.log_id.index, request.settled_below, &result);
            batch.put_system(keys::request_entry(&request.key), stored);
            request.eviction.add_to(&mut batch);
        }
        self.commit_system(entry, batch)?;
        if let Some(request) = request {
            self.remember_request(request, entry.log_id.index, result.encoded_len());
        }
        Ok(result)
    }

    /// Records the level of `entry` in `batch`, if no earlier entry had such a high level. A refused command
    /// counts too.
    pub(super) fn add_level(&self, entry: &Entry, batch: &mut Batch) {
        let level = level_of_entry(entry);
        if level > self.used_level {
            batch.put_system(keys::USED_LEVEL, level.to_be_bytes());
        }
    }

    /// Commits a batch that has only system entries, together with the position of `entry`. The commit needs
    /// no sync, because the Raft log can replay it.
    fn commit_system(&mut self, entry: &Entry, mut batch: Batch) -> io::Result<()> {
        self.add_level(entry, &mut batch);
        batch.durability(Durability::Os);
        batch.put_system(keys::APPLIED, keys::applied_bytes(&entry.log_id));
        self.store.commit(batch).map(drop).map_err(|error| fatal(error.into()))
    }

    /// Adds a committed request to the table in memory.
    pub(super) fn remember_request(&mut self, request: Request, index: u64, result_bytes: usize) {
        let bytes = u64::try_from(result_bytes).unwrap_or(u64::MAX);
        let row = Row { index, settled_below: request.settled_below, bytes };
        self.requests.apply(&request.eviction, request.key, row);
    }

    /// The result that a request got when it was applied.
    fn first_result(&self, key: &RequestKey) -> io::Result<command_result::Result> {
        // The requests of one client in a bundle share one row, which has the key of the highest number.
        let row_key = self.requests.row_of(key).unwrap_or(*key);
        let stored = self.stored_request(&keys::request_entry(&row_key))?;
        let result = stored.and_then(|stored| decode_result(stored, &row_key, key));
        result.ok_or_else(|| self.damaged_result())
    }

    /// Reads the system entry `name` as a stored request; `None` if the entry is absent.
    pub(super) fn stored_request(&self, name: &[u8]) -> io::Result<Option<StoredRequest>> {
        let Some(value) = self.store.get_system(name).map_err(|error| fatal(error.into()))? else {
            return Ok(None);
        };
        let stored = StoredRequest::decode(&value.into()).ok_or_else(|| self.damaged_result())?;
        Ok(Some(stored))
    }

    pub(super) fn damaged_result(&self) -> io::Error {
        let text = format!("{}: the stored result of a request is damaged", self.store.path().display());
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    /// Loads the table of requests from the store.
    pub(super) fn load_requests(&mut self) -> Result<()> {
        let rows = self.store.system_entries(keys::REQUESTS)?;
        self.requests.reload(rows, self.store.system_entries(keys::WATERMARKS)?);
        Ok(())
    }

    /// Drops the batches below the retention watermark.
    fn prune(&self) -> Result<()> {
        if self.store.oldest_batch().is_some_and(|oldest| oldest.0 < self.retention_watermark) {
            self.store.prune(Sequence(self.retention_watermark))?;
        }
        Ok(())
    }
}

/// Finds the result of the request `key` in the row `row_key`; `None` if the row is damaged.
fn decode_result(
    stored: StoredRequest,
    row_key: &RequestKey,
    key: &RequestKey,
) -> Option<command_result::Result> {
    if row_key == key {
        return wire::CommandResult::decode(stored.result).ok()?.result;
    }
    // The request was part of a bundle, and shares the row of a later request of its client.
    let EarlierResults { numbers, results } = Message::decode(stored.result).ok()?;
    let position = numbers.binary_search(&key.number).ok()?;
    results.into_iter().nth(position)?.result
}

/// Adds to the batch of a write the rest of its commit: the time, the position in the log, and the result of
/// the request.
pub(super) fn add_bookkeeping(
    batch: &mut Batch,
    entry: &Entry,
    command: &wire::Command,
    request: Option<&Request>,
    tail: Option<Tail>,
) {
    let time_ns = if planted(Bug::ClockReadInApply) { Reading::now().wall_ns } else { command.time_ns };
    batch.at(Timestamp(time_ns)).durability(Durability::Os);
    if !planted(Bug::PositionNotCommitted) {
        batch.put_system(keys::APPLIED, keys::applied_bytes(&entry.log_id));
    }
    if let Some(request) = request {
        let index = entry.log_id.index;
        let settled_below = request.settled_below;
        // The result depends on the outcome of the batch, so the store computes the row during the commit.
        batch.put_system_with(keys::request_entry(&request.key), move |outcome| {
            StoredRequest::encode(index, settled_below, &result_of_write(outcome, tail))
        });
        request.eviction.add_to(batch);
    }
}

/// The last applied entry and the membership of a store. Call this between two commits.
pub(super) fn meta_of(store: &Store) -> Result<SnapshotMeta> {
    let last_log_id = match store.get_system(keys::APPLIED)? {
        None => None,
        Some(bytes) => {
            let id = wire::LogId::decode(&*bytes)
                .map_err(|_| damaged(store, "the last applied entry cannot be read"))?;
            Some(LogId::from_wire(id).map_err(|error| damaged(store, error.0))?)
        }
    };
    let last_membership = match store.get_system(keys::MEMBERSHIP)? {
        None => StoredMembership::default(),
        Some(bytes) => {
            let meta = wire::SnapshotMeta::decode(&*bytes)
                .map_err(|_| damaged(store, "the membership cannot be read"))?;
            SnapshotMeta::from_wire(meta).map_err(|error| damaged(store, error.0))?.last_membership
        }
    };
    Ok(SnapshotMeta { last_log_id, last_membership })
}

fn damaged(store: &Store, what: &str) -> Error {
    Error::new(ErrorKind::Damaged, format!("{}: {what}", store.path().display()))
}

/// A request that is applied for the first time.
pub(super) struct Request {
    pub(super) key: RequestKey,
    /// The client will repeat no request with a lower number.
    pub(super) settled_below: u64,
    /// The rows that leave the table of requests in the commit of this request.
    pub(super) eviction: Eviction,
}

/// The id of a request, after its check.
pub(super) struct RequestId {
    pub(super) key: RequestKey,
    /// The client will repeat no request with a lower number. Never above the number of the request itself.
    pub(super) settled_below: u64,
}

/// The id of the request of a command; `None` if the command has none, so that the table does not remember
/// it. Fails if the id of the client has the wrong length.
pub(super) fn request_of(command: &wire::Command) -> Result<Option<RequestId>> {
    let Some(request) = &command.request else {
        return Ok(None);
    };
    let client: [u8; CLIENT_BYTES] = request.client.as_ref().try_into().map_err(|_| {
        let text = format!("the id of a client has {CLIENT_BYTES} bytes, not {}", request.client.len());
        Error::new(ErrorKind::InvalidInput, text)
    })?;
    let key = RequestKey { client, number: request.number };
    Ok(Some(RequestId { key, settled_below: request.settled_below.min(request.number) }))
}

pub(super) fn empty_batch_at(command: &wire::Command) -> Batch {
    let mut batch = Batch::new();
    batch.at(Timestamp(command.time_ns));
    batch
}

/// The result of a write. Only writes of level 1 or higher have a `tail`.
pub(super) fn result_of_write(outcome: &Outcome, tail: Option<Tail>) -> command_result::Result {
    let mut result = write_result(outcome);
    if let Some(tail) = tail {
        tail.fill(&mut result);
    }
    command_result::Result::Write(result)
}

/// The end of the store's log, which the result of a write of level 1 or higher reports: as the last
/// sequence, and as an offset.
#[derive(Clone, Copy)]
pub(super) struct Tail {
    /// The last commit of the store. It counts only if the write has made no commit of its own.
    pub(super) last: u64,
    /// The count of bytes after the write.
    pub(super) offsets: Offsets,
}

impl Tail {
    /// Sets the last sequence and the offset in `result`.
    pub(super) fn fill(self, result: &mut wire::WriteResult) {
        result.last_sequence = result.sequence.unwrap_or(self.last);
        result.tail = self.offsets.tail(result.last_sequence);
    }
}

/// The level of a write; 0 for every other command.
pub(super) fn level_of(command: &wire::Command) -> u64 {
    match command.kind {
        Some(Kind::Level5Write(_)) => pentad_protocol::LEVEL_5.into(),
        Some(Kind::MergingWrite(_)) => MERGING_WRITE_LEVEL,
        Some(Kind::ExtendedWrite(_)) => EXTENDED_WRITE_LEVEL,
        _ => 0,
    }
}

fn level_of_entry(entry: &Entry) -> u64 {
    if let EntryPayload::Normal(command) = &entry.payload { level_of(&command.message) } else { 0 }
}

/// The level that all members know, as the leader has last recorded it in the log; 0 if there is none.
pub(in crate::raft) fn known_level(store: &Store) -> Result<wire::KnownLevel> {
    let stored = store.get_system(keys::KNOWN_LEVEL)?;
    let known = wire::KnownLevel::decode(stored.as_deref().unwrap_or_default());
    known.map_err(|_| damaged(store, "the level of the members cannot be read"))
}

/// Whether a bundle was applied.
pub(in crate::raft) fn has_bundles(store: &Store) -> Result<bool> {
    Ok(store.get_system(keys::BUNDLES)?.is_some())
}

/// The highest level of any applied write.
pub(in crate::raft) fn used_level(store: &Store) -> Result<u64> {
    stored_number(store, keys::USED_LEVEL)
}

/// The number in the system entry `key`; 0 if the entry is absent.
fn stored_number(store: &Store, key: &[u8]) -> Result<u64> {
    let Some(bytes) = store.get_system(key)? else { return Ok(0) };
    keys::number_of(&bytes).ok_or_else(|| damaged(store, "a stored number of the state machine is invalid"))
}

/// Converts an error that must not become the result of a command, because other nodes may not get it. The
/// applier then stops the node, or repeats the entry if the disk was full.
pub(super) fn fatal(error: Error) -> io::Error {
    io::Error::other(error)
}

#[cfg(test)]
mod tests;
