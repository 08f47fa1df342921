//! Tests of the headers of entries: round trips, sizes, and invalid bytes.
//!
//! A moved entry that omits the time of its commit has a shorter, packed header.

use proptest::prelude::{Just, Strategy, any, prop_assert_eq, prop_oneof, proptest};

use super::{EntryFault, EntryHeader, KeyRevision, Moved, Naming, Outline, Place, Plain, Subject};
use crate::format::NUMBERS_END;
use crate::format::bytes::{u32_at, u64_at};
use crate::numbers::{SegmentId, Sequence, Timestamp};

/// The offset of the first entry and the alignment of values, for the tests that do not vary them.
const START: u64 = 128;
const ALIGNMENT: u64 = 8;

/// Where a value is. Inline values reach 3 MiB, so that many are above the 1 MiB at which chunks begin.
fn place() -> impl Strategy<Value = Place> {
    prop_oneof![
        Just(Place::None),
        (0u64..3 << 20, any::<u32>()).prop_map(|(length, checksum)| Place::Inline { length, checksum }),
        (0..NUMBERS_END, 0..NUMBERS_END, any::<u32>()).prop_map(|(id, length, checksum)| Place::External {
            segment: SegmentId(id),
            length,
            checksum
        }),
    ]
}

/// Numbers of every width up to `bits`.
fn number(bits: u32) -> impl Strategy<Value = u64> {
    (0..1_u64 << bits, 0..=bits).prop_map(|(number, shift)| number >> shift)
}

/// Checks the outline of the encoded `bytes` against `header`. It may decline an entry, but must not disagree.
fn check_outline(bytes: &[u8], header: &EntryHeader<'_>) {
    let outline = Outline::of(bytes);
    let at = |offset: u64| usize::try_from(offset).unwrap();
    for naming in [Naming::Key, Naming::NamespaceAndKey, Naming::Hash] {
        let Some(name_at) = outline.name_at(naming) else { continue };
        let name = &bytes[at(name_at)..];
        let (subject, key_length) = match naming {
            Naming::Key => (Subject::Key(name), name.len()),
            Naming::NamespaceAndKey => (Subject::Named(name), name.len() - 4),
            Naming::Hash => (Subject::Hash(u64_at(name, 0)), 0),
        };
        let value = Place::Inline {
            length: outline.payload_length,
            checksum: u32_at(bytes, at(Outline::CHECKSUM_AT)),
        };
        let is_tombstone = !outline.is_lasting() && outline.deadline_at().is_none();
        let place = if is_tombstone { Place::None } else { value };
        let deadline = outline.deadline_at().map(|offset| Timestamp(u64_at(bytes, at(offset))));
        assert_eq!((place, deadline), (header.place, header.deadline));
        match header.subject {
            // The log stores a system entry under the number of a reserved namespace.
            Subject::System(key) => assert_eq!(subject, Subject::Named(&[&[0xff; 4], key].concat())),
            _ => assert_eq!(subject, header.subject),
        }
        assert_eq!(at(outline.key_length), key_length);
        assert!(name_at + 4 <= Outline::KEY_AT_MAX, "with the number of a namespace");
    }

    // The commonest entries must stay on the short path.
    if let Subject::Key(key) = header.subject
        && let Place::Inline { length: ..=4096, .. } = header.place
        && header.moved.is_none_or(|moved| moved.time.is_none())
    {
        assert!(outline.name_at(Naming::Key).is_some());
        let is_first_version =
            header.moved.is_none() && header.revision.is_none() && header.deadline.is_none();
        assert_eq!(Outline::of_first_version(bytes, Naming::Key, key.len()).is_some(), is_first_version);
        assert!(Outline::of_first_version(bytes, Naming::Key, key.len() + 1).is_none());
        let lasting = Outline::of_lasting(bytes, Naming::Key, key.len());
        assert_eq!(lasting.is_some(), header.moved.is_none() && header.deadline.is_none());
        assert!(lasting.is_none_or(|lasting| lasting.name_at(Naming::Key) == outline.name_at(Naming::Key)));
        assert!(Outline::of_lasting(bytes, Naming::Key, key.len() + 1).is_none());
        assert!(Outline::of_first_version(bytes, Naming::NamespaceAndKey, key.len()).is_none());
    }
}

