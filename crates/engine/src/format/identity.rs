//! The identity file: the ids of a store and its fixed properties (`docs/format.md` §2). A record log has the
//! same file.
//!
//! An open learns from this file whether it can handle the directory. The file has a format version, and
//! feature flags in three classes. A store raises the version, or sets a flag, before it first writes data
//! that an older program would not understand.
//!
//! Invariant: an identity with an unknown version or an unknown incompatible feature does not decode.

use super::bytes::{array_at, is_zero, put_at, u32_at, u64_at};
use super::limits::Alignment;
use super::{checksum, magic};
use crate::numbers::Timestamp;

/// Length of the file in bytes.
pub(crate) const LENGTH: usize = 128;
/// The first bytes of the file.
pub(crate) const MAGIC: [u8; 16] = magic(b"IDEN");

// The offsets of the fields that follow the magic.
const VERSION_AT: usize = 16;
const ALIGNMENT_AT: usize = 20;
const COMPATIBLE_AT: usize = 24;
const READ_ONLY_COMPATIBLE_AT: usize = 32;
const INCOMPATIBLE_AT: usize = 40;
const STORE_ID_AT: usize = 48;
const INCARNATION_AT: usize = 64;
const CLUSTER_ID_AT: usize = 80;
const CREATED_AT: usize = 96;
const SECRET_AT: usize = 104;
const ZEROS_AT: usize = 120;
/// The checksum covers all bytes before it.
const CHECKSUM_AT: usize = 124;

/// A higher version number comes from a flipped bit, and not from a newer program.
const PLAUSIBLE_VERSION_MAX: u32 = 0xffff;

/// The format version of a whole directory, which determines the permitted contents of frames and entries.
/// Only the identity records it. A newer program raises it when it first writes something new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FormatVersion(u32);

impl FormatVersion {
    /// The first version, whose entries have no key revision.
    pub(crate) const FIRST: Self = Self(1);
    /// Entries may record key revisions: the commit that created the key, and its number of versions.
    pub(crate) const KEY_REVISIONS: Self = Self(2);
    /// Range tombstones may occur.
    pub(crate) const RANGE_TOMBSTONES: Self = Self(3);
    /// The newest version that this program reads and writes.
    pub(crate) const NEWEST: Self = Self::RANGE_TOMBSTONES;

    /// The version of a new directory. A store gets a later version when it first uses a feature of that
    /// version.
    pub(crate) fn of(kind: LogKind) -> Self {
        match kind {
            LogKind::Commits => Self::KEY_REVISIONS,
            LogKind::Records => Self::FIRST,
        }
    }

    /// The number in the file.
    pub(crate) fn number(self) -> u32 {
        self.0
    }

    fn from_number(number: u32) -> Option<Self> {
        (Self::FIRST.0..=Self::NEWEST.0).contains(&number).then_some(Self(number))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Values begin at multiples of this alignment in their segments.
    pub(crate) alignment: Alignment,
    /// A random id, which the header of each segment repeats. A restored backup keeps it.
    pub(crate) store_id: [u8; 16],
    /// A random id that tells apart the stores with one `store_id`. A copy that becomes an independent store,
    /// such as a restored backup or a replica from a snapshot, gets a new incarnation.
    pub(crate) incarnation: [u8; 16],
    /// Reserved; zeros outside a cluster.
    pub(crate) cluster_id: [u8; 16],
    /// The time of the creation in nanoseconds, or of the last restore if [`Features::RESTORED`] is set.
    pub(crate) created_ns: u64,
    /// Random bytes that the hash index mixes into the hashes of keys.
    pub(crate) secret: [u8; 16],
    pub(crate) version: FormatVersion,
    pub(crate) features: Features,
}

/// The contents of the log segments in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogKind {
    /// The commits of a store.
    Commits,
    /// The records of a record log.
    Records,
}

impl LogKind {
    /// The name of such a directory in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Commits => "store",
            Self::Records => "record log",
        }
    }
}

/// The feature flags. The class of a flag says what a program does that does not know the flag. Each class
/// numbers its bits separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features {
    /// Such a program ignores the flag.
    pub(crate) compatible: u64,
    /// Such a program may read the store, but must not write to it.
    pub(crate) read_only_compatible: u64,
    /// Such a program must not open the store.
    pub(crate) incompatible: u64,
}

