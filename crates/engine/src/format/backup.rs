//! The two files that are specific to a directory of backups: the `repository` file, and the record of
//! one backup (`docs/format.md` §12).
//!
//! Invariant: a record that decodes has only sealed segments.

use super::bytes::{array_at, is_zero, length_u64, put_at, u32_at, u64_at};
use super::catalog::{Catalog, SegmentRecord};
use super::segment_header::SegmentKind;
use super::{NUMBERS_END, VERSION, checksum, magic};
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

const REPOSITORY_MAGIC: [u8; 16] = magic(b"REPO");
const BACKUP_MAGIC: [u8; 16] = magic(b"BKUP");
/// The length of the `repository` file in bytes.
pub(crate) const REPOSITORY_LENGTH: usize = 64;
const HEAD: usize = 64;
const FOOTER: usize = 8;

/// Why bytes are not a valid file of this kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackupFault {
    /// The magic is missing.
    Foreign,
    /// The format version is unknown.
    Version(u32),
    /// The bytes fail their checksum or contradict each other.
    Damaged,
}

/// The owner of the backups in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The store with this id.
    Store([u8; 16]),
    /// The cluster with this id. Each backup comes from one of its replicas, which are stores with ids of
    /// their own.
    Cluster([u8; 16]),
}

/// The version of the `repository` file for backups of a cluster. Programs that know only the first version
/// refuse them.
const OF_CLUSTER: u32 = 2;

/// The version of a record with linked segments.
const WITH_LINKED: u32 = 2;

/// The version of a record with a [`Start`]. An older program would restore it without its range tombstones.
const CONTINUOUS: u32 = 3;

/// Encodes the `repository` file.
pub(crate) fn encode_repository(owner: Owner) -> [u8; REPOSITORY_LENGTH] {
    let (version, id) = match owner {
        Owner::Store(id) => (VERSION, id),
        Owner::Cluster(id) => (OF_CLUSTER, id),
    };
    let mut bytes = [0; REPOSITORY_LENGTH];
    put_at(&mut bytes, 0, &REPOSITORY_MAGIC);
    put_at(&mut bytes, 16, &version.to_le_bytes());
    put_at(&mut bytes, 32, &id);
    let sum = checksum::plain(&bytes[..REPOSITORY_LENGTH - 4]);
    put_at(&mut bytes, REPOSITORY_LENGTH - 4, &sum.to_le_bytes());
    bytes
}

/// Decodes the `repository` file.
pub(crate) fn decode_repository(bytes: &[u8]) -> Result<Owner, BackupFault> {
    let is_of_cluster = match check_magic_and_version(bytes, REPOSITORY_MAGIC) {
        Err(BackupFault::Version(OF_CLUSTER)) => true,
        Err(fault) => return Err(fault),
        Ok(()) => false,
    };
    if bytes.len() != REPOSITORY_LENGTH
        || !footer_is_valid(bytes)
        || !is_zero(&bytes[20..32])
        || !is_zero(&bytes[48..60])
    {
        return Err(BackupFault::Damaged);
    }
    let id = array_at(bytes, 32);
    Ok(if is_of_cluster { Owner::Cluster(id) } else { Owner::Store(id) })
}

/// The record of one backup: the catalog of the store at that moment, with the end of the log filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackupRecord {
    /// The number of the backup in its repository, from 1.
    pub(crate) number: u64,
    /// The wall clock at the backup, in nanoseconds since 1970.
    pub(crate) taken_ns: u64,
    /// All segments are sealed, at the length that belongs to the backup.
    pub(crate) catalog: Catalog,
    /// Set in a continuous backup.
    pub(crate) start: Option<Start>,
}

/// The state of the store when a continuous backup began. The backup has every state from there on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) frame: FrameNumber,
    pub(crate) sequence: Sequence,
    pub(crate) time: Timestamp,
    /// That state needs no segment with this id or a higher one.
    pub(crate) next_segment: SegmentId,
}

impl Start {
    const BYTES: usize = 32;

    /// The state at the end of a catalog.
    pub(crate) fn of(catalog: &Catalog) -> Self {
        Self {
            frame: catalog.last_frame,
            sequence: catalog.last_sequence,
            time: catalog.time,
            next_segment: catalog.next_segment,
        }
    }

