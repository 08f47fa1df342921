//! Applies a bundle. Each write gets a commit and a result of its own, and the store writes all the commits
//! to the disk at once.
//!
//! 1. `plan` separates the new requests from repetitions and invalid commands, whose results need no commit.
//! 2. `stored_results` finds the requests that were already committed before a crash. Usually there are none.
//! 3. Each remaining request becomes a batch. A *closing batch* follows them.
//! 4. `commit_bundle` commits the batches. The closing batch holds the applied position, and one row for each
//!    client in the table of requests, with all results of that client.
//!
//! A crash may keep only the first commits, without the closing batch. The replay must then learn their
//! results, so commits carry *progress notes*. For example, take a put, a put and an increment after commit
//! 10. The first put records "sequence 11". The second put records nothing, because the replay can infer
//! "sequence 12". The increment records its counter.
//!
//! A progress note is a system entry. Its name has the *position* of its request, which counts only the new
//! requests of the bundle, from 0. Every bundle reuses these names, so the note also holds the index of its
//! Raft entry. A write that changes no key takes no sequence, but its note is written all the same.
//!
//! Invariants:
//! - The first commit has a progress note, and so does each commit whose result says more than "applied at
//!   the next sequence", such as a counter, a delete or a refusal. So the replay finds the results of all
//!   kept commits, and applies the rest.
//! - Only the closing batch changes the applied position and the table of requests. So a replay judges every
//!   request by the same table as the first attempt.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::collections::BTreeMap;
use std::io;

use pentad_engine::{Batch, Outcome, Timestamp};
use pentad_protocol::wire::{self, command::Kind, command_result};
use prost::Message as _;

use super::keys::{self, CLIENT_BYTES, EarlierResults, RequestKey, StoredRequest, SystemEntry};
use super::machine::{Machine, RequestId, Tail, fatal, level_of, request_of, result_of_write};
use super::namespaces;
use super::requests::{RequestStatus, Row};
use super::write::is_deterministic;
use crate::command::{StagedValues, batch_of};
use crate::error::Error;
use crate::planted::{Bug, planted};
use crate::raft::types::{CommandResults, LogId};

/// A request that the table of requests does not have yet.
struct NewRequest<'c> {
    write: &'c wire::Write,
    /// The level of the command, which says how new a node must be to understand it.
    level: u64,
    /// The error of a write that never reaches the store.
    /// `batch_for` sets it, and `result_of` turns it into the result.
    refusal: Option<Box<Error>>,
}

/// The new requests of one client.
#[derive(Default)]
struct Client {
    /// The client will repeat no request with a lower number. This is the highest such promise in the bundle.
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
    new_requests: Vec<NewRequest<'c>>,
    clients: BTreeMap<[u8; CLIENT_BYTES], Client>,
}

impl Machine {
    /// Applies the commands of the bundle in the entry `id`, and returns their results in order.
    pub(super) fn apply_bundle(
        &mut self,
        id: LogId,
        time_ns: u64,
        commands: &[wire::Command],
    ) -> io::Result<CommandResults> {
        let Plan { answers, mut new_requests, clients } = self.plan(commands)?;
        // The results of the new requests, in their order. The commit below adds those that are missing.
        let mut results = self.stored_results(id, new_requests.len())?;

        let mut batches = Vec::with_capacity(new_requests.len() + 1);
        for request in &mut new_requests[results.len()..] {
            batches.push(self.batch_for(request)?);
        }
        let closing = batches.push_mut(Batch::new());
        closing.put_system(keys::APPLIED, keys::applied_bytes(&id));
        // The first bundle of a cluster is empty, and only announces that the cluster uses bundles.
        if commands.is_empty() {
            closing.put_system(keys::BUNDLES, []);
        }
        // The first commit advances the time of the store, and the later commits keep that time.
        batches[0].at(Timestamp(time_ns));

        self.commit_bundle(id.index, &batches, &mut new_requests, &clients, &mut results)?;
        Ok(results_of_commands(answers, results))
    }

