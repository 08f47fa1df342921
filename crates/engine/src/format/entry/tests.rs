//! Tests of entries: round trips, sizes, and invalid bytes.

use proptest::prelude::{Just, Strategy, any, prop_assert_eq, prop_oneof, proptest};

use super::{EntryFault, EntryHead, KeyRevision, Moved, Place, Plain, Subject};
use crate::format::NUMBERS_END;
use crate::numbers::{SegmentId, Sequence, Timestamp};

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

/// The fast decoder accepts exactly the plain entries, and returns the same facts.
fn check_plain(bytes: &[u8], head: &EntryHead<'_>, start: u64, alignment: u64) {
    let slice = |at: u64, length: u64| {
        bytes.get(usize::try_from(at - start).ok()?..)?.get(..usize::try_from(length).ok()?)
    };
    let plain = Plain::decode(slice, start, alignment);
    let layout = head.layout(start, alignment);
    let is_in_one_piece =
        layout.table.is_none() && !matches!(head.place, Place::External { .. } | Place::Linked(_));
    assert_eq!(
        plain.is_some(),
        is_in_one_piece && matches!(head.subject, Subject::Key(_) | Subject::Named(_))
    );
    let Some(plain) = plain else { return };
    let key = slice(plain.key, plain.key_length).unwrap();
    assert_eq!(if plain.is_named() { Subject::Named(key) } else { Subject::Key(key) }, head.subject);
    let Plain { payload_length: length, checksum, .. } = plain;
    let place = match (plain.is_tombstone(), plain.is_compressed()) {
        (true, _) => Place::None,
        (false, true) => Place::Compressed { length, checksum },
        (false, false) => Place::Inline { length, checksum },
    };
    assert_eq!((place, plain.layout(start), plain.deadline), (head.place, layout, head.deadline));
    assert_eq!(plain.sequence, head.moved.map(|moved| moved.sequence));
    assert_eq!(plain.key_revision(slice), Some(head.revision));
    assert!(Plain::decode_first(bytes, start, alignment).is_none_or(|first| first == plain));
}

proptest! {
    #[test]
    fn heads_round_trip(
        key in proptest::collection::vec(any::<u8>(), 0..300),
        hash in proptest::option::of(any::<u64>()),
        place in place(),
        deadline in proptest::option::of(any::<u64>()),
        moved in proptest::option::of((0..NUMBERS_END, any::<u64>(), any::<u32>())),
        revision in proptest::option::of((1..NUMBERS_END, 1..=u32::MAX)),
        start in (16u64..10_000).prop_map(|n| n * 8),
        wide in any::<bool>(),
    ) {
        let alignment = if wide { 64 } else { 8 };
        let head = EntryHead {
            subject: hash.map_or(Subject::Key(&key), Subject::Hash),
            place,
            deadline: deadline.filter(|_| place != Place::None).map(Timestamp),
            moved: moved.map(|(s, t, ordinal)| Moved { sequence: Sequence(s), time: Some(Timestamp(t)), ordinal }),
            // A moved entry always has a key revision, and a tombstone never has one.
            revision: match revision.filter(|_| place != Place::None) {
                None => moved.map(|_| KeyRevision::UNKNOWN),
                Some((created, versions)) => Some(KeyRevision { created: Sequence(created), versions }),
            },
        };
        let mut bytes = Vec::new();
        head.encode(&mut bytes);
        prop_assert_eq!(bytes.len() as u64, head.head_length());
        let layout = head.layout(start, alignment);
        prop_assert_eq!(EntryHead::decode(&bytes, start, alignment), Ok((head, layout)));
        check_plain(&bytes, &head, start, alignment);
        if layout.payload_length > 0 {
            prop_assert_eq!(layout.payload % alignment, 0);
        }
        prop_assert_eq!(layout.end % 8, 0);
        prop_assert_eq!(EntryHead::decode(&bytes[..bytes.len() - 1], start, alignment), Err(EntryFault::Short));
    }

    #[test]
    fn packed_heads_round_trip_and_are_at_most_a_word_longer_than_in_the_log(
        (key, length, sequence, ordinal) in (number(16), number(20), number(42), number(20)),
        (kind, is_tombstone, ends, is_first) in (0..5, any::<bool>(), any::<bool>(), any::<bool>()),
        flipped in 0..64_usize,
        is_compressed in any::<bool>(),
    ) {
        let full = vec![7; 4 + usize::try_from(key).unwrap()];
        let subject = match kind {
            0 => Subject::Key(&full[4..]),
            1 => Subject::Named(&full),
            2 => Subject::Hash(key),
            3 => Subject::NamedHash(crate::format::keyspace::Keyspace::of_full(&full), key),
            _ => Subject::System(&full[4..]),
        };
        let sequence = Sequence(sequence + 1);
        let ordinal = u32::try_from(ordinal).unwrap();
        let is_value = kind < 4 && !is_tombstone;
        let logged = EntryHead {
            subject,
            place: match length {
                _ if is_tombstone => Place::None,
                1.. if is_compressed && is_value => Place::Compressed { length, checksum: 9 },
                _ => Place::Inline { length, checksum: 9 },
            },
            deadline: (ends && is_value).then_some(Timestamp(3)),
            moved: None,
            revision: (is_value && !is_first).then(|| KeyRevision::first(Sequence(1)).next()),
        };
        let implied = if is_value { KeyRevision::first(sequence) } else { KeyRevision::UNKNOWN };
        let moved = Some(Moved { sequence, time: None, ordinal });
        let head = EntryHead { moved, revision: logged.revision.or(Some(implied)), ..logged };
        let mut bytes = Vec::new();
        head.encode(&mut bytes);
        prop_assert_eq!(bytes.len() as u64, head.head_length());
        proptest::prop_assert!([0, 8].contains(&(head.head_length() - logged.head_length())));
        prop_assert_eq!(EntryHead::decode(&bytes, 128, 8), Ok((head, head.layout(128, 8))));

        check_plain(&bytes, &head, 128, 8);
        let mut in_the_log = Vec::new();
        logged.encode(&mut in_the_log);
        check_plain(&in_the_log, &logged, 128, 8);

        // No other bytes mean the same.
        bytes[flipped / 8] ^= 1 << (flipped % 8);
        if let Ok((other, _)) = EntryHead::decode(&bytes, 128, 8) {
            let mut again = Vec::new();
            other.encode(&mut again);
            proptest::prop_assert!(bytes.starts_with(&again));
        }
    }

    #[test]
    fn f14_arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
        if let Ok((head, layout)) = EntryHead::decode(&bytes, 128, 8) {
            prop_assert_eq!(head.layout(128, 8), layout);
        }
    }
}

