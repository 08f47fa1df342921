//! Encodes and decodes the two files that are specific to a directory of backups (`docs/format.md` §12).
//!
//! The `repository` file says whose backups the directory holds. A *manifest* describes one backup. Its body
//! is a catalog. The body of a *continuous* backup, which follows the store as it changes, has a [`Start`]
//! before the catalog.
//!
//! ```text
//! offset  repository file            offset  manifest
//!  0      magic                       0      magic
//! 16      version                    16      version
//! 20      zeros                      20      zeros
//! 32      id of the owner            24      number of the backup
//! 48      zeros                      32      wall clock at the backup
//! 60      checksum                   40      length of the body
//!                                    48      zeros
//!                                    64      body, then 4 zeros and the checksum
//! ```
//!
//! A file gets the lowest version that can express it, so that older programs refuse only what they would
//! misread. The two files count their versions separately:
//!
//! | version | repository file | manifest |
//! | --- | --- | --- |
//! | 1 | the owner is a store | any other backup |
//! | 2 | the owner is a cluster | the backup has linked segments, and is not continuous |
//! | 3 | unknown | the backup is continuous |
//!
//! Invariant: a manifest that decodes has only sealed segments, which are those with a final length.

use super::bytes::{array_at, is_zero, length_u64, put_at, u32_at, u64_at};
use super::catalog::{Catalog, SegmentDescription};
use super::segment_header::SegmentKind;
use super::{NUMBERS_END, VERSION, checksum, magic};
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

const REPOSITORY_MAGIC: [u8; 16] = magic(b"REPO");
const BACKUP_MAGIC: [u8; 16] = magic(b"BKUP");
/// The length of the `repository` file in bytes.
pub(crate) const REPOSITORY_LENGTH: usize = 64;
/// The length of a manifest before its body.
const HEADER: usize = 64;
/// The length of a manifest after its body: zeros and the checksum.
const FOOTER: usize = 8;
/// Both files end in the checksum of all their other bytes.
const CHECKSUM_BYTES: usize = 4;
/// The offset of the version in both files.
const VERSION_AT: usize = 16;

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
const CLUSTER_VERSION: u32 = 2;

/// The version of a manifest with linked segments: files of a record log that hold values of the store.
const LINKED_VERSION: u32 = 2;

/// The version of a manifest with a [`Start`]. An older program would restore it without its range
/// tombstones.
const CONTINUOUS_VERSION: u32 = 3;

pub(crate) fn encode_repository(owner: Owner) -> [u8; REPOSITORY_LENGTH] {
    let (version, id) = match owner {
        Owner::Store(id) => (VERSION, id),
        Owner::Cluster(id) => (CLUSTER_VERSION, id),
    };
    let mut bytes = [0; REPOSITORY_LENGTH];
    put_at(&mut bytes, 0, &REPOSITORY_MAGIC);
    put_at(&mut bytes, VERSION_AT, &version.to_le_bytes());
    put_at(&mut bytes, 32, &id);
    put_checksum(&mut bytes);
    bytes
}

pub(crate) fn decode_repository(bytes: &[u8]) -> Result<Owner, BackupFault> {
    let version = decode_version(bytes, REPOSITORY_MAGIC, &[VERSION, CLUSTER_VERSION])?;
    if bytes.len() != REPOSITORY_LENGTH || !has_valid_checksum(bytes) {
        return Err(BackupFault::Damaged);
    }
    let reserved_bytes_are_zero = is_zero(&bytes[20..32]) && is_zero(&bytes[48..60]);
    if !reserved_bytes_are_zero {
        return Err(BackupFault::Damaged);
    }
    let id = array_at(bytes, 32);
    Ok(if version == CLUSTER_VERSION { Owner::Cluster(id) } else { Owner::Store(id) })
}

/// The manifest of one backup: the catalog of the store at that moment, with the end of the log filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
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
    /// The last frame of that state. `sequence` is its last commit, and `time` its store time.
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

    /// Whether this state is `end` or an earlier one.
    fn is_at_or_before(self, end: Self) -> bool {
        self.frame <= end.frame && self.sequence <= end.sequence && self.time <= end.time
    }
}