impl Features {
    /// Compatible: the store was restored from a backup, and its creation time is the time of that restore.
    pub(crate) const RESTORED: u64 = 1;
    /// Incompatible: the store may have entries of namespaces, system entries and metadata frames. Its
    /// checkpoints may index such entries.
    pub(crate) const NAMED_ENTRIES: u64 = 1;
    /// Incompatible: the directory is a record log and must not be opened as a store.
    const RECORD_LOG: u64 = 1 << 1;
    /// Incompatible: the entries that compaction has moved may have a shorter, packed header.
    pub(crate) const PACKED_ENTRIES: u64 = 1 << 2;
    /// Incompatible: values may be compressed.
    pub(crate) const COMPRESSED_VALUES: u64 = 1 << 3;
    /// Incompatible: a store may have values in linked segments. A record log with this flag must therefore
    /// never cut off the synced bytes of a segment.
    pub(crate) const LINKED_SEGMENTS: u64 = 1 << 4;
    /// Incompatible: the system entries of a replica may describe bundles (`docs/internals/cluster.md`).
    pub(crate) const BUNDLES: u64 = 1 << 5;
    /// Incompatible: compacted segments may have compression dictionaries.
    pub(crate) const DICTIONARIES: u64 = 1 << 6;
    /// Incompatible: the two copies of a dictionary may lie at opposite ends of their segment.
    pub(crate) const SPLIT_DICTIONARIES: u64 = 1 << 7;
    /// The incompatible features that this version knows.
    const KNOWN: u64 = Self::NAMED_ENTRIES
        | Self::RECORD_LOG
        | Self::PACKED_ENTRIES
        | Self::COMPRESSED_VALUES
        | Self::LINKED_SEGMENTS
        | Self::BUNDLES
        | Self::DICTIONARIES
        | Self::SPLIT_DICTIONARIES;

    /// The features of a new directory.
    pub(crate) fn of(kind: LogKind) -> Self {
        let incompatible = match kind {
            LogKind::Commits => 0,
            LogKind::Records => Self::RECORD_LOG,
        };
        Self { incompatible, ..Self::default() }
    }

    /// Whether a store and a record log may have segments in common.
    pub(crate) fn has_linked_segments(self) -> bool {
        self.incompatible & Self::LINKED_SEGMENTS != 0
    }

    /// Whether entries may belong to a namespace.
    pub(crate) fn has_named_entries(self) -> bool {
        self.incompatible & Self::NAMED_ENTRIES != 0
    }
}

/// Why bytes are not a valid identity for this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdentityFault {
    /// The magic is missing, so the file belongs to another program.
    Foreign,
    /// The format version is unknown.
    Version(u32),
    /// These incompatible feature bits are unknown.
    Features(u64),
    /// The identity fails its checksum or makes no sense.
    Damaged,
}

/// Whether the bytes have the length of an identity of this version and end with a valid checksum.
pub(crate) fn checksum_is_valid(bytes: &[u8]) -> bool {
    bytes.len() == LENGTH && checksum::plain(&bytes[..CHECKSUM_AT]) == u32_at(bytes, CHECKSUM_AT)
}

/// Checks the magic and the checksum of an identity file, and returns its format version.
fn verified_version(bytes: &[u8]) -> Result<FormatVersion, IdentityFault> {
    let has_version = bytes.len() >= VERSION_AT + size_of::<u32>();
    if !has_version || bytes[..MAGIC.len()] != MAGIC {
        return Err(IdentityFault::Foreign);
    }
    let number = u32_at(bytes, VERSION_AT);
    if !checksum_is_valid(bytes) {
        // A newer version may have another length and another position for its checksum. So a plausible newer
        // number is believed without a checksum.
        let may_be_newer = number > FormatVersion::NEWEST.0 && number <= PLAUSIBLE_VERSION_MAX;
        return Err(if may_be_newer { IdentityFault::Version(number) } else { IdentityFault::Damaged });
    }
    FormatVersion::from_number(number).ok_or(IdentityFault::Version(number))
}

impl Identity {
    /// The wall clock at the last restore from a backup, if there was one.
    pub(crate) fn restored_at(&self) -> Option<Timestamp> {
        (self.features.compatible & Features::RESTORED != 0).then_some(Timestamp(self.created_ns))
    }

    pub(crate) fn log_kind(&self) -> LogKind {
        if self.features.incompatible & Features::RECORD_LOG == 0 {
            LogKind::Commits
        } else {
            LogKind::Records
        }
    }

