//! Reads the value and the metadata of an entry, once the index has found its address. Gets, ranges, watches
//! and compaction all use this.
//!
//! A `PayloadRef` locates the bytes of a value, and verifies them when they are read.
//!
//! A read decodes the header of the entry, compares its subject, and follows the header to the value:
//!
//! | place | where the value is |
//! | --- | --- |
//! | inline, compressed | in the entry itself |
//! | linked | in a segment of a record log, to which the store has a hard link |
//! | external | in a stream segment |
//!
//! Functions whose names end in `_at` take a version. Those that end in `_in` take a segment and an offset.
//!
//! Invariant: a value is returned only after the key of its entry has been compared with the requested one.

use std::sync::Arc;

use crate::env::StoreMap;
use crate::env::lock::OnceLock;
use crate::error::{Error, Result, escape_key};
use crate::format::entry::{EntryHeader, Layout, LinkedPlace, Place, Subject};
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::segment_header::SegmentKind;
use crate::format::{CHUNKED_ABOVE, segment_header};
use crate::index::Version;
use crate::log::frame_entry::{OwnedSubject, OwnedValue, PayloadBytes};
use crate::log::frame_lookup::{sequence_around, sequence_at};
use crate::log::payload::{Encoding, PayloadRef};
use crate::log::segment::Segment;
use crate::numbers::{LogOffset, SegmentId, Sequence, Timestamp};
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;

/// The metadata of an entry, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryInfo {
    /// The commit that wrote the entry.
    pub sequence: Sequence,
    /// The commit that created the key, which was absent before: never written, deleted or expired. `None` if
    /// this is unknown, because a version of Pentad with format 1 wrote the key since.
    pub created: Option<Sequence>,
    /// The number of versions of the key since its creation, this version included; `None` if
    /// [`created`](Self::created) is unknown. Saturates at 4,294,967,295.
    pub versions: Option<u32>,
    /// The XXH3-64 hash of its key.
    pub key_hash: u64,
    /// The position of the entry in the log. Compaction changes it.
    pub log_offset: LogOffset,
    /// CRC-32 of the value, little-endian.
    pub checksum: [u8; 4],
    /// Length of the value in bytes.
    pub length: u64,
    /// When the entry expires, if it has a deadline.
    pub deadline: Option<Timestamp>,
}

/// The name of an entry in error messages. It lacks the number of the namespace.
fn name_of(subject: &OwnedSubject) -> Vec<u8> {
    match subject {
        OwnedSubject::Key(key) => key.to_vec(),
        OwnedSubject::Named(full) => full.get(Keyspace::BYTES..).unwrap_or_default().to_vec(),
        OwnedSubject::Hash(hash) | OwnedSubject::NamedHash(_, hash) => format!("#{hash:016x}").into_bytes(),
        OwnedSubject::System(key) => [b"system entry ", &key[..]].concat(),
    }
}

/// The hash of the key without the number of its namespace, or the hash that the entry is stored under.
fn hash_of(subject: &OwnedSubject) -> u64 {
    match subject {
        OwnedSubject::Key(key) | OwnedSubject::System(key) => key_hash(key),
        OwnedSubject::Named(full) => key_hash(full.get(Keyspace::BYTES..).unwrap_or_default()),
        OwnedSubject::Hash(hash) | OwnedSubject::NamedHash(_, hash) => *hash,
    }
}

/// The error for the entry at `offset` of `segment`, whose value is in the missing segment `missing`.
fn value_segment_is_gone(
    segment: &Segment,
    offset: u64,
    subject: &OwnedSubject,
    kind: SegmentKind,
    missing: SegmentId,
) -> Error {
    let name = escape_key(&name_of(subject));
    let text = format!("the {} segment {:016x} of {name} is gone", kind.extension(), missing.0);
    Error::damaged(&segment.path, offset, text)
}

impl StoreState {
    /// The commit that wrote a version; 0 if its frame is no longer readable. Costs a short walk over the
    /// log.
    pub(crate) fn sequence_of(&self, version: &Version) -> Sequence {
        let alignment = self.log.identity.alignment.bytes();
        let offset = version.address.offset();
        let sequence = self.segment_of(version).and_then(|segment| sequence_at(&segment, alignment, offset));
        sequence.unwrap_or_default()
    }

    /// The segment that contains a version; `None` if compaction has moved the entry since.
    pub(crate) fn segment_of(&self, version: &Version) -> Option<Arc<Segment>> {
        self.log.segments.now().in_slot(version.address.segment_slot()).cloned()
    }