    fn encode(self) -> Vec<u8> {
        [self.frame.0, self.sequence.0, self.time.0, self.next_segment.0].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        Self {
            frame: FrameNumber(u64_at(bytes, 0)),
            sequence: Sequence(u64_at(bytes, 8)),
            time: Timestamp(u64_at(bytes, 16)),
            next_segment: SegmentId(u64_at(bytes, 24)),
        }
    }

    fn precedes(self, end: Self) -> bool {
        self.frame <= end.frame && self.sequence <= end.sequence && self.time <= end.time
    }
}

impl BackupRecord {
    /// How many bytes [`BackupRecord::claimed_length`] needs.
    pub(crate) const HEAD_BYTES: u64 = HEAD as u64;

    /// The file length that a record with this beginning claims; `None` if it is not the record of a backup.
    pub(crate) fn claimed_length(head: &[u8]) -> Option<u64> {
        if head.len() < HEAD || head[..16] != BACKUP_MAGIC {
            return None;
        }
        u64_at(head, 40).checked_add(length_u64(HEAD + FOOTER))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = self.start.map(Start::encode).unwrap_or_default();
        body.extend(self.catalog.encode());
        let mut bytes = vec![0; HEAD + body.len() + FOOTER];
        put_at(&mut bytes, 0, &BACKUP_MAGIC);
        let has_linked = self.catalog.of_kind(SegmentKind::Linked).next().is_some();
        let version = match self.start {
            Some(_) => CONTINUOUS,
            None if has_linked => WITH_LINKED,
            None => VERSION,
        };
        put_at(&mut bytes, 16, &version.to_le_bytes());
        put_at(&mut bytes, 24, &self.number.to_le_bytes());
        put_at(&mut bytes, 32, &self.taken_ns.to_le_bytes());
        put_at(&mut bytes, 40, &length_u64(body.len()).to_le_bytes());
        put_at(&mut bytes, HEAD, &body);
        let sum_at = bytes.len() - 4;
        let sum = checksum::plain(&bytes[..sum_at]);
        put_at(&mut bytes, sum_at, &sum.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BackupFault> {
        match check_magic_and_version(bytes, BACKUP_MAGIC) {
            Err(BackupFault::Version(WITH_LINKED | CONTINUOUS)) => {}
            checked => checked?,
        }
        let claimed = Self::claimed_length(bytes);
        if claimed != Some(length_u64(bytes.len())) || !footer_is_valid(bytes) {
            return Err(BackupFault::Damaged);
        }
        let end = bytes.len() - FOOTER;
        if !is_zero(&bytes[20..24]) || !is_zero(&bytes[48..HEAD]) || !is_zero(&bytes[end..end + 4]) {
            return Err(BackupFault::Damaged);
        }
        let (start, catalog) = if u32_at(bytes, 16) == CONTINUOUS {
            let (start, rest) = bytes[HEAD..end].split_first_chunk().ok_or(BackupFault::Damaged)?;
            (Some(Start::decode(start)), rest)
        } else {
            (None, &bytes[HEAD..end])
        };
        let catalog = Catalog::decode(catalog).ok_or(BackupFault::Damaged)?;
        if start.is_some_and(|start| !start.precedes(Start::of(&catalog))) {
            return Err(BackupFault::Damaged);
        }
        let record = Self { number: u64_at(bytes, 24), taken_ns: u64_at(bytes, 32), catalog, start };
        let is_whole = record.catalog.segments.iter().all(|segment| segment.sealed.is_some());
        let is_valid = is_whole && (1..NUMBERS_END).contains(&record.number);
        if is_valid { Ok(record) } else { Err(BackupFault::Damaged) }
    }

    /// The total size of its segments in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.catalog.segments.iter().map(length_of).fold(0, u64::saturating_add)
    }
}

/// The length of a sealed segment in bytes.
pub(crate) fn length_of(segment: &SegmentRecord) -> u64 {
    segment.sealed.map_or(0, |sealed| sealed.length)
}

fn check_magic_and_version(bytes: &[u8], magic: [u8; 16]) -> Result<(), BackupFault> {
    if bytes.len() < HEAD || bytes[..16] != magic {
        return Err(BackupFault::Foreign);
    }
    match u32_at(bytes, 16) {
        VERSION => Ok(()),
        // If the checksum fails, the version cannot be trusted, so the file is damaged.
        version if footer_is_valid(bytes) => Err(BackupFault::Version(version)),
        _ => Err(BackupFault::Damaged),
    }
}

/// Whether the last four bytes are the checksum of the bytes before them.
fn footer_is_valid(bytes: &[u8]) -> bool {
    let sum_at = bytes.len() - 4;
    checksum::plain(&bytes[..sum_at]) == u32_at(bytes, sum_at)
}

#[cfg(test)]
mod tests {
    use super::{BackupFault, BackupRecord, Owner, Start, decode_repository, encode_repository};
    use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
    use crate::format::segment_header::SegmentKind;
    use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

