//! Tests that the verifier notices a gap in the log, although every listed file is sound. Each test changes a
//! copy of the catalog, and verifies the unchanged files against that copy.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use pentad_core::reports::Damage;

use super::{Verifier, VerifyInput};
use crate::api::store::Store;
use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::options::{Options, Retention};

/// A closed store on a simulated disk. Its 20 values of 1000 bytes fill several segments of 4 KiB.
fn closed_store() -> Store {
    let environment = Environment {
        disk: Arc::new(SimDisk::new(1)),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().segment_bytes(4096).retention(Retention::All).environment(environment);
    let store = options.open("/store").unwrap();
    for number in 0..20 {
        store.put(format!("{number}"), vec![7; 1000]).unwrap();
    }
    store.close().unwrap();
    store
}

/// The damage that the verifier finds if `catalog` describes the files of `store`.
fn damage(store: &Store, catalog: Catalog) -> Vec<Damage> {
    let state = &store.locked().state;
    let input = VerifyInput {
        disk: &*state.environment.disk,
        dir: Path::new("/store"),
        store_id: state.log.identity.store_id,
        alignment: state.log.identity.alignment.bytes(),
        catalog,
        published: None,
        throttle: None,
    };
    Verifier::new(input, &mut |_| ControlFlow::Continue(())).run().unwrap().damage
}

#[test]
fn f03_a_segment_that_is_missing_from_the_middle_of_the_log_is_reported() {
    let store = closed_store();
    let complete = store.locked().state.log.catalog.current().clone();
    assert_eq!(damage(&store, complete.clone()), []);
    assert!(complete.segments.len() > 4);
    assert!(complete.segments.iter().all(|segment| segment.kind == SegmentKind::Log));

    // Leave out each segment but the first and the last. The finding names the next file, and the first lost
    // commit.
    for missing in 1..complete.segments.len() - 1 {
        let mut catalog = complete.clone();
        let previous = catalog.segments[missing - 1].sealed.unwrap();
        catalog.segments.remove(missing);
        let found = damage(&store, catalog);
        let [hole] = &found[..] else { panic!("one hole: {found:?}") };
        let next_file = format!("{:016x}.log", complete.segments[missing + 1].id.0);
        assert!(hole.file.ends_with(next_file), "{hole:?}");
        assert!(hole.what.contains("a segment is missing"), "{hole:?}");
        assert_eq!(hole.sequence, Some(previous.last_sequence.next()));
    }

    // Compaction removes the oldest segments, so their absence is no damage.
    let mut oldest_compacted = complete;
    oldest_compacted.segments.remove(0);
    assert_eq!(damage(&store, oldest_compacted), [], "the log may begin anywhere");
}

#[test]
fn f03_a_hole_in_the_sequences_is_reported_though_no_frame_is_missing() {
    let store = closed_store();
    let mut catalog = store.locked().state.log.catalog.current().clone();
    // The second segment claims one commit too many, so the third segment begins with an unexpected commit.
    catalog.segments[1].sealed.as_mut().unwrap().last_sequence.0 += 1;
    let found = damage(&store, catalog);
    let [hole] = &found[..] else { panic!("one hole: {found:?}") };
    assert!(hole.what.contains("expected commit"), "{hole:?}");
}
