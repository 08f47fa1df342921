//! Applies a bundle: each write is a commit of its own, and all of them are one write of the store.
//!
//! The last frame holds the applied position, and one row of results for each client. Counters, deletes and
//! refusals have results that the sequence does not show.
//!
//! Invariants:
//! - A crash may keep only the first commits. The first one records its result, and so does each whose result is
//!   more than the next sequence. So the replay finds all their results, and applies the rest.
//! - Only the last frame changes the applied position and the table of requests. So a replay judges every request
//!   by the same table as the first attempt.

use std::collections::BTreeMap;
use std::io;

use pentad_engine::{Batch, Outcome, Timestamp};
use pentad_protocol::wire::complete::{self as wire, command::Kind, command_result};
use prost::Message as _;

use super::keys::{self, CLIENT_BYTES, EarlierResults, RequestRecord, SystemEntry};
use super::machine::{Machine, Tail, fatal, level_of, request_of, written};
use super::namespaces;
use super::requests::{RequestStatus, Row};
use super::write::is_of_the_command;
use crate::command::{StagedValues, batch_of};
use crate::error::Error;
use crate::planted::{Bug, planted};
use crate::raft::types::{CommandResults, LogId};

/// A request that the table does not have yet.
struct New<'c> {
    write: &'c wire::Write,
    level: u64,
    /// The error of a write that never reaches the store.
    refusal: Option<Box<Error>>,
}

/// The new requests of one client.
#[derive(Default)]
struct Client {
    settled_below: u64,
    /// Their positions among all new requests, by number.
    positions: BTreeMap<u64, usize>,
}

/// The source of a command's result.
enum Answer {
    Known(Box<command_result::Result>),
    /// The position among the new requests.
    New(usize),
}

#[derive(Default)]
struct Plan<'c> {
    answers: Vec<Answer>,
    new: Vec<New<'c>>,
    clients: BTreeMap<[u8; CLIENT_BYTES], Client>,
}

impl Machine {
    pub(super) fn bundle(
        &mut self,
        id: LogId,
        time_ns: u64,
        commands: &[wire::Command],
    ) -> io::Result<CommandResults> {
        let Plan { answers, mut new, clients } = self.plan(commands)?;
        let mut results = self.stored_results(id, new.len())?;
        let mut batches = Vec::with_capacity(new.len() + 1);
        for request in &mut new[results.len()..] {
            let find = |name: &str| namespaces::find(&self.store, name);
            batches.push(match batch_of(request.write, None, &StagedValues::default(), &find) {
                Err(error) if namespaces::is_of_the_command(&error) => {
                    request.refusal = Some(Box::new(error));
                    Batch::new()
                }
                batch => batch.map_err(fatal)?,
            });
        }
        let closing = batches.push_mut(Batch::new()).put_system(keys::APPLIED, keys::applied_bytes(&id));
        if commands.is_empty() {
            closing.put_system(keys::BUNDLES, []);
        }
        batches[0].at(Timestamp(time_ns));

        let store = self.store.clone();
        let before = (self.offsets, self.used_level);
        let mut last = store.sequence().0;
        let committed = store.commit_recorded(&batches, &mut |outcome, entries| {
            let Some(request) = new.get_mut(results.len()) else {
                return outcome.map(|_| self.add_rows(id, &clients, &results, entries));
            };
            let result = self.result_of(request, outcome, &mut last, entries)?;
            if results.is_empty() || result != usual(last) {
                let record = RequestRecord::encode(id.index, last, &result);
                entries.push((keys::progress_entry(results.len()), Some(record)));
            }
            results.push(result);
            Ok(())
        });
        if let Err(error) = committed {
            (self.offsets, self.used_level) = before;
            if error.kind() == pentad_engine::ErrorKind::DiskFull {
                self.load_requests().map_err(fatal)?;
            }
            return Err(fatal(error.into()));
        }
        if answers.len() == results.len() {
            return Ok(results);
        }
        let result = |answer| match answer {
            Answer::Known(result) => *result,
            Answer::New(at) => results[at].clone(),
        };
        Ok(answers.into_iter().map(result).collect())
    }

