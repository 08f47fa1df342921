//! Answers a job of plain GET commands, the most frequent kind, without a transaction.
//!
//! Invariant: the replies, the counters and the limits are those of the general path.

use std::sync::atomic::Ordering;

use pentad_keyspace::{Consistency, Lookup, Result};

use super::{Job, Step, VALUE_BYTES_MAX};
use crate::databases::Context;
use crate::reply::Reply;

/// The key of a GET in the selected database.
fn key_of<'s>(step: &'s Step, selected: &str) -> Option<&'s [u8]> {
    let get = step.plain_command(selected)?;
    (get.command.name == "get").then(|| &get.arguments[0][..])
}

/// Whether the job has only plain GET commands, so that [`answer`] can run it.
pub(super) fn takes(context: &Context, job: &Job) -> bool {
    let selected = context.selected.name();
    job.steps.iter().all(|step| key_of(step, selected).is_some())
}

/// Gives the job its replies, or defers it. After an error the job is unchanged.
pub(super) async fn answer(context: &Context, job: &mut Job) -> Result<()> {
    let keyspace = &context.selected;
    let selected = keyspace.name();
    let mut replies = Vec::with_capacity(job.steps.len());
    if let [only] = &job.steps[..]
        && let Some(key) = key_of(only, selected)
    {
        replies.push(Reply::value(keyspace.get(Lookup::Key(key), Consistency::Linearizable).await?));
    } else {
        let reads = context.caller.point_reads(selected, Consistency::Linearizable).await?;
        let mut bytes = 0;
        for step in &job.steps {
            if bytes > VALUE_BYTES_MAX {
                break;
            }
            let Some(key) = key_of(step, selected) else { break };
            let value = reads.value(key).await?;
            bytes += replies.push_mut(Reply::value(value)).bytes();
        }
    }
    let misses = replies.iter().filter(|reply| matches!(reply, Reply::Null)).count();
    let hits = replies.len() - misses;
    job.replies = replies;
    if job.reserve_replies() {
        let counters = &context.shared.counters;
        counters.hits.fetch_add(hits as u64, Ordering::Relaxed);
        counters.misses.fetch_add(misses as u64, Ordering::Relaxed);
    }
    Ok(())
}
