//! Applies several entries together: each is a commit of its own, and all of them are one write of the store.
//!
//! Invariants:
//! - The result is the same as with one entry after the other. Only writes that cannot be refused are
//!   therefore applied together: puts and deletes without conditions, each with a new request. Every other
//!   entry is applied alone.
//! - A full disk refuses all of them or none. A store accepts deletes when it already refuses puts, and an
//!   entry must not be applied before its predecessor. Puts and deletes are therefore not mixed, and all
//!   entries of an apply group fit into one group of the store.

use std::io;

use openraft::EntryPayload;
use pentad_client::wire::complete::{self as wire, command::Kind, operation};
use pentad_engine::Batch;
use prost::Message;

use super::keys::RequestKey;
use super::machine::{Machine, Request, Tail, add_entry, fatal, request_of, written};
use super::requests::{RequestStatus, Row};
use crate::command::{StagedValues, batch_of};
use crate::error::{Error, ErrorKind};
use crate::raft::types::{Command, CommandResult, Entry, LogId};

/// Maximum bytes of commands in an apply group, if it has more than one.
const COMMAND_BYTES_MAX: usize = 4 << 20;
/// Maximum bytes of an apply group as the store counts them. A group of the store has at most 8 MiB; the
/// difference leaves space for the entries that leave the table of requests.
const GROUP_BYTES_MAX: usize = 6 << 20;
/// Upper bounds for the overhead that the store counts for a commit and for each of its entries.
const COMMIT_BYTES: usize = 2_048;
const ENTRY_BYTES: usize = 64;
/// A write with more operations is applied alone.
const OPERATIONS_MAX: usize = 10_000;
/// An upper bound for the result of such a write, which has only numbers.
const RESULT_BYTES_MAX: u64 = 128;

/// The size and kind of the present apply group.
#[derive(Default)]
struct ApplyGroup {
    command_bytes: usize,
    group_bytes: usize,
    is_of_deletes: Option<bool>,
}

impl ApplyGroup {
    /// Adds the command if it fits into the apply group. The first one always does.
    fn try_add(&mut self, command: &wire::Command) -> bool {
        let Some(Kind::Write(write)) = &command.kind else { return false };
        let is_delete =
            |operation: &wire::Operation| matches!(operation.kind, Some(operation::Kind::Delete(_)));
        let is_of_deletes = !write.operations.is_empty() && write.operations.iter().all(is_delete);
        let bytes = command.encoded_len();
        let group_bytes = self.group_bytes + COMMIT_BYTES + ENTRY_BYTES * write.operations.len() + bytes;
        let is_first = self.is_of_deletes.is_none();
        let fits = self.command_bytes <= COMMAND_BYTES_MAX
            && group_bytes <= GROUP_BYTES_MAX
            && self.is_of_deletes == Some(is_of_deletes);
        if !is_first && !fits {
            return false;
        }
        (self.command_bytes, self.group_bytes) = (self.command_bytes + bytes, group_bytes);
        self.is_of_deletes = Some(is_of_deletes);
        true
    }
}

/// An entry of the apply group whose outcome is not known yet.
struct Planned {
    log_id: LogId,
    request: Option<RequestKey>,
}