    /// The results of those of `count` new requests whose commits a crash has kept.
    pub(super) fn stored_results(&self, id: LogId, count: usize) -> io::Result<CommandResults> {
        let (mut results, mut last) = (Vec::with_capacity(count), u64::MAX);
        while results.len() < count && !planted(Bug::BundleAppliedAgain) {
            match self.stored_record(&keys::progress_entry(results.len()))? {
                Some(RequestRecord { index, settled_below: sequence, result }) if index == id.index => {
                    last = sequence;
                    results
                        .push(wire::CommandResult::decode(result)?.result.ok_or_else(|| self.lost_result())?);
                }
                _ if last < self.store.sequence().0 => {
                    last += 1;
                    results.push(usual(last));
                }
                _ => break,
            }
        }
        Ok(results)
    }

    /// Separates new requests from repeated ones.
    fn plan<'c>(&self, commands: &'c [wire::Command]) -> io::Result<Plan<'c>> {
        let Plan { mut answers, mut new, mut clients } = Plan::default();
        answers.reserve(commands.len());
        new.reserve(commands.len());
        for command in commands {
            let (
                Some(Kind::Write(write) | Kind::ExtendedWrite(write) | Kind::MergingWrite(write)),
                Some(request),
            ) = (&command.kind, request_of(command).transpose())
            else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a bundle holds an unknown command"));
            };
            let (key, settled_below) = match request {
                Ok(request) => request,
                Err(error) => {
                    answers.push(Answer::Known(Box::new(failure(error))));
                    continue;
                }
            };
            let Client { settled_below: settled, positions } = clients.entry(key.0).or_default();
            let status = if key.1 < *settled { RequestStatus::Settled } else { self.requests.lookup(&key) };
            if let Some(result) = self.repeated(&key, status)? {
                answers.push(Answer::Known(Box::new(result)));
                continue;
            }
            let at = *positions.entry(key.1).or_insert(new.len());
            answers.push(Answer::New(at));
            if at == new.len() {
                *settled = settled_below.max(*settled);
                new.push(New { write, level: level_of(command), refusal: None });
            }
        }
        Ok(Plan { answers, new, clients })
    }

    /// The result of a request that follows the commit `last`. Adds its level and its offset to its commit.
    fn result_of(
        &mut self,
        request: &mut New<'_>,
        outcome: pentad_engine::Result<Outcome>,
        last: &mut u64,
        entries: &mut Vec<SystemEntry>,
    ) -> pentad_engine::Result<command_result::Result> {
        if request.level > self.used_level {
            self.used_level = request.level;
            entries.push((keys::USED_LEVEL.into(), Some(request.level.to_be_bytes().into())));
        }
        Ok(match (request.refusal.take(), outcome) {
            (Some(refusal), _) => failure(*refusal),
            (None, Ok(outcome)) => {
                if self.used_level > 0 && outcome.applied {
                    let add = |name, value| entries.push((name, Some(value)));
                    self.offsets = self.offsets.record(*last, request.write, add);
                }
                *last = outcome.sequence.map_or(*last, u64::from);
                written(&outcome, (request.level > 0).then_some(Tail { last: *last, offsets: self.offsets }))
            }
            (None, Err(error)) if is_of_the_command(&error) => failure(error.into()),
            (None, Err(error)) => return Err(error),
        })
    }

    /// Adds one row for each client to the table of requests, and deletes the rows that leave it.
    fn add_rows(
        &mut self,
        LogId { index, .. }: LogId,
        clients: &BTreeMap<[u8; CLIENT_BYTES], Client>,
        results: &CommandResults,
        entries: &mut Vec<SystemEntry>,
    ) {
        for (id, &Client { settled_below, ref positions }) in clients {
            let mut requests = positions.iter().map(|(number, at)| (*number, &results[*at]));
            let Some((highest, result)) = requests.next_back() else { continue };
            let (numbers, results) = requests
                .map(|(number, it)| (number, wire::CommandResult { result: Some(it.clone()) }))
                .unzip();
            let (key, earlier) = ((*id, highest), EarlierResults { numbers, results });
            let (record, more) =
                (RequestRecord::encode(index, settled_below, result), earlier.encode_to_vec());
            let row = Row { index, settled_below, bytes: (result.encoded_len() + more.len()) as u64 };
            let eviction = self.requests.plan_eviction(&key, settled_below);
            entries.extend(eviction.entries());
            entries.push((keys::request_entry(&key), Some([record, more].concat())));
            self.requests.apply(&eviction, key, row);
            self.requests.add_earlier(&key, earlier.numbers);
        }
    }
}

/// The result of a put.
fn usual(sequence: u64) -> command_result::Result {
    let result = wire::WriteResult { applied: true, sequence: Some(sequence), ..Default::default() };
    command_result::Result::Write(result)
}

fn failure(error: Error) -> command_result::Result {
    command_result::Result::Failure(error.into())
}
