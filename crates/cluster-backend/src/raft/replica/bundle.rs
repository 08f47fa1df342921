//! Applies a bundle: each write is a commit of its own, and all of them are one write of the store.
//!
//! The last frame holds the applied position, and one row of results for each client. Counters, deletes and
//! refusals have results that the sequence does not show.
//!
//! Invariants:
//! - A crash may keep only the first commits. The first commit records its result, and so does each commit whose
//!   result says more than "applied at the next sequence". So the replay finds the results of all kept commits,
//!   and applies the rest.
//! - Only the last frame changes the applied position and the table of requests. So a replay judges every request
//!   by the same table as the first attempt.
//!
//! For example, take a put, a put and an increment after commit 10. The first put records "sequence 11". The second
//! put records nothing, because the replay can infer "sequence 12". The increment records its counter.

use std::collections::BTreeMap;
use std::io;

use pentad_engine::{Batch, Outcome, Timestamp};
use pentad_protocol::wire::complete::{self as wire, command::Kind, command_result};
use prost::Message as _;

use super::keys::{self, CLIENT_BYTES, EarlierResults, RequestKey, RequestRecord, SystemEntry};
use super::machine::{Machine, RequestId, Tail, fatal, level_of, request_of, written};
use super::namespaces;
use super::requests::{RequestStatus, Row};
use super::write::is_deterministic;
use crate::command::{StagedValues, batch_of};
use crate::error::Error;
use crate::planted::{Bug, planted};
use crate::raft::types::{CommandResults, LogId};

/// A request that the table does not have yet.
struct NewRequest<'c> {
    write: &'c wire::Write,
    level: u64,
    /// The error of a write that never reaches the store.
    refusal: Option<Box<Error>>,
}

/// The new requests of one client.
#[derive(Default)]
struct Client {
    settled_below: u64,
    /// The position of each request among all new requests of the bundle, by its number.
    positions: BTreeMap<u64, usize>,
}

/// The source of a command's result.
enum Answer {
    /// The command is a repetition or is invalid, so its result needs no commit.
    Ready(Box<command_result::Result>),
    /// The position among the new requests.
    New(usize),
}

/// The commands of a bundle, sorted into new requests and commands whose result is known.
struct Plan<'c> {
    /// One answer for each command, in order.
    answers: Vec<Answer>,
    new: Vec<NewRequest<'c>>,
    clients: BTreeMap<[u8; CLIENT_BYTES], Client>,
}

