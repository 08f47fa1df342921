//! The fast path for jobs of plain SET commands and increments, the most frequent writes. It needs no
//! transaction.
//!
//! The batcher calls [`answer`] with the jobs that it wants to commit at once:
//!
//! 1. `mix_of` checks that every command is such a put.
//! 2. `fill_draft` runs the commands in order, and sets their replies. It collects the writes in a draft,
//!    with the counters that the increments have read.
//! 3. The draft is committed. A store with *direct* access, which is a local directory, takes the buffer of
//!    the draft over. Any other store gets a batch with a condition for each counter that was read.
//! 4. The events of the commit are recorded in the journal.
//!
//! Invariant: the replies, the events and the changes of the commit are those that a transaction would
//! produce. A transaction takes over after a conflict, and if a read fails.

mod draft;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pentad_keyspace::{At, Capabilities, ErrorKind, Expiry, Result, View};

use self::draft::{Counter, PutDraft};
use super::{Job, Step};
use crate::arguments::integer;
use crate::commands::{BlindSet, blind_set};
use crate::databases::Context;
use crate::pubsub::Events;
use crate::reply::{INTEGER_BYTES_MAX, Reply};

pub(super) enum FastPath {
    /// Each job has its replies, and the writes are committed.
    Answered,
    /// Nothing was written. The jobs have to run in a transaction.
    NeedsTransaction,
}

/// A command that puts one key.
enum Put<'s> {
    Set { key: &'s Bytes, value: &'s Bytes, expiry: Expiry },
    Increment { key: &'s Bytes, delta: i64 },
}

impl<'s> Put<'s> {
    /// Parses a step that is a valid increment, or a valid SET that reads nothing. `None` for any other step,
    /// and for a command outside the namespace `selected`.
    fn of(step: &'s Step, selected: &str) -> Option<Self> {
        let invocation = step.plain_command(selected)?;
        let arguments = &invocation.arguments[..];
        let delta = match invocation.command.name {
            "set" => {
                let BlindSet { key, value, expiry } = blind_set(arguments)?;
                return Some(Self::Set { key, value, expiry });
            }
            "incr" => 1,
            "decr" => -1,
            "incrby" => integer(&arguments[1]).ok()?,
            "decrby" => integer(&arguments[1]).ok()?.checked_neg()?,
            _ => return None,
        };
        Some(Self::Increment { key: &arguments[0], delta })
    }

    /// Whether the key and the value are short enough for the store. An increment counts as the longest
    /// integer.
    fn is_within(&self, limits: &Capabilities) -> bool {
        let (key, value_bytes) = match self {
            Self::Set { key, value, .. } => (key, value.len()),
            Self::Increment { key, .. } => (key, INTEGER_BYTES_MAX),
        };
        key.len() <= limits.key_bytes_max && value_bytes as u64 <= limits.kv_value_bytes_max
    }
}

/// The kinds of commands in jobs that need no transaction.
#[derive(Clone, Copy, PartialEq)]
enum Mix {
    OnlySets,
    HasIncrements,
}

/// The kinds of commands in the jobs. Returns `None` if a job needs a transaction.
fn mix_of(context: &Context, jobs: &[Job]) -> Option<Mix> {
    // Only a transaction creates a missing namespace.
    if !context.has_namespace.load(Ordering::Relaxed) {
        return None;
    }
    let selected = context.selected.name();
    let limits = context.selected.capabilities();
    let mut mix = Mix::OnlySets;
    for job in jobs {
        if job.runs_alone || job.deferral.is_some() {
            return None;
        }
        for step in &job.steps {
            let put = Put::of(step, selected).filter(|put| put.is_within(&limits))?;
            if matches!(put, Put::Increment { .. }) {
                mix = Mix::HasIncrements;
            }
        }
    }
    // Increments have to read. A bucket, the only store without history, reads slowly, and a transaction
    // overlaps those reads. After a conflict, only a transaction queues for a turn on its keys.
    let may_read = limits.history && !context.has_conflicts.load(Ordering::Relaxed);
    (mix == Mix::OnlySets || may_read).then_some(mix)
}

