//! Encodes and decodes a batch, so that a process can send it to the leader of a shared store.
//!
//! The encoding uses the numbers, flags, byte strings, options and lists of `write/wire.rs`. It has, in
//! order:
//!
//! 1. the options of the batch,
//! 2. the conditions on keys,
//! 3. the conditions on ranges,
//! 4. the operations,
//! 5. the operations on system entries.
//!
//! An enum is a tag, followed by the fields of its variant. Each `put_*` function writes one part, and the
//! matching `take_*` function reads it. A place is a keyspace together with the id of its store. A
//! condition without a place applies to the keyspace of the handle that commits the batch.
//!
//! Invariant: the decoded batch has the same effect as the original. A stream is copied in pieces, and never
//! held in memory.

use std::io::{self, Read, Write};
use std::ops::Bound;
use std::time::Duration;

use super::{
    Batch, Content, Contents, Expect, Expiry, IfUnmet, Operation, Payload, StoreKeyspace, StoredValue,
    SystemValue,
};
use crate::error::{Error, Result};
use crate::format::keyspace::Keyspace;
use crate::log::leadership::Permit;
use crate::numbers::{Sequence, Timestamp};
use crate::options::Durability;
use crate::write::committer::Committer;
use crate::write::wire::{Decode, Encode, malformed};

mod operation_tag {
    pub(super) const PUT: u64 = 0;
    pub(super) const PUT_HASH: u64 = 1;
    pub(super) const DELETE: u64 = 2;
    pub(super) const DELETE_ANY: u64 = 3;
    pub(super) const DELETE_HASH: u64 = 4;
    pub(super) const RENAME: u64 = 5;
    pub(super) const SATURATING_INCREMENT: u64 = 6;
    pub(super) const DELETE_RANGE: u64 = 7;
    pub(super) const SET_EXPIRY: u64 = 8;
    pub(super) const ENTER: u64 = 9;
    pub(super) const DROP_NAMESPACE: u64 = 10;
    pub(super) const INCREMENT: u64 = 11;
}

impl Batch {
    /// Whether a stream was written without the lock of the store, so that the leader must copy it.
    pub(crate) fn has_spool(&self) -> bool {
        self.contents.summary.has_spool
    }

    /// Whether the commit calls a function of the caller, to compute the value of a system entry.
    pub(crate) fn calls_back(&self) -> bool {
        self.contents.system.iter().any(|entry| matches!(entry.value, SystemValue::Computed(_)))
    }

