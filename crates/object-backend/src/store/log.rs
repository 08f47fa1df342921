//! The batch log: the changes of each commit, in their order, in rows of about 1 MiB at most.
//!
//! Invariant: the rows of a commit are written in the same atomic write as its entries, and are removed together.
//!
//! The first row of a commit begins with its time and with the length of the log after it, 8 bytes each.
//! Then, in every row, come changes: a byte (0 delete, 1 put), the length of the key (4 bytes) and the key; a
//! put continues with its deadline (8 bytes), a byte that says where the value is, and its length and bytes
//! (0) or its id and length (1). A byte 2 and the number of a namespace (8 bytes) put the following changes
//! of the commit into that namespace.

use bytes::{BufMut as _, Bytes};

use super::layout::{Fields, Long, Space, Stored, damaged};
use crate::error::Result;

/// A row that is this long takes no further change.
const PART_BYTES: usize = 1 << 20;
/// Time and end of the log.
const HEAD_BYTES: usize = 16;

const DELETE: u8 = 0;
const PUT: u8 = 1;
const IN_NAMESPACE: u8 = 2;

/// A commit of the batch log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Logged {
    pub(crate) time_ns: u64,
    /// Length of the log after it.
    pub(crate) end: u64,
    pub(crate) changes: Vec<LoggedChange>,
}

/// A commit's change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedChange {
    pub(crate) space: Space,
    pub(crate) key: Bytes,
    /// `None` for a delete; else the value with its deadline.
    pub(crate) put: Option<(Stored, u64)>,
}

/// The rows of a commit under construction.
#[derive(Debug)]
pub(super) struct LogWriter {
    parts: Vec<Vec<u8>>,
    /// The namespace of the last change.
    space: Space,
}

impl LogWriter {
    pub(super) fn new() -> Self {
        Self { parts: vec![vec![0; HEAD_BYTES]], space: Space::OWN }
    }

    pub(super) fn put(&mut self, space: Space, key: &[u8], value: &Stored, deadline_ns: u64) {
        let part = self.part(space);
        part.put_u8(PUT);
        write_bytes(part, key);
        part.put_u64_le(deadline_ns);
        match value {
            Stored::Inline(value) => {
                part.put_u8(0);
                write_bytes(part, value);
            }
            Stored::Long(long) => {
                part.put_u8(1);
                part.put_u64_le(long.id);
                part.put_u64_le(long.length);
            }
        }
    }

    pub(super) fn delete(&mut self, space: Space, key: &[u8]) {
        let part = self.part(space);
        part.put_u8(DELETE);
        write_bytes(part, key);
    }

    /// The row for the next change, which is in `space`.
    fn part(&mut self, space: Space) -> &mut Vec<u8> {
        if self.parts.last().is_none_or(|part| part.len() >= PART_BYTES) {
            self.parts.push(Vec::new());
        }
        let part = self.parts.last_mut().expect("one was just added");
        if std::mem::replace(&mut self.space, space) != space {
            part.put_u8(IN_NAMESPACE);
            part.put_u64_le(space.0);
        }
        part
    }

    /// The values of the rows, in their order.
    pub(super) fn finish(mut self, time_ns: u64, end: u64) -> Vec<Vec<u8>> {
        let head = &mut self.parts[0][..HEAD_BYTES];
        head[..8].copy_from_slice(&time_ns.to_le_bytes());
        head[8..].copy_from_slice(&end.to_le_bytes());
        self.parts
    }
}

fn write_bytes(part: &mut Vec<u8>, bytes: &[u8]) {
    // Keys and values in a row are far shorter: their limits are checked before.
    part.put_u32_le(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    part.extend_from_slice(bytes);
}

impl Logged {
    /// Where the log ended after a commit, from its first row.
    pub(super) fn end_of(first: Bytes) -> Result<u64> {
        let mut fields = Fields(first);
        let _time_ns = fields.u64()?;
        fields.u64()
    }

    /// Reads the rows of a commit.
    pub(super) fn from_parts(parts: &[Bytes]) -> Result<Self> {
        let Some((first, rest)) = parts.split_first() else {
            return Err(damaged("a commit of the batch log has no rows"));
        };
        let mut fields = Fields(first.clone());
        let mut logged = Self { time_ns: fields.u64()?, end: fields.u64()?, changes: Vec::new() };
        let mut space = Space::OWN;
        read_changes(fields, &mut space, &mut logged.changes)?;
        for part in rest {
            read_changes(Fields(part.clone()), &mut space, &mut logged.changes)?;
        }
        Ok(logged)
    }
}

fn read_changes(mut fields: Fields, space: &mut Space, changes: &mut Vec<LoggedChange>) -> Result<()> {
    while !fields.0.is_empty() {
        let kind = fields.u8()?;
        if kind == IN_NAMESPACE {
            *space = Space(fields.u64()?);
            continue;
        }
        let key = read_bytes(&mut fields)?;
        let put = if kind == PUT {
            let deadline_ns = fields.u64()?;
            let value = match fields.u8()? {
                0 => Stored::Inline(read_bytes(&mut fields)?),
                _ => Stored::Long(Long { id: fields.u64()?, length: fields.u64()? }),
            };
            Some((value, deadline_ns))
        } else {
            None
        };
        changes.push(LoggedChange { space: *space, key, put });
    }
    Ok(())
}

fn read_bytes(fields: &mut Fields) -> Result<Bytes> {
    let length = fields.u32()?;
    fields.take(usize::try_from(length).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::layout::NEVER;

    #[test]
    fn changes_are_read_as_they_were_written_across_rows() {
        let long = Stored::Long(Long { id: 7, length: 1 << 33 });
        let large = Stored::Inline(vec![b'x'; PART_BYTES].into());
        let mut writer = LogWriter::new();
        let mut changes = Vec::new();
        for (space, key, put) in [
            (Space(3), "a", Some((large.clone(), NEVER))),
            (Space(3), "", Some((Stored::Inline(Bytes::new()), 5))),
            (Space::OWN, "a", None),
            (Space::OWN, "b", Some((large, 6))),
            (Space(4), "c", Some((long, NEVER))),
        ] {
            match &put {
                Some((value, deadline)) => writer.put(space, key.as_bytes(), value, *deadline),
                None => writer.delete(space, key.as_bytes()),
            }
            changes.push(LoggedChange { space, key: key.into(), put });
        }
        let parts: Vec<Bytes> = writer.finish(3, 4).into_iter().map(Bytes::from).collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(Logged::from_parts(&parts), Ok(Logged { time_ns: 3, end: 4, changes }));
        let cut = parts[0].slice(..parts[0].len() - 1);
        assert!(Logged::from_parts(&[cut]).is_err());
    }

    #[test]
    fn a_commit_without_changes_has_one_row() {
        let parts: Vec<Bytes> = LogWriter::new().finish(1, 2).into_iter().map(Bytes::from).collect();
        assert_eq!(Logged::from_parts(&parts), Ok(Logged { time_ns: 1, end: 2, changes: Vec::new() }));
    }
}
