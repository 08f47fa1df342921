//! Copies one entry for a compaction.
//!
//! Invariant: the value is verified during the copy, even if an earlier read has verified it, because the
//! copy gets a new checksum.

use super::source::{Provenance, Source, Sources};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::checksum;
use crate::format::entry::{EntryHead, Layout, Place, Subject};
use crate::format::segment_header::SegmentKind;
use crate::log::frame_writer::{OwnedEntry, OwnedSubject, OwnedValue, PayloadBytes};
use crate::log::payload::{Encoding, LONG_BYTES};
use crate::log::recovery::resume::owned_entry_of;
use crate::maintenance::tasks::Maintenance;
use crate::options::VerifyReads;

/// Prefetches the memory in which [`Maintenance::copy_entry`] finds the commit of an entry.
pub(super) fn prefetch_provenance(address: Address, inputs: &Sources) {
    if let Some(source) = inputs.get(&address.segment_slot()) {
        source.prefetch(address.offset());
    }
}

impl Maintenance {
    /// Copies the entry at `address`, or with `as_tombstone` only its key. An entry whose subject is not the
    /// `expected` one counts as damaged.
    pub(super) fn copy_entry(
        &self,
        address: Address,
        as_tombstone: bool,
        expected: Option<Subject<'_>>,
        inputs: &Sources,
    ) -> Result<OwnedEntry> {
        let source = inputs.get(&address.segment_slot());
        let found = source.and_then(|source| {
            let (head, layout) = source.head_at(address)?;
            let provenance = source.provenance_of(address.offset(), &head)?;
            expected
                .is_none_or(|subject| subject == head.subject)
                .then_some((source, head, layout, provenance))
        });
        let Some((source, head, layout, Provenance { moved, revision })) = found else {
            let path = source.map_or(&self.state.dir, |source| &source.segment.path);
            return Err(Error::damaged(
                path,
                address.offset(),
                "the frame of an entry cannot be read any more",
            ));
        };
        if as_tombstone || head.is_tombstone() {
            return Ok(OwnedEntry::moved_tombstone(head.subject.into(), moved));
        }
        let (moved, revision) = (Some(moved), Some(revision));
        if let Some(owned) = copy_short_entry(source, &head, &layout) {
            return Ok(OwnedEntry { moved, revision, ..owned });
        }
        let subject = OwnedSubject::from(head.subject);
        let mut payload = self.state.stored_in(&source.segment, address.offset(), &subject)?;
        let value = if payload.segment.kind == SegmentKind::Stream {
            let (segment, length, checksum) = (payload.segment.id, payload.length, payload.checksum);
            OwnedValue::External { segment, length, checksum }
        } else {
            payload.policy = VerifyReads::Always;
            let owned = if let Encoding::Compressed = payload.form {
                OwnedValue::Compressed
            } else {
                OwnedValue::Inline
            };
            owned(PayloadBytes::Mapped(payload.value()?))
        };
        Ok(OwnedEntry { subject, value, deadline: head.deadline, moved, revision })
    }
}

/// The fast path, for a short value that matches its checksum.
fn copy_short_entry(source: &Source, head: &EntryHead<'_>, layout: &Layout) -> Option<OwnedEntry> {
    let (Place::Inline { length, checksum } | Place::Compressed { length, checksum }) = head.place else {
        return None;
    };
    let map = source.segment.kept_map().filter(|_| length < LONG_BYTES as u64)?;
    (checksum::plain(map.slice(layout.payload, length)?) == checksum)
        .then(|| owned_entry_of(head, layout, map))
}
