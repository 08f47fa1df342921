//! Applies a write that has a Raft entry of its own, as opposed to a write in a bundle.
//!
//! A write is one of three things: a step of an upload (`apply_upload_step`), a staged write whose operations
//! are in an upload, or an ordinary write, which may refer to uploaded values. The last two take these steps:
//!
//! 1. `prepare` converts the write to a batch of the engine.
//! 2. `apply_write` refuses the write if its response would be too long, and sets the limits of the batch. It
//!    adds the removal of the uploads that the write uses up, and the new offsets.
//! 3. `commit_write` adds the position in the Raft log and the result of the request, and commits the batch.
//!
//! An error that every replica gets becomes the result of the write. Any other error fails the entry. Two
//! functions tell them apart: `namespaces::is_deterministic` for the errors of `prepare`, and
//! `is_deterministic` in this file for the errors of the engine's commit.
//!
//! Invariant: the states of the uploads and the count of bytes in memory change only after their commit, so
//! an entry can be applied again after a full disk. Before the commit, `prepare` may create namespaces and
//! finish the streams of uploaded values, and a second attempt finds and reuses both.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use pentad_engine::Batch;
use pentad_protocol::wire::{self, command::Kind, command_result, operation};

use super::machine::{
    Machine, Request, Tail, add_bookkeeping, empty_batch_at, fatal, known_level, level_of, result_of_write,
};
use super::offsets::Offsets;
use super::{namespaces, previous, uploads};
use crate::command::{batch_of, convert_deadlines};
use crate::error::Result;
use crate::raft::types::Entry;

/// From this level on, a node copies streams into its log, and counts each key of overlapping ranges once.
const NEW_COUNTING_LEVEL: u32 = 4;

/// A write that was converted to a batch.
struct PreparedWrite {
    /// The joined parts of a staged write, which stand in for the write of the command.
    joined: Option<wire::Write>,
    batch: Batch,
}

/// The batch of a write, and the changes to the machine that follow if the batch is applied.
struct PlannedCommit {
    batch: Batch,
    /// The last commit of the store before the write.
    last_sequence: u64,
    /// The count of bytes after the write.
    offsets: Offsets,
    /// The ids of the uploads that the batch removes.
    used_up_uploads: BTreeSet<Bytes>,
}

impl Machine {
    /// Applies a write as one commit, together with its position in the log and the result of its request.
    pub(super) fn apply_write(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        write: &wire::Write,
    ) -> io::Result<command_result::Result> {
        // A step of an upload, and the reference to a staged write, are each the only operation of their
        // write.
        let staged = match write.kinds().next() {
            Some(operation::Kind::Stage(stage)) => {
                return self.apply_upload_step(entry, command, request, stage);
            }
            Some(operation::Kind::StagedWrite(staged)) => Some(staged),
            _ => None,
        };
        let PreparedWrite { joined, mut batch } = match self.prepare(entry, write, staged) {
            Ok(prepared) => prepared,
            Err(error) if namespaces::is_deterministic(&error) => {
                return self.refuse(entry, command, request, error);
            }
            Err(error) => return Err(fatal(error)),
        };
        let write = joined.as_ref().unwrap_or(write);

        // A client may ask for the values that its write replaces, and these must fit into the response.
        if let Some(error) = previous::refusal(&self.store, write).map_err(|error| fatal(error.into()))? {
            return self.refuse(entry, command, request, error);
        }
        if matches!(command.kind, Some(Kind::Write(_))) {
            // Older nodes limit the keys that the ranges of a plain `Write` delete. All replicas must refuse
            // the same writes, so this node applies that limit too. The other kinds of writes have no such
            // limit.
            batch.limit_ranges();
        }
        self.set_counting_rules(write, &mut batch).map_err(fatal)?;

        let used_up_uploads = uploads_used_up_by(write, staged);
        for id in &used_up_uploads {
            self.uploads.add_removal(id, &mut batch);
        }
        let last_sequence = self.store.sequence().0;
        // Bytes count from the first write of level 1 or higher on, because older nodes do not count them.
        let counts_bytes = self.used_level > 0 || level_of(command) > 0;
        let offsets = if counts_bytes {
            self.offsets.advance(last_sequence, write, |name, value| {
                batch.put_system(name, value);
            })
        } else {
            self.offsets
        };

        // The batch has its own operations, and the commit needs the memory.
        drop(joined);
        let commit = PlannedCommit { batch, last_sequence, offsets, used_up_uploads };
        self.commit_write(entry, command, request, commit)
    }