    fn segment_is_gone(&self, version: &Version, subject: &OwnedSubject) -> Error {
        let text = format!("the segment of {} is gone", escape_key(&name_of(subject)));
        Error::damaged(&self.dir, version.address.offset(), text)
    }

    /// The value of a version. Fails if its segment is gone; the caller may then look the key up again.
    pub(crate) fn payload_at(&self, version: &Version, subject: &OwnedSubject) -> Result<PayloadRef> {
        let segment = self.segment_of(version).ok_or_else(|| self.segment_is_gone(version, subject))?;
        self.payload_in(&segment, version.address.offset(), subject)
    }

    /// The value of the entry at `offset` of `segment`, decompressed if necessary.
    pub(crate) fn payload_in(
        &self,
        segment: &Arc<Segment>,
        offset: u64,
        subject: &OwnedSubject,
    ) -> Result<PayloadRef> {
        self.stored_in(segment, offset, subject)?.expanded()
    }

    /// The value of the entry at `offset` of `segment` as it is stored, so perhaps compressed.
    pub(crate) fn stored_in(
        &self,
        segment: &Arc<Segment>,
        offset: u64,
        subject: &OwnedSubject,
    ) -> Result<PayloadRef> {
        let map = segment.map().map_err(|e| e.reading(&name_of(subject)))?;
        let (header, layout) = self.header_in(segment, &map, offset, subject)?;
        let is_compressed = matches!(header.place, Place::Compressed { .. });
        let inline_payload = |map, length, checksum| PayloadRef {
            form: if is_compressed { Encoding::Compressed } else { Encoding::Plain },
            start: layout.payload,
            length,
            checksum,
            table: layout.table,
            entry_start: layout.start,
            policy: self.options.verify_reads.get(),
            alignment: self.log.identity.alignment.bytes(),
            sequence: None,
            name: name_of(subject),
            key_hash: hash_of(subject),
            table_verified: OnceLock::new(),
            segment: Arc::clone(segment),
            linked: None,
            map,
        };
        let is_gone = |kind, missing| value_segment_is_gone(segment, offset, subject, kind, missing);
        match header.place {
            Place::Inline { length, checksum } | Place::Compressed { length, checksum } => {
                Ok(inline_payload(map.clone(), length, checksum))
            }
            Place::Linked(LinkedPlace { segment: id, start, length, checksum }) => {
                // Compaction may have taken both segments out of the table while a reader holds `segment`.
                // The linked segment is then still reachable through `segment`.
                let attached = segment.linked().filter(|linked| linked.id == id).cloned();
                let found = attached.or_else(|| self.log.segments.get(id));
                let linked = found.ok_or_else(|| is_gone(SegmentKind::Linked, id))?;
                let payload = inline_payload(linked.map()?, length.into(), checksum);
                Ok(PayloadRef { start: start.into(), linked: Some(linked), ..payload })
            }
            Place::External { segment: stream, length, checksum } => {
                let sequence = sequence_at(segment, self.log.identity.alignment.bytes(), offset);
                self.external_payload(stream, length, checksum, sequence, subject)?
                    .ok_or_else(|| is_gone(SegmentKind::Stream, stream))
            }
            Place::None => {
                let text =
                    format!("found a tombstone, expected the value of {}", escape_key(&name_of(subject)));
                Err(Error::damaged(&segment.path, offset, text))
            }
        }
    }

    /// The value in the stream segment `stream`; `None` if the store does not have that segment. `length` and
    /// `checksum` come from the entry, and must match the segment. `sequence` is the commit of the entry, if
    /// known.
    pub(crate) fn external_payload(
        &self,
        stream: SegmentId,
        length: u64,
        checksum: u32,
        sequence: Option<Sequence>,
        subject: &OwnedSubject,
    ) -> Result<Option<PayloadRef>> {
        let Some(segment) = self.log.segments.get(stream) else { return Ok(None) };
        if (segment.payload_length, segment.payload_checksum) != (length, checksum) {
            let text =
                format!("the stream is not the one that {} was written with", escape_key(&name_of(subject)));
            return Err(Error::damaged(&segment.path, 0, text));
        }
        let map = segment.map().map_err(|e| e.reading(&name_of(subject)))?;
        Ok(Some(PayloadRef {
            form: Encoding::Plain,
            start: segment_header::LENGTH,
            length,
            checksum,
            table: Some(segment.stream_table()),
            entry_start: segment_header::LENGTH,
            policy: self.options.verify_reads.get(),
            alignment: self.log.identity.alignment.bytes(),
            sequence,
            name: name_of(subject),
            key_hash: hash_of(subject),
            table_verified: OnceLock::new(),
            segment,
            linked: None,
            map,
        }))
    }

