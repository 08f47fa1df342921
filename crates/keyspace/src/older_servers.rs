//! Commits a batch with increments to a server or a cluster that has refused it, because a node runs 0.1.3.
//!
//! Such a node knows only the increment that saturates and clears the deadline. So a transaction does the
//! increments as gets and puts, and its commit carries the other steps. Counters thus keep working during a
//! rolling upgrade.
//!
//! Invariant: the commit has the effect and the outcome of the batch. Otherwise the refusal stands.

use pentad_core::turns::{Cut, KeySet};

use crate::effects::visit_steps;
use crate::{Batch, Consistency, Error, ErrorKind, Keyspace, Outcome, Result, Step, Transaction};

/// Commits `batch` without the step [`Step::Increment`], or else returns `refusal`.
pub async fn commit_in_transaction(keyspace: &dyn Keyspace, batch: Batch, refusal: Error) -> Result<Outcome> {
    // The puts would add previous values, and a turn belongs to another transaction.
    if batch.previous
        || batch.merges_hashes
        || batch.turn.is_some()
        || !can_increment_first(keyspace.name(), &batch.steps)
    {
        return Err(refusal);
    }
    let keyspace =
        keyspace.find_namespace(keyspace.name(), Consistency::Linearizable).await?.ok_or(refusal)?;
    let mut conditions = batch.clone();
    conditions.steps.retain(|step| !step.is_operation());
    conditions.always = false;
    let has_conditions = conditions.steps.iter().any(|step| !matches!(step, Step::InNamespace(_)));
    let mut others = batch.clone();
    others.steps.retain(|step| !matches!(step, Step::Increment { .. }));
    others.is_ensured = false;

    let mut transaction = Transaction::begin(keyspace.clone()).await?;
    loop {
        // The commit reports a failed condition of the batch as a conflict, so they are judged alone first.
        if has_conditions {
            let judged = keyspace.commit(conditions.clone()).await?;
            if !judged.applied {
                return Ok(judged);
            }
        }
        let counter = increment_all(&mut transaction, keyspace.name(), &batch.steps).await?;
        match transaction.durability(batch.durability).commit_with(others.clone()).await {
            // `again` waits for a turn, and ends the loop after a hundred runs.
            Err(error) if error.kind() == ErrorKind::Conflict => transaction = transaction.again().await?,
            committed => return committed.map(|outcome| Outcome { counter, ..outcome }),
        }
    }
}

/// Does the increments among `steps`, which begin in `namespace`. Returns the last sum.
async fn increment_all<'s>(
    transaction: &mut Transaction,
    mut namespace: &'s str,
    steps: &'s [Step],
) -> Result<Option<i64>> {
    let mut sum = None;
    for step in steps {
        match step {
            Step::InNamespace(name) => namespace = name,
            Step::Increment { key, delta, expiry } => {
                sum = Some(transaction.in_namespace(namespace).await?.increment(key, *delta, *expiry).await?);
            }
            _ => {}
        }
    }
    Ok(sum)
}

/// Whether the increments can precede all other steps, because none of those changes a counter earlier.
fn can_increment_first<'s>(mut namespace: &'s str, steps: &'s [Step]) -> bool {
    let mut written = KeySet::default();
    for step in steps {
        match step {
            Step::InNamespace(name) => namespace = name,
            // Its sum might be the one that the outcome reports.
            Step::SaturatingIncrement { .. } => return false,
            Step::Increment { key, .. } => {
                let counter = Cut::around(key.clone());
                let mut spans =
                    written.namespaces().filter(|(name, _)| *name == namespace).flat_map(|(_, spans)| spans);
                if spans.any(|span| span.start < counter.end && counter.start < span.end) {
                    return false;
                }
            }
            _ => visit_steps(namespace, std::slice::from_ref(step), &mut |effect| {
                if let Some(span) = effect.written_span() {
                    written.add(effect.namespace, span);
                }
            }),
        }
    }
    true
}