    /// Commits a write, and then updates the state in memory. If the store does not apply the batch, this
    /// commits only the position and the result.
    fn commit_write(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        commit: PlannedCommit,
    ) -> io::Result<command_result::Result> {
        let PlannedCommit { mut batch, last_sequence, offsets, used_up_uploads } = commit;
        // Only the result of a write of level 1 or higher reports the end of the log.
        let reports_tail = level_of(command) > 0;
        let tail = |offsets| reports_tail.then_some(Tail { last: last_sequence, offsets });
        self.add_level(entry, &mut batch);
        add_bookkeeping(&mut batch, entry, command, request.as_ref(), tail(offsets));
        match self.store.commit(batch) {
            Ok(outcome) if outcome.applied => {
                self.offsets = offsets;
                for id in &used_up_uploads {
                    self.uploads.forget(id);
                }
                let result = result_of_write(&outcome, tail(offsets));
                if let Some(request) = request {
                    self.remember_request(request, entry.log_id.index, result.encoded_len());
                }
                Ok(result)
            }
            // The conditions failed, so the batch was not written, including its system entries.
            Ok(outcome) => {
                let result = result_of_write(&outcome, tail(self.offsets));
                self.commit_result(entry, empty_batch_at(command), request, result)
            }
            Err(error) if is_deterministic(&error) => self.refuse(entry, command, request, error.into()),
            Err(error) => Err(fatal(error.into())),
        }
    }

    /// Chooses how the batch counts moved values and deleted ranges towards the limits of a commit.
    ///
    /// Versions count them differently, and all replicas must refuse the same writes. So a replica follows
    /// the older rules while the cluster may have an older member. The recorded level comes from the log, so
    /// all replicas change the rules at the same entry.
    fn set_counting_rules(&self, write: &wire::Write, batch: &mut Batch) -> Result<()> {
        use operation::Kind::{DeleteRange, Rename, SetExpiry};
        let reads_store = write.kinds().any(|kind| matches!(kind, Rename(_) | SetExpiry(_) | DeleteRange(_)));
        let do_rules_matter = reads_store || uploads::used_by(write).next().is_some();
        if !do_rules_matter {
            return Ok(());
        }
        // Only members that know this rule can have a pack.
        if uploads::used_by(write).any(|staged| self.uploads.is_pack(&staged.upload)) {
            batch.count_as_replica_of_streams();
            return Ok(());
        }
        let known = known_level(&self.store)?;
        // A cluster of one records no level.
        let may_have_older_member = known.level < NEW_COUNTING_LEVEL && self.membership().nodes().count() > 1;
        if may_have_older_member {
            batch.count_as_older_replica();
        } else {
            batch.count_as_replica();
        }
        Ok(())
    }

    /// Joins the parts of a `staged` write, creates the namespaces of the write, and converts it to a batch.
    fn prepare(
        &mut self,
        entry: &Entry,
        write: &wire::Write,
        staged: Option<&wire::Staged>,
    ) -> Result<PreparedWrite> {
        let mut joined = staged.map(|staged| self.uploads.join_write(staged)).transpose()?;
        // The leader converts the deadlines of an ordinary write to store time. It has not seen the
        // operations of a staged write, so each replica converts them here.
        if let Some(joined) = &mut joined {
            convert_deadlines(joined, &self.store);
            joined.merges_hashes = write.merges_hashes;
        }
        let write = joined.as_ref().unwrap_or(write);
        namespaces::make(&self.store, write)?;
        // With the record of the Raft log, the store can refer to long values there instead of copying them.
        let record =
            if let EntryPayload::Normal(command) = &entry.payload { command.record.as_ref() } else { None };
        let staged_values = self.uploads.staged_values(write)?;
        let batch = batch_of(write, record, &staged_values, &|name| namespaces::find(&self.store, name))?;
        Ok(PreparedWrite { joined, batch })
    }

    fn apply_upload_step(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        stage: &wire::Stage,
    ) -> io::Result<command_result::Result> {
        let mut batch = empty_batch_at(command);
        let upload = match self.uploads.plan_step(stage, command.time_ns, &mut batch) {
            Ok(upload) => upload,
            Err(error) => return self.refuse(entry, command, request, error),
        };
        let mut result = wire::WriteResult { applied: true, ..wire::WriteResult::default() };
        Tail { last: self.store.sequence().0, offsets: self.offsets }.fill(&mut result);
        let result = self.commit_result(entry, batch, request, command_result::Result::Write(result))?;
        self.uploads.note_step(stage, upload);
        Ok(result)
    }
}

/// The ids of the uploads that end with `write`: those of its values, and the upload `staged` that holds the
/// write itself. An upload stays if the client has asked to keep it.
fn uploads_used_up_by<'w>(write: &'w wire::Write, staged: Option<&'w wire::Staged>) -> BTreeSet<Bytes> {
    let used = uploads::used_by(write).chain(staged);
    used.filter(|upload| !upload.keep).map(|upload| upload.upload.clone()).collect()
}

/// Whether every node gets this error, because it follows from the command and the state and not from the
/// disk.
pub(super) fn is_deterministic(error: &pentad_engine::Error) -> bool {
    use pentad_engine::ErrorKind as Engine;
    matches!(
        error.kind(),
        Engine::InvalidInput | Engine::KeyNotFound | Engine::LimitExceeded | Engine::WrongType
    )
}
