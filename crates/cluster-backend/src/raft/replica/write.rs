//! Applies a write alone: an ordinary one, a step of an upload, or a write that refers to uploads.
//!
//! Invariant: the uploads and the count of bytes in memory change only after their commit, so an entry can be
//! applied again after a full disk.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use pentad_engine::Batch;
use pentad_protocol::wire::complete::{self as wire, command::Kind, command_result, operation};

use super::machine::{
    Machine, Request, Tail, add_entry, empty_batch_at, fatal, known_level, level_of, written,
};
use super::{namespaces, previous, uploads};
use crate::command::{batch_of, convert_deadlines};
use crate::error::Result;
use crate::raft::types::Entry;

/// From this level on, a node copies streams into its log, and counts each key of overlapping ranges once.
const NEW_COUNTING_LEVEL: u32 = 4;

/// A write that is ready for its commit.
struct PreparedWrite {
    /// The joined parts of a staged write, which stand in for the write of the command.
    joined: Option<wire::Write>,
    batch: Batch,
}

impl Machine {
    /// Applies a write as one commit, together with its position in the log and the result of its request.
    pub(super) fn write(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        write: &wire::Write,
    ) -> io::Result<command_result::Result> {
        let staged = match write.kinds().next() {
            Some(operation::Kind::Stage(stage)) => return self.stage(entry, command, request, stage),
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
        if let Some(error) = previous::refusal(&self.store, write).map_err(|error| fatal(error.into()))? {
            return self.refuse(entry, command, request, error);
        }
        if matches!(command.kind, Some(Kind::Write(_))) {
            // Older nodes cannot delete more keys, so all nodes refuse it.
            batch.limit_ranges();
        }
        self.set_counting_rules(write, &mut batch).map_err(fatal)?;
        let used = uploads::used_by(write).chain(staged).filter(|staged| !staged.keep);
        let used: BTreeSet<Bytes> = used.map(|staged| staged.upload.clone()).collect();
        for id in &used {
            self.uploads.remove(id, &mut batch);
        }
        let last = self.store.sequence().0;
        let is_extended = level_of(command) > 0;
        let offsets = if self.used_level > 0 || is_extended {
            self.offsets.record(last, write, |name, value| {
                batch.put_system(name, value);
            })
        } else {
            self.offsets
        };
        // The batch has its own operations, and the commit needs the memory.
        drop(joined);
        let tail = |offsets| is_extended.then_some(Tail { last, offsets });
        self.add_level(entry, &mut batch);
        add_entry(&mut batch, entry, command, request.as_ref(), tail(offsets));
        match self.store.commit(batch) {
            Ok(outcome) if outcome.applied => {
                self.offsets = offsets;
                for id in &used {
                    self.uploads.forget(id);
                }
                let result = written(&outcome, tail(offsets));
                if let Some(request) = request {
                    self.settle(request, entry.log_id.index, result.encoded_len());
                }
                Ok(result)
            }
            // The conditions failed, so the batch was not written, including its system entries.
            Ok(outcome) => {
                let result = written(&outcome, tail(self.offsets));
                self.answer(entry, empty_batch_at(command), request, result)
            }
            Err(error) if is_deterministic(&error) => self.refuse(entry, command, request, error.into()),
            Err(error) => Err(fatal(error.into())),
        }
    }

    /// Makes this replica refuse the same long moves and range deletes as the other members. The recorded level comes
    /// from the log, so all replicas change the rules at the same entry.
    fn set_counting_rules(&self, write: &wire::Write, batch: &mut Batch) -> Result<()> {
        use operation::Kind::{DeleteRange, Rename, SetExpiry};
        let reads_store = write.kinds().any(|kind| matches!(kind, Rename(_) | SetExpiry(_) | DeleteRange(_)));
        if !reads_store && uploads::used_by(write).next().is_none() {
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
        let mut joined = staged.map(|staged| self.uploads.write(staged)).transpose()?;
        // The leader has not seen the operations of a staged write.
        if let Some(joined) = &mut joined {
            convert_deadlines(joined, &self.store);
            joined.merges_hashes = write.merges_hashes;
        }
        let write = joined.as_ref().unwrap_or(write);
        namespaces::make(&self.store, write)?;
        let record =
            if let EntryPayload::Normal(command) = &entry.payload { command.record.as_ref() } else { None };
        let staged_values = self.uploads.values(write)?;
        let batch = batch_of(write, record, &staged_values, &|name| namespaces::find(&self.store, name))?;
        Ok(PreparedWrite { joined, batch })
    }

    /// Applies one step of an upload.
    fn stage(
        &mut self,
        entry: &Entry,
        command: &wire::Command,
        request: Option<Request>,
        stage: &wire::Stage,
    ) -> io::Result<command_result::Result> {
        let mut batch = empty_batch_at(command);
        let record = match self.uploads.plan(stage, command.time_ns, &mut batch) {
            Ok(record) => record,
            Err(error) => return self.refuse(entry, command, request, error),
        };
        let mut result = wire::WriteResult { applied: true, ..wire::WriteResult::default() };
        Tail { last: self.store.sequence().0, offsets: self.offsets }.fill(&mut result);
        let result = self.answer(entry, batch, request, command_result::Result::Write(result))?;
        self.uploads.note(stage, record);
        Ok(result)
    }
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
