//! Reads the current state of a key, for the conditions of a batch and for operations that depend on a stored
//! entry, such as a rename or an increment.
//!
//! The group leader evaluates a whole group before it writes any of its commits. So the index lacks the
//! earlier changes of the group, and a read has two steps:
//!
//! 1. [`Evaluation::find`] looks into the overlay, which holds those changes, and then into the index. It
//!    returns a [`LiveEntry`], which says where the entry is.
//! 2. The other methods read the value or the sequence of that entry, from the overlay or from the log.
//!
//! A `key` parameter is the key as the user gave it, in the keyspace of the current operation.
//!
//! Four methods read a value:
//!
//! | method | serves | counts a value from the index towards `limit_reads` |
//! | --- | --- | --- |
//! | `value_is` | a condition | no; it reads a stored value only if the lengths match |
//! | `previous` | the previous values in the outcome | yes |
//! | `with_bytes` | an increment, and values in the overlay | yes |
//! | `value_to_move` | a rename or a new deadline | yes |
//!
//! Invariant: if compaction moves an entry between the two steps, the read finds the entry at its new
//! address.

use bytes::Bytes;

use super::Evaluation;
use super::streams::own_stream_error;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::entry::Subject;
use crate::format::keyspace::key_hash;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, Version};
use crate::log::frame_entry::OwnedSubject;
use crate::log::payload::PayloadRef;
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::options::VerifyReads;
use crate::value::Value;
use crate::write::batch::{Contents, Expect, Operation};
use crate::write::item::ItemValue;
use crate::write::overlay::Pending;

/// How many operations have their entries prefetched together, so that their cache misses overlap.
pub(super) const PREFETCH_OPERATIONS: usize = 32;

/// An entry that is neither deleted nor expired at the time of the current commit.
#[derive(Debug)]
pub(super) struct LiveEntry<'g> {
    pub(super) at: EntryLocation<'g>,
    pub(super) deadline: Option<Timestamp>,
    /// The number of the change that wrote the entry, counted over the whole group. `None` if the entry is
    /// older than the group. `find_merged` uses it to tell the newer of two entries.
    pub(super) position_in_group: Option<usize>,
}

/// Where a live entry is: in the published index, or in an earlier operation of the group.
#[derive(Debug)]
pub(super) enum EntryLocation<'g> {
    /// The version in the index. The space says whether the entry has a key or only a hash.
    Index(Version, Space),
    /// The value in the overlay, and the sequence of the commit that puts it.
    Group(ItemValue<'g>, Sequence),
}

/// The error for a condition of [`Batch::ensure`](crate::Batch::ensure) that does not hold.
pub(super) fn condition_error(key: &[u8], expect: &Expect) -> Error {
    let key = escape_key(key);
    let mismatch = match expect {
        Expect::Absent => format!("{key} is there"),
        Expect::Present => format!("{key} is not there"),
        Expect::Value(_) => format!("{key} has another value"),
        Expect::Unmodified(sequence) => format!("commit {sequence} is not the last that wrote {key}"),
    };
    let text = format!("{mismatch}, contrary to a condition of the batch; nothing was written");
    Error::new(ErrorKind::ConditionFailed, text)
}

impl<'g> Evaluation<'g> {
    pub(super) fn condition_holds(&self, key: &[u8], expect: &Expect) -> Result<bool> {
        // This is `find_key`, unless the batch merges hashes. Then a newer entry under the hash of the key
        // alone takes the place of the key's entry.
        let found = self.find_merged(key);
        self.check_readable(key, found.as_ref())?;
        Ok(match (expect, found) {
            (Expect::Absent, found) => found.is_none(),
            (_, None) => false,
            (Expect::Present, Some(_)) => true,
            (Expect::Unmodified(sequence), Some(found)) => self.sequence_of(key, &found)? == *sequence,
            (Expect::Value(expected), Some(found)) => self.value_is(key, &found, expected)?,
        })
    }

    /// The deadline of `key`; `None` if it has none, or is absent.
    pub(super) fn deadline_of(&self, key: &[u8]) -> Result<Option<Timestamp>> {
        let found = self.find_key(key);
        self.check_readable(key, found.as_ref())?;
        Ok(found.and_then(|found| found.deadline))
    }

    /// Fails for an unreadable entry. It may be a tombstone or belong to another key, so it says nothing about
    /// `key`.
    #[inline]
    fn check_readable(&self, key: &[u8], found: Option<&LiveEntry<'g>>) -> Result<()> {
        if let Some(LiveEntry { at: EntryLocation::Index(version, space), .. }) = found
            && !version.is_readable()
        {
            // Reading the entry returns the error that describes the damage.
            self.stored_payload(key, version, *space)?;
        }
        Ok(())
    }