impl Machine {
    /// Applies at least one of these entries, and returns the results of those that it applied.
    ///
    /// # Errors
    ///
    /// As [`Machine::apply`]. With [`ErrorKind::DiskFull`] no entry was applied, and the call can be
    /// repeated. After other errors, only reopening the store shows how many were applied.
    pub(super) fn apply_some<'e>(
        &mut self,
        entries: impl IntoIterator<Item = &'e Entry>,
    ) -> io::Result<Vec<CommandResult>> {
        let (mut planned, mut batches, mut group) = (Vec::new(), Vec::new(), ApplyGroup::default());
        let mut tail = Tail { last: self.store.sequence().0, offsets: self.offsets };
        for entry in entries {
            let next = planned.last().map_or(self.applied, |before: &Planned| Some(before.log_id));
            let follows = entry.log_id.index == next.map_or(0, |next| next.index + 1);
            let batch = match &entry.payload {
                EntryPayload::Normal(command) if follows && group.try_add(&command.0) => {
                    self.plan(entry, command, &mut tail)
                }
                _ => None,
            };
            match batch {
                Some((batch, request)) => {
                    planned.push(Planned { log_id: entry.log_id, request });
                    batches.push(batch);
                }
                None if planned.is_empty() => return Ok(vec![self.apply(entry)?]),
                None => break,
            }
        }
        let outcomes = self.store.commit_all(batches).map_err(|error| fatal(error.into()))?;
        if let Some(Err(error)) = outcomes.first()
            && error.kind() == pentad_engine::ErrorKind::DiskFull
        {
            debug_assert!(outcomes.iter().all(Result::is_err), "they are refused together");
            self.reload_requests().map_err(fatal)?;
            return Err(fatal(error.clone().into()));
        }
        let mut results = Vec::with_capacity(planned.len());
        for (Planned { log_id, request }, outcome) in planned.into_iter().zip(outcomes) {
            let outcome = outcome.map_err(|error| fatal(error.into()))?;
            if !outcome.applied {
                let text = "a write without a condition was not carried out";
                return Err(fatal(Error::new(ErrorKind::Damaged, text)));
            }
            let result = written(&outcome, None);
            if let Some(request) = request {
                let bytes = u64::try_from(result.encoded_len()).unwrap_or(u64::MAX);
                debug_assert!(bytes <= RESULT_BYTES_MAX, "{bytes} bytes");
                self.requests.set_bytes(&request, bytes);
            }
            self.applied = Some(log_id);
            results.push(CommandResult(result));
        }
        self.offsets = tail.offsets;
        Ok(results)
    }

    /// The commit for an entry, if it does not depend on the outcome of the entries before it.
    fn plan(
        &mut self,
        entry: &Entry,
        Command(command, record): &Command,
        tail: &mut Tail,
    ) -> Option<(Batch, Option<RequestKey>)> {
        let Some(Kind::Write(write)) = &command.kind else { return None };
        let request = request_of(command).ok()?;
        let is_new = |(key, _): &(RequestKey, u64)| {
            // An eviction because of the byte limit would depend on the lengths of the earlier results.
            self.requests.lookup(key) == RequestStatus::New && self.requests.has_bytes_for(RESULT_BYTES_MAX)
        };
        if !is_plain(write) || !request.as_ref().is_none_or(is_new) {
            return None;
        }
        // The write uses only the default keyspace, so there is no namespace to find.
        let mut batch = batch_of(write, record.as_ref(), &StagedValues::default(), &|_| Ok(None)).ok()?;
        let request = request.map(|(key, settled_below)| Request {
            key,
            settled_below,
            eviction: self.requests.plan_eviction(&key, settled_below),
        });
        if request.as_ref().is_some_and(|request| request.eviction.is_long()) {
            return None;
        }
        if self.is_extended {
            tail.offsets = tail.offsets.record(&mut batch, tail.last, write);
            // A delete may take no sequence, but a group of deletes records no offsets.
            tail.last += u64::from(write.always || !write.operations.is_empty());
        }
        add_entry(&mut batch, entry, command, request.as_ref(), None);
        if let Some(Request { key, settled_below, eviction }) = &request {
            let row =
                Row { index: entry.log_id.index, settled_below: *settled_below, bytes: RESULT_BYTES_MAX };
            self.requests.apply(eviction, *key, row);
        }
        Some((batch, request.map(|request| request.key)))
    }
}

/// Whether no part of a write can be refused, and its result has only numbers.
fn is_plain(write: &wire::Write) -> bool {
    let is_plain = |operation: &wire::Operation| {
        matches!(operation.kind, Some(operation::Kind::Put(_) | operation::Kind::Delete(_)))
    };
    write.conditions.is_empty()
        && !write.previous
        && write.keys_max.is_none()
        // Far below the limits of a commit, which also has the entries that leave the table of requests.
        && write.operations.len() <= OPERATIONS_MAX
        && write.encoded_len() <= COMMAND_BYTES_MAX
        && write.operations.iter().all(is_plain)
        && write.check_limits().is_ok()
}
