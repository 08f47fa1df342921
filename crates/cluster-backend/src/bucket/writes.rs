//! Commits the writes of the wire protocol to a bucket.
//!
//! Invariant: the request id of a write goes into its batch. So the bucket applies a repeated write once, even if
//! another server has taken over.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use pentad_client::Failure;
use pentad_client::wire::complete::{
    self as wire, condition::Expect as Wanted, expiry::When, operation::Kind,
};
use pentad_keyspace::{Batch, Content, Error, ErrorKind, Expect, Expiry, Keyspace, Outcome, Result, Step};

use super::server::blocking;
use super::uploads::{Uploads, missing};
use crate::command::{decode_part, join_parts};
use crate::reads::range_of;

/// The state of clients between two writes.
#[derive(Default)]
pub(crate) struct Writes {
    uploads: ArcSwap<Uploads>,
    epoch: AtomicU64,
}

impl Writes {
    /// The number of writers that this server has closed.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Drops the state that belongs to a closed writer.
    pub(super) fn forget(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        self.uploads.store(Arc::default());
    }

    /// The write must have passed [`check_write`](crate::command::check_write).
    pub(crate) async fn commit(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        request: wire::WriteRequest,
    ) -> Result<wire::WriteResult> {
        let (write, uploads) = (request.write.unwrap_or_default(), self.uploads.load_full());
        if let [wire::Operation { kind: Some(Kind::Stage(stage)) }] = &write.operations[..] {
            let (keyspace, stage) = (Arc::clone(keyspace), stage.clone());
            blocking(move || uploads.step(&keyspace, stage)).await?;
            return Ok(wire::WriteResult { applied: true, ..Default::default() });
        }
        let id = request.request.map(id_of).transpose()?;
        let mut plan = match write.level() {
            0 => Plan::of(write, &uploads)?,
            _ => {
                let uploads = Arc::clone(&uploads);
                blocking(move || Plan::of(write, &uploads)).await.unwrap_or_else(Plan::refused)
            }
        };
        for name in &plan.new_namespaces {
            keyspace.namespace(name, true).await?;
        }
        plan.batch.request = id;
        let Outcome { applied, sequence, tail, deleted, renewed, counter, previous } =
            keyspace.commit(plan.batch).await?;
        if let Some(refusal) = plan.refusal.filter(|_| !applied) {
            return Err(refusal);
        }
        if applied && !plan.used_up.is_empty() {
            tokio::task::spawn_blocking(move || uploads.remove(&plan.used_up));
        }
        let previous = previous.into_iter().map(|value| wire::Previous { value }).collect();
        let last_sequence = if tail > 0 { sequence.unwrap_or_else(|| keyspace.sequence_seen()) } else { 0 };
        Ok(wire::WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, last_sequence })
    }
}

fn id_of(wire::RequestId { client, number, .. }: wire::RequestId) -> Result<Bytes> {
    if client.len() != 16 || number == 0 {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "a request id needs a client of 16 bytes, and a number above 0",
        ));
    }
    Ok([&client[..], &number.to_be_bytes()].concat().into())
}

/// A write in the terms of a keyspace.
#[derive(Default)]
struct Plan {
    batch: Batch,
    new_namespaces: Vec<String>,
    /// The uploads that the commit ends.
    used_up: Vec<Bytes>,
    refusal: Option<Error>,
}

impl Plan {
    /// An earlier attempt may have used up the uploads of a write. This batch can never apply, but it gets the
    /// outcome of that attempt.
    fn refused(error: Error) -> Self {
        let mut plan = Self { refusal: Some(error), ..Self::default() };
        plan.batch.when("-", Expect::Absent).when("-", Expect::Present);
        plan
    }

    fn of(mut write: wire::Write, uploads: &Uploads) -> Result<Self> {
        let mut plan = Self::default();
        if let [wire::Operation { kind: Some(Kind::StagedWrite(staged)) }] = &write.operations[..] {
            plan.used_up.push(staged.upload.clone());
            write = join_parts(uploads.parts(staged)?.iter().map(decode_part))
                .map_err(Failure::from)?
                .ok_or_else(missing)?;
        }
        let batch = &mut plan.batch;
        (batch.previous, batch.always, batch.keys_max) = (write.previous, write.always, write.keys_max);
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

    fn step_of(&mut self, kind: Kind, uploads: &Uploads) -> Result<Option<Step>> {
        let mut uploaded = |staged: wire::Staged| {
            self.used_up.extend((!staged.keep).then(|| staged.upload.clone()));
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
        Some(Wanted::Within(namespace)) => return Ok(Step::InNamespace(namespace.name)),
        Some(Wanted::Range(wire::RangeUnchanged { bounds, keys, since })) => {
            return Ok(Step::WhenRange { range: range_of(bounds.as_ref())?, keys, since });
        }
        Some(Wanted::Absent(_)) => Expect::Absent,
        Some(Wanted::Present(_)) => Expect::Present,
        Some(Wanted::Value(value)) => Expect::Value(value),
        Some(Wanted::UnmodifiedSince(sequence)) => Expect::Unmodified(sequence),
        Some(Wanted::StagedValue(_)) | None => {
            let text =
                "the server of a bucket cannot compare an uploaded value; compare the key's version instead";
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
