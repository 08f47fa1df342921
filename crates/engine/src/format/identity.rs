//! The identity file: the ids of a store and its fixed properties (`docs/format.md` §2).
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

/// The format version of a whole directory, which determines the permitted contents of frames and entries.
/// Only the identity records it. A newer program raises it when it first writes something new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FormatVersion(u32);

impl FormatVersion {
    /// Entries have no key revision.
    pub(crate) const FIRST: Self = Self(1);
    /// Entries and commit frames may record key revisions.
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

/// The identity of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) alignment: Alignment,
    pub(crate) store_id: [u8; 16],
    pub(crate) incarnation: [u8; 16],
    pub(crate) cluster_id: [u8; 16],
    pub(crate) created_ns: u64,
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

/// Feature bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features {
    pub(crate) compatible: u64,
    pub(crate) read_only_compatible: u64,
    pub(crate) incompatible: u64,
}

impl Features {
    /// Compatible: the store was restored from a backup, and its creation time is the time of that restore.
    pub(crate) const RESTORED: u64 = 1;
    /// Incompatible: entries may belong to a namespace, metadata frames may occur, and checkpoints have runs
    /// of both.
    pub(crate) const NAMED_ENTRIES: u64 = 1;
    /// Incompatible: the directory is a record log and must not be opened as a store.
    const RECORD_LOG: u64 = 1 << 1;
    /// Incompatible: moved entries may be packed.
    pub(crate) const PACKED_ENTRIES: u64 = 1 << 2;
    /// Incompatible: values may be compressed.
    pub(crate) const COMPRESSED_VALUES: u64 = 1 << 3;
    /// Incompatible: a store may have values in linked segments. The segments of a record log may be such
    /// segments, so their synced bytes must never be cut off.
    pub(crate) const LINKED_SEGMENTS: u64 = 1 << 4;
    /// Incompatible: the system entries of a replica may describe bundles.
    pub(crate) const BUNDLES: u64 = 1 << 5;
    /// Incompatible: compacted segments may have dictionaries.
    pub(crate) const DICTIONARIES: u64 = 1 << 6;
    /// Incompatible: the copies of a dictionary may lie at both ends of their segment.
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
    /// The magic is missing.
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
    bytes.len() == LENGTH && checksum::plain(&bytes[..124]) == u32_at(bytes, 124)
}

impl Identity {
    /// The wall clock at the last restore from a backup, if there was one.
    pub(crate) fn restored_at(&self) -> Option<Timestamp> {
        (self.features.compatible & Features::RESTORED != 0).then_some(Timestamp(self.created_ns))
    }

    /// The kind of log in the directory.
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
        put_at(&mut bytes, 16, &self.version.0.to_le_bytes());
        let alignment: u32 = match self.alignment {
            Alignment::Compact => 8,
            Alignment::CacheLine => 64,
        };
        put_at(&mut bytes, 20, &alignment.to_le_bytes());
        put_at(&mut bytes, 24, &self.features.compatible.to_le_bytes());
        put_at(&mut bytes, 32, &self.features.read_only_compatible.to_le_bytes());
        put_at(&mut bytes, 40, &self.features.incompatible.to_le_bytes());
        put_at(&mut bytes, 48, &self.store_id);
        put_at(&mut bytes, 64, &self.incarnation);
        put_at(&mut bytes, 80, &self.cluster_id);
        put_at(&mut bytes, 96, &self.created_ns.to_le_bytes());
        put_at(&mut bytes, 104, &self.secret);
        let sum = checksum::plain(&bytes[..124]);
        put_at(&mut bytes, 124, &sum.to_le_bytes());
        bytes
    }

    /// Reads a whole identity file.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, IdentityFault> {
        if bytes.len() < 20 || bytes[..16] != MAGIC {
            return Err(IdentityFault::Foreign);
        }
        let has_valid_sum = checksum_is_valid(bytes);
        let version = u32_at(bytes, 16);
        // A newer version may have another length and another position for its checksum, so its version
        // number is believed without one. But a number beyond 16 bits comes from a flipped bit, not from a
        // newer version.
        if version > FormatVersion::NEWEST.0 && !has_valid_sum && version <= 0xffff {
            return Err(IdentityFault::Version(version));
        }
        if !has_valid_sum {
            return Err(IdentityFault::Damaged);
        }
        let version = FormatVersion::from_number(version).ok_or(IdentityFault::Version(version))?;
        let features = Features {
            compatible: u64_at(bytes, 24),
            read_only_compatible: u64_at(bytes, 32),
            incompatible: u64_at(bytes, 40),
        };
        let unknown = features.incompatible & !Features::KNOWN;
        if unknown != 0 {
            return Err(IdentityFault::Features(unknown));
        }
        let alignment = match u32_at(bytes, 20) {
            8 => Alignment::Compact,
            64 => Alignment::CacheLine,
            _ => return Err(IdentityFault::Damaged),
        };
        if !is_zero(&bytes[120..124]) {
            return Err(IdentityFault::Damaged);
        }
        Ok(Self {
            alignment,
            store_id: array_at(bytes, 48),
            incarnation: array_at(bytes, 64),
            cluster_id: array_at(bytes, 80),
            created_ns: u64_at(bytes, 96),
            secret: array_at(bytes, 104),
            version,
            features,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Features, FormatVersion, Identity, IdentityFault, LENGTH};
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
        let mut newer = sample().encode().to_vec();
        newer[16] = 4;
        newer.extend([0; 100]);
        assert_eq!(Identity::decode(&newer), Err(IdentityFault::Version(4)));
        assert_eq!(Identity::decode(b"SQLite format 3\0 and more"), Err(IdentityFault::Foreign));
    }

    #[test]
    fn unknown_incompatible_features_are_refused() {
        let mut identity = sample();
        identity.features.incompatible = 256;
        assert_eq!(Identity::decode(&identity.encode()), Err(IdentityFault::Features(256)));
        identity.features = Features { compatible: 1, read_only_compatible: 2, incompatible: 0 };
        assert_eq!(Identity::decode(&identity.encode()), Ok(identity));
    }
}
