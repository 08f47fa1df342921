//! The batch log: the changes of each commit, in their order. Watches and reads of old commits use it. It is
//! stored in rows of SlateDB, and is not SlateDB's write-ahead log.
//!
//! A commit has one or more rows, its *parts*, of about 1 MiB at most. [`LogWriter`] encodes the parts,
//! [`LogReader`] fetches them, and [`Logged::from_parts`] decodes them. The first part begins with a header,
//! and all parts have changes:
//!
//! ```text
//! header   time, length of the log after the commit
//! change   DELETE, key
//!          PUT, key, deadline, value
//!          IN_NAMESPACE, number of the namespace of the next changes
//! ```
//!
//! A put has a copy of a short value, or the id of a long value. In a large batch it can instead have a
//! *reference* to the short value in its entry. `docs/reference/bucket-format.md` has the bytes.
//!
//! Invariant: the parts of a commit are written in the same atomic write as its entries, and are removed
//! together.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::{BufMut as _, Bytes};
use slatedb::{DbReadOps, IterationOrder};

use super::layout::{Entry, Fields, INLINE, LOG, Long, REFERENCE, Space, Stored, damaged, numbered};
use super::reading;
use crate::error::{ErrorKind, Result};

/// A row that is this long takes no further change.
const PART_BYTES: usize = 1 << 20;
/// The length of the header: two numbers of 8 bytes.
const HEADER_BYTES: usize = 16;
/// The most commits that a reader holds ahead.
const AHEAD_MAX: u64 = 255;

// The first byte of a change.
const DELETE: u8 = 0;
const PUT: u8 = 1;
const IN_NAMESPACE: u8 = 2;

/// A commit of the batch log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Logged {
    pub(crate) sequence: u64,
    pub(crate) time_ns: u64,
    /// The length of the log after this commit.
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
    /// The value is in the entry that this commit has written with this ordinal. If that entry was removed,
    /// the value is in a row `o` (`OLD_VALUE`).
    Reference(u32),
}

/// Fetches the parts of commits. For a caller that reads consecutive commits, each scan takes twice as many
/// commits as the scan before, up to about 1 MiB.
#[derive(Default)]
pub(crate) struct LogReader {
    /// The parts of the commits that were read ahead, by sequence.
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
        // The reader is reset here, so that the call after an error reads nothing ahead.
        let Self { commits: unused_commits, ahead } = std::mem::take(self);
        // Unused commits show that the caller has jumped, so reading ahead has not paid.
        let scan_end = if unused_commits.is_empty() { last.min(sequence + ahead) } else { sequence };
        self.commits = match scan(rows, sequence, scan_end).await {
            // The damage may be in a later commit, which must not fail the read of this commit.
            Err(error) if error.kind() == ErrorKind::Damaged && scan_end > sequence => {
                scan(rows, sequence, sequence).await?
            }
            scanned => scanned?,
        };
        // This doubles the number of commits in a scan: 1, 2, 4 and so on.
        self.ahead = (2 * (scan_end - sequence) + 1).min(AHEAD_MAX);
        Ok(self.commits.remove(&sequence).unwrap_or_default())
    }
}

/// The parts of the commits `first` to `last`, by sequence. The scan stops at about 1 MiB, but it always
/// returns the commit `first`, and it returns only whole commits.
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
    /// A commit without changes. The header stays zeroed until `finish`.
    pub(super) fn new() -> Self {
        Self { parts: vec![vec![0; HEADER_BYTES]], space: Space::OWN }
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

    /// The part that takes the next change. If `space` is not the namespace of the last change, this logs the
    /// switch.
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

    /// Fills in the header, and returns the parts. `end` is the length of the log after the commit.
    pub(super) fn finish(mut self, time_ns: u64, end: u64) -> Vec<Vec<u8>> {
        let header = &mut self.parts[0][..HEADER_BYTES];
        header[..8].copy_from_slice(&time_ns.to_le_bytes());
        header[8..].copy_from_slice(&end.to_le_bytes());
        self.parts
    }
}

