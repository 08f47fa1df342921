//! Applies a bundle: each write is a commit of its own, and all of them are one write of the store.
//!
//! Invariants:
//! - The commit of a write holds its result, also if the write is refused. A crash may keep only the first commits.
//!   The replay finds their results, and applies the rest.
//! - Only the last frame changes the applied position and the table of requests. So a replay judges every request
//!   by the same table as the first attempt.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use pentad_client::wire::complete::{self as wire, command::Kind, command_result};
use pentad_engine::{Batch, Outcome, Timestamp};

use super::keys::{self, RequestKey, RequestRecord, SystemEntry};
use super::machine::{Machine, Tail, fatal, request_of, written};
use super::namespaces;
use super::requests::{RequestStatus, Row};
use super::write::is_of_the_command;
use crate::command::{StagedValues, batch_of, unbundle};
use crate::error::Error;
use crate::planted::{Bug, planted};
use crate::raft::types::{CommandResults, LogId};

/// A request that the table does not have yet.
struct New<'c> {
    key: RequestKey,
    settled_below: u64,
    write: &'c wire::Write,
    is_extended: bool,
    /// Whether the store has its result from before a crash.
    is_stored: bool,
    result: Option<command_result::Result>,
}

/// The source of a command's result.
enum Answer {
    Known(command_result::Result),
    /// The position among the new requests.
    New(usize),
}

impl Machine {
    pub(super) fn bundle(&mut self, id: LogId, time_ns: u64, bundle: &Bytes) -> io::Result<CommandResults> {
        let commands = unbundle(bundle)?;
        let (answers, mut new) = self.look_up(&commands)?;
        let mut batches = Vec::with_capacity(new.len() + 1);
        for request in new.iter_mut().filter(|request| !request.is_stored) {
            let find = |name: &str| namespaces::find(&self.store, name);
            batches.push(match batch_of(request.write, None, &StagedValues::default(), &find) {
                Err(error) if namespaces::is_of_the_command(&error) => {
                    request.result = Some(command_result::Result::Failure(error.into()));
                    Batch::new()
                }
                batch => batch.map_err(fatal)?,
            });
        }
        let mut last = Batch::new();
        last.put_system(keys::APPLIED, keys::applied_bytes(&id));
        if commands.is_empty() {
            last.put_system(keys::BUNDLES, []);
        }
        batches.push(last);
        batches[0].at(Timestamp(time_ns));

        let (store, before) = (self.store.clone(), (self.offsets, self.is_extended));
        let (mut sequence, mut next) = (store.sequence().0, 0);
        let committed = store.commit_recorded(&batches, &mut |outcome, entries| {
            next += new[next..].iter().take_while(|request| request.is_stored).count() + 1;
            match new.get_mut(next - 1) {
                Some(request) => self.record(id, request, outcome, &mut sequence, entries),
                None => outcome.map(|_| self.settle_all(id, &new, entries)),
            }
        });
        if let Err(error) = committed {
            (self.offsets, self.is_extended) = before;
            if error.kind() == pentad_engine::ErrorKind::DiskFull {
                self.load_requests().map_err(fatal)?;
            }
            return Err(fatal(error.into()));
        }
        let result = |answer| match answer {
            Answer::Known(result) => result,
            Answer::New(at) => new[at].result.clone().expect("it was recorded"),
        };
        Ok(answers.into_iter().map(result).collect())
    }

    /// Separates new requests from repeated ones.
    fn look_up<'c>(&self, commands: &'c [wire::Command]) -> io::Result<(Vec<Answer>, Vec<New<'c>>)> {
        let (mut answers, mut new) = (Vec::with_capacity(commands.len()), Vec::with_capacity(commands.len()));
        // For each client: the number below which it has settled in this bundle, and its new requests.
        let mut clients = BTreeMap::<_, (u64, BTreeMap<u64, usize>)>::new();
        for command in commands {
            let (Some(Kind::Write(write) | Kind::ExtendedWrite(write)), Some(request)) =
                (&command.kind, request_of(command).transpose())
            else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a bundle holds an unknown command"));
            };
            let (key, settled_below) = match request {
                Ok(request) => request,
                Err(error) => {
                    answers.push(Answer::Known(command_result::Result::Failure(error.into())));
                    continue;
                }
            };
            let (settled, positions) = clients.entry(key.0).or_default();
            let status = if key.1 < *settled { RequestStatus::Settled } else { self.requests.lookup(&key) };
            if let Some(result) = self.repeated(&key, status)? {
                answers.push(Answer::Known(result));
                continue;
            }
            let at = *positions.entry(key.1).or_insert(new.len());
            answers.push(Answer::New(at));
            if at == new.len() {
                *settled = settled_below.max(*settled);
                let is_stored = self.partly_stored.contains(&key) && !planted(Bug::BundleAppliedAgain);
                let result = is_stored.then(|| self.first_result(&key)).transpose()?;
                let is_extended = matches!(command.kind, Some(Kind::ExtendedWrite(_)));
                new.push(New { key, settled_below, write, is_extended, is_stored, result });
            }
        }
        Ok((answers, new))
    }

    /// Adds the result and the offset to the commit of a request, which follows the commit `last`.
    fn record(
        &mut self,
        id: LogId,
        request: &mut New<'_>,
        outcome: pentad_engine::Result<Outcome>,
        last: &mut u64,
        entries: &mut Vec<SystemEntry>,
    ) -> pentad_engine::Result<()> {
        if request.is_extended && !std::mem::replace(&mut self.is_extended, true) {
            entries.push((keys::USED_LEVEL.into(), Some(1_u64.to_be_bytes().into())));
        }
        let result = match (request.result.take(), outcome) {
            (Some(refusal), _) => refusal,
            (None, Ok(outcome)) => {
                if self.is_extended && outcome.applied {
                    let add = |name, value| entries.push((name, Some(value)));
                    self.offsets = self.offsets.record(*last, request.write, add);
                }
                *last = outcome.sequence.map_or(*last, u64::from);
                written(&outcome, request.is_extended.then_some(Tail { last: *last, offsets: self.offsets }))
            }
            (None, Err(error)) if is_of_the_command(&error) => {
                command_result::Result::Failure(Error::from(error).into())
            }
            (None, Err(error)) => return Err(error),
        };
        let record = RequestRecord::encode(id.index, request.settled_below, request.result.insert(result));
        entries.push((keys::request_entry(&request.key), Some(record)));
        Ok(())
    }

    /// Adds the requests to the table, and deletes those that leave it.
    fn settle_all(&mut self, id: LogId, new: &[New<'_>], entries: &mut Vec<SystemEntry>) {
        for New { key, settled_below, result, .. } in new {
            let eviction = self.requests.plan_eviction(key, *settled_below);
            entries.extend(eviction.entries());
            let bytes = result.as_ref().map_or(0, |result| result.encoded_len() as u64);
            self.requests.apply(
                &eviction,
                *key,
                Row { index: id.index, settled_below: *settled_below, bytes },
            );
        }
    }
}
