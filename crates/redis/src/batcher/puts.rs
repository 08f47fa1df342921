//! Commits jobs of plain SET commands and increments, the most frequent writes, without a transaction.
//!
//! One pass copies each key and each short value into a draft. A directory takes the buffer of that draft over. A node
//! or a bucket gets a batch of its slices, with a condition for each counter that was read.
//!
//! Invariant: the replies, the events and the changes of the commit are those of the general path. That path takes
//! over after a conflict, and if a read fails.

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

/// A command that puts one key.
enum Put<'s> {
    Set { key: &'s Bytes, value: &'s Bytes, expiry: Expiry },
    Increment { key: &'s Bytes, delta: i64 },
}

impl<'s> Put<'s> {
    /// The put of a step that is a valid increment, or a valid SET that reads nothing, in the selected database.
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
    // In a bucket, which has no history, a transaction overlaps the slow reads.
    let may_read = limits.history && !context.has_conflicts.load(Ordering::Relaxed);
    (mix == Mix::OnlySets || may_read).then_some(mix)
}

/// Gives each job its replies. Returns `false`, and writes nothing, if the jobs need a transaction.
pub(super) async fn answer(context: &Context, jobs: &mut [Job]) -> Result<bool> {
    let Some(mix) = mix_of(context, jobs) else { return Ok(false) };
    let view = view_for_drafts(context).await;
    let Some(draft) = run(context, jobs, mix, view.as_deref()).await else { return Ok(false) };
    for job in &mut *jobs {
        if !job.reserve_replies() {
            return Ok(false);
        }
    }
    if draft.is_empty() {
        return Ok(true);
    }
    let running = context.shared.journal.begin();
    let selected = context.selected.name();
    // The events are encoded while the store syncs, so the replies do not wait for that.
    let (outcome, events) = tokio::join!(biased; draft.commit(&*context.selected, view), async {
        Events::of(events_of(jobs, selected).iter().copied())
    });
    let outcome = match outcome {
        Err(error) if error.kind() == ErrorKind::Conflict => return Ok(false),
        outcome => outcome?,
    };
    if let Some(sequence) = outcome.sequence {
        running.record(sequence, selected, events);
    }
    Ok(outcome.applied)
}

/// A view of a directory that takes drafts now. After an error the commit of a batch reports the cause.
async fn view_for_drafts(context: &Context) -> Option<Arc<dyn View>> {
    let keyspace = &context.selected;
    let direct = keyspace.direct()?;
    let view = keyspace.view(At::Now(context.caller.consistency_for_update())).await.ok()?;
    (view.direct().is_some() && direct.can_validate(keyspace.name(), &*view)).then_some(view)
}

/// Sets the replies, and returns the writes. `None` if a read fails: the transaction then reports the error to the
/// right client.
async fn run(context: &Context, jobs: &mut [Job], mix: Mix, view: Option<&dyn View>) -> Option<PutDraft> {
    let selected = context.selected.name();
    let direct = view.and_then(View::direct);
    let point_reads = if direct.is_none() && mix == Mix::HasIncrements {
        let consistency = context.caller.consistency_for_update();
        Some(context.caller.point_reads(selected, consistency).await.ok()?)
    } else {
        None
    };
    let mut draft = PutDraft::new(direct);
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
                    let counter = match (draft.written_counter(key), direct) {
                        (Some(counter), _) => counter,
                        (None, Some(view)) => draft.read_counter(view, key).ok()?,
                        (None, None) => {
                            let entry = point_reads.as_ref()?.entry(key).await.ok()?;
                            draft.require(key, entry.as_ref().map(|(_, info)| info.sequence));
                            entry.map_or(Counter::ABSENT, |(value, info)| {
                                Counter::of(&value, info.deadline.into())
                            })
                        }
                    };
                    draft.increment(key, counter, delta).map_or_else(Reply::from, Reply::Integer)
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
            Some(Put::Increment { .. }) | None => {}
        }
    }
    events
}