impl Machine {
    /// Applies the commands of the bundle in the entry `id`, and returns their results in order.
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
            batches.push(self.batch_for(request)?);
        }
        let closing = batches.push_mut(Batch::new());
        closing.put_system(keys::APPLIED, keys::applied_bytes(&id));
        if commands.is_empty() {
            closing.put_system(keys::BUNDLES, []);
        }
        batches[0].at(Timestamp(time_ns));

        let store = self.store.clone();
        let offsets_before = self.offsets;
        let level_before = self.used_level;
        let mut last = store.sequence().0;
        let committed = store.commit_recorded(&batches, &mut |outcome, entries| {
            let Some(request) = new.get_mut(results.len()) else {
                // Every request has its result, so this is the closing batch.
                outcome?;
                self.add_rows(id.index, &clients, &results, entries);
                return Ok(());
            };
            let result = self.result_of(request, outcome, &mut last, entries)?;
            if results.is_empty() || result != put_result(last) {
                let record = RequestRecord::encode(id.index, last, &result);
                entries.push((keys::progress_entry(results.len()), Some(record)));
            }
            results.push(result);
            Ok(())
        });
        if let Err(error) = committed {
            self.offsets = offsets_before;
            self.used_level = level_before;
            if error.kind() == pentad_engine::ErrorKind::DiskFull {
                self.load_requests().map_err(fatal)?;
            }
            return Err(fatal(error.into()));
        }
        if answers.len() == results.len() {
            return Ok(results);
        }
        let result = |answer| match answer {
            Answer::Ready(result) => *result,
            Answer::New(at) => results[at].clone(),
        };
        Ok(answers.into_iter().map(result).collect())
    }

    /// The batch of a new request. A request that every node refuses gets an empty batch, and keeps the refusal.
    fn batch_for(&self, request: &mut NewRequest<'_>) -> io::Result<Batch> {
        let find = |name: &str| namespaces::find(&self.store, name);
        match batch_of(request.write, None, &StagedValues::default(), &find) {
            Err(error) if namespaces::is_deterministic(&error) => {
                request.refusal = Some(Box::new(error));
                Ok(Batch::new())
            }
            batch => batch.map_err(fatal),
        }
    }

    /// The results of the commits that a crash has kept, of a bundle with `count` new requests.
    pub(super) fn stored_results(&self, id: LogId, count: usize) -> io::Result<CommandResults> {
        let mut results = Vec::with_capacity(count);
        let mut last = u64::MAX;
        while results.len() < count && !planted(Bug::BundleAppliedAgain) {
            match self.stored_record(&keys::progress_entry(results.len()))? {
                Some(RequestRecord { index, settled_below: sequence, result }) if index == id.index => {
                    last = sequence;
                    let stored = wire::CommandResult::decode(result)?;
                    results.push(stored.result.ok_or_else(|| self.lost_result())?);
                }
                _ if last < self.store.sequence().0 => {
                    last += 1;
                    results.push(put_result(last));
                }
                _ => break,
            }
        }
        Ok(results)
    }

    /// Separates new requests from repeated ones.
    fn plan<'c>(&self, commands: &'c [wire::Command]) -> io::Result<Plan<'c>> {
        let mut answers = Vec::with_capacity(commands.len());
        let mut new = Vec::with_capacity(commands.len());
        let mut clients = BTreeMap::<_, Client>::new();
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "a bundle holds an unknown command");
        for command in commands {
            let Some(Kind::Write(write) | Kind::ExtendedWrite(write) | Kind::MergingWrite(write)) =
                &command.kind
            else {
                return Err(unknown());
            };
            let RequestId { key, settled_below } = match request_of(command) {
                Ok(request) => request.ok_or_else(unknown)?,
                Err(error) => {
                    answers.push(Answer::Ready(Box::new(failure(error))));
                    continue;
                }
            };
            let Client { settled_below: settled, positions } = clients.entry(key.client).or_default();
            let status =
                if key.number < *settled { RequestStatus::Settled } else { self.requests.lookup(&key) };
            if let Some(result) = self.repeated(&key, status)? {
                answers.push(Answer::Ready(Box::new(result)));
                continue;
            }
            // A request that the bundle holds twice gets the position of its first copy.
            let at = *positions.entry(key.number).or_insert(new.len());
            answers.push(Answer::New(at));
            if at == new.len() {
                *settled = settled_below.max(*settled);
                new.push(NewRequest { write, level: level_of(command), refusal: None });
            }
        }
        Ok(Plan { answers, new, clients })
    }

    /// The result of a request that follows the commit `last`. Adds its level and its offset to its commit.
    fn result_of(
        &mut self,
        request: &mut NewRequest<'_>,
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
            (None, Err(error)) if is_deterministic(&error) => failure(error.into()),
            (None, Err(error)) => return Err(error),
        })
    }

    /// Adds one row for each client to the table of requests, and deletes the rows that leave it.
    fn add_rows(
        &mut self,
        index: u64,
        clients: &BTreeMap<[u8; CLIENT_BYTES], Client>,
        results: &CommandResults,
        entries: &mut Vec<SystemEntry>,
    ) {
        for (id, &Client { settled_below, ref positions }) in clients {
            let mut requests = positions.iter().map(|(number, at)| (*number, &results[*at]));
            let Some((highest, result)) = requests.next_back() else { continue };
            let (numbers, results) = requests
                .map(|(number, result)| (number, wire::CommandResult { result: Some(result.clone()) }))
                .unzip();
            let key = RequestKey { client: *id, number: highest };
            let earlier = EarlierResults { numbers, results };
            let record = RequestRecord::encode(index, settled_below, result);
            let earlier_bytes = earlier.encode_to_vec();
            let row =
                Row { index, settled_below, bytes: (result.encoded_len() + earlier_bytes.len()) as u64 };
            let eviction = self.requests.plan_eviction(&key, settled_below);
            entries.extend(eviction.entries());
            entries.push((keys::request_entry(&key), Some([record, earlier_bytes].concat())));
            self.requests.apply(&eviction, key, row);
            self.requests.add_earlier(&key, earlier.numbers);
        }
    }
}

/// The result of a plain put at `sequence`. A replay can infer such a result, so a commit need not record it.
fn put_result(sequence: u64) -> command_result::Result {
    let result = wire::WriteResult { applied: true, sequence: Some(sequence), ..Default::default() };
    command_result::Result::Write(result)
}

fn failure(error: Error) -> command_result::Result {
    command_result::Result::Failure(error.into())
}
