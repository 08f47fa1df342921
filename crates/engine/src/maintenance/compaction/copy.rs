//! Copies one entry for a compaction.
//!
//! Invariant: the value is verified during the copy, even if an earlier read has verified it, because the
//! copy may get a new checksum.

use std::collections::BTreeSet;
use std::path::Path;

use super::source::{Provenance, Source, Sources, note_damage};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::checksum;
use crate::format::entry::{EntryHead, Place, Subject};
use crate::format::segment_header::SegmentKind;
use crate::log::frame_entry::{OwnedEntry, OwnedSubject, OwnedValue, PayloadBytes};
use crate::log::payload::{Encoding, LONG_BYTES};
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::options::VerifyReads;

/// A verified entry for the output.
#[derive(Debug)]
pub(super) enum EntryCopy<'s> {
    /// A head with its commit, and a short value as it is stored.
    Short(EntryHead<'s>, &'s [u8]),
    Owned(OwnedEntry),
}

impl From<OwnedEntry> for EntryCopy<'_> {
    fn from(owned: OwnedEntry) -> Self {
        Self::Owned(owned)
    }
}

impl Maintenance {
    /// Copies the entry at `address`, or with `as_tombstone` only its key. An entry whose subject is not the
    /// `expected` one counts as damaged. Adds the segment of a damaged entry to `damaged`.
    #[inline]
    pub(super) fn copy_entry<'s>(
        &self,
        address: Address,
        as_tombstone: bool,
        expected: Option<Subject<'_>>,
        inputs: &'s Sources,
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<EntryCopy<'s>> {
        let source = inputs.of(address).ok_or_else(|| unreadable(&self.state.dir, address))?;
        if !as_tombstone
            && let Some((head, value)) = short_copy(source, address)
            && expected.is_none_or(|subject| subject == head.subject)
        {
            return Ok(EntryCopy::Short(head, value));
        }
        match self.owned_copy(source, address, as_tombstone, expected) {
            Ok(owned) => Ok(EntryCopy::Owned(owned)),
            Err(error) => {
                note_damage(&error, source.segment.id, damaged);
                Err(error)
            }
        }
    }

    fn owned_copy(
        &self,
        source: &Source,
        address: Address,
        as_tombstone: bool,
        expected: Option<Subject<'_>>,
    ) -> Result<OwnedEntry> {
        let unreadable = || unreadable(&source.segment.path, address);
        let (head, _) = source.head_at(address).ok_or_else(unreadable)?;
        if expected.is_some_and(|subject| subject != head.subject) {
            return Err(unreadable());
        }
        let Provenance { moved, revision } =
            source.provenance_of(address.offset(), &head).ok_or_else(unreadable)?;
        if as_tombstone || head.is_tombstone() {
            return Ok(OwnedEntry::moved_tombstone(head.subject.into(), moved));
        }
        let subject = OwnedSubject::from(head.subject);
        let mut payload = self.state.stored_in(&source.segment, address.offset(), &subject)?;
        let value = if payload.segment.kind == SegmentKind::Stream {
            let segment = payload.segment.id;
            let length = payload.length;
            let checksum = payload.checksum;
            OwnedValue::External { segment, length, checksum }
        } else {
            payload.policy = VerifyReads::Always;
            let is_compressed = matches!(payload.form, Encoding::Compressed);
            let bytes = PayloadBytes::Mapped(payload.value()?);
            if is_compressed { OwnedValue::Compressed(bytes) } else { OwnedValue::Inline(bytes) }
        };
        Ok(OwnedEntry {
            subject,
            value,
            deadline: head.deadline,
            moved: Some(moved),
            revision: Some(revision),
        })
    }
}

fn unreadable(path: &Path, address: Address) -> Error {
    Error::damaged(path, address.offset(), "the frame of an entry cannot be read any more")
}

/// The fast path: the head with its commit and the stored value, if that is short and matches its checksum.
#[inline]
pub(super) fn short_copy(source: &Source, address: Address) -> Option<(EntryHead<'_>, &[u8])> {
    let (mut head, layout) = source.head_at(address)?;
    let (Place::Inline { length, checksum } | Place::Compressed { length, checksum }) = head.place else {
        return None;
    };
    let map = source.segment.kept_map()?;
    if length >= LONG_BYTES as u64 {
        return None;
    }
    let value = map.slice(layout.payload, length).filter(|value| checksum::plain(value) == checksum)?;
    let Provenance { moved, revision } = source.provenance_of(address.offset(), &head)?;
    head.moved = Some(moved);
    head.revision = Some(revision);
    Some((head, value))
}
