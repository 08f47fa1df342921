//! Converts a write of the wire protocol to a batch of a keyspace. `Writer` calls `Plan::of` just before it
//! commits.
//!
//! A write has a list of conditions and a list of operations. The batch gets one list of steps, with the
//! conditions first. Two kinds of operations refer to an upload, which the client has sent in earlier calls:
//!
//! - A staged put takes its value from an upload.
//! - A staged write is the only operation of its message, and stands for a long write whose parts are in an
//!   upload.

use std::time::Duration;

use std::collections::HashSet;

use bytes::Bytes;
use pentad_keyspace::{Batch, Content, Error, ErrorKind, Expect, Expiry, Result, Step};
use pentad_protocol::decode_part;
use pentad_protocol::wire::{self, condition::Expect as WireExpect, expiry::When, operation::Kind};

use super::check::join_parts;
use super::uploads::{Uploads, missing};
use crate::reads::range_of;

/// A write in the terms of a keyspace: its batch, and the work before and after the commit.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) batch: Batch,
    /// The namespaces to create before the commit.
    pub(super) new_namespaces: Vec<String>,
    /// The uploads to remove once the batch is applied.
    pub(super) consumed_uploads: HashSet<Bytes>,
    /// The error to report unless an earlier attempt has applied the write; see [`Plan::refused`].
    pub(super) refusal: Option<Error>,
}

impl Plan {
    /// The plan for a write with uploads that could not be converted.
    ///
    /// The write may be a repetition whose first attempt was applied, and has consumed the uploads. The store
    /// recognises a repetition by its request id, and returns the first outcome. So the plan commits a batch
    /// whose two conditions contradict each other: it writes nothing, but fetches such an outcome if there is
    /// one.
    pub(super) fn refused(error: Error) -> Self {
        let mut plan = Self { refusal: Some(error), ..Self::default() };
        plan.batch.when("-", Expect::Absent).when("-", Expect::Present);
        plan
    }

    /// Converts `write`. This may block if the write refers to an upload.
    pub(super) fn of(mut write: wire::Write, uploads: &Uploads) -> Result<Self> {
        let mut plan = Self::default();
        // A staged write has this flag in its own message, and not in its parts.
        plan.batch.merges_hashes = write.merges_hashes;
        if let [wire::Operation { kind: Some(Kind::StagedWrite(staged)) }] = &write.operations[..] {
            plan.consumed_uploads.insert(staged.upload.clone());
            let joined = join_parts(uploads.parts(staged)?.iter().map(decode_part))?;
            let mut whole = joined.ok_or_else(missing)?;
            // The message itself can have only fences as conditions. A fence fails unless the store confirms
            // the client's lock, so the namespace in which it ends up does not matter.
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
        // The operations begin in the main keyspace, whichever namespace the conditions have selected.
        if batch.steps.iter().any(|step| matches!(step, Step::InNamespace(_))) {
            batch.in_namespace("");
        }
        for kind in write.operations.into_iter().filter_map(|operation| operation.kind) {
            if let Some(step) = plan.step_of(kind, uploads)? {
                plan.batch.steps.push(step);
            }
        }
        Ok(plan)
    }

    /// Converts one operation. Returns `None` for an operation that changes the plan instead of adding a
    /// step.
    fn step_of(&mut self, kind: Kind, uploads: &Uploads) -> Result<Option<Step>> {
        // Returns the value of an upload, and notes the upload for removal unless the client wants to keep
        // it.
        let mut take_upload = |staged: wire::Staged| {
            if !staged.keep {
                self.consumed_uploads.insert(staged.upload.clone());
            }
            uploads.value(&staged).map(Content::from)
        };
        Ok(Some(match kind {
            Kind::Put(wire::Put { key, value, expiry }) => {
                Step::Put { key, value: value.into(), expiry: expiry_of(expiry) }
            }
            Kind::PutStaged(wire::PutStaged { key, value, expiry }) => {
                let staged = value.ok_or_else(missing)?;
                Step::Put { key, value: take_upload(staged)?, expiry: expiry_of(expiry) }
            }
            Kind::PutHashed(wire::PutHashed { hash, value, staged }) => {
                let content = match staged {
                    Some(staged) => take_upload(staged)?,
                    None => value.into(),
                };
                Step::PutHashed { hash, value: content }
            }
            Kind::Delete(wire::Delete { key }) => Step::Delete { key },
            Kind::DeleteWithHashed(wire::Delete { key }) => Step::DeleteWithHashed { key },
            Kind::DeleteHashed(hash) => Step::DeleteHashed { hash },
            Kind::DeleteRange(delete) => Step::DeleteRange { range: range_of(delete.bounds.as_ref())? },
            Kind::Increment(wire::Increment { key, delta }) => Step::SaturatingIncrement { key, delta },
            Kind::CheckedIncrement(wire::CheckedIncrement { key, delta, expiry }) => {
                Step::Increment { key, delta, expiry: expiry_of(expiry) }
            }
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
            // These two are valid only as the single operation of a write, and are handled before this point.
            Kind::Stage(_) | Kind::StagedWrite(_) => return Err(missing()),
        }))
    }
}

/// Converts one condition. `Within` checks nothing, but selects the namespace of the conditions that follow.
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
            let text = "a server without a cluster cannot compare an uploaded value; compare the key's \
                        version instead";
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
        Some(When::Keep(_)) => Expiry::Keep,
    }
}