    /// The bytes of the file.
    pub(crate) fn encode(&self) -> [u8; LENGTH] {
        let mut bytes = [0; LENGTH];
        put_at(&mut bytes, 0, &MAGIC);
        put_at(&mut bytes, VERSION_AT, &self.version.0.to_le_bytes());
        let alignment: u32 = match self.alignment {
            Alignment::Compact => 8,
            Alignment::CacheLine => 64,
        };
        put_at(&mut bytes, ALIGNMENT_AT, &alignment.to_le_bytes());
        put_at(&mut bytes, COMPATIBLE_AT, &self.features.compatible.to_le_bytes());
        put_at(&mut bytes, READ_ONLY_COMPATIBLE_AT, &self.features.read_only_compatible.to_le_bytes());
        put_at(&mut bytes, INCOMPATIBLE_AT, &self.features.incompatible.to_le_bytes());
        put_at(&mut bytes, STORE_ID_AT, &self.store_id);
        put_at(&mut bytes, INCARNATION_AT, &self.incarnation);
        put_at(&mut bytes, CLUSTER_ID_AT, &self.cluster_id);
        put_at(&mut bytes, CREATED_AT, &self.created_ns.to_le_bytes());
        put_at(&mut bytes, SECRET_AT, &self.secret);
        let sum = checksum::plain(&bytes[..CHECKSUM_AT]);
        put_at(&mut bytes, CHECKSUM_AT, &sum.to_le_bytes());
        bytes
    }

    /// Decodes a whole identity file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, IdentityFault> {
        let version = verified_version(bytes)?;
        let features = Features {
            compatible: u64_at(bytes, COMPATIBLE_AT),
            read_only_compatible: u64_at(bytes, READ_ONLY_COMPATIBLE_AT),
            incompatible: u64_at(bytes, INCOMPATIBLE_AT),
        };
        let unknown = features.incompatible & !Features::KNOWN;
        if unknown != 0 {
            return Err(IdentityFault::Features(unknown));
        }
        let alignment = match u32_at(bytes, ALIGNMENT_AT) {
            8 => Alignment::Compact,
            64 => Alignment::CacheLine,
            _ => return Err(IdentityFault::Damaged),
        };
        if !is_zero(&bytes[ZEROS_AT..CHECKSUM_AT]) {
            return Err(IdentityFault::Damaged);
        }
        Ok(Self {
            alignment,
            store_id: array_at(bytes, STORE_ID_AT),
            incarnation: array_at(bytes, INCARNATION_AT),
            cluster_id: array_at(bytes, CLUSTER_ID_AT),
            created_ns: u64_at(bytes, CREATED_AT),
            secret: array_at(bytes, SECRET_AT),
            version,
            features,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Features, FormatVersion, Identity, IdentityFault, LENGTH, VERSION_AT};
    use crate::format::limits::Alignment;

    fn sample() -> Identity {
        Identity {
            alignment: Alignment::CacheLine,
            store_id: [1; 16],
            incarnation: [2; 16],
            cluster_id: [0; 16],
            created_ns: 3,
            secret: [4; 16],
            version: FormatVersion::KEY_REVISIONS,
            features: Features::default(),
        }
    }

    #[test]
    fn f05_every_flipped_bit_is_noticed() {
        let good = sample().encode();
        assert_eq!(Identity::decode(&good), Ok(sample()));
        for bit in 0..LENGTH * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Identity::decode(&bad).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn f05_a_newer_version_is_named() {
        // A file of the unknown version 4, which is longer and therefore has no valid checksum.
        let mut newer = sample().encode().to_vec();
        newer[VERSION_AT] = 4;
        newer.extend([0; 100]);
        assert_eq!(Identity::decode(&newer), Err(IdentityFault::Version(4)));
        assert_eq!(Identity::decode(b"SQLite format 3\0 and more"), Err(IdentityFault::Foreign));
    }

    #[test]
    fn unknown_incompatible_features_are_refused() {
        let mut identity = sample();
        // Bit 8 is the first incompatible flag without a meaning.
        identity.features.incompatible = 256;
        assert_eq!(Identity::decode(&identity.encode()), Err(IdentityFault::Features(256)));

        // The flags of the other two classes decode, whether they are known or not.
        identity.features = Features { compatible: 1, read_only_compatible: 2, incompatible: 0 };
        assert_eq!(Identity::decode(&identity.encode()), Ok(identity));
    }
}