    /// The key or the hash under which the entry at `offset` of `segment` is stored.
    pub(crate) fn subject_in<'a>(
        &self,
        segment: &Segment,
        map: &'a StoreMap,
        offset: u64,
    ) -> Result<Subject<'a>> {
        let (header, _) = self
            .verified_header(segment, map, offset)
            .ok_or_else(|| Error::damaged(&segment.path, offset, "the entry cannot be read any more"))?;
        Ok(header.subject)
    }

    /// The header of the entry at `offset` of `segment`, if its key passes verification.
    #[inline]
    fn verified_header<'a>(
        &self,
        segment: &Segment,
        map: &'a StoreMap,
        offset: u64,
    ) -> Option<(EntryHeader<'a>, Layout)> {
        let alignment = self.log.identity.alignment.bytes();
        let is_verified = segment.verify_key(offset, alignment);
        let decoded = segment.header_at(map, offset, alignment);
        if is_verified { decoded } else { None }
    }

    /// The header of an entry, after checking that it belongs to `subject`.
    fn header_in<'a>(
        &self,
        segment: &Segment,
        map: &'a StoreMap,
        offset: u64,
        subject: &OwnedSubject,
    ) -> Result<(EntryHeader<'a>, Layout)> {
        if let Some((header, layout)) = self.verified_header(segment, map, offset)
            && header.subject == subject.as_subject()
            && layout.end <= segment.end()
        {
            return Ok((header, layout));
        }
        let sequence = sequence_around(segment, self.log.identity.alignment.bytes(), offset);
        let sequence = sequence.map_or_else(|| "unknown".to_owned(), |sequence| sequence.to_string());
        let name = escape_key(&name_of(subject));
        let text = format!("the entry of {name} (sequence {sequence}) cannot be read any more");
        Err(Error::damaged(&segment.path, offset, text))
    }

    /// Whether `segment` is a stream segment so short that compaction may copy its value, and remove its
    /// file.
    pub(crate) fn is_short_stream(&self, segment: &Segment) -> bool {
        segment.kind == SegmentKind::Stream && segment.payload_length <= self.options.short_stream_bytes()
    }

    /// The value of a version, ready to be written under another key.
    ///
    /// The new entry shares a long stream segment with the old entry. It cannot share a short one, which a
    /// running compaction may remove. Any value that is not shared is verified again, because its copy gets a
    /// new checksum.
    pub(crate) fn owned_value_at(&self, version: &Version, subject: &OwnedSubject) -> Result<OwnedValue> {
        let payload = PayloadRef { policy: VerifyReads::Always, ..self.payload_at(version, subject)? };
        if self.is_short_stream(&payload.segment) {
            // The value is copied, because each stream segment has its own map. A commit may move more short
            // streams than a process can have maps.
            return Ok(OwnedValue::Inline(PayloadBytes::Owned(payload.value()?.to_vec().into())));
        }
        if payload.segment.kind == SegmentKind::Stream {
            return Ok(OwnedValue::External {
                segment: payload.segment.id,
                length: payload.length,
                checksum: payload.checksum,
            });
        }
        debug_assert!(
            payload.linked.is_some() || payload.table.is_some() == (payload.length > CHUNKED_ABOVE),
            "chunked as the format says"
        );
        Ok(OwnedValue::Inline(PayloadBytes::Mapped(payload.value()?)))
    }

    /// The metadata of a version.
    pub(crate) fn info_at(
        &self,
        version: &Version,
        subject: &OwnedSubject,
        key_hash: u64,
    ) -> Result<EntryInfo> {
        let payload = self.payload_at(version, subject)?;
        let revision = self.index.revision_at(version.address);
        let (created, versions) = revision.known().unzip();
        let sequence = self.sequence_of(version);
        // Read this last: if the segment still exists now, it also existed when the fields above were read.
        // If not, the caller looks the key up again.
        let segment = self.segment_of(version).ok_or_else(|| self.segment_is_gone(version, subject))?;
        let log_offset = segment.log_offset(version.address.offset());
        Ok(EntryInfo {
            sequence,
            created,
            versions,
            key_hash,
            log_offset,
            checksum: payload.value_checksum().to_le_bytes(),
            length: payload.length(),
            deadline: version.deadline(),
        })
    }
}
