//! Commits a batch whose plain range deletes spare the tables.
//!
//! 1. The commit lists the tables in the deleted ranges, and adds those that the batch itself defines.
//! 2. It replaces each plain delete by the deletes of its parts between these tables.
//! 3. It adds the condition that the catalog has gained no table there. If that fails, it begins again. A batch
//!    with a request id fails instead, because its repeat would get the first answer.
//!
//! A store without a catalog gets the batch as it is. No condition can name a missing namespace, so the very first
//! table of a store is not safe from a delete that has already looked for the catalog.

use std::collections::BTreeMap;

use pentad_core::turns::{CallStyle, Span};

use super::list::{Tables, definitions_in, is_plain};
use super::{CATALOG, split_catalog_key};
use crate::Consistency::Linearizable;
use crate::{Batch, Error, ErrorKind, KeyRange, Keyspace, Outcome, Result, Step, wait};

/// A commit gives up after new tables have overtaken it this many times.
const ATTEMPTS_MAX: u32 = 100;

/// For each namespace: one range around all its plain deletes, and the tables in that range.
type Listings = BTreeMap<String, (KeyRange, Tables)>;

impl Step {
    /// Whether the step deletes a plain range, and so must spare tables.
    #[doc(hidden)]
    #[inline]
    pub fn is_plain_delete(&self) -> bool {
        matches!(self, Self::DeleteRange { range } if is_plain(range))
    }
}

/// [`Keyspace::commit`] for a front end.
pub async fn commit_plain(keyspace: &dyn Keyspace, batch: Batch) -> Result<Outcome> {
    if batch.steps.iter().any(Step::is_plain_delete) {
        // Boxed, so that it does not enlarge the future of every commit.
        return Box::pin(commit_around_tables(keyspace, batch, CallStyle::Async)).await;
    }
    keyspace.commit(batch).await
}

/// [`Keyspace::commit_blocking`] for a front end.
pub fn commit_plain_blocking(keyspace: &dyn Keyspace, batch: Batch) -> Result<Outcome> {
    if batch.steps.iter().any(Step::is_plain_delete) {
        return wait(commit_around_tables(keyspace, batch, CallStyle::Blocking));
    }
    keyspace.commit_blocking(batch)
}

async fn commit_around_tables(keyspace: &dyn Keyspace, batch: Batch, style: CallStyle) -> Result<Outcome> {
    let Some(catalog) = keyspace.find_namespace(CATALOG, Linearizable).await? else {
        return commit_as_it_is(keyspace, batch, style).await;
    };
    let mut listings = list_tables(&*catalog, keyspace.name(), &batch).await?;
    for _ in 0..ATTEMPTS_MAX {
        let result = commit_as_it_is(keyspace, cut(&batch, keyspace.name(), &listings), style).await;
        let has_failed_condition = match &result {
            Ok(outcome) => !outcome.applied,
            Err(error) => error.kind() == ErrorKind::ConditionFailed,
        };
        if !has_failed_condition {
            return result;
        }
        let newer_listings = list_tables(&*catalog, keyspace.name(), &batch).await?;
        if newer_listings == listings {
            // The tables are the same, so one of the caller's own conditions has failed.
            return result;
        }
        if batch.request.is_some() {
            let text = "a table was created in the deleted range; nothing was written, try again with a new request id";
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        listings = newer_listings;
    }
    let text = "others keep creating tables in the deleted range; nothing was written, try again";
    Err(Error::new(ErrorKind::Conflict, text))
}

async fn commit_as_it_is(keyspace: &dyn Keyspace, batch: Batch, style: CallStyle) -> Result<Outcome> {
    match style {
        CallStyle::Async => keyspace.commit(batch).await,
        CallStyle::Blocking => keyspace.commit_blocking(batch),
    }
}

/// Each step of `batch` with the namespace to which it applies.
fn steps_in<'b>(batch: &'b Batch, own_namespace: &'b str) -> impl Iterator<Item = (&'b str, &'b Step)> {
    batch.steps.iter().scan(own_namespace, |namespace, step| {
        if let Step::InNamespace(name) = step {
            *namespace = name;
        }
        Some((*namespace, step))
    })
}

/// For each namespace that can have tables, the least span that holds all plain deletes of `batch`.
fn deleted_spans(batch: &Batch, own_namespace: &str) -> BTreeMap<String, Span> {
    let mut spans = BTreeMap::<String, Span>::new();
    for (namespace, step) in steps_in(batch, own_namespace) {
        if let Step::DeleteRange { range } = step
            && is_plain(range)
            && namespace != CATALOG
        {
            let mut span = range.clone().into_span();
            if let Some(earlier) = spans.remove(namespace) {
                span = span.start.min(earlier.start)..span.end.max(earlier.end);
            }
            if !span.is_empty() {
                spans.insert(namespace.to_owned(), span);
            }
        }
    }
    spans
}

async fn list_tables(catalog: &dyn Keyspace, own_namespace: &str, batch: &Batch) -> Result<Listings> {
    let mut listings = Listings::new();
    for (namespace, span) in deleted_spans(batch, own_namespace) {
        let range = KeyRange::of(span);
        let (_sequence, tables) = Tables::listed_now(catalog, &namespace, &range, Linearizable).await?;
        listings.insert(namespace, (range, tables));
    }
    // A new table gets its definition in the commit of its first row.
    for (namespace, step) in steps_in(batch, own_namespace) {
        if let (CATALOG, Step::Put { key, .. }) = (namespace, step)
            && let Some((namespace_of_table, start)) = split_catalog_key(key)
            && let Some((_, tables)) = listings.get_mut(namespace_of_table)
        {
            tables.insert(start);
        }
    }
    Ok(listings)
}

/// A copy of `batch` that spares the tables of `listings`, and applies only if there is no further table.
fn cut(batch: &Batch, own_namespace: &str, listings: &Listings) -> Batch {
    let mut cut = batch.clone();
    cut.steps.clear();
    for (namespace, step) in steps_in(batch, own_namespace) {
        if let Step::DeleteRange { range } = step
            && is_plain(range)
            && let Some((_, tables)) = listings.get(namespace)
        {
            cut.steps.extend(tables.cut(range).into_iter().map(|range| Step::DeleteRange { range }));
        } else {
            cut.push(step.clone());
        }
    }
    cut.in_namespace(CATALOG);
    for (namespace, (range, tables)) in listings {
        // Only the number of definitions matters. A table that changes its key type keeps its keys.
        let any_commit = u64::MAX;
        cut.when_range(definitions_in(namespace, range), tables.entries_read(), any_commit);
    }
    cut
}