    /// Writes the batch to `output`. `default_durability` applies if the batch has no durability of its own.
    pub(crate) fn encode<'o, W: Write>(
        &self,
        output: &'o mut W,
        default_durability: Durability,
    ) -> io::Result<&'o mut W> {
        let Self {
            contents,
            durability,
            keyspace,
            at,
            always,
            keys_max,
            limits_ranges,
            // A shared store is never a replica, and always has the lower limit on operations.
            counting_rules: _,
            limits_operations: _,
            // `processes/request.rs` sends what the leader needs of these three, before the batch.
            merges_hashes: _,
            receipt: _,
            admission: _,
            previous,
            // The leader cannot check reads against the snapshot of another process. A transaction there
            // sends conditions instead, and never sets `deletes_live_since`.
            reads,
            // This hint only saves work, so the decoded batch does without it.
            has_distinct_keys: _,
            deletes_live_since: _,
        } = self;
        assert!(reads.is_empty(), "only the leader's own batches have reads");
        let needs_sync = durability.unwrap_or(default_durability) == Durability::Disk;
        output
            .flag(needs_sync)?
            .number(keyspace.number().into())?
            .option(at.map(|at| at.0), W::number)?
            .option(*keys_max, W::number)?
            .flag(*always)?
            .flag(*limits_ranges)?
            .flag(*previous)?;

        output.list(&contents.conditions, |output, condition| {
            output
                .option(condition.place, put_place)?
                .blob(contents.bytes(condition.key))?
                .flag(condition.if_unmet == IfUnmet::Fail)?;
            put_expect(output, &condition.expect)
        })?;
        output.list(&contents.range_conditions, |output, condition| {
            let (lower, upper) = &condition.bounds;
            output.option(condition.place, put_place)?;
            put_bounds(output, [lower, upper].map(|bound| bound.as_ref().map(Vec::as_slice)))?;
            output.numbers(&[condition.keys, condition.since.0])
        })?;
        output.list(&contents.operations, |output, operation| put_operation(output, contents, operation))?;
        output.list(&contents.system, |output, entry| {
            let value = match &entry.value {
                SystemValue::Given(value) => Some(value),
                SystemValue::Delete => None,
                SystemValue::Computed(_) => unreachable!("a shared store refuses functions"),
            };
            output.blob(contents.bytes(entry.key))?;
            output.option(value, |output, value| put_value(output, contents, value))
        })
    }

    /// Reads a batch, and *stages* its streams with `committer`: it writes them into the store, ready for a
    /// commit.
    ///
    /// After the outer error, the input is unusable. The inner error means that a stream could not be staged,
    /// but the whole batch has been read.
    pub(crate) fn decode<R: Read>(input: &mut R, committer: &Committer) -> io::Result<Result<Self>> {
        let mut batch = Self::new();
        let needs_sync = input.flag()?;
        batch.durability(if needs_sync { Durability::Disk } else { Durability::Os });
        batch.keyspace = take_keyspace(input)?;
        batch.at = input.option(R::number)?.map(Timestamp);
        batch.keys_max = input.option(R::number)?;
        batch.always = input.flag()?;
        batch.limits_ranges = input.flag()?;
        let wants_previous = input.flag()?;
        if wants_previous {
            batch.with_previous();
        }

        input.list(|input| take_condition(input, &mut batch.contents))?;
        input.list(|input| take_range_condition(input, &mut batch.contents))?;
        // Each condition has set its own keyspace. The operations begin in that of the committing handle.
        batch.contents.place = None;

        let mut values = ValueReader { committer, failure: None };
        input.list(|input| take_operation(input, &mut batch, &mut values))?;
        input.list(|input| {
            let key = input.blob()?;
            match input.option(|input| values.take(input))? {
                Some(value) => batch.contents.put_system(&key, value),
                None => batch.contents.delete_system(&key),
            }
            Ok(())
        })?;
        match values.failure {
            Some(error) => Ok(Err(error)),
            None => Ok(Ok(batch)),
        }
    }
}

/// Reads a condition on a key, and adds it to `contents`.
fn take_condition<R: Read>(input: &mut R, contents: &mut Contents) -> io::Result<()> {
    contents.place = input.option(take_place)?;
    let key = input.blob()?;
    let if_unmet = if input.flag()? { IfUnmet::Fail } else { IfUnmet::Skip };
    let expect = take_expect(input)?;
    contents.require(&key, expect, if_unmet);
    Ok(())
}

fn take_range_condition<R: Read>(input: &mut R, contents: &mut Contents) -> io::Result<()> {
    contents.place = input.option(take_place)?;
    let lower = take_bound(input)?;
    let upper = take_bound(input)?;
    let keys = input.number()?;
    let since = Sequence(input.number()?);
    contents.require_range((lower, upper), keys, since);
    Ok(())
}

fn put_expect<'o, W: Write>(output: &'o mut W, expect: &Expect) -> io::Result<&'o mut W> {
    match expect {
        Expect::Absent => output.number(0),
        Expect::Present => output.number(1),
        Expect::Value(value) => output.number(2)?.blob(value),
        Expect::Unmodified(sequence) => output.numbers(&[3, sequence.0]),
    }
}

fn take_expect(input: &mut impl Read) -> io::Result<Expect> {
    match input.number()? {
        0 => Ok(Expect::Absent),
        1 => Ok(Expect::Present),
        2 => Ok(Expect::Value(input.blob()?.into())),
        3 => Ok(Expect::Unmodified(Sequence(input.number()?))),
        _ => Err(malformed()),
    }
}

