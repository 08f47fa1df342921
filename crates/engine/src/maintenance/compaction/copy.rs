//! Reads one entry from the inputs of a compaction, in the form that its output needs.
//!
//! The copy gets the provenance of the entry. In the log, the frame around an entry supplies it, but the copy
//! will lie in another frame. There are two paths:
//!
//! - `short_copy` is the fast path for a short, intact value. It borrows the bytes from the map of the
//!   input.
//! - `Maintenance::owned_copy` takes everything else: long values, values in other files, and tombstones.
//!   Only this path reports damage.
//!
//! Invariant: the value is verified during the copy, even if an earlier read has verified it, because the
//! copy may get a new checksum.

use std::collections::BTreeSet;
use std::path::Path;

use super::source::{Provenance, Source, Sources, note_damage};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::checksum;
use crate::format::entry::{EntryHeader, Place, Subject};
use crate::format::segment_header::SegmentKind;
use crate::log::frame_entry::{OwnedEntry, OwnedSubject, OwnedValue, PayloadBytes};
use crate::log::payload::{Encoding, LONG_BYTES};
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::options::VerifyReads;

/// A verified entry for the output.
#[derive(Debug)]
pub(super) enum EntryCopy<'s> {
    /// The header of the entry with its provenance, and a short value as it is stored, so perhaps compressed.
    Short(EntryHeader<'s>, &'s [u8]),
    /// Any other entry.
    Owned(OwnedEntry),
}

impl From<OwnedEntry> for EntryCopy<'_> {
    fn from(owned: OwnedEntry) -> Self {
        Self::Owned(owned)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyAs {
    Itself,
    /// A tombstone for the key of the entry.
    Tombstone,
}

impl Maintenance {
    /// Copies the entry at `address`.
    ///
    /// `expected` is the subject under which the index lists the entry. An entry with a different subject
    /// counts as damaged. The segment of a damaged entry is added to `damaged`.
    #[inline]
    pub(super) fn copy_entry<'s>(
        &self,
        address: Address,
        form: CopyAs,
        expected: Option<Subject<'_>>,
        inputs: &'s Sources,
        damaged: &mut BTreeSet<SegmentId>,
    ) -> Result<EntryCopy<'s>> {
        let source = inputs.of(address).ok_or_else(|| unreadable(&self.state.dir, address))?;
        if form == CopyAs::Itself
            && let Some((header, value)) = short_copy(source, address)
            && expected.is_none_or(|subject| subject == header.subject)
        {
            return Ok(EntryCopy::Short(header, value));
        }
        match self.owned_copy(source, address, form, expected) {
            Ok(owned) => Ok(EntryCopy::Owned(owned)),
            Err(error) => {
                note_damage(&error, source.segment.id, damaged);
                Err(error)
            }
        }
    }

    /// The general path of `Self::copy_entry`.
    fn owned_copy(
        &self,
        source: &Source,
        address: Address,
        form: CopyAs,
        expected: Option<Subject<'_>>,
    ) -> Result<OwnedEntry> {
        let damage = || unreadable(&source.segment.path, address);
        let (header, _) = source.header_at(address).ok_or_else(damage)?;
        if expected.is_some_and(|subject| subject != header.subject) {
            return Err(damage());
        }
        let Provenance { moved, revision } =
            source.provenance_of(address.offset(), &header).ok_or_else(damage)?;
        if form == CopyAs::Tombstone || header.is_tombstone() {
            return Ok(OwnedEntry::moved_tombstone(header.subject.into(), moved));
        }
        let subject = OwnedSubject::from(header.subject);
        let mut payload = self.state.stored_in(&source.segment, address.offset(), &subject)?;
        let value = if payload.segment.kind == SegmentKind::Stream {
            // The value has a file of its own, which stays. The copy only refers to that file.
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
            deadline: header.deadline,
            moved: Some(moved),
            revision: Some(revision),
        })
    }
}

fn unreadable(path: &Path, address: Address) -> Error {
    Error::damaged(path, address.offset(), "the frame of an entry cannot be read any more")
}

/// The fast path: the header of the entry with its provenance, and the stored value. `None` unless the value
/// lies in the entry, is short, and matches its checksum.
#[inline]
pub(super) fn short_copy(source: &Source, address: Address) -> Option<(EntryHeader<'_>, &[u8])> {
    let (mut header, layout) = source.header_at(address)?;
    let (Place::Inline { length, checksum } | Place::Compressed { length, checksum }) = header.place else {
        return None;
    };
    let map = source.segment.kept_map()?;
    if length >= LONG_BYTES as u64 {
        return None;
    }
    let value = map.slice(layout.payload, length)?;
    if checksum::plain(value) != checksum {
        return None;
    }
    let Provenance { moved, revision } = source.provenance_of(address.offset(), &header)?;
    header.moved = Some(moved);
    header.revision = Some(revision);
    Some((header, value))
}
