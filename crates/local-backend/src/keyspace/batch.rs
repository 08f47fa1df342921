//! Converts the batches of the keyspace to batches of the engine, and the engine's outcome back.
//!
//! `Directory` calls these functions for its commits. The two crates have types of the same names, so the
//! engine's types carry the prefix `engine::` here. [`to_engine`] converts an owned batch step by step.
//! [`add_borrowed`] converts a simpler batch that borrows its keys and values from the caller. [`outcome`]
//! converts the result.

use pentad_engine::{self as engine, Payload, Sequence, StagedStream, Store, Timestamp};
use pentad_keyspace::borrowed::{BorrowedBatch, Writes};
use pentad_keyspace::limits::clip_key;
use pentad_keyspace::{
    Batch, Bytes, Content, Durability, Error, ErrorKind, Expect, Expiry, Outcome, Result, Step, escape_key,
};
use pentad_traits::BatchOp;

use crate::backend::{COPIED_BYTES_MAX, put_pairs};
use crate::errors::{keyspace_error, of_commit};

/// The namespace `name` of the store; `None` if it does not exist. The empty name is the main keyspace.
pub(super) fn find(store: &Store, name: &str) -> Result<Option<Store>> {
    if name.is_empty() {
        Ok(Some(store.own_keyspace()))
    } else {
        store.find_namespace(name).map_err(keyspace_error)
    }
}

pub(super) fn to_engine(store: &Store, batch: Batch) -> Result<engine::Batch> {
    let put_key_length = |step: &Step| if let Step::Put { key, .. } = step { clip_key(key).len() } else { 0 };
    let key_bytes = batch.steps.iter().map(put_key_length).sum();
    let mut engine_batch = engine::Batch::with_capacity(batch.steps.len(), key_bytes);
    let on_failure = if batch.is_ensured { OnFailedCondition::Fail } else { OnFailedCondition::Report };
    add_steps(&mut engine_batch, store, batch.steps, on_failure)?;
    engine_batch.in_turn(batch.turn).as_request(batch.request);
    engine_batch.set_impatient(batch.is_impatient);
    if batch.previous {
        engine_batch.with_previous();
    }
    if batch.merges_hashes {
        engine_batch.merge_hashes();
    }
    if batch.always {
        engine_batch.always();
    }
    if let Some(keys) = batch.keys_max {
        engine_batch.limit_keys(keys);
    }
    if let Some(durability) = durability_of(batch.durability) {
        engine_batch.durability(durability);
    }
    Ok(engine_batch)
}

/// What a commit does if a condition on a key fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnFailedCondition {
    /// Its outcome says that the batch was not applied.
    Report,
    /// It fails with an error.
    Fail,
}

/// Adds `steps` to `engine_batch`.
pub(super) fn add_steps(
    engine_batch: &mut engine::Batch,
    store: &Store,
    steps: Vec<Step>,
    on_failure: OnFailedCondition,
) -> Result<()> {
    let expiry_of = |expiry| expiry_of(store, expiry);
    for step in steps {
        match step {
            Step::InNamespace(name) => {
                let namespace = find(store, &name)?.ok_or_else(|| no_such_namespace(store, &name))?;
                engine_batch.in_namespace(&namespace)
            }
            // The engine raises this error itself, because it can name the key that failed.
            Step::When { key, expect } if on_failure == OnFailedCondition::Fail => {
                engine_batch.ensure(key, expect_of(expect))
            }
            Step::When { key, expect } => engine_batch.when(key, expect_of(expect)),
            Step::WhenRange { range, keys, since } => engine_batch.when_range(range, keys, Sequence(since)),
            Step::Put { key, value, expiry } => {
                engine_batch.put_expiring(key, payload(value)?, expiry_of(expiry))
            }
            Step::PutHashed { hash, value } => engine_batch.put_hashed(hash, payload(value)?),
            Step::Delete { key } => engine_batch.delete(key),
            Step::DeleteWithHashed { key } => engine_batch.delete_with_hashed(key),
            Step::DeleteHashed { hash } => engine_batch.delete_hashed(hash),
            Step::DeleteRange { range } => engine_batch.delete_range(range),
            Step::Increment { key, delta, expiry } => {
                engine_batch.increment_expiring(key, delta, expiry_of(expiry))
            }
            Step::SaturatingIncrement { key, delta } => engine_batch.saturating_increment(key, delta),
            Step::SetExpiry { key, expiry } => engine_batch.set_expiry(key, expiry_of(expiry)),
            Step::Rename { from, to } => engine_batch.rename(from, to),
            Step::DropNamespace(name) => engine_batch.drop_namespace(&name),
        };
    }
    Ok(())
}

