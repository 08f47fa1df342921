//! Reads the version that a commit replaces, from the outline of its entry.
//!
//! Invariant: for an intact entry, the general decoder would give the same version.

use crate::format::address::Address;
use crate::format::bytes::u64_at;
use crate::format::entry::{KeyRevision, Layout, Naming, Outline};
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::format::{CHUNKED_ABOVE, UNIT};
use crate::index::{CommitPosition, IndexKey, PreviousVersion, Version, VersionKind, are_equal, size_in};
use crate::likely::{likely_some, require};
use crate::log::segment_table::Table;

/// The version at `address`, if it is a value of `name` without a deadline that compaction has not moved.
#[cfg_attr(optimized, inline(always))]
pub(super) fn logged_version(
    table: &Table,
    address: Address,
    name: &IndexKey<'_>,
    alignment: u64,
) -> Option<PreviousVersion> {
    let segment = likely_some!(table.in_slot(address.segment_slot()));
    let map = likely_some!(segment.kept_map());
    let offset = address.offset();
    let verified_end = likely_some!(segment.known_verified_end(offset));
    let fixed = likely_some!(map.lend(offset, Outline::BYTES));

    let name_length = name.key.len();
    let (naming, key_length) = match name.space {
        Space::Keys => (Naming::Key, name_length),
        Space::Named => (Naming::NamespaceAndKey, name_length - Keyspace::BYTES),
        Space::Hashes => (Naming::Hash, 0),
        Space::NamedHashes | Space::System => return None,
    };
    let outline = likely_some!(Outline::of_lasting(fixed, naming, key_length));
    let name_at = likely_some!(outline.name_at(naming));
    let header_length = name_at + name_length as u64;
    require!(outline.payload_length <= CHUNKED_ABOVE);
    require!(offset + header_length <= verified_end);
    let header = likely_some!(map.lend(offset, header_length));
    let (fields, stored) = likely_some!(header.split_at_checked(usize::try_from(name_at).ok()?));
    require!(if naming == Naming::Hash {
        u64_at(stored, 0) == name.hash
    } else {
        are_equal(name.key, stored)
    });

    let revision = if outline.has_revision() {
        Some(likely_some!(KeyRevision::decode(fields.last_chunk()?)))
    } else {
        None
    };
    // With the usual alignment as a constant, the arithmetic is shorter.
    let layout_with =
        |alignment| Layout::new(offset, offset + header_length, outline.payload_length, false, alignment);
    let layout = if alignment == UNIT {
        layout_with(UNIT)
    } else {
        std::hint::cold_path();
        layout_with(alignment)
    };
    let version = Version {
        address,
        bytes: layout.end - offset,
        size: size_in(name.space, name.key, outline.payload_length),
        kind: VersionKind::Value { deadline: None },
        commit_position: CommitPosition::Offset(segment.log_offset(offset)),
    };
    Some(PreviousVersion { version, revision })
}