    /// Prefetches the entries that the next operations look up, so that their cache misses overlap.
    pub(super) fn prefetch_looked_up(&self, contents: &Contents, next_operations: &[Operation]) {
        let index = &self.state.index;
        let begin_lookup = |operation: &Operation| match operation {
            Operation::Delete { key } | Operation::DeleteAny { key } => {
                Some(index.begin(self.keyspace.hash(contents.bytes(*key))))
            }
            Operation::PutHash { hash, .. } => Some(index.begin(self.keyspace.mixed(hash.get()))),
            Operation::DeleteHash { hash } => Some(index.begin(self.keyspace.mixed(*hash))),
            _ => None,
        };
        let mut reader = index.reader();
        // All lookups begin before the first one continues.
        let lookups: Vec<_> =
            next_operations.iter().take(PREFETCH_OPERATIONS).filter_map(begin_lookup).collect();
        for lookup in &lookups {
            index.prefetch_entry(lookup, &mut reader);
        }
    }

    /// The live entry of a key in the current keyspace.
    pub(super) fn find_key(&self, key: &[u8]) -> Option<LiveEntry<'g>> {
        let full_key = self.keyspace.full(key);
        self.find(self.keyspace.keys().subject(&full_key), self.keyspace.hash(key))
    }

    /// The live entry of a subject. `hash` is the hash that the index uses.
    pub(super) fn find(&self, subject: Subject<'_>, hash: u64) -> Option<LiveEntry<'g>> {
        if let Some(pending) = self.overlay.as_ref().and_then(|overlay| overlay.get(subject)) {
            return match pending {
                Pending::Deleted => None,
                Pending::Live { deadline: Some(deadline), .. } if *deadline <= self.view.time => None,
                Pending::Live { value, deadline, sequence, position } => Some(LiveEntry {
                    at: EntryLocation::Group(value.clone(), *sequence),
                    deadline: *deadline,
                    position_in_group: Some(*position),
                }),
            };
        }
        let mut key_buffer = KeyBuffer::default();
        let (space, key) = IndexKey::encode(subject, &mut key_buffer);
        // The overlay does not list the keys that the current commit has deleted with a range tombstone.
        if self.ranges.as_ref().is_some_and(|ranges| ranges.by_tombstone.holds(space, key)) {
            return None;
        }
        let version = self.state.index.find(space, key, hash, self.view)?;
        Some(LiveEntry {
            at: EntryLocation::Index(version, space),
            deadline: version.deadline(),
            position_in_group: None,
        })
    }

    /// Calls `read` with the version of `key` that a lookup found in `space`. If compaction has moved the
    /// entry since the lookup, calls `read` again with the new address.
    fn read_with_retry<T>(
        &self,
        version: &Version,
        space: Space,
        key: &[u8],
        read: impl Fn(&Version, &OwnedSubject) -> Result<T>,
    ) -> Result<T> {
        // In a batch that merges hashes, the lookup of a key can find the hash-only entry under its hash.
        let index_key: &[u8] = if space == self.keyspace.keys() {
            &self.keyspace.full(key)
        } else {
            &self.keyspace.hash_key(key_hash(key))
        };
        let subject = space.owned_subject(index_key);
        let mut version = *version;
        loop {
            let result = read(&version, &subject);
            // A move explains a failure only if the segment of the entry is gone.
            if result.is_ok() || self.state.segment_of(&version).is_some() {
                return result;
            }
            match self.state.index.find(space, index_key, self.keyspace.hash(key), self.view) {
                Some(moved) if moved.address != version.address => version = moved,
                _ => return result,
            }
        }
    }

    /// The place and the length of a stored value. [`PayloadRef::value`] then reads its bytes.
    #[inline]
    fn stored_payload(&self, key: &[u8], version: &Version, space: Space) -> Result<PayloadRef> {
        self.read_with_retry(version, space, key, |version, subject| self.state.payload_at(version, subject))
    }

    /// Counts the bytes of a stored value before they are read. Fails if the group then exceeds the limit of
    /// [`Evaluation::limit_reads`].
    fn count_read(&self, bytes: u64) -> Result<()> {
        self.read_bytes.set(self.read_bytes.get().saturating_add(bytes));
        if self.exceeds_read_limit() {
            let text = format!("the batch reads more than {} bytes of values", self.read_bytes_max);
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
        Ok(())
    }

    /// The value of an entry, ready to be written again under another key or with another deadline.
    pub(super) fn value_to_move(&self, key: &[u8], at: &EntryLocation<'g>) -> Result<ItemValue<'g>> {
        match at {
            EntryLocation::Group(value, _) => Ok(value.clone()),
            EntryLocation::Index(version, space) => {
                self.read_with_retry(version, *space, key, |version, subject| {
                    self.count_read(version.bytes)?;
                    Ok(self.state.owned_value_at(version, subject)?.into())
                })
            }
        }
    }

    /// The commit that wrote an entry.
    pub(super) fn sequence_of(&self, key: &[u8], found: &LiveEntry<'g>) -> Result<Sequence> {
        match &found.at {
            EntryLocation::Group(_, sequence) => Ok(*sequence),
            EntryLocation::Index(version, space) => {
                self.read_with_retry(version, *space, key, |version, _| {
                    let segment = self.state.segment_of(version);
                    let sequence = self.state.sequence_of(version);
                    // Sequence 0 means that the frame of the entry is unreadable.
                    if sequence.0 > 0 {
                        return Ok(sequence);
                    }
                    let path = segment.map_or_else(|| self.state.dir.clone(), |segment| segment.path.clone());
                    Err(Error::damaged(
                        &path,
                        version.address.offset(),
                        "the frame of an entry cannot be read",
                    ))
                })
            }
        }
    }

    pub(super) fn value_is(&self, key: &[u8], found: &LiveEntry<'g>, expected: &[u8]) -> Result<bool> {
        match &found.at {
            EntryLocation::Group(ItemValue::External { length, .. }, _)
                if *length != expected.len() as u64 =>
            {
                Ok(false)
            }
            EntryLocation::Group(ItemValue::Tombstone, _) => Ok(false),
            EntryLocation::Group(..) => self.with_bytes(key, found, |bytes| *bytes == *expected),
            EntryLocation::Index(version, space) => {
                let payload = self.stored_payload(key, version, *space)?;
                // If the lengths differ, the value need not be read.
                if payload.length() != expected.len() as u64 {
                    return Ok(false);
                }
                Ok(*payload.value()? == *expected)
            }
        }
    }

    /// The value that a put or a delete of `key` is about to replace; `None` if the key is absent.
    pub(super) fn previous(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let Some(found) = self.find_key(key) else { return Ok(None) };
        if let EntryLocation::Index(version, space) = &found.at {
            let payload = self.stored_payload(key, version, *space)?;
            self.count_read(payload.length())?;
            return Ok(Some(payload.value()?.into()));
        }
        self.with_bytes(key, &found, Bytes::copy_from_slice).map(Some)
    }

    /// Calls `read` with the value of an entry.
    pub(super) fn with_bytes<T>(
        &self,
        key: &[u8],
        found: &LiveEntry<'g>,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<T> {
        Ok(match &found.at {
            EntryLocation::Group(ItemValue::Borrowed(bytes), _) => read(bytes),
            EntryLocation::Group(ItemValue::Owned(bytes), _) => read(bytes),
            EntryLocation::Group(ItemValue::Streamed(_), _) => return Err(own_stream_error()),
            EntryLocation::Group(ItemValue::Shared(value), _) => read(&value.bytes),
            EntryLocation::Group(ItemValue::Tombstone, _) => read(&[]),
            EntryLocation::Group(ItemValue::Compressed(_), _) => {
                unreachable!("the overlay has the original values")
            }
            EntryLocation::Group(ItemValue::External { segment, length, checksum }, _) => {
                read(&self.read_external(*segment, *length, *checksum, key)?)
            }
            EntryLocation::Index(version, space) => {
                let payload = self.stored_payload(key, version, *space)?;
                self.count_read(payload.length())?;
                // The value is verified whatever the options say. The caller may write its result under a new
                // checksum, which would hide any damage.
                let always_verified = PayloadRef { policy: VerifyReads::Always, ..payload };
                read(&always_verified.value()?)
            }
        })
    }

    /// Reads an *external* value that the group has put under `key`: a value with a file of its own.
    ///
    /// A value that the group has only moved is readable. A new stream that the group puts is refused.
    fn read_external(&self, segment: SegmentId, length: u64, checksum: u32, key: &[u8]) -> Result<Value> {
        self.count_read(length)?;
        // The group adds the files in `self.streams`, so the segment table may not have them yet.
        if let Some(file) = self.streams.iter().find(|file| file.description.id == segment) {
            return if file.is_moved_value { file.value() } else { Err(own_stream_error()) };
        }
        let subject = self.keyspace.keys().owned_subject(&self.keyspace.full(key));
        let payload = self.state.external_payload(segment, length, checksum, None, &subject)?;
        let gone_error =
            || Error::damaged(&self.state.dir, 0, format!("the stream of {} is gone", escape_key(key)));
        payload.ok_or_else(gone_error)?.value()
    }
}
