//! Commits the batches of a keyspace through a [`Caller`].

use pentad_keyspace::{Batch, Content, Error, ErrorKind, Expect, Expiry, Outcome, Result, Step, Upload};

use crate::caller::Caller;
use crate::keys::Keys;

/// [`Keyspace::commit`](pentad_keyspace::Keyspace::commit) in the namespace `name`.
pub async fn commit(caller: impl Caller, name: &str, batch: Batch) -> Result<Outcome> {
    let mut write = crate::Batch::new();
    for step in batch.steps {
        match step {
            Step::InNamespace(name) => write.in_namespace(&name),
            Step::When { key, expect } => write.require(key, expect_of(expect)),
            Step::Put { key, value: Content::Bytes(value), expiry } => {
                write.put_expiring(key, value, expiry_of(expiry))
            }
            Step::Delete { key } | Step::DeleteWithHashed { key } => write.delete(key),
            Step::DeleteRange { range } => write.delete_range(range.into()),
            Step::Increment { key, delta } => write.increment(key, delta),
            Step::SetExpiry { key, expiry } => write.set_expiry(key, expiry_of(expiry)),
            Step::Rename { from, to } => write.rename(from, to),
            Step::DropNamespace(name) => write.drop_namespace(&name),
            Step::WhenRange { .. } => return Err(unsupported("conditions on ranges")),
            Step::Put { value: Content::Staged(_), .. } => return Err(unsupported("uploads")),
            Step::PutHashed { .. } | Step::DeleteHashed { .. } => {
                return Err(unsupported("prehashed writes"));
            }
        };
    }
    if batch.previous {
        write.with_previous();
    }
    if batch.always {
        write.always();
    }
    if let Some(keys) = batch.keys_max {
        write.limit_keys(keys);
    }
    let result = Keys::new(caller).in_namespace(name).commit(write).await?;
    let crate::wire::WriteResult { applied, sequence, deleted, counter, renewed, previous } = result;
    let previous = previous.into_iter().map(|previous| previous.value).collect();
    Outcome { applied, sequence, tail: 0, deleted, renewed, counter, previous }.ensured(batch.is_ensured)
}

/// [`Keyspace::upload`](pentad_keyspace::Keyspace::upload).
pub fn upload(_caller: impl Caller + 'static) -> Result<Box<dyn Upload>> {
    Err(unsupported("uploads"))
}

fn unsupported(subject: &str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("a cluster takes no {subject}; nothing was written"))
}

fn expect_of(expect: Expect) -> crate::Expect {
    match expect {
        Expect::Absent => crate::Expect::Absent,
        Expect::Present => crate::Expect::Present,
        Expect::Value(value) => crate::Expect::Value(value),
        Expect::Unmodified(sequence) => crate::Expect::Unmodified(sequence),
    }
}

fn expiry_of(expiry: Expiry) -> crate::Expiry {
    match expiry {
        Expiry::Never => crate::Expiry::Never,
        Expiry::After(time) => crate::Expiry::After(time),
        Expiry::At(deadline) => crate::Expiry::AtNs(deadline),
    }
}
