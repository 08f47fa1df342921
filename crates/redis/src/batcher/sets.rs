//! Commits jobs of SET commands that read nothing as one batch, without a view or a transaction.
//!
//! Invariant: the replies, the events and the changes of the commit are those of the general path.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use pentad_keyspace::{Batch, Capabilities, Expiry, Result, Step as BatchStep};

use super::{Job, Step};
use crate::commands::blind_set;
use crate::databases::Context;
use crate::reply::Reply;

/// The key, the value and the expiry of a SET in the selected database, if it can neither read nor be refused.
fn put_of<'s>(
    step: &'s Step,
    selected: &str,
    limits: &Capabilities,
) -> Option<(&'s Bytes, &'s Bytes, Expiry)> {
    let set = step.plain_command(selected).filter(|set| set.command.name == "set")?;
    blind_set(&set.arguments).filter(|(key, value, _)| {
        key.len() <= limits.key_bytes_max && value.len() as u64 <= limits.kv_value_bytes_max
    })
}

/// Gives each job its replies, or defers it. Returns `false`, and does nothing, if a job needs a transaction.
pub(super) async fn answer(context: &Context, jobs: &mut [Job]) -> Result<bool> {
    let keyspace = &context.selected;
    let limits = keyspace.capabilities();
    let selected = keyspace.name();
    let is_plain =
        |job: &Job| !job.runs_alone && job.steps.iter().all(|step| put_of(step, selected, &limits).is_some());
    if !context.has_namespace.load(Ordering::Relaxed) || !jobs.iter().all(is_plain) {
        return Ok(false);
    }
    for job in jobs.iter_mut().filter(|job| job.deferral.is_none()) {
        job.replies = vec![Reply::OK; job.steps.len()];
        job.reserve_replies();
    }
    let steps = jobs.iter().filter(|job| job.deferral.is_none()).flat_map(|job| &job.steps);
    let puts = Vec::from_iter(steps.filter_map(|step| put_of(step, selected, &limits)));
    if puts.is_empty() {
        return Ok(true);
    }
    let running = context.shared.journal.begin();
    if let Some(sequence) = keyspace.commit(batch_of(&puts)).await?.sequence {
        let events = puts.iter().flat_map(|&(key, _, expiry)| {
            [("set", key), ("expire", key)].into_iter().take(if expiry == Expiry::Never { 1 } else { 2 })
        });
        running.record(sequence, selected, events);
    }
    Ok(true)
}

/// The last put of each key, in the place of its first.
fn batch_of(puts: &[(&Bytes, &Bytes, Expiry)]) -> Batch {
    let mut batch = Batch::new();
    let mut positions = HashMap::with_capacity(puts.len());
    batch.steps.reserve(puts.len());
    for &(key, value, expiry) in puts {
        let put = BatchStep::Put { key: key.clone(), value: value.clone().into(), expiry };
        let position = *positions.entry(key).or_insert(batch.steps.len());
        match batch.steps.get_mut(position) {
            Some(earlier) => *earlier = put,
            None => batch.steps.push(put),
        }
    }
    batch
}