fn put_operation<'o, W: Write>(
    output: &'o mut W,
    contents: &Contents,
    operation: &Operation,
) -> io::Result<&'o mut W> {
    let bytes = |span: &_| contents.bytes(*span);
    match operation {
        Operation::Put { key, value, expiry } => {
            output.number(operation_tag::PUT)?.blob(bytes(key))?;
            put_value(output, contents, value)?;
            put_expiry(output, *expiry)
        }
        Operation::PutHash { hash, value } => {
            output.number(operation_tag::PUT_HASH)?.number(hash.get())?;
            put_value(output, contents, value)
        }
        Operation::Delete { key } => output.number(operation_tag::DELETE)?.blob(bytes(key)),
        Operation::DeleteAny { key } => output.number(operation_tag::DELETE_ANY)?.blob(bytes(key)),
        Operation::DeleteHash { hash } => output.number(operation_tag::DELETE_HASH)?.number(*hash),
        Operation::Rename { from, to } => {
            output.number(operation_tag::RENAME)?.blob(bytes(from))?.blob(bytes(to))
        }
        Operation::Increment { key, delta, expiry } => {
            output.number(operation_tag::INCREMENT)?.blob(bytes(key))?.number(delta.cast_unsigned())?;
            put_expiry(output, *expiry)
        }
        Operation::SaturatingIncrement { key, delta } => output
            .number(operation_tag::SATURATING_INCREMENT)?
            .blob(bytes(key))?
            .number(delta.cast_unsigned()),
        Operation::DeleteRange { lower, upper } => {
            output.number(operation_tag::DELETE_RANGE)?;
            put_bounds(output, [lower, upper].map(|bound| bound.as_ref().map(bytes)))
        }
        Operation::SetExpiry { key, expiry } => {
            output.number(operation_tag::SET_EXPIRY)?.blob(bytes(key))?;
            put_expiry(output, *expiry)
        }
        Operation::Enter(place) => {
            output.number(operation_tag::ENTER)?;
            put_place(output, *place)
        }
        Operation::DropNamespace { name } => output.number(operation_tag::DROP_NAMESPACE)?.blob(bytes(name)),
    }
}

/// Reads an operation, and adds it to `batch`. The arguments of each call are read from left to right.
fn take_operation(input: &mut impl Read, batch: &mut Batch, values: &mut ValueReader<'_>) -> io::Result<()> {
    match input.number()? {
        operation_tag::PUT => batch.put_expiring(input.blob()?, values.take(input)?, take_expiry(input)?),
        operation_tag::PUT_HASH => batch.put_hashed(input.number()?, values.take(input)?),
        operation_tag::DELETE => batch.delete(input.blob()?),
        operation_tag::DELETE_ANY => batch.delete_with_hashed(input.blob()?),
        operation_tag::DELETE_HASH => batch.delete_hashed(input.number()?),
        operation_tag::RENAME => batch.rename(input.blob()?, input.blob()?),
        operation_tag::INCREMENT => {
            batch.increment_expiring(input.blob()?, input.number()?.cast_signed(), take_expiry(input)?)
        }
        operation_tag::SATURATING_INCREMENT => {
            batch.saturating_increment(input.blob()?, input.number()?.cast_signed())
        }
        operation_tag::DELETE_RANGE => batch.delete_range((take_bound(input)?, take_bound(input)?)),
        operation_tag::SET_EXPIRY => batch.set_expiry(input.blob()?, take_expiry(input)?),
        operation_tag::ENTER => {
            batch.contents.enter(take_place(input)?);
            batch
        }
        operation_tag::DROP_NAMESPACE => batch.drop_namespace(&input.text()?),
        _ => return Err(malformed()),
    };
    Ok(())
}

/// Writes a flag that says whether the value is a stream, and then its bytes. A stream is sent in pieces, and
/// an empty piece ends it.
fn put_value<'o, W: Write>(output: &'o mut W, contents: &Contents, value: &Content) -> io::Result<&'o mut W> {
    let bytes: &[u8] = match value {
        Content::Copied(span) => contents.bytes(*span),
        Content::Bytes(bytes) => bytes,
        Content::Stored(stored) => match &**stored {
            StoredValue::Value(value) => value,
            StoredValue::Shared(value) => &value.bytes,
            StoredValue::Stream(stream) => {
                output.flag(true)?;
                stream.read_back(|piece| output.blob(piece).map(drop))?;
                return output.blob(&[]);
            }
        },
    };
    output.flag(false)?.blob(bytes)
}