/// Checks the fast decoders against `header`, whose encoded `bytes` lie at `start`. `Plain` must accept exactly the
/// plain entries: tombstones and inline values without chunks, under a user's key. It must return the same
/// facts.
fn check_plain(bytes: &[u8], header: &EntryHeader<'_>, start: u64, alignment: u64) {
    check_outline(bytes, header);

    // The decoder reads by offsets in the segment.
    let slice = |offset: u64, length: u64| {
        let from = usize::try_from(offset - start).ok()?;
        let length = usize::try_from(length).ok()?;
        bytes.get(from..)?.get(..length)
    };
    let plain = Plain::decode(slice, start, alignment);
    let layout = header.layout(start, alignment);
    let is_in_one_piece =
        layout.table.is_none() && !matches!(header.place, Place::External { .. } | Place::Linked(_));
    let has_user_key = matches!(header.subject, Subject::Key(_) | Subject::Named(_));
    assert_eq!(plain.is_some(), is_in_one_piece && has_user_key);
    let Some(plain) = plain else { return };

    let key = slice(plain.key, plain.key_length).unwrap();
    let subject = if plain.is_named() { Subject::Named(key) } else { Subject::Key(key) };
    assert_eq!(subject, header.subject);
    let Plain { payload_length: length, checksum, .. } = plain;
    let place = if plain.is_tombstone() {
        Place::None
    } else if plain.is_compressed() {
        Place::Compressed { length, checksum }
    } else {
        Place::Inline { length, checksum }
    };
    assert_eq!((place, plain.layout(start), plain.deadline), (header.place, layout, header.deadline));
    assert_eq!(plain.sequence, header.moved.map(|moved| moved.sequence));
    assert_eq!(plain.key_revision(slice), Some(header.revision));

    // The shortcut for entries without flags may decline, but must not disagree.
    assert!(Plain::decode_first(bytes, start, alignment).is_none_or(|first| first == plain));
}

proptest! {
    #[test]
    fn headers_round_trip(
        key in proptest::collection::vec(any::<u8>(), 0..300),
        hash in proptest::option::of(any::<u64>()),
        place in place(),
        deadline in proptest::option::of(any::<u64>()),
        moved in proptest::option::of((0..NUMBERS_END, any::<u64>(), any::<u32>())),
        revision in proptest::option::of((1..NUMBERS_END, 1..=u32::MAX)),
        start in (16u64..10_000).prop_map(|n| n * 8),
        is_cache_aligned in any::<bool>(),
    ) {
        let alignment = if is_cache_aligned { 64 } else { 8 };
        let header = EntryHeader {
            subject: hash.map_or(Subject::Key(&key), Subject::Hash),
            place,
            deadline: deadline.filter(|_| place != Place::None).map(Timestamp),
            moved: moved.map(|(sequence, time, ordinal)| Moved {
                sequence: Sequence(sequence),
                time: Some(Timestamp(time)),
                ordinal,
            }),
            // A tombstone has no key revision of its own. A moved entry always has one, perhaps `UNKNOWN`.
            revision: match revision.filter(|_| place != Place::None) {
                None => moved.map(|_| KeyRevision::UNKNOWN),
                Some((created, versions)) => Some(KeyRevision { created: Sequence(created), versions }),
            },
        };
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        prop_assert_eq!(bytes.len() as u64, header.header_length());
        let layout = header.layout(start, alignment);
        prop_assert_eq!(EntryHeader::decode(&bytes, start, alignment), Ok((header, layout)));
        check_plain(&bytes, &header, start, alignment);

        // The value and the next entry are aligned, and a header that lacks one byte is incomplete.
        if layout.payload_length > 0 {
            prop_assert_eq!(layout.payload % alignment, 0);
        }
        prop_assert_eq!(layout.end % 8, 0);
        let cut_short = &bytes[..bytes.len() - 1];
        prop_assert_eq!(EntryHeader::decode(cut_short, start, alignment), Err(EntryFault::Short));
    }

    #[test]
    fn packed_headers_round_trip_and_are_at_most_a_word_longer_than_in_the_log(
        (key_length, length, sequence, ordinal) in (number(16), number(20), number(42), number(20)),
        (subject_kind, is_tombstone, has_deadline, is_first_version) in
            (0..5, any::<bool>(), any::<bool>(), any::<bool>()),
        flipped_bit in 0..64_usize,
        is_compressed in any::<bool>(),
    ) {
        // The first 4 bytes are the number of a namespace. The length of the key also serves as a hash.
        let full = vec![7; 4 + usize::try_from(key_length).unwrap()];
        let subject = match subject_kind {
            0 => Subject::Key(&full[4..]),
            1 => Subject::Named(&full),
            2 => Subject::Hash(key_length),
            3 => Subject::NamedHash(crate::format::keyspace::Keyspace::of_full(&full), key_length),
            _ => Subject::System(&full[4..]),
        };
        // No commit has the sequence 0.
        let sequence = Sequence(sequence + 1);
        let ordinal = u32::try_from(ordinal).unwrap();
        let is_user_value = !matches!(subject, Subject::System(_)) && !is_tombstone;

        // The entry as a commit writes it. Only a user's value has a codec, a deadline or a key revision.
        let logged = EntryHeader {
            subject,
            place: match length {
                _ if is_tombstone => Place::None,
                1.. if is_compressed && is_user_value => Place::Compressed { length, checksum: 9 },
                _ => Place::Inline { length, checksum: 9 },
            },
            deadline: (has_deadline && is_user_value).then_some(Timestamp(3)),
            moved: None,
            revision: (is_user_value && !is_first_version).then(|| KeyRevision::first(Sequence(1)).next()),
        };

        // The entry after compaction has moved it. It has no time, so it is packed.
        let implied = if is_user_value { KeyRevision::first(sequence) } else { KeyRevision::UNKNOWN };
        let moved = Some(Moved { sequence, time: None, ordinal });
        let packed = EntryHeader { moved, revision: logged.revision.or(Some(implied)), ..logged };
        let mut bytes = Vec::new();
        packed.encode(&mut bytes);
        prop_assert_eq!(bytes.len() as u64, packed.header_length());
        proptest::prop_assert!([0, 8].contains(&(packed.header_length() - logged.header_length())));
        let layout = packed.layout(START, ALIGNMENT);
        prop_assert_eq!(EntryHeader::decode(&bytes, START, ALIGNMENT), Ok((packed, layout)));

        check_plain(&bytes, &packed, START, ALIGNMENT);
        let mut in_the_log = Vec::new();
        logged.encode(&mut in_the_log);
        check_plain(&in_the_log, &logged, START, ALIGNMENT);

        // Each header has one encoding. If a changed first word still decodes, it encodes to the same bytes.
        bytes[flipped_bit / 8] ^= 1 << (flipped_bit % 8);
        if let Ok((changed, _)) = EntryHeader::decode(&bytes, START, ALIGNMENT) {
            let mut encoded_again = Vec::new();
            changed.encode(&mut encoded_again);
            proptest::prop_assert!(bytes.starts_with(&encoded_again));
        }
    }

    #[test]
    fn f14_arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
        if let Ok((header, layout)) = EntryHeader::decode(&bytes, START, ALIGNMENT) {
            prop_assert_eq!(header.layout(START, ALIGNMENT), layout);
        }
    }
}

