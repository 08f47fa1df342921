//! Converts a write of the wire protocol to a batch of a keyspace.

use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{Batch, Content, Error, ErrorKind, Expect, Expiry, Result, Step};
use pentad_protocol::decode_part;
use pentad_protocol::wire::complete::{
    self as wire, condition::Expect as WireExpect, expiry::When, operation::Kind,
};

use super::check::join_parts;
use super::uploads::{Uploads, missing};
use crate::reads::range_of;

/// A write in the terms of a keyspace.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) batch: Batch,
    pub(super) new_namespaces: Vec<String>,
    /// The uploads that the commit ends.
    pub(super) used_up: Vec<Bytes>,
    /// The error to report unless an earlier attempt has applied the write; see [`Plan::refused`].
    pub(super) refusal: Option<Error>,
}

impl Plan {
    /// An earlier attempt may have used up the uploads of a write. This batch can never apply, but it gets the
    /// outcome of that attempt.
    pub(super) fn refused(error: Error) -> Self {
        let mut plan = Self { refusal: Some(error), ..Self::default() };
        plan.batch.when("-", Expect::Absent).when("-", Expect::Present);
        plan
    }

    pub(super) fn of(mut write: wire::Write, uploads: &Uploads) -> Result<Self> {
        let mut plan = Self::default();
        plan.batch.merges_hashes = write.merges_hashes;
        if let [wire::Operation { kind: Some(Kind::StagedWrite(staged)) }] = &write.operations[..] {
            plan.used_up.push(staged.upload.clone());
            let joined = join_parts(uploads.parts(staged)?.iter().map(decode_part))?;
            let mut whole = joined.ok_or_else(missing)?;
            // The fence comes with the last step. It fails in any namespace, unless the store lifts it.
            whole.conditions.append(&mut write.conditions);
            write = whole;
        }
        let batch = &mut plan.batch;
        batch.steps.reserve(write.conditions.len() + write.operations.len());
        batch.previous = write.previous;
        batch.always = write.always;
        batch.keys_max = write.keys_max;
        for condition in write.conditions {
            batch.push(condition_of(condition)?);
        }
        // The namespaces of the conditions do not apply to the operations.
        if batch.steps.iter().any(|step| matches!(step, Step::InNamespace(_))) {
            batch.in_namespace("");
        }
        for kind in write.operations.into_iter().filter_map(|operation| operation.kind) {
            let step = plan.step_of(kind, uploads)?;
            plan.batch.steps.extend(step);
        }
        Ok(plan)
    }

    /// Converts one operation. Returns `None` for an operation that changes the plan instead of adding a step.
    fn step_of(&mut self, kind: Kind, uploads: &Uploads) -> Result<Option<Step>> {
        let mut uploaded = |staged: wire::Staged| {
            if !staged.keep {
                self.used_up.push(staged.upload.clone());
            }
            uploads.value(&staged).map(Content::from)
        };
        Ok(Some(match kind {
            Kind::Put(wire::Put { key, value, expiry }) => {
                Step::Put { key, value: value.into(), expiry: expiry_of(expiry) }
            }
            Kind::PutStaged(wire::PutStaged { key, value, expiry }) => {
                Step::Put { key, value: uploaded(value.ok_or_else(missing)?)?, expiry: expiry_of(expiry) }
            }
            Kind::PutHashed(wire::PutHashed { hash, value, staged }) => {
                Step::PutHashed { hash, value: staged.map_or(Ok(value.into()), uploaded)? }
            }
            Kind::Delete(wire::Delete { key }) => Step::Delete { key },
            Kind::DeleteWithHashed(wire::Delete { key }) => Step::DeleteWithHashed { key },
            Kind::DeleteHashed(hash) => Step::DeleteHashed { hash },
            Kind::DeleteRange(delete) => Step::DeleteRange { range: range_of(delete.bounds.as_ref())? },
            Kind::Increment(wire::Increment { key, delta }) => Step::Increment { key, delta },
            Kind::SetExpiry(wire::SetExpiry { key, expiry }) => {
                Step::SetExpiry { key, expiry: expiry_of(expiry) }
            }
            Kind::Rename(wire::Rename { from, to }) => Step::Rename { from, to },
            Kind::Within(namespace) => Step::InNamespace(namespace.name),
            Kind::DropNamespace(namespace) => Step::DropNamespace(namespace.name),
            Kind::MakeNamespace(namespace) => {
                self.new_namespaces.push(namespace.name);
                return Ok(None);
            }
            Kind::Tail(_) => {
                self.batch.tail = true;
                return Ok(None);
            }
            Kind::Stage(_) | Kind::StagedWrite(_) => return Err(missing()),
        }))
    }
}

fn condition_of(wire::Condition { key, expect }: wire::Condition) -> Result<Step> {
    let expect = match expect {
        Some(WireExpect::Within(namespace)) => return Ok(Step::InNamespace(namespace.name)),
        Some(WireExpect::Range(wire::RangeUnchanged { bounds, keys, since })) => {
            return Ok(Step::WhenRange { range: range_of(bounds.as_ref())?, keys, since });
        }
        Some(WireExpect::Absent(_)) => Expect::Absent,
        Some(WireExpect::Present(_)) => Expect::Present,
        Some(WireExpect::Value(value)) => Expect::Value(value),
        Some(WireExpect::UnmodifiedSince(sequence)) => Expect::Unmodified(sequence),
        Some(WireExpect::StagedValue(_)) | None => {
            let text = "a server without a cluster cannot compare an uploaded value; compare the key's version instead";
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
    };
    Ok(Step::When { key, expect })
}

fn expiry_of(expiry: Option<wire::Expiry>) -> Expiry {
    match expiry.and_then(|expiry| expiry.when) {
        None => Expiry::Never,
        Some(When::AfterNs(time)) => Expiry::After(Duration::from_nanos(time)),
        Some(When::AtNs(deadline)) => Expiry::At(deadline),
    }
}