#[test]
fn a_short_entry_costs_twelve_bytes() {
    let head = EntryHead {
        subject: Subject::Key(b"0123456789abcdef"),
        place: Place::Inline { length: 100, checksum: 1 },
        deadline: None,
        moved: None,
        revision: None,
    };
    assert_eq!(head.head_length(), 12 + 16);
    assert_eq!(head.layout(128, 8).end - 128, 136, "28 and 4 of padding, 100 and 4");
    let again = EntryHead { revision: Some(KeyRevision::first(Sequence(1)).next()), ..head };
    assert_eq!(again.head_length(), 24 + 16);
    assert_eq!(again.layout(128, 8).end - 128, 144, "40, 100 and 4");
}

/// A moved entry with the greatest possible sequence once made a store open at that sequence, and the next
/// commit panicked. Found by fuzzing.
#[test]
fn f15_an_entry_with_a_number_that_no_store_reaches_is_malformed() {
    let sound = EntryHead {
        subject: Subject::Key(b"key"),
        place: Place::External { segment: SegmentId(2), length: 3, checksum: 4 },
        deadline: None,
        moved: Some(Moved { sequence: Sequence(5), time: Some(Timestamp(u64::MAX)), ordinal: 6 }),
        revision: Some(KeyRevision::first(Sequence(4))),
    };
    let decoded = |head: EntryHead<'_>| {
        let mut bytes = Vec::new();
        head.encode(&mut bytes);
        EntryHead::decode(&bytes, 128, 8).map(|_| ())
    };
    assert_eq!(decoded(sound), Ok(()));
    let late = Moved { sequence: Sequence(NUMBERS_END), time: None, ordinal: 0 };
    let revision = |created, versions| Some(KeyRevision { created: Sequence(created), versions });
    let unmoved = EntryHead { moved: None, ..sound };
    assert_eq!(decoded(unmoved), Ok(()));
    let far = |segment, length| Place::External { segment: SegmentId(segment), length, checksum: 4 };
    for head in [
        EntryHead { moved: Some(late), ..sound },
        EntryHead { place: far(NUMBERS_END, 3), ..sound },
        EntryHead { revision: revision(NUMBERS_END, 1), ..sound },
        EntryHead { revision: revision(0, 1), ..unmoved },
        EntryHead { revision: revision(1, 0), ..unmoved },
        EntryHead { place: Place::None, ..unmoved },
        EntryHead {
            subject: Subject::System(b"key"),
            place: Place::Inline { length: 1, checksum: 1 },
            ..unmoved
        },
        EntryHead { place: far(2, NUMBERS_END), ..sound },
    ] {
        assert_eq!(decoded(head), Err(EntryFault::Malformed), "{head:?}");
    }
}
