//! Converts a keyspace batch to an engine batch, and the outcome back.

use pentad_engine::{self as engine, Payload, Sequence, StagedStream, Store, Timestamp};
use pentad_keyspace::borrowed::{BorrowedBatch, Writes};
use pentad_keyspace::{
    Batch, Bytes, Content, Durability, Error, ErrorKind, Expect, Expiry, Outcome, Result, Step, escape_key,
};
use pentad_traits::BatchOp;

use crate::backend::{COPIED_BYTES_MAX, put_pairs};
use crate::errors::{keyspace_error, of_commit};

/// The namespace `name` of the store. The empty name is the main keyspace.
pub(super) fn find(store: &Store, name: &str) -> Result<Option<Store>> {
    if name.is_empty() {
        Ok(Some(store.own_keyspace()))
    } else {
        store.find_namespace(name).map_err(keyspace_error)
    }
}

/// Converts `batch` to a batch of the engine.
pub(super) fn of_engine(store: &Store, batch: Batch) -> Result<engine::Batch> {
    let key_bytes = |step: &Step| if let Step::Put { key, .. } = step { key.len() } else { 0 };
    let mut made = engine::Batch::with_capacity(batch.steps.len(), batch.steps.iter().map(key_bytes).sum());
    add_steps(&mut made, store, batch.steps, batch.is_ensured)?;
    made.in_turn(batch.turn).as_request(batch.request);
    made.set_impatient(batch.is_impatient);
    if batch.previous {
        made.with_previous();
    }
    if batch.merges_hashes {
        made.merge_hashes();
    }
    if batch.always {
        made.always();
    }
    if let Some(keys) = batch.keys_max {
        made.limit_keys(keys);
    }
    if let Some(durability) = durability_of(batch.durability) {
        made.durability(durability);
    }
    Ok(made)
}

pub(super) fn add_steps(
    made: &mut engine::Batch,
    store: &Store,
    steps: Vec<Step>,
    is_ensured: bool,
) -> Result<()> {
    let expiry_of = |expiry| expiry_of(store, expiry);
    for step in steps {
        match step {
            Step::InNamespace(name) => {
                made.in_namespace(&find(store, &name)?.ok_or_else(|| absent(store, &name))?)
            }
            // The engine's error names the key.
            Step::When { key, expect } if is_ensured => made.ensure(key, expect_of(expect)),
            Step::When { key, expect } => made.when(key, expect_of(expect)),
            Step::WhenRange { range, keys, since } => made.when_range(range, keys, Sequence(since)),
            Step::Put { key, value, expiry } => made.put_expiring(key, payload(value)?, expiry_of(expiry)),
            Step::PutHashed { hash, value } => made.put_hashed(hash, payload(value)?),
            Step::Delete { key } => made.delete(key),
            Step::DeleteWithHashed { key } => made.delete_with_hashed(key),
            Step::DeleteHashed { hash } => made.delete_hashed(hash),
            Step::DeleteRange { range } => made.delete_range(range),
            Step::Increment { key, delta } => made.increment(key, delta),
            Step::SetExpiry { key, expiry } => made.set_expiry(key, expiry_of(expiry)),
            Step::Rename { from, to } => made.rename(from, to),
            Step::DropNamespace(name) => made.drop_namespace(&name),
        };
    }
    Ok(())
}

pub(super) fn add_borrowed(made: &mut engine::Batch, store: &Store, batch: BorrowedBatch<'_>) {
    // The engine always reports the tail.
    let BorrowedBatch { writes, tail: _, always, keys_max, merges_hashes } = batch;
    match writes {
        Writes::Put { key, value, expiry } => {
            made.put_expiring(key, value, expiry_of(store, expiry));
        }
        Writes::PutSlices(rows) => {
            made.put_all(rows);
        }
        Writes::PutBytes(rows) => put_pairs(made, rows),
        Writes::PutHashed(rows) => {
            made.put_all_hashed(rows);
        }
        Writes::Delete(keys) => {
            for key in keys {
                made.delete(key);
            }
        }
        Writes::DeleteWithHashed(keys) => {
            for key in keys {
                made.delete_with_hashed(key);
            }
        }
        Writes::DeleteHashed(hashes) => {
            for hash in hashes {
                made.delete_hashed(*hash);
            }
        }
        Writes::Mixed(operations) => {
            for operation in operations {
                match operation {
                    BatchOp::Insert { key, value } if value.len() <= COPIED_BYTES_MAX => {
                        made.put(key, &value[..])
                    }
                    BatchOp::Insert { key, value } => made.put(key, value.clone()),
                    BatchOp::Delete { key } => made.delete(key),
                };
            }
        }
    }
    if merges_hashes {
        made.merge_hashes();
    }
    if always {
        made.always();
    }
    if let Some(keys) = keys_max {
        made.limit_keys(keys);
    }
}

pub(super) fn durability_of(durability: Durability) -> Option<engine::Durability> {
    match durability {
        Durability::Default => None,
        Durability::Durable => Some(engine::Durability::Disk),
        Durability::Deferred => Some(engine::Durability::Os),
    }
}

#[inline]
pub(super) fn expiry_of(store: &Store, expiry: Expiry) -> engine::Expiry {
    match expiry {
        Expiry::Never => engine::Expiry::Never,
        Expiry::After(time) => engine::Expiry::After(time),
        Expiry::At(deadline) => engine::Expiry::At(store.to_store_time(Timestamp(deadline))),
    }
}

fn absent(store: &Store, name: &str) -> Error {
    let name = escape_key(name.as_bytes());
    let path = store.path().display();
    Error::new(ErrorKind::KeyNotFound, format!("there is no namespace {name} in {path}; nothing was written"))
}

fn expect_of(expect: Expect) -> engine::Expect {
    match expect {
        Expect::Absent => engine::Expect::Absent,
        Expect::Present => engine::Expect::Present,
        Expect::Value(value) => engine::Expect::Value(value),
        Expect::Unmodified(sequence) => engine::Expect::Unmodified(Sequence(sequence)),
    }
}

fn payload(value: Content) -> Result<Payload<'static>> {
    Ok(match value {
        Content::Bytes(bytes) => bytes.into(),
        Content::Staged(staged) => staged.receipt::<StagedStream>()?.clone().into(),
    })
}

pub(super) fn outcome(outcome: engine::Result<engine::Outcome>) -> Result<Outcome> {
    let engine::Outcome { applied, sequence, tail, deleted, counter, renewed, previous, .. } =
        outcome.map_err(of_commit)?;
    Ok(Outcome {
        applied,
        sequence: sequence.map(u64::from),
        tail: tail.0,
        deleted,
        renewed,
        counter,
        previous,
    })
}

/// The answer to a failed commit: the first outcome of its request if there is one, and otherwise `error`. A repeat can
/// fail before the engine has seen its id, or with its group, because the first attempt may have dropped its namespace
/// or filled the disk.
pub(super) fn first_outcome_or(error: Error, store: &Store, request: Option<Bytes>) -> Result<Outcome> {
    match request.and_then(|id| store.result_of_request(id)) {
        Some(first) => outcome(first),
        None => Err(error),
    }
}
