//! The wire format for the results of commits. The socket of a shared store uses it, and so do receipts.
//!
//! Every writer has the methods of [`Encode`], and every reader has those of [`Decode`]. The format has no
//! tags, so the reader must call the same methods in the same order.
//!
//! | value | encoding |
//! | --- | --- |
//! | array | its bytes, whose number both sides know |
//! | number | a LEB128 varint: 7 bits in each byte, the lowest first |
//! | flag | the number 0 or 1 |
//! | blob, text, list | the length as a number, then the bytes or the elements |
//! | option | a flag, then the value if the flag is set |
//! | result | a set flag and the value; or a clear flag, the number of the error's kind, and its text |
//!
//! Invariant: a decoder allocates in proportion to the bytes that have arrived, whatever a length claims.

use std::io::{self, Read, Write};

use super::batch::Outcome;
use crate::error::{Error, ErrorKind, Result};
use crate::numbers::{LogOffset, Sequence};

/// The kinds of errors. The index of a kind is its number on the wire, so the order must not change.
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

/// The number that stands for any kind that is not in [`KINDS`].
const FALLBACK_KIND: usize = 0;

/// A decoder allocates at most this many bytes ahead of the bytes that have arrived.
const TRUSTED_BYTES_MAX: usize = 1 << 20;

/// The bits of a varint's byte that hold a part of the number.
const VARINT_BITS: u8 = 0x7f;
/// The bit of a varint's byte that says that another byte follows.
const VARINT_CONTINUES: u8 = 0x80;

pub(crate) fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the message is malformed")
}

/// Writes values in the wire format. Each method returns the output, so that calls can be chained.
pub(crate) trait Encode: Write + Sized {
    fn array(&mut self, bytes: &[u8]) -> io::Result<&mut Self> {
        self.write_all(bytes).map(|()| self)
    }

    fn number(&mut self, mut number: u64) -> io::Result<&mut Self> {
        while number > u64::from(VARINT_BITS) {
            let [low_byte, ..] = number.to_le_bytes();
            self.array(&[VARINT_CONTINUES | low_byte])?;
            number >>= 7;
        }
        let [last_byte, ..] = number.to_le_bytes();
        self.array(&[last_byte])
    }

    /// Writes the numbers one after another, without their count.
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
        let output = self.number(items.len() as u64)?;
        items.iter().try_fold(output, encode)
    }

    fn result<'o, T>(
        &'o mut self,
        result: &Result<T>,
        encode: impl FnOnce(&'o mut Self, &T) -> io::Result<&'o mut Self>,
    ) -> io::Result<&'o mut Self> {
        match result {
            Ok(value) => encode(self.flag(true)?, value),
            Err(error) => {
                let kind = KINDS.iter().position(|kind| *kind == error.kind()).unwrap_or(FALLBACK_KIND);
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
            number |= u64::from(byte & VARINT_BITS) << shift;
            if byte & VARINT_CONTINUES == 0 {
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
        // The length may be false, so the vector grows only as the bytes arrive.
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

    /// The outer error is a failure to read or decode. The inner result is the result that was sent.
    fn result<T>(&mut self, decode: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<Result<T>> {
        if self.flag()? {
            return decode(self).map(Ok);
        }
        let kind_number = usize::try_from(self.number()?).unwrap_or(FALLBACK_KIND);
        let kind = *KINDS.get(kind_number).unwrap_or(&KINDS[FALLBACK_KIND]);
        let text = self.text()?;
        Ok(Err(Error::new(kind, text)))
    }

    fn outcome(&mut self) -> io::Result<Outcome> {
        // The fields are read in the order in which they stand here, which is the order on the wire.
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
