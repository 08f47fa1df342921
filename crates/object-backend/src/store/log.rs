//! The batch log: the changes of each commit, in their order, in rows of about 1 MiB at most.
//!
//! The batch log of a large batch refers to its entries. So reading an old commit can take a request for each
//! key, 32 at a time.
//!
//! Invariant: the rows of a commit are written in the same atomic write as its entries, and are removed together.
//!
//! A put has a copy of its value, or refers to the value in its entry. `docs/reference/bucket-format.md` has the bytes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::{BufMut as _, Bytes};
use slatedb::{DbReadOps, IterationOrder};

use super::layout::{Entry, Fields, INLINE, LOG, Long, REFERENCE, Space, Stored, damaged, numbered};
use super::reading;
use crate::error::{ErrorKind, Result};

/// A row that is this long takes no further change.
const PART_BYTES: usize = 1 << 20;
/// Time and end of the log.
const HEAD_BYTES: usize = 16;
/// The most commits that a reader holds ahead.
const AHEAD_MAX: u64 = 255;

const DELETE: u8 = 0;
const PUT: u8 = 1;
const IN_NAMESPACE: u8 = 2;

/// A commit of the batch log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Logged {
    pub(crate) sequence: u64,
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
    pub(crate) put: Option<(LoggedValue, u64)>,
}

/// The value of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LoggedValue {
    Stored(Stored),
    /// The value is in the entry with this ordinal of the commit, or in a row `o` after the removal of that entry.
    Reference(u32),
}

/// Reads commits. Each scan for consecutive commits takes twice as many as the last one, up to about 1 MiB.
#[derive(Default)]
pub(crate) struct LogReader {
    commits: BTreeMap<u64, Vec<Bytes>>,
    /// How many further commits the next scan takes.
    ahead: u64,
}

impl LogReader {
    /// The rows of the commit `sequence`, in a log that ends with the commit `last`.
    pub(super) async fn parts<R: DbReadOps + Sync>(
        &mut self,
        rows: &R,
        sequence: u64,
        last: u64,
    ) -> Result<Vec<Bytes>> {
        if let Some(parts) = self.commits.remove(&sequence) {
            return Ok(parts);
        }
        let Self { commits, ahead } = std::mem::take(self);
        let end = if commits.is_empty() { last.min(sequence + ahead) } else { sequence };
        self.commits = match scan(rows, sequence, end).await {
            // The damage may be in a later commit.
            Err(error) if error.kind() == ErrorKind::Damaged && end > sequence => {
                scan(rows, sequence, sequence).await
            }
            commits => commits,
        }?;
        self.ahead = (2 * (end - sequence) + 1).min(AHEAD_MAX);
        Ok(self.commits.remove(&sequence).unwrap_or_default())
    }
}

/// The rows of the commits `first` to `last`, or of fewer commits if they are long.
async fn scan<R: DbReadOps + Sync>(rows: &R, first: u64, last: u64) -> Result<BTreeMap<u64, Vec<Bytes>>> {
    let bounds = (Bound::Included(numbered(LOG, first)), Bound::Excluded(numbered(LOG, last + 1)));
    let mut found = reading::scan(rows, bounds, IterationOrder::Ascending).await?;
    let mut commits = BTreeMap::<_, Vec<_>>::new();
    let mut bytes = 0;
    while let Some((key, part)) = reading::next(&mut found).await? {
        let sequence = u64::from_be_bytes(Fields(key).array()?);
        bytes += part.len();
        if bytes > PART_BYTES && sequence > first {
            commits.remove(&sequence);
            break;
        }
        commits.entry(sequence).or_default().push(part);
    }
    Ok(commits)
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

    pub(super) fn put(&mut self, space: Space, key: &[u8], entry: &Entry) {
        let part = self.part(space);
        part.put_u8(PUT);
        write_bytes(part, key);
        part.put_u64_le(entry.deadline_ns);
        match &entry.value {
            Stored::Inline(_) if entry.is_referenced => {
                part.put_u8(REFERENCE);
                part.put_u32_le(entry.position.ordinal);
            }
            Stored::Inline(value) => {
                part.put_u8(INLINE);
                write_bytes(part, value);
            }
            Stored::Long(long) => long.write(part),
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
        if self.space != space {
            self.space = space;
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
    pub(super) fn from_parts(sequence: u64, parts: &[Bytes]) -> Result<Self> {
        let Some((first, rest)) = parts.split_first() else {
            return Err(damaged("a commit of the batch log has no rows"));
        };
        let mut fields = Fields(first.clone());
        let mut logged = Self { sequence, time_ns: fields.u64()?, end: fields.u64()?, changes: Vec::new() };
        let mut space = Space::OWN;
        read_changes(fields, &mut space, &mut logged.changes)?;
        for part in rest {
            read_changes(Fields(part.clone()), &mut space, &mut logged.changes)?;
        }
        Ok(logged)
    }
}

/// The number of references in one row of a commit.
pub(super) fn references_in(part: Bytes, is_first: bool) -> Result<u64> {
    let mut fields = Fields(part);
    fields.take(if is_first { HEAD_BYTES } else { 0 })?;
    let mut changes = Vec::new();
    read_changes(fields, &mut Space::default(), &mut changes)?;
    let is_reference = |change: &&LoggedChange| matches!(change.put, Some((LoggedValue::Reference(_), _)));
    Ok(changes.iter().filter(is_reference).count() as u64)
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
                INLINE => LoggedValue::Stored(Stored::Inline(read_bytes(&mut fields)?)),
                REFERENCE => LoggedValue::Reference(fields.u32()?),
                encoding => LoggedValue::Stored(Stored::Long(Long::read(encoding, &mut fields)?)),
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
    use crate::store::layout::{NEVER, Position};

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
                Some((value, deadline_ns)) => {
                    let entry = Entry {
                        position: Position { sequence: 9, ordinal: 0 },
                        offset: 0,
                        created: 9,
                        versions: 1,
                        checksum: 0,
                        deadline_ns: *deadline_ns,
                        value: value.clone(),
                        is_referenced: false,
                    };
                    writer.put(space, key.as_bytes(), &entry);
                }
                None => writer.delete(space, key.as_bytes()),
            }
            let put = put.map(|(value, deadline_ns)| (LoggedValue::Stored(value), deadline_ns));
            changes.push(LoggedChange { space, key: key.into(), put });
        }
        let parts: Vec<Bytes> = writer.finish(3, 4).into_iter().map(Bytes::from).collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(Logged::from_parts(9, &parts), Ok(Logged { sequence: 9, time_ns: 3, end: 4, changes }));
        let cut = parts[0].slice(..parts[0].len() - 1);
        assert!(Logged::from_parts(9, &[cut]).is_err());
    }

    #[test]
    fn a_commit_without_changes_has_one_row() {
        let parts: Vec<Bytes> = LogWriter::new().finish(1, 2).into_iter().map(Bytes::from).collect();
        assert_eq!(
            Logged::from_parts(9, &parts),
            Ok(Logged { sequence: 9, time_ns: 1, end: 2, changes: Vec::new() })
        );
    }
}