impl Manifest {
    /// How many bytes [`Manifest::claimed_length`] needs.
    pub(crate) const HEADER_BYTES: u64 = HEADER as u64;

    /// The file length that a manifest with this beginning claims; `None` if it is not the manifest of a
    /// backup.
    pub(crate) fn claimed_length(header: &[u8]) -> Option<u64> {
        if header.len() < HEADER || header[..16] != BACKUP_MAGIC {
            return None;
        }
        let body_length = u64_at(header, 40);
        body_length.checked_add(length_u64(HEADER + FOOTER))
    }

    /// The lowest version that can express this manifest.
    fn version(&self) -> u32 {
        let has_linked = self.catalog.of_kind(SegmentKind::Linked).next().is_some();
        match self.start {
            Some(_) => CONTINUOUS_VERSION,
            None if has_linked => LINKED_VERSION,
            None => VERSION,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = self.start.map(Start::encode).unwrap_or_default();
        body.extend(self.catalog.encode());

        let mut bytes = vec![0; HEADER + body.len() + FOOTER];
        put_at(&mut bytes, 0, &BACKUP_MAGIC);
        put_at(&mut bytes, VERSION_AT, &self.version().to_le_bytes());
        put_at(&mut bytes, 24, &self.number.to_le_bytes());
        put_at(&mut bytes, 32, &self.taken_ns.to_le_bytes());
        put_at(&mut bytes, 40, &length_u64(body.len()).to_le_bytes());
        put_at(&mut bytes, HEADER, &body);
        put_checksum(&mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BackupFault> {
        let version = decode_version(bytes, BACKUP_MAGIC, &[VERSION, LINKED_VERSION, CONTINUOUS_VERSION])?;
        let body = Self::verified_body(bytes).ok_or(BackupFault::Damaged)?;
        let (start, catalog_bytes) = if version == CONTINUOUS_VERSION {
            let (start_bytes, catalog_bytes) = body.split_first_chunk().ok_or(BackupFault::Damaged)?;
            (Some(Start::decode(start_bytes)), catalog_bytes)
        } else {
            (None, body)
        };
        let catalog = Catalog::decode(catalog_bytes).ok_or(BackupFault::Damaged)?;
        let manifest = Self { number: u64_at(bytes, 24), taken_ns: u64_at(bytes, 32), catalog, start };
        if manifest.is_valid() { Ok(manifest) } else { Err(BackupFault::Damaged) }
    }

    /// The body of an encoded manifest; `None` if the length, the checksum or the reserved zeros are wrong.
    fn verified_body(bytes: &[u8]) -> Option<&[u8]> {
        let has_claimed_length = Self::claimed_length(bytes) == Some(length_u64(bytes.len()));
        if !has_claimed_length || !has_valid_checksum(bytes) {
            return None;
        }
        let body_end = bytes.len() - FOOTER;
        let reserved = [20..24, 48..HEADER, body_end..bytes.len() - CHECKSUM_BYTES];
        if reserved.into_iter().all(|range| is_zero(&bytes[range])) {
            Some(&bytes[HEADER..body_end])
        } else {
            None
        }
    }

    /// Whether the decoded fields agree with each other.
    fn is_valid(&self) -> bool {
        let end = Start::of(&self.catalog);
        let starts_before_its_end = self.start.is_none_or(|start| start.is_at_or_before(end));
        let all_are_sealed = self.catalog.segments.iter().all(|segment| segment.sealed.is_some());
        starts_before_its_end && all_are_sealed && (1..NUMBERS_END).contains(&self.number)
    }

    /// The total size of its segments in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.catalog.segments.iter().map(length_of).fold(0, u64::saturating_add)
    }
}

/// The length of a sealed segment in bytes; 0 for a segment that is not sealed.
pub(crate) fn length_of(segment: &SegmentDescription) -> u64 {
    segment.sealed.map_or(0, |sealed| sealed.length)
}

/// Checks the magic of a file, and returns its version, which must be one of `known_versions`.
fn decode_version(bytes: &[u8], magic: [u8; 16], known_versions: &[u32]) -> Result<u32, BackupFault> {
    // `HEADER` is the least length of both files, because it equals `REPOSITORY_LENGTH`.
    if bytes.len() < HEADER || bytes[..16] != magic {
        return Err(BackupFault::Foreign);
    }
    let version = u32_at(bytes, VERSION_AT);
    if known_versions.contains(&version) {
        Ok(version)
    } else if has_valid_checksum(bytes) {
        Err(BackupFault::Version(version))
    } else {
        // If the checksum fails, the version cannot be trusted, so the file is damaged.
        Err(BackupFault::Damaged)
    }
}

/// Sets the last four bytes to the checksum of the bytes before them.
fn put_checksum(bytes: &mut [u8]) {
    let sum_at = bytes.len() - CHECKSUM_BYTES;
    let sum = checksum::plain(&bytes[..sum_at]);
    put_at(bytes, sum_at, &sum.to_le_bytes());
}

/// Whether the last four bytes are the checksum of the bytes before them.
fn has_valid_checksum(bytes: &[u8]) -> bool {
    let sum_at = bytes.len() - CHECKSUM_BYTES;
    checksum::plain(&bytes[..sum_at]) == u32_at(bytes, sum_at)
}

#[cfg(test)]
mod tests {
    use super::{BackupFault, Manifest, Owner, Start, decode_repository, encode_repository};
    use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
    use crate::format::segment_header::SegmentKind;
    use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

    fn sample() -> Manifest {
        let segment = SegmentDescription {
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
        Manifest { number: 7, taken_ns: 1 << 60, catalog, start: None }
    }

    #[test]
    fn f37_a_continuous_manifest_has_its_start_before_the_catalog() {
        let start = Start {
            frame: FrameNumber(1),
            sequence: Sequence(2),
            time: Timestamp(3),
            next_segment: SegmentId(4),
        };
        let manifest = Manifest { start: Some(start), ..sample() };
        let bytes = manifest.encode();
        // The version is 3. The header is followed by the start, the catalog, and a footer of 8 bytes.
        assert_eq!(bytes[16], 3);
        assert_eq!(bytes[64..96], [1_u64, 2, 3, 4].map(u64::to_le_bytes).concat());
        assert_eq!(bytes[96..bytes.len() - 8], manifest.catalog.encode());
        assert_eq!(Manifest::decode(&bytes), Ok(manifest));

        // This start lies after the last commit of the catalog, which is 3.
        let late = Manifest { start: Some(Start { sequence: Sequence(4), ..start }), ..sample() };
        assert_eq!(Manifest::decode(&late.encode()), Err(BackupFault::Damaged));
    }

    #[test]
    fn f04_every_flipped_bit_and_every_cut_of_a_manifest_is_noticed() {
        let good = sample().encode();
        assert_eq!(Manifest::decode(&good), Ok(sample()));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Manifest::decode(&bad).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            assert!(Manifest::decode(&good[..length]).is_err(), "cut at {length}");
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

        // An unknown version under the old checksum is damage.
        newer[16] = 3;
        assert_eq!(decode_repository(&newer), Err(BackupFault::Damaged));

        // With a matching checksum, a newer program has written it.
        let sum = crate::format::checksum::plain(&newer[..60]);
        newer[60..].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(decode_repository(&newer), Err(BackupFault::Version(3)));
        assert_eq!(decode_repository(b"text"), Err(BackupFault::Foreign));
    }

    #[test]
    fn a_manifest_with_a_segment_that_is_not_sealed_is_refused() {
        let mut manifest = sample();
        manifest.catalog.segments[0].sealed = None;
        assert_eq!(Manifest::decode(&manifest.encode()), Err(BackupFault::Damaged));
    }
}