/// Adds the writes and the options of `batch` to `engine_batch`.
pub(super) fn add_borrowed(engine_batch: &mut engine::Batch, store: &Store, batch: BorrowedBatch<'_>) {
    // `tail` asks for the end of the log in the outcome. The engine always reports it.
    let BorrowedBatch { writes, tail: _, always, keys_max, merges_hashes } = batch;
    match writes {
        Writes::Put { key, value, expiry } => {
            engine_batch.put_expiring(key, value, expiry_of(store, expiry));
        }
        Writes::PutSlices(rows) => {
            engine_batch.put_all(rows);
        }
        Writes::PutBytes(rows) => put_pairs(engine_batch, rows),
        Writes::PutHashed(rows) => {
            engine_batch.put_all_hashed(rows);
        }
        Writes::Delete(keys) => {
            for key in keys {
                engine_batch.delete(key);
            }
        }
        Writes::DeleteWithHashed(keys) => {
            for key in keys {
                engine_batch.delete_with_hashed(key);
            }
        }
        Writes::DeleteHashed(hashes) => {
            for hash in hashes {
                engine_batch.delete_hashed(*hash);
            }
        }
        Writes::Mixed(operations) => {
            for operation in operations {
                match operation {
                    // Copying a short value is faster than cloning its `Bytes`.
                    BatchOp::Insert { key, value } if value.len() <= COPIED_BYTES_MAX => {
                        engine_batch.put(key, &value[..])
                    }
                    BatchOp::Insert { key, value } => engine_batch.put(key, value.clone()),
                    BatchOp::Delete { key } => engine_batch.delete(key),
                };
            }
        }
    }
    if merges_hashes {
        engine_batch.merge_hashes();
    }
    if always {
        engine_batch.always();
    }
    if let Some(keys) = keys_max {
        engine_batch.limit_keys(keys);
    }
}

/// The engine's durability; `None` leaves the choice to the options of the store.
pub(super) fn durability_of(durability: Durability) -> Option<engine::Durability> {
    match durability {
        Durability::Default => None,
        Durability::Durable => Some(engine::Durability::Disk),
        Durability::Deferred => Some(engine::Durability::Os),
    }
}

/// The engine's expiry. A deadline moves from the wall clock to the store's own clock, which may be ahead.
#[inline]
pub(super) fn expiry_of(store: &Store, expiry: Expiry) -> engine::Expiry {
    match expiry {
        Expiry::Never => engine::Expiry::Never,
        Expiry::Keep => engine::Expiry::Keep,
        Expiry::After(time) => engine::Expiry::After(time),
        Expiry::At(deadline) => engine::Expiry::At(store.to_store_time(Timestamp(deadline))),
    }
}

fn no_such_namespace(store: &Store, name: &str) -> Error {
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

/// The engine's value for a put. Fails for a staged upload that another kind of backend has made.
fn payload(value: Content) -> Result<Payload<'static>> {
    Ok(match value {
        Content::Bytes(bytes) => bytes.into(),
        Content::Staged(staged) => staged.receipt::<StagedStream>()?.clone().into(),
    })
}

/// Converts the result of an engine commit.
#[inline]
pub(super) fn outcome(result: engine::Result<engine::Outcome>) -> Result<Outcome> {
    let engine::Outcome { applied, sequence, tail, deleted, counter, renewed, previous, .. } =
        result.map_err(of_commit)?;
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

/// The answer to a commit that has failed with `error`.
///
/// A client may repeat a batch under the same `request` id, and must then get the outcome of the first
/// attempt. But a repeat can fail before the engine looks at its id, or together with its commit group: the
/// first attempt may have dropped the namespace, or filled the disk. So this returns the recorded outcome of
/// the request if there is one, and otherwise `error`.
pub(super) fn first_outcome_or(error: Error, store: &Store, request: Option<Bytes>) -> Result<Outcome> {
    match request.and_then(|id| store.result_of_request(id)) {
        Some(first) => outcome(first),
        None => Err(error),
    }
}
