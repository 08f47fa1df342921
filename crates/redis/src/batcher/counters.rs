//! On a node, commits jobs of INCR, DECR and their variants as one conditional batch, without a transaction.
//! This gives `INCR` in 50 pipelines 1.36 times the rate (`cargo xtask bench --rows redis`).
//!
//! Invariant: the replies, the events and the changes of the commit are those of the general path. That path takes
//! over after a conflict, and if a command fails.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pentad_keyspace::{Batch, Expect, Expiry, Result, Step as BatchStep};

use super::{Job, Step};
use crate::arguments::integer;
use crate::databases::Context;
use crate::reply::{INTEGER_BYTES_MAX, Reply, decimal};

struct Counter<'j> {
    key: &'j Bytes,
    value: i64,
    /// The commit that wrote the stored value; `None` if the key is absent.
    version: Option<u64>,
    expiry: Expiry,
}

/// The key and the delta of a valid increment in the selected database.
fn increment_of<'s>(step: &'s Step, selected: &str) -> Option<(&'s Bytes, i64)> {
    let invocation = step.plain_command(selected)?;
    let arguments = &invocation.arguments;
    let delta = match invocation.command.name {
        "incr" => 1,
        "decr" => -1,
        "incrby" => integer(&arguments[1]).ok()?,
        "decrby" => integer(&arguments[1]).ok()?.checked_neg()?,
        _ => return None,
    };
    Some((&arguments[0], delta))
}

/// Whether [`answer`] takes the jobs.
pub(super) fn takes(context: &Context, jobs: &[Job]) -> bool {
    let selected = context.selected.name();
    let limits = context.selected.capabilities();
    let is_valid =
        |step: &Step| increment_of(step, selected).is_some_and(|(key, _)| key.len() <= limits.key_bytes_max);
    let is_plain = |job: &Job| !job.runs_alone && job.deferral.is_none() && job.steps.iter().all(is_valid);
    // A transaction needs no conditions in a directory. In a bucket, which has no history, it overlaps the slow reads.
    context.selected.direct().is_none()
        && limits.history
        && limits.kv_value_bytes_max >= INTEGER_BYTES_MAX as u64
        && context.has_namespace.load(Ordering::Relaxed)
        && !context.has_conflicts.load(Ordering::Relaxed)
        && jobs.iter().all(is_plain)
}

/// Gives each job its replies. Returns `false`, and writes nothing, if the jobs need a transaction.
pub(super) async fn answer(context: &Context, jobs: &mut [Job]) -> Result<bool> {
    let Some(batch) = add_up(context, jobs).await.map(|counters| batch_of(&counters)) else {
        return Ok(false);
    };
    if !jobs.iter_mut().all(Job::reserve_replies) {
        return Ok(false);
    }
    let running = context.shared.journal.begin();
    let outcome = context.selected.commit(batch).await?;
    if let Some(sequence) = outcome.sequence {
        let commands = jobs.iter().flat_map(|job| &job.steps).flat_map(Step::commands);
        let events = commands.map(|increment| ("incrby", &increment.arguments[0]));
        running.record(sequence, context.selected.name(), events);
    }
    Ok(outcome.applied)
}

/// Sets the replies, and returns the new counters in the order of their first commands. `None` if a read or a command
/// fails: the transaction then reports the error to the right client.
async fn add_up<'j>(context: &Context, jobs: &'j mut [Job]) -> Option<Vec<Counter<'j>>> {
    let selected = context.selected.name();
    let consistency = context.caller.consistency_for_update();
    let reads = context.caller.point_reads(selected, consistency).await.ok()?;
    let count = jobs.iter().map(|job| job.steps.len()).sum();
    let mut counters = Vec::with_capacity(count);
    let mut positions = HashMap::with_capacity(count);
    for Job { steps, replies, .. } in jobs {
        *replies = Vec::with_capacity(steps.len());
        for step in &*steps {
            let (key, delta) = increment_of(step, selected)?;
            let position = *positions.entry(key).or_insert(counters.len());
            if position == counters.len() {
                counters.push(match reads.entry(key).await.ok()? {
                    Some((value, info)) => Counter {
                        key,
                        value: integer(&value).ok()?,
                        version: Some(info.sequence),
                        expiry: info.deadline.into(),
                    },
                    None => Counter { key, value: 0, version: None, expiry: Expiry::Never },
                });
            }
            let counter = &mut counters[position];
            counter.value = counter.value.checked_add(delta)?;
            replies.push(Reply::Integer(counter.value));
        }
    }
    Some(counters)
}

fn batch_of(counters: &[Counter<'_>]) -> Batch {
    let mut batch = Batch::new();
    batch.steps.reserve(2 * counters.len());
    for counter in counters {
        let expect = counter.version.map_or(Expect::Absent, Expect::Unmodified);
        batch.push(BatchStep::When { key: counter.key.clone(), expect });
    }
    for counter in counters {
        let value = batch.copy(decimal(counter.value, &mut [0; INTEGER_BYTES_MAX])).into();
        batch.push(BatchStep::Put { key: counter.key.clone(), value, expiry: counter.expiry });
    }
    batch
}
