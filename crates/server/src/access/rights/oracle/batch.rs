//! Decides which batches and drafts of this process the record of a token permits.
//!
//! Invariant: the verdict is that of the same write over the wire. The match is exhaustive, so a new step does not
//! compile until it is checked here.

use pentad_keyspace::direct::Drafts;
use pentad_keyspace::{Batch, Expect, KeyRange, Step};
use pentad_protocol::security::{Scope, TokenRecord};

use super::{Space, Verdict, has, metadata_scope, reaches};

/// Whether the token permits a batch of the main keyspace.
pub(in crate::access) fn allows_batch(record: &TokenRecord, batch: &Batch, prepares_writes: bool) -> Verdict {
    if record.has(Scope::Admin) {
        return Ok(());
    }
    has(record, Scope::Write)?;
    if batch.previous {
        has(record, Scope::Read)?;
    }
    let space = Space { record, namespace: "" };
    if batch.keys_max.is_some() && reaches(record, "") {
        space.bounds(None)?;
    }
    space.steps(&batch.steps, metadata_scope(record, prepares_writes))
}

/// Whether the token permits the drafts of `namespaces`. Their reads count as conditions.
pub(in crate::access) fn allows_drafts(
    record: &TokenRecord,
    namespaces: &[&str],
    drafts: &Drafts<'_>,
    prepares_writes: bool,
) -> Verdict {
    if record.has(Scope::Admin) {
        return Ok(());
    }
    has(record, Scope::Write)?;
    let metadata = metadata_scope(record, prepares_writes);
    let mut space = Space { record, namespace: "" };
    for (namespace, draft) in namespaces.iter().zip(&drafts.namespaces) {
        space.select(namespace)?;
        if !draft.reads.is_empty() {
            has(record, metadata)?;
        }
        for span in draft.reads.spans(false).chain(draft.writes.spans()).filter(|span| !span.is_empty()) {
            space.range(KeyRange::of(span))?;
        }
    }
    space.steps(&drafts.steps, metadata)
}

impl<'a> Space<'a> {
    fn steps(mut self, steps: &'a [Step], metadata: Scope) -> Verdict {
        for step in steps {
            match step {
                Step::InNamespace(name) => self.select(name)?,
                Step::When { key, expect: Expect::Value(_) } | Step::Increment { key, .. } => {
                    self.read(key)?
                }
                Step::When { key, expect: Expect::Absent | Expect::Present | Expect::Unmodified(_) } => {
                    self.key_with(metadata, key)?;
                }
                Step::WhenRange { range, .. } => {
                    has(self.record, metadata)?;
                    self.range(range.clone())?;
                }
                Step::Put { key, .. } | Step::Delete { key } | Step::SetExpiry { key, .. } => {
                    self.key(key)?
                }
                Step::PutHashed { .. } | Step::DeleteHashed { .. } | Step::DeleteWithHashed { .. } => {
                    self.bounds(None)?;
                }
                Step::DeleteRange { range } => self.range(range.clone())?,
                Step::Rename { from, to } => {
                    self.key(from)?;
                    self.key(to)?;
                }
                Step::DropNamespace(namespace) => Space { namespace, ..self }.bounds(None)?,
            }
        }
        Ok(())
    }

    fn range(self, range: KeyRange) -> Verdict {
        self.bounds(Some(&range.into()))
    }
}
