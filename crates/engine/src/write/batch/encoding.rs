//! Sends a batch to the leader of a shared store.
//!
//! Invariant: the decoded batch has the same effect as the original. A stream is copied in pieces, and never
//! held in memory.

use std::io::{self, Read, Write};
use std::ops::Bound;
use std::time::Duration;

use super::{Batch, Content, Contents, Expect, Expiry, Held, Operation, Payload, StoreKeyspace, SystemValue};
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

    /// `default` applies if the batch has no durability of its own.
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
            .numbers(&[*always, *limits_ranges, *previous].map(u64::from))?
            .list(&contents.conditions, |output, one| {
                output.option(one.place, put_place)?.blob(contents.bytes(one.key))?.flag(one.is_ensured)?;
                match &one.expect {
                    Expect::Absent => output.number(0),
                    Expect::Present => output.number(1),
                    Expect::Value(value) => output.number(2)?.blob(value),
                    Expect::Unmodified(sequence) => output.numbers(&[3, sequence.0]),
                }
            })?
            .list(&contents.range_conditions, |output, one| {
                let bounds = [&one.bounds.0, &one.bounds.1].map(|bound| bound.as_ref().map(Vec::as_slice));
                put_bounds(output.option(one.place, put_place)?, bounds)?.numbers(&[one.keys, one.since.0])
            })?
            .list(&contents.operations, |output, operation| put_operation(output, contents, operation))?
            .list(&contents.system, |output, one| {
                let value = match &one.value {
                    SystemValue::Given(value) => Some(value),
                    SystemValue::Delete => None,
                    SystemValue::Computed(_) => unreachable!("a shared store refuses functions"),
                };
                output
                    .blob(contents.bytes(one.key))?
                    .option(value, |output, value| put_value(output, contents, value))
            })
    }

    /// Stages the streams with `committer`. The inner error is a failure of that; the input stays usable.
    pub(crate) fn decode<R: Read>(input: &mut R, committer: &Committer) -> io::Result<Result<Self>> {
        let mut batch = Self::new();
        batch.durability(if input.flag()? { Durability::Disk } else { Durability::Os });
        batch.keyspace = take_keyspace(input)?;
        batch.at = input.option(R::number)?.map(Timestamp);
        batch.keys_max = input.option(R::number)?;
        (batch.always, batch.limits_ranges) = (input.flag()?, input.flag()?);
        if input.flag()? {
            batch.with_previous();
        }
        let contents = &mut batch.contents;
        input.list(|input| {
            contents.place = input.option(take_place)?;
            let (key, is_ensured) = (input.blob()?, input.flag()?);
            let expect = match input.number()? {
                0 => Expect::Absent,
                1 => Expect::Present,
                2 => Expect::Value(input.blob()?.into()),
                3 => Expect::Unmodified(Sequence(input.number()?)),
                _ => return Err(malformed()),
            };
            contents.require(&key, expect, is_ensured);
            Ok(())
        })?;
        input.list(|input| {
            contents.place = input.option(take_place)?;
            contents.require_range(
                (take_bound(input)?, take_bound(input)?),
                input.number()?,
                Sequence(input.number()?),
            );
            Ok(())
        })?;
        contents.place = None;
        let mut values = Values { committer, failure: None };
        input.list(|input| take_operation(input, &mut batch, &mut values))?;
        input.list(|input| {
            match (input.blob()?, input.option(|input| values.take(input))?) {
                (key, Some(value)) => batch.contents.put_system(&key, value),
                (key, None) => batch.contents.delete_system(&key),
            }
            Ok(())
        })?;
        Ok(values.failure.map_or(Ok(batch), Err))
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
            put_expiry(put_value(output.number(0)?.blob(bytes(key))?, contents, value)?, *expiry)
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

fn take_operation(input: &mut impl Read, batch: &mut Batch, values: &mut Values<'_>) -> io::Result<()> {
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
        9 => return take_place(input).map(|place| batch.contents.enter(place)),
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
        Content::Held(held) => match &**held {
            Held::Value(value) => value,
            Held::Shared(value) => &value.bytes,
            Held::Stream(stream) => {
                output.flag(true)?;
                stream.read_back(|piece| output.blob(piece).map(drop))?;
                return output.blob(&[]);
            }
        },
    };
    output.flag(false)?.blob(bytes)
}

/// Receives values, and remembers the first stream that could not be staged.
struct Values<'a> {
    committer: &'a Committer,
    failure: Option<Error>,
}

impl Values<'_> {
    fn take(&mut self, input: &mut impl Read) -> io::Result<Payload<'static>> {
        if !input.flag()? {
            return Ok(input.blob()?.into());
        }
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
        Ok(stream.and_then(|writer| writer.finish()).map(Payload::from).unwrap_or_else(|error| {
            self.failure.get_or_insert(error);
            Payload::from("")
        }))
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
    bounds.into_iter().try_fold(output, |output, bound| match bound {
        Bound::Unbounded => output.number(0),
        Bound::Included(key) => output.number(1)?.blob(key),
        Bound::Excluded(key) => output.number(2)?.blob(key),
    })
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