/// Gives each job its replies and commits the writes, unless the jobs need a transaction.
pub(super) async fn answer(context: &Context, jobs: &mut [Job]) -> Result<FastPath> {
    let Some(mix) = mix_of(context, jobs) else { return Ok(FastPath::NeedsTransaction) };
    let view = view_for_drafts(context).await;
    let Some(draft) = fill_draft(context, jobs, mix, view.as_deref()).await else {
        return Ok(FastPath::NeedsTransaction);
    };
    for job in &mut *jobs {
        // A job without memory for its replies is deferred, but the draft has its writes.
        let has_memory = job.reserve_replies();
        if !has_memory {
            return Ok(FastPath::NeedsTransaction);
        }
    }
    if draft.is_empty() {
        return Ok(FastPath::Answered);
    }

    // Until this guard is dropped, lookups in the journal wait for the events of this commit.
    let running_commit = context.shared.journal.begin();
    let selected = context.selected.name();
    // The events are encoded while the store syncs, so the replies do not wait for that.
    let (outcome, events) = tokio::join!(biased; draft.commit(&*context.selected, view), async {
        Events::of(events_of(jobs, selected).iter().copied())
    });
    let outcome = match outcome {
        Err(error) if error.kind() == ErrorKind::Conflict => return Ok(FastPath::NeedsTransaction),
        outcome => outcome?,
    };
    if let Some(sequence) = outcome.sequence {
        running_commit.record(sequence, selected, events);
    }
    // A batch is not applied if a counter has changed since it was read.
    Ok(if outcome.applied { FastPath::Answered } else { FastPath::NeedsTransaction })
}

/// A view for direct reads, if the store can take a draft now. `None` also after an error: the draft then
/// becomes a batch, whose commit reports the cause.
async fn view_for_drafts(context: &Context) -> Option<Arc<dyn View>> {
    let keyspace = &context.selected;
    let direct = keyspace.direct()?;
    let view = keyspace.view(At::Now(context.caller.consistency_for_update())).await.ok()?;
    let takes_drafts = view.direct().is_some() && direct.can_validate(keyspace.name(), &*view);
    takes_drafts.then_some(view)
}

/// Runs the commands, sets their replies, and returns their writes. `None` if a read fails: the transaction
/// then reports the error to the right client.
async fn fill_draft(
    context: &Context,
    jobs: &mut [Job],
    mix: Mix,
    view: Option<&dyn View>,
) -> Option<PutDraft> {
    let selected = context.selected.name();
    let direct_view = view.and_then(View::direct);
    // Without a direct view, the increments read their counters through the server.
    let point_reads = if direct_view.is_none() && mix == Mix::HasIncrements {
        let consistency = context.caller.consistency_for_update();
        Some(context.caller.point_reads(selected, consistency).await.ok()?)
    } else {
        None
    };
    let mut draft = PutDraft::new(direct_view);
    for Job { steps, replies, .. } in jobs {
        replies.clear();
        replies.reserve(steps.len());
        for step in &*steps {
            let reply = match Put::of(step, selected)? {
                Put::Set { key, value, expiry } => {
                    draft.set(key, value, expiry);
                    Reply::OK
                }
                Put::Increment { key, delta } => {
                    let counter = if let Some(written) = draft.written_counter(key) {
                        written
                    } else if let Some(view) = direct_view {
                        draft.read_counter(view, key).ok()?
                    } else {
                        let entry = point_reads.as_ref()?.entry(key).await.ok()?;
                        let version = entry.as_ref().map(|(_, info)| info.sequence);
                        draft.require_version(key, version);
                        match entry {
                            Some((value, info)) => Counter::of(&value, info.deadline.into()),
                            None => Counter::ABSENT,
                        }
                    };
                    match draft.increment(key, counter, delta) {
                        Ok(sum) => Reply::Integer(sum),
                        Err(refusal) => Reply::from(refusal),
                    }
                }
            };
            replies.push(reply);
        }
    }
    Some(draft)
}

/// The name and the key of each event, in the order of the commands.
fn events_of<'j>(jobs: &'j [Job], selected: &str) -> Vec<(&'static str, &'j Bytes)> {
    let mut events = Vec::with_capacity(jobs.iter().map(|job| job.steps.len()).sum());
    for (step, reply) in jobs.iter().flat_map(|job| job.steps.iter().zip(&job.replies)) {
        match Put::of(step, selected) {
            Some(Put::Set { key, expiry, .. }) => {
                events.push(("set", key));
                if expiry != Expiry::Never {
                    events.push(("expire", key));
                }
            }
            Some(Put::Increment { key, .. }) if matches!(reply, Reply::Integer(_)) => {
                events.push(("incrby", key))
            }
            // An increment with an error reply has changed nothing.
            Some(Put::Increment { .. }) | None => {}
        }
    }
    events
}