    fn sample() -> BackupRecord {
        let segment = SegmentRecord {
            id: SegmentId(1),
            kind: SegmentKind::Log,
            nonce: [3; 16],
            base: LogOffset(0),
            first_frame: FrameNumber(1),
            sealed: Some(Sealed { length: 4096, last_frame: FrameNumber(4), last_sequence: Sequence(3) }),
            payload_checksum: 0,
            payload_length: 0,
        };
        let catalog = Catalog {
            generation: 12,
            identity: [5; 128],
            epoch: 2,
            closed: true,
            last_frame: FrameNumber(4),
            last_sequence: Sequence(3),
            time: Timestamp(1 << 60),
            durable_watermark: FrameNumber(4),
            active_end: 0,
            retention_watermark: Sequence(2),
            next_segment: SegmentId(6),
            history: Sequence(2),
            segments: vec![segment],
        };
        BackupRecord { number: 7, taken_ns: 1 << 60, catalog, start: None }
    }

    #[test]
    fn f37_a_continuous_record_has_its_start_before_the_catalog() {
        let start = Start {
            frame: FrameNumber(1),
            sequence: Sequence(2),
            time: Timestamp(3),
            next_segment: SegmentId(4),
        };
        let record = BackupRecord { start: Some(start), ..sample() };
        let bytes = record.encode();
        assert_eq!(bytes[16], 3);
        assert_eq!(bytes[64..96], [1_u64, 2, 3, 4].map(u64::to_le_bytes).concat());
        assert_eq!(bytes[96..bytes.len() - 8], record.catalog.encode());
        assert_eq!(BackupRecord::decode(&bytes), Ok(record));
        let late = BackupRecord { start: Some(Start { sequence: Sequence(4), ..start }), ..sample() };
        assert_eq!(BackupRecord::decode(&late.encode()), Err(BackupFault::Damaged));
    }

    #[test]
    fn f04_every_flipped_bit_and_every_cut_of_a_record_is_noticed() {
        let good = sample().encode();
        assert_eq!(BackupRecord::decode(&good), Ok(sample()));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(BackupRecord::decode(&bad).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(BackupRecord::decode(&good[..length]).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn f04_every_flipped_bit_of_the_repository_file_is_noticed() {
        for owner in [Owner::Store([9; 16]), Owner::Cluster([9; 16])] {
            let good = encode_repository(owner);
            assert_eq!(decode_repository(&good), Ok(owner));
            for bit in 0..good.len() * 8 {
                let mut bad = good;
                bad[bit / 8] ^= 1 << (bit % 8);
                assert!(decode_repository(&bad).is_err(), "{owner:?}, bit {bit}");
            }
        }
    }

    #[test]
    fn f05_a_newer_version_is_not_reported_as_damage() {
        let mut newer = encode_repository(Owner::Store([9; 16]));
        newer[16] = 3;
        assert_eq!(decode_repository(&newer), Err(BackupFault::Damaged));
        let sum = crate::format::checksum::plain(&newer[..60]);
        newer[60..].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(decode_repository(&newer), Err(BackupFault::Version(3)));
        assert_eq!(decode_repository(b"text"), Err(BackupFault::Foreign));
    }

    #[test]
    fn a_record_with_a_segment_that_is_not_sealed_is_refused() {
        let mut record = sample();
        record.catalog.segments[0].sealed = None;
        assert_eq!(BackupRecord::decode(&record.encode()), Err(BackupFault::Damaged));
    }
}
