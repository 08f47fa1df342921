//! Encodes the results of commits, for the socket of a shared store and for receipts.
//!
//! A number is a LEB128 varint. Bytes and lists follow their length. An option or a result follows a flag.
//!
//! Invariant: a decoder allocates in proportion to the bytes that have arrived, whatever a length claims.

use std::io::{self, Read, Write};

use super::batch::Outcome;
use crate::error::{Error, ErrorKind, Result};
use crate::numbers::{LogOffset, Sequence};

/// The kinds of errors, by their numbers. Any other kind is sent as the first one.
const KINDS: [ErrorKind; 17] = [
    ErrorKind::Io,
    ErrorKind::InvalidInput,
    ErrorKind::KeyNotFound,
    ErrorKind::StoreNotFound,
    ErrorKind::NotAStore,
    ErrorKind::Locked,
    ErrorKind::ReadOnly,
    ErrorKind::Closed,
    ErrorKind::DiskFull,
    ErrorKind::Poisoned,
    ErrorKind::Damaged,
    ErrorKind::NotRetained,
    ErrorKind::LimitExceeded,
    ErrorKind::Conflict,
    ErrorKind::Cancelled,
    ErrorKind::WrongType,
    ErrorKind::ConditionFailed,
];

/// Up to this length, a decoder allocates before the bytes arrive.
const TRUSTED_BYTES_MAX: usize = 1 << 20;

pub(crate) fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the message is malformed")
}

/// Writes values in the wire format. Each method returns the output, so that calls can be chained.
pub(crate) trait Encode: Write + Sized {
    fn array(&mut self, bytes: &[u8]) -> io::Result<&mut Self> {
        self.write_all(bytes).map(|()| self)
    }

    fn number(&mut self, mut number: u64) -> io::Result<&mut Self> {
        while number > 0x7f {
            self.array(&[0x80 | number.to_le_bytes()[0]])?;
            number >>= 7;
        }
        self.array(&number.to_le_bytes()[..1])
    }

    fn numbers(&mut self, numbers: &[u64]) -> io::Result<&mut Self> {
        numbers.iter().copied().try_fold(self, Self::number)
    }

    fn flag(&mut self, flag: bool) -> io::Result<&mut Self> {
        self.number(flag.into())
    }

    fn blob(&mut self, bytes: &[u8]) -> io::Result<&mut Self> {
        self.number(bytes.len() as u64)?.array(bytes)
    }

    fn option<'o, T>(
        &'o mut self,
        value: Option<T>,
        mut encode: impl FnMut(&'o mut Self, T) -> io::Result<&'o mut Self>,
    ) -> io::Result<&'o mut Self> {
        let output = self.flag(value.is_some())?;
        match value {
            Some(value) => encode(output, value),
            None => Ok(output),
        }
    }

    fn list<'o, 'i, T>(
        &'o mut self,
        items: &'i [T],
        encode: impl FnMut(&'o mut Self, &'i T) -> io::Result<&'o mut Self>,
    ) -> io::Result<&'o mut Self> {
        items.iter().try_fold(self.number(items.len() as u64)?, encode)
    }

    fn result<'o, T>(
        &'o mut self,
        result: &Result<T>,
        encode: impl FnOnce(&'o mut Self, &T) -> io::Result<&'o mut Self>,
    ) -> io::Result<&'o mut Self> {
        match result {
            Ok(value) => encode(self.flag(true)?, value),
            Err(error) => {
                let kind = KINDS.iter().position(|kind| *kind == error.kind()).unwrap_or(0);
                self.flag(false)?.number(kind as u64)?.blob(error.to_string().as_bytes())
            }
        }
    }

    fn outcome(&mut self, outcome: &Outcome) -> io::Result<&mut Self> {
        let Outcome { applied, sequence, tail, deleted, counter, renewed, previous } = outcome;
        self.flag(*applied)?
            .option(sequence.map(|sequence| sequence.0), Self::number)?
            .numbers(&[tail.0, *deleted, *renewed])?
            .option(counter.map(i64::cast_unsigned), Self::number)?
            .list(previous, |output, value| output.option(value.as_deref(), Self::blob))
    }
}

impl<W: Write> Encode for W {}

/// The inverse of [`Encode`].
pub(crate) trait Decode: Read + Sized {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes).map(|()| bytes)
    }

    fn number(&mut self) -> io::Result<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(malformed())
    }

    fn flag(&mut self) -> io::Result<bool> {
        Ok(self.number()? != 0)
    }

    fn blob(&mut self) -> io::Result<Vec<u8>> {
        let length = usize::try_from(self.number()?).map_err(|_| malformed())?;
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let start = bytes.len();
            bytes.resize(length.min(start + TRUSTED_BYTES_MAX), 0);
            self.read_exact(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    fn text(&mut self) -> io::Result<String> {
        String::from_utf8(self.blob()?).map_err(|_| malformed())
    }

    fn option<T>(&mut self, decode: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<Option<T>> {
        if self.flag()? { decode(self).map(Some) } else { Ok(None) }
    }

    fn list<T>(&mut self, mut decode: impl FnMut(&mut Self) -> io::Result<T>) -> io::Result<Vec<T>> {
        (0..self.number()?).map(|_| decode(self)).collect()
    }

    fn result<T>(&mut self, decode: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<Result<T>> {
        if self.flag()? {
            return decode(self).map(Ok);
        }
        let kind = usize::try_from(self.number()?).ok().and_then(|kind| KINDS.get(kind));
        Ok(Err(Error::new(*kind.unwrap_or(&KINDS[0]), self.text()?)))
    }

    fn outcome(&mut self) -> io::Result<Outcome> {
        Ok(Outcome {
            applied: self.flag()?,
            sequence: self.option(Self::number)?.map(Sequence),
            tail: LogOffset(self.number()?),
            deleted: self.number()?,
            renewed: self.number()?,
            counter: self.option(Self::number)?.map(u64::cast_signed),
            previous: self.list(|input| Ok(input.option(Self::blob)?.map(Into::into)))?,
        })
    }
}

impl<R: Read> Decode for R {}