/// Appends a key or a short value, after its length.
fn write_bytes(part: &mut Vec<u8>, bytes: &[u8]) {
    // The length always fits, because the limits on keys and short values are far lower.
    part.put_u32_le(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    part.extend_from_slice(bytes);
}

impl Logged {
    /// The length of the log after a commit, from the header in its first part.
    pub(super) fn end_of(first_part: Bytes) -> Result<u64> {
        let mut fields = Fields(first_part);
        let _time_ns = fields.u64()?;
        fields.u64()
    }

    pub(super) fn from_parts(sequence: u64, parts: &[Bytes]) -> Result<Self> {
        let Some((first, later_parts)) = parts.split_first() else {
            return Err(damaged("a commit of the batch log has no rows"));
        };
        let mut fields = Fields(first.clone());
        let mut logged = Self { sequence, time_ns: fields.u64()?, end: fields.u64()?, changes: Vec::new() };
        let mut space = Space::OWN;
        read_changes(fields, &mut space, &mut logged.changes)?;
        for part in later_parts {
            read_changes(Fields(part.clone()), &mut space, &mut logged.changes)?;
        }
        Ok(logged)
    }
}

/// The number of references in one row of a commit.
pub(super) fn references_in(part: Bytes, is_first: bool) -> Result<u64> {
    let mut fields = Fields(part);
    if is_first {
        fields.take(HEADER_BYTES)?;
    }
    let mut changes = Vec::new();
    read_changes(fields, &mut Space::default(), &mut changes)?;
    let is_reference = |change: &&LoggedChange| matches!(change.put, Some((LoggedValue::Reference(_), _)));
    Ok(changes.iter().filter(is_reference).count() as u64)
}

/// Decodes the changes of one part into `changes`. `space` is the current namespace, which carries over to
/// the next part.
fn read_changes(mut fields: Fields, space: &mut Space, changes: &mut Vec<LoggedChange>) -> Result<()> {
    while !fields.is_empty() {
        let kind = fields.u8()?;
        if kind == IN_NAMESPACE {
            *space = Space(fields.u64()?);
            continue;
        }
        let key = read_bytes(&mut fields)?;
        let put = if kind == PUT {
            let deadline_ns = fields.u64()?;
            Some((read_value(&mut fields)?, deadline_ns))
        } else {
            None
        };
        changes.push(LoggedChange { space: *space, key, put });
    }
    Ok(())
}

fn read_value(fields: &mut Fields) -> Result<LoggedValue> {
    Ok(match fields.u8()? {
        INLINE => LoggedValue::Stored(Stored::Inline(read_bytes(fields)?)),
        REFERENCE => LoggedValue::Reference(fields.u32()?),
        encoding => LoggedValue::Stored(Stored::Long(Long::read(encoding, fields)?)),
    })
}

fn read_bytes(fields: &mut Fields) -> Result<Bytes> {
    let length = fields.u32()?;
    fields.take(usize::try_from(length).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::layout::{NEVER, Position};

    /// An entry whose value the log copies. The log stores none of its other fields.
    fn entry_with(value: &Stored, deadline_ns: u64) -> Entry {
        Entry {
            position: Position { sequence: 9, ordinal: 0 },
            offset: 0,
            created: 9,
            versions: 1,
            checksum: 0,
            deadline_ns,
            value: value.clone(),
            is_referenced: false,
        }
    }

    #[test]
    fn changes_are_read_as_they_were_written_across_rows() {
        let long = Stored::Long(Long { id: 7, length: 1 << 33 });
        let fills_a_part = Stored::Inline(vec![b'x'; PART_BYTES].into());
        let mut writer = LogWriter::new();
        let mut changes = Vec::new();
        for (space, key, put) in [
            (Space(3), "a", Some((fills_a_part.clone(), NEVER))),
            (Space(3), "", Some((Stored::Inline(Bytes::new()), 5))),
            (Space::OWN, "a", None),
            (Space::OWN, "b", Some((fills_a_part, 6))),
            (Space(4), "c", Some((long, NEVER))),
        ] {
            match &put {
                Some((value, deadline_ns)) => {
                    writer.put(space, key.as_bytes(), &entry_with(value, *deadline_ns))
                }
                None => writer.delete(space, key.as_bytes()),
            }
            let put = put.map(|(value, deadline_ns)| (LoggedValue::Stored(value), deadline_ns));
            changes.push(LoggedChange { space, key: key.into(), put });
        }

        // Two values have each filled a part, so the last change is in a third part.
        let parts: Vec<Bytes> = writer.finish(3, 4).into_iter().map(Bytes::from).collect();
        assert_eq!(parts.len(), 3);
        assert_eq!(
            Logged::from_parts(9, &parts).unwrap(),
            Logged { sequence: 9, time_ns: 3, end: 4, changes }
        );

        // A part that lacks its last byte is refused.
        let cut = parts[0].slice(..parts[0].len() - 1);
        assert!(Logged::from_parts(9, &[cut]).is_err());
    }

    #[test]
    fn a_commit_without_changes_has_one_row() {
        let parts: Vec<Bytes> = LogWriter::new().finish(1, 2).into_iter().map(Bytes::from).collect();
        assert_eq!(
            Logged::from_parts(9, &parts).unwrap(),
            Logged { sequence: 9, time_ns: 1, end: 2, changes: Vec::new() }
        );
    }
}
