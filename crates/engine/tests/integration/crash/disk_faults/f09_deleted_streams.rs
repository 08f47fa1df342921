//! F09: a compaction on a nearly full disk works in steps, and skips the segments without garbage. It must
//! still free the deleted streams that are shorter than the live rows around them.

use std::io::Write as _;
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::{Options, Retention, Store, WatchFilter};

const SEGMENT_HEADER_BYTES: usize = 128;
const STREAMS: usize = 20;
const STREAM_BYTES: usize = 150_000;

/// A store with two rows and one stream in each segment.
fn open_and_fill(disk: &SimDisk, clock: &Arc<SimClock>) -> Store {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: clock.clone(),
        background: false,
        ..Environment::real()
    };
    let options = Options::new().environment(environment).segment_bytes(256 << 10);
    let store = options.retention(Retention::Commits(0)).open("/store").unwrap();
    for number in 0..STREAMS {
        store.put(format!("row {number}"), vec![1; 100_000]).unwrap();
        store.put(format!("another row {number}"), vec![2; 100_000]).unwrap();
        let mut stream = store.stream().unwrap();
        stream.write_all(&vec![3; STREAM_BYTES]).unwrap();
        store.put(format!("stream {number}"), stream.finish().unwrap()).unwrap();
    }
    store
}

fn delete_streams(store: &Store) {
    store.delete_prefix("stream").unwrap();
    store.put("later", "commit").unwrap();
}

/// Leaves too little space for a copy of all rows.
fn shrink(disk: &SimDisk) {
    disk.set_capacity(Some(disk.used_bytes() + (2 << 20)));
}

fn stream_files(store: &Store) -> usize {
    usize::try_from(store.stats().stream_bytes).unwrap() / STREAM_BYTES
}

#[test]
fn f09_a_compaction_in_steps_frees_deleted_streams_between_live_rows() {
    let disk = SimDisk::new(1);
    let store = open_and_fill(&disk, &Arc::new(SimClock::new(1)));
    delete_streams(&store);
    assert_eq!(stream_files(&store), STREAMS);

    shrink(&disk);
    store.compact().unwrap();
    assert_eq!(stream_files(&store), 0);
    assert_eq!(store.len(), 41);
}

#[test]
fn f09_a_watch_delays_the_freeing_of_short_streams_only_for_a_while() {
    let disk = SimDisk::new(1);
    let clock = Arc::new(SimClock::new(1));
    let store = open_and_fill(&disk, &clock);
    delete_streams(&store);
    // A store with a watch keeps its newest commits. These puts push the streams out of that window.
    let _watch = store.watch(WatchFilter::All, None).unwrap();
    for number in 0..200 {
        store.put(format!("later {number}"), vec![4; 100_000]).unwrap();
    }

    shrink(&disk);
    store.compact().unwrap();
    clock.advance(10_000_000_000);
    shrink(&disk);
    store.compact().unwrap();
    assert_eq!(stream_files(&store), 0);
}

#[test]
fn f09_an_unreadable_segment_keeps_no_streams_of_earlier_segments() {
    let disk = SimDisk::new(1);
    let store = open_and_fill(&disk, &Arc::new(SimClock::new(1)));
    delete_streams(&store);
    let logs =
        Vec::from_iter(disk.image().into_keys().filter(|path| path.extension() == Some("log".as_ref())));
    // This overwrites the header of the first frame in the sixteenth segment.
    disk.edit(&logs[15], |bytes| bytes[SEGMENT_HEADER_BYTES..][..8].fill(0xFF));

    shrink(&disk);
    store.compact().unwrap();
    assert_eq!(stream_files(&store), STREAMS - 15);
}
