//! Sends a batch to the leader of a shared store.
//!
//! Invariant: the decoded batch has the same effect as the original. A stream is copied in pieces, and never
//! held in memory.

use std::io::{self, Read, Write};
use std::ops::Bound;
use std::time::Duration;

use super::{
    Batch, Content, Contents, Expect, Expiry, Operation, Payload, StoreKeyspace, StoredValue, SystemValue,
};
use crate::error::{Error, Result};
use crate::format::keyspace::Keyspace;
use crate::log::leadership::Permit;
use crate::numbers::{Sequence, Timestamp};
use crate::options::Durability;
use crate::write::committer::Committer;
use crate::write::wire::{Decode, Encode, malformed};

impl Batch {
    /// Whether a stream was written without the lock of the store, so that the leader must copy it.
    pub(crate) fn has_spool(&self) -> bool {
        self.contents.summary.has_spool
    }

    /// Whether the evaluation calls a function of the caller.
    pub(crate) fn calls_back(&self) -> bool {
        self.contents.system.iter().any(|entry| matches!(entry.value, SystemValue::Computed(_)))
    }

    /// Writes the batch to `output`. `default` applies if the batch has no durability of its own.
    pub(crate) fn encode<'o, W: Write>(
        &self,
        output: &'o mut W,
        default: Durability,
    ) -> io::Result<&'o mut W> {
        let Self {
            contents,
            durability,
            keyspace,
            at,
            always,
            keys_max,
            limits_ranges,
            // A shared store is never a replica.
            counting_rules: _,
            limits_operations: _,
            merges_hashes: _,
            previous,
            reads,
            has_distinct_keys: _,
            receipt: _,
            admission: _,
            deletes_live_since: _,
        } = self;
        assert!(reads.is_empty(), "only the leader's own batches have reads");
        output
            .flag(durability.unwrap_or(default) == Durability::Disk)?
            .number(keyspace.number().into())?
            .option(at.map(|at| at.0), W::number)?
            .option(*keys_max, W::number)?
            .numbers(&[*always, *limits_ranges, *previous].map(u64::from))?;
        output.list(&contents.conditions, |output, condition| {
            output
                .option(condition.place, put_place)?
                .blob(contents.bytes(condition.key))?
                .flag(condition.is_ensured)?;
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

    /// Reads a batch, and stages its streams with `committer`. After the outer error, the input is unusable. The inner
    /// error means that a stream could not be staged, but the whole batch has been read.
    pub(crate) fn decode<R: Read>(input: &mut R, committer: &Committer) -> io::Result<Result<Self>> {
        let mut batch = Self::new();
        batch.durability(if input.flag()? { Durability::Disk } else { Durability::Os });
        batch.keyspace = take_keyspace(input)?;
        batch.at = input.option(R::number)?.map(Timestamp);
        batch.keys_max = input.option(R::number)?;
        batch.always = input.flag()?;
        batch.limits_ranges = input.flag()?;
        if input.flag()? {
            batch.with_previous();
        }
        let contents = &mut batch.contents;
        input.list(|input| {
            contents.place = input.option(take_place)?;
            let key = input.blob()?;
            let is_ensured = input.flag()?;
            let expect = take_expect(input)?;
            contents.require(&key, expect, is_ensured);
            Ok(())
        })?;
        input.list(|input| {
            contents.place = input.option(take_place)?;
            let bounds = (take_bound(input)?, take_bound(input)?);
            let keys = input.number()?;
            let since = Sequence(input.number()?);
            contents.require_range(bounds, keys, since);
            Ok(())
        })?;
        contents.place = None;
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
        Ok(values.failure.map_or(Ok(batch), Err))
    }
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
            output.number(0)?.blob(bytes(key))?;
            put_value(output, contents, value)?;
            put_expiry(output, *expiry)
        }
        Operation::PutHash { hash, value } => put_value(output.numbers(&[1, *hash])?, contents, value),
        Operation::Delete { key } => output.number(2)?.blob(bytes(key)),
        Operation::DeleteAny { key } => output.number(3)?.blob(bytes(key)),
        Operation::DeleteHash { hash } => output.numbers(&[4, *hash]),
        Operation::Rename { from, to } => output.number(5)?.blob(bytes(from))?.blob(bytes(to)),
        Operation::Increment { key, delta } => {
            output.number(6)?.blob(bytes(key))?.number(delta.cast_unsigned())
        }
        Operation::DeleteRange { lower, upper } => {
            put_bounds(output.number(7)?, [lower, upper].map(|bound| bound.as_ref().map(bytes)))
        }
        Operation::SetExpiry { key, expiry } => put_expiry(output.number(8)?.blob(bytes(key))?, *expiry),
        Operation::Enter(place) => put_place(output.number(9)?, *place),
        Operation::DropNamespace { name } => output.number(10)?.blob(bytes(name)),
    }
}

fn take_operation(input: &mut impl Read, batch: &mut Batch, values: &mut ValueReader<'_>) -> io::Result<()> {
    match input.number()? {
        0 => batch.put_expiring(input.blob()?, values.take(input)?, take_expiry(input)?),
        1 => batch.put_hashed(input.number()?, values.take(input)?),
        2 => batch.delete(input.blob()?),
        3 => batch.delete_with_hashed(input.blob()?),
        4 => batch.delete_hashed(input.number()?),
        5 => batch.rename(input.blob()?, input.blob()?),
        6 => batch.increment(input.blob()?, input.number()?.cast_signed()),
        7 => batch.delete_range((take_bound(input)?, take_bound(input)?)),
        8 => batch.set_expiry(input.blob()?, take_expiry(input)?),
        9 => {
            batch.contents.enter(take_place(input)?);
            batch
        }
        10 => batch.drop_namespace(&input.text()?),
        _ => return Err(malformed()),
    };
    Ok(())
}

/// A stream is sent in pieces, and an empty piece ends it.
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
    fn take(&mut self, input: &mut impl Read) -> io::Result<Payload<'static>> {
        if !input.flag()? {
            return Ok(input.blob()?.into());
        }
        // After a failure, the remaining pieces are still read, so that the input stays usable.
        let mut stream = self.committer.stream(Permit::default());
        while let piece = input.blob()?
            && !piece.is_empty()
        {
            if let Ok(writer) = &mut stream
                && let Err(e) = writer.write_all(&piece)
            {
                stream = Err(e
                    .downcast()
                    .unwrap_or_else(|e| Error::io("write to", &self.committer.state.dir, &e)));
            }
        }
        match stream.and_then(|writer| writer.finish()) {
            Ok(staged) => Ok(Payload::from(staged)),
            Err(error) => {
                self.failure.get_or_insert(error);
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
    }
}

fn take_expiry(input: &mut impl Read) -> io::Result<Expiry> {
    match input.number()? {
        0 => Ok(Expiry::Never),
        1 => Ok(Expiry::After(Duration::from_nanos(input.number()?))),
        2 => Ok(Expiry::At(Timestamp(input.number()?))),
        _ => Err(malformed()),
    }
}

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
    Ok(Keyspace::numbered(number).unwrap_or(Keyspace::OWN))
}