    /// Commits `batches`: one for each new request that has no result yet, and then the closing batch.
    /// Appends the results of those requests to `results`. `index` is that of the Raft entry.
    fn commit_bundle(
        &mut self,
        index: u64,
        batches: &[Batch],
        new_requests: &mut [NewRequest<'_>],
        clients: &BTreeMap<[u8; CLIENT_BYTES], Client>,
        results: &mut CommandResults,
    ) -> io::Result<()> {
        let store = self.store.clone();
        let offsets_before = self.offsets;
        let level_before = self.used_level;
        let mut last_sequence = store.sequence().0;
        // The store calls the closure with the outcome of each batch, before it writes any of them. The
        // closure adds system entries to that batch.
        let committed = store.commit_recorded(batches, &mut |outcome, entries| {
            let position = results.len();
            let Some(request) = new_requests.get_mut(position) else {
                // Every request has its result, so this is the closing batch.
                outcome?;
                self.add_rows(index, clients, results, entries);
                return Ok(());
            };
            let result = self.result_of(request, outcome, &mut last_sequence, entries)?;
            let can_be_inferred = position > 0 && result == put_result(last_sequence);
            if !can_be_inferred {
                let stored = StoredRequest::encode(index, last_sequence, &result);
                entries.push((keys::progress_entry(position), Some(stored)));
            }
            results.push(result);
            Ok(())
        });
        if let Err(error) = committed {
            // The closure has changed the state in memory. Take that back, because the entry is applied again
            // after a full disk.
            self.offsets = offsets_before;
            self.used_level = level_before;
            if error.kind() == pentad_engine::ErrorKind::DiskFull {
                self.load_requests().map_err(fatal)?;
            }
            return Err(fatal(error.into()));
        }
        Ok(())
    }

    /// The batch of a new request. A request that every node refuses gets an empty batch, and keeps the
    /// refusal.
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

    /// The results of those commits of the bundle `id` that have survived a crash. The bundle has `count` new
    /// requests. The list is empty if this is the first attempt.
    pub(super) fn stored_results(&self, id: LogId, count: usize) -> io::Result<CommandResults> {
        let mut results = Vec::with_capacity(count);
        // The last commit that is accounted for. The start value rules out any inference before the first
        // progress note is found.
        let mut last_sequence = u64::MAX;
        while results.len() < count && !planted(Bug::BundleAppliedAgain) {
            match self.stored_request(&keys::progress_entry(results.len()))? {
                // A note with another index is left over from an earlier bundle. In a progress note, the
                // field `settled_below` holds the last sequence.
                Some(StoredRequest { index, settled_below: sequence, result }) if index == id.index => {
                    last_sequence = sequence;
                    let stored = wire::CommandResult::decode(result)?;
                    results.push(stored.result.ok_or_else(|| self.damaged_result())?);
                }
                // This position has no note, but the store has a sequence that no earlier position explains.
                // A crash keeps the commits in order, so this request has taken that sequence, as a plain
                // put.
                _ if last_sequence < self.store.sequence().0 => {
                    last_sequence += 1;
                    results.push(put_result(last_sequence));
                }
                _ => break,
            }
        }
        Ok(results)
    }

    /// Separates new requests from repeated ones.
    fn plan<'c>(&self, commands: &'c [wire::Command]) -> io::Result<Plan<'c>> {
        let mut answers = Vec::with_capacity(commands.len());
        let mut new_requests = Vec::with_capacity(commands.len());
        let mut clients = BTreeMap::<_, Client>::new();
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "a bundle holds an unknown command");
        for command in commands {
            let Some(
                Kind::Write(write)
                | Kind::ExtendedWrite(write)
                | Kind::MergingWrite(write)
                | Kind::Level5Write(write),
            ) = &command.kind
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
            let client = clients.entry(key.client).or_default();
            // An earlier command of this bundle may have settled the request, which the table does not know
            // yet.
            let is_settled = key.number < client.settled_below;
            let status = if is_settled { RequestStatus::Settled } else { self.requests.lookup(&key) };
            if let Some(result) = self.result_of_repetition(&key, status)? {
                answers.push(Answer::Ready(Box::new(result)));
                continue;
            }
            // A request that the bundle holds twice gets the position of its first copy.
            let position = *client.positions.entry(key.number).or_insert(new_requests.len());
            answers.push(Answer::New(position));
            let is_first_copy = position == new_requests.len();
            if is_first_copy {
                client.settled_below = settled_below.max(client.settled_below);
                new_requests.push(NewRequest { write, level: level_of(command), refusal: None });
            }
        }
        Ok(Plan { answers, new_requests, clients })
    }

    /// Converts the `outcome` of a request's batch to its result, and advances `last_sequence` if the batch
    /// has taken a sequence. Adds the system entries for a new level and for the count of written bytes to
    /// `entries`.
    fn result_of(
        &mut self,
        request: &mut NewRequest<'_>,
        outcome: pentad_engine::Result<Outcome>,
        last_sequence: &mut u64,
        entries: &mut Vec<SystemEntry>,
    ) -> pentad_engine::Result<command_result::Result> {
        if request.level > self.used_level {
            self.used_level = request.level;
            entries.push((keys::USED_LEVEL.into(), Some(request.level.to_be_bytes().into())));
        }
        if let Some(refusal) = request.refusal.take() {
            return Ok(failure(*refusal));
        }
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) if is_deterministic(&error) => return Ok(failure(error.into())),
            Err(error) => return Err(error),
        };
        // Bytes count from the first write of level 1 or higher on, because older nodes do not count them.
        if self.used_level > 0 && outcome.applied {
            let add = |name, value| entries.push((name, Some(value)));
            self.offsets = self.offsets.advance(*last_sequence, request.write, add);
        }
        *last_sequence = outcome.sequence.map_or(*last_sequence, u64::from);
        // Only the result of a write of level 1 or higher reports the end of the log.
        let tail = (request.level > 0).then_some(Tail { last: *last_sequence, offsets: self.offsets });
        Ok(result_of_write(&outcome, tail))
    }

    /// Adds one row for each client to the table of requests, and removes the rows that leave the table.
    /// Changes the table in memory, and adds the same changes to `entries`.
    fn add_rows(
        &mut self,
        index: u64,
        clients: &BTreeMap<[u8; CLIENT_BYTES], Client>,
        results: &CommandResults,
        entries: &mut Vec<SystemEntry>,
    ) {
        for (client_id, client) in clients {
            let settled_below = client.settled_below;
            // The row belongs to the client's highest request, and also holds the results of the lower
            // requests.
            let mut requests =
                client.positions.iter().map(|(number, position)| (*number, &results[*position]));
            let Some((highest_number, highest_result)) = requests.next_back() else { continue };
            let (numbers, lower_results) = requests
                .map(|(number, result)| (number, wire::CommandResult { result: Some(result.clone()) }))
                .unzip();
            let key = RequestKey { client: *client_id, number: highest_number };
            let earlier = EarlierResults { numbers, results: lower_results };
            let stored = StoredRequest::encode(index, settled_below, highest_result);
            let earlier_bytes = earlier.encode_to_vec();
            let bytes = (highest_result.encoded_len() + earlier_bytes.len()) as u64;
            let row = Row { index, settled_below, bytes };

            let eviction = self.requests.plan_eviction(&key, settled_below);
            entries.extend(eviction.entries());
            entries.push((keys::request_entry(&key), Some([stored, earlier_bytes].concat())));
            self.requests.apply(&eviction, key, row);
            self.requests.add_earlier(&key, earlier.numbers);
        }
    }
}

/// The result of each command of a bundle, in order. `new_results` has the results of the new requests.
fn results_of_commands(answers: Vec<Answer>, new_results: CommandResults) -> CommandResults {
    // Usually every command is a new request, and nothing has to be copied.
    if answers.len() == new_results.len() {
        return new_results;
    }
    let result_of_answer = |answer| match answer {
        Answer::Ready(result) => *result,
        Answer::New(position) => new_results[position].clone(),
    };
    answers.into_iter().map(result_of_answer).collect()
}

/// The result of a plain put at `sequence`. A replay can infer such a result, so a commit need not record it.
fn put_result(sequence: u64) -> command_result::Result {
    let result = wire::WriteResult { applied: true, sequence: Some(sequence), ..Default::default() };
    command_result::Result::Write(result)
}

fn failure(error: Error) -> command_result::Result {
    command_result::Result::Failure(error.into())
}