#[test]
fn a_value_whose_flags_are_damaged_has_not_the_outline_of_a_tombstone() {
    let place = Place::Inline { length: 5, checksum: 9 };
    let mut bytes = Vec::new();
    EntryHeader { subject: Subject::Key(b"key"), place, deadline: None, moved: None, revision: None }
        .encode(&mut bytes);
    bytes[0] ^= 1;
    let outline = Outline::of(&bytes);
    assert!(!outline.is_lasting());
    assert_eq!(outline.name_at(Naming::Key), None);
}

#[test]
fn a_short_entry_costs_twelve_bytes() {
    let header = EntryHeader {
        subject: Subject::Key(b"0123456789abcdef"),
        place: Place::Inline { length: 100, checksum: 1 },
        deadline: None,
        moved: None,
        revision: None,
    };
    assert_eq!(header.header_length(), 12 + 16);
    assert_eq!(header.layout(START, ALIGNMENT).end - START, 136, "28 and 4 of padding, 100 and 4");

    // A later version of the key also records its key revision, in 12 more bytes.
    let second = EntryHeader { revision: Some(KeyRevision::first(Sequence(1)).next()), ..header };
    assert_eq!(second.header_length(), 24 + 16);
    assert_eq!(second.layout(START, ALIGNMENT).end - START, 144, "40, 100 and 4");
}

/// A moved entry with the greatest possible sequence once made a store open at that sequence, and the next
/// commit panicked. Found by fuzzing.
#[test]
fn f15_an_entry_with_a_number_that_no_store_reaches_is_malformed() {
    let sound = EntryHeader {
        subject: Subject::Key(b"key"),
        place: Place::External { segment: SegmentId(2), length: 3, checksum: 4 },
        deadline: None,
        moved: Some(Moved { sequence: Sequence(5), time: Some(Timestamp(u64::MAX)), ordinal: 6 }),
        revision: Some(KeyRevision::first(Sequence(4))),
    };
    let decoded = |header: EntryHeader<'_>| {
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        EntryHeader::decode(&bytes, START, ALIGNMENT).map(|_| ())
    };
    assert_eq!(decoded(sound), Ok(()));
    let unmoved = EntryHeader { moved: None, ..sound };
    assert_eq!(decoded(unmoved), Ok(()));

    let too_late = Moved { sequence: Sequence(NUMBERS_END), time: None, ordinal: 0 };
    let revision = |created, versions| Some(KeyRevision { created: Sequence(created), versions });
    let external = |segment, length| Place::External { segment: SegmentId(segment), length, checksum: 4 };
    for header in [
        // A sequence, a segment id, a length or a creating commit is too large.
        EntryHeader { moved: Some(too_late), ..sound },
        EntryHeader { place: external(NUMBERS_END, 3), ..sound },
        EntryHeader { place: external(2, NUMBERS_END), ..sound },
        EntryHeader { revision: revision(NUMBERS_END, 1), ..sound },
        // Only one half of the key revision is 0, which means unknown.
        EntryHeader { revision: revision(0, 1), ..unmoved },
        EntryHeader { revision: revision(1, 0), ..unmoved },
        // A tombstone or a system entry has a key revision.
        EntryHeader { place: Place::None, ..unmoved },
        EntryHeader {
            subject: Subject::System(b"key"),
            place: Place::Inline { length: 1, checksum: 1 },
            ..unmoved
        },
    ] {
        assert_eq!(decoded(header), Err(EntryFault::Malformed), "{header:?}");
    }
}