/// Receives values, and remembers the first stream that could not be staged.
struct ValueReader<'a> {
    committer: &'a Committer,
    failure: Option<Error>,
}

impl ValueReader<'_> {
    /// Reads a value that `put_value` has written.
    fn take(&mut self, input: &mut impl Read) -> io::Result<Payload<'static>> {
        let is_stream = input.flag()?;
        if is_stream { self.take_stream(input) } else { Ok(input.blob()?.into()) }
    }

    /// Reads the pieces of a stream, and stages them. After a failure to stage, it still reads the remaining
    /// pieces, so that the input stays usable.
    fn take_stream(&mut self, input: &mut impl Read) -> io::Result<Payload<'static>> {
        let mut stream = self.committer.stream(Permit::default());
        loop {
            let piece = input.blob()?;
            if piece.is_empty() {
                break;
            }
            let Ok(writer) = &mut stream else { continue };
            if let Err(e) = writer.write_all(&piece) {
                // The I/O error may wrap an error of the engine.
                let dir = &self.committer.state.dir;
                let error: Error = e.downcast().unwrap_or_else(|e| Error::io("write to", dir, &e));
                stream = Err(error);
            }
        }
        match stream.and_then(|writer| writer.finish()) {
            Ok(staged) => Ok(Payload::from(staged)),
            Err(error) => {
                self.failure.get_or_insert(error);
                // The empty value is never committed, because `decode` returns the failure in place of the
                // batch.
                Ok(Payload::from(""))
            }
        }
    }
}

fn put_expiry<W: Write>(output: &mut W, expiry: Expiry) -> io::Result<&mut W> {
    match expiry {
        Expiry::Never => output.number(0),
        Expiry::After(time) => output.numbers(&[1, u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)]),
        Expiry::At(deadline) => output.numbers(&[2, deadline.0]),
        Expiry::Keep => output.number(3),
    }
}

fn take_expiry(input: &mut impl Read) -> io::Result<Expiry> {
    match input.number()? {
        0 => Ok(Expiry::Never),
        1 => Ok(Expiry::After(Duration::from_nanos(input.number()?))),
        2 => Ok(Expiry::At(Timestamp(input.number()?))),
        3 => Ok(Expiry::Keep),
        _ => Err(malformed()),
    }
}

/// Writes the lower and the upper bound of a range. Two calls of `take_bound` read them.
pub(crate) fn put_bounds<'o, W: Write>(
    output: &'o mut W,
    bounds: [Bound<&[u8]>; 2],
) -> io::Result<&'o mut W> {
    for bound in bounds {
        match bound {
            Bound::Unbounded => output.number(0)?,
            Bound::Included(key) => output.number(1)?.blob(key)?,
            Bound::Excluded(key) => output.number(2)?.blob(key)?,
        };
    }
    Ok(output)
}

pub(crate) fn take_bound(input: &mut impl Read) -> io::Result<Bound<Vec<u8>>> {
    match input.number()? {
        0 => Ok(Bound::Unbounded),
        1 => input.blob().map(Bound::Included),
        2 => input.blob().map(Bound::Excluded),
        _ => Err(malformed()),
    }
}

fn put_place<W: Write>(output: &mut W, place: StoreKeyspace) -> io::Result<&mut W> {
    output.array(&place.incarnation)?.number(place.keyspace.number().into())
}

fn take_place(input: &mut impl Read) -> io::Result<StoreKeyspace> {
    Ok(StoreKeyspace { incarnation: input.array()?, keyspace: take_keyspace(input)? })
}

fn take_keyspace(input: &mut impl Read) -> io::Result<Keyspace> {
    let number = u32::try_from(input.number()?).map_err(|_| malformed())?;
    // The number 0 stands for the store's own keyspace.
    Ok(Keyspace::numbered(number).unwrap_or(Keyspace::OWN))
}
