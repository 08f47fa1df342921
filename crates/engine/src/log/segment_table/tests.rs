//! Tests that an old address never refers to a different segment, however often segments are added and
//! removed. An address names its segment by a slot of the segment table.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::{SegmentTable, Table};
use crate::env::Environment;
use crate::format::address::SLOTS;
use crate::format::catalog::SegmentDescription;
use crate::format::segment_header::SegmentKind;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, LogOffset, SegmentId};

/// A segment without a file. A stream segment serves for that, because only a read would map it.
fn segment(environment: &Environment, id: u64) -> Arc<Segment> {
    let description = SegmentDescription {
        id: SegmentId(id),
        kind: SegmentKind::Stream,
        nonce: Default::default(),
        base: LogOffset(0),
        first_frame: FrameNumber(0),
        sealed: None,
        payload_checksum: 0,
        payload_length: 0,
    };
    Arc::new(Segment::stream(Path::new(""), &description, Arc::clone(&environment.disk), Weak::new()))
}

#[test]
fn a_segment_stays_in_its_slot_while_others_come_and_go() {
    let environment = Environment::real();
    let table = SegmentTable::default();
    let kept = segment(&environment, 1);
    table.change([Arc::clone(&kept)], &[]);
    let slot = kept.slot();

    // Each step adds a segment, and removes the segment of the previous step.
    for id in 2..100 {
        let previous = (id > 2).then_some(SegmentId(id - 1));
        table.change([segment(&environment, id)], previous.as_slice());
        assert_eq!(kept.slot(), slot);
        let current = table.now();
        let in_slot = current.in_slot(usize::try_from(slot).unwrap()).expect("it was not removed");
        assert!(Arc::ptr_eq(in_slot, &kept));
    }

    assert_eq!(table.all().iter().map(|segment| segment.id.0).collect::<Vec<_>>(), [1, 99]);
    assert!(table.get(SegmentId(50)).is_none());
}

#[test]
fn a_segment_with_a_longer_map_takes_the_slot_of_the_one_before() {
    let environment = Environment::real();
    let table = SegmentTable::default();
    table.change([segment(&environment, 1), segment(&environment, 2)], &[]);
    let original = table.get(SegmentId(1)).unwrap();

    // A segment with a longer map is a new object with the same id.
    let replacement = segment(&environment, 1);
    table.change([Arc::clone(&replacement)], &[]);

    assert_eq!(replacement.slot(), original.slot());
    assert!(Arc::ptr_eq(&table.get(SegmentId(1)).unwrap(), &replacement));
    assert_eq!(table.all().len(), 2);
}

/// A delayed reader may hold the address of an entry whose segment is gone. It must find nothing there, and
/// not another segment.
#[test]
fn f12_a_slot_is_not_given_out_again_before_all_others_were() {
    let environment = Environment::real();
    let mut table = Table::default();
    let kept = segment(&environment, 0);
    table.insert(Arc::clone(&kept));

    // One segment at a time comes and goes, and each must get a slot that no segment has had.
    let mut given = BTreeSet::from([kept.slot()]);
    for id in 1..u64::from(SLOTS) {
        let next = segment(&environment, id);
        table.insert(Arc::clone(&next));
        assert!(given.insert(next.slot()), "slot {} was given out {id} segments ago at most", next.slot());
        table.remove(next.id);
        assert!(table.in_slot(usize::try_from(next.slot()).unwrap()).is_none());
    }

    // Every slot has been assigned once. So the table wraps around, and must skip the slot that is still in
    // use.
    let after_wrap = segment(&environment, u64::from(SLOTS));
    table.insert(Arc::clone(&after_wrap));
    assert_ne!(after_wrap.slot(), kept.slot());
    assert!(Arc::ptr_eq(table.in_slot(usize::try_from(kept.slot()).unwrap()).unwrap(), &kept));
}
