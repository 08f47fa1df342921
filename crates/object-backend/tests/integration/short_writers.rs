//! Writers that close after one commit do not repeat each other's merges.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use pentad_testkit::until;

use crate::service::{Service, noise, put};
use crate::stores::get;

/// Each writer adds a table. Four tables make a run, and four runs a long merge. Returns the downloaded bytes.
fn put_and_close(service: &Arc<Service>, keys: Range<u32>, length: usize) -> u64 {
    service.read_bytes.store(0, SeqCst);
    for key in keys {
        let writer = service.writer().unwrap();
        put(&writer, key, length).unwrap();
        writer.close().unwrap();
    }
    service.read_bytes.load(SeqCst)
}

/// A close gave up after two seconds, and every fourth writer began the merge again.
#[test]
fn a_short_writer_finishes_a_slow_merge() {
    let service = Service::new();
    service.long_read_delay_ms.store(3_000, SeqCst);
    put_and_close(&service, 0..20, 230_000);
    // These writers merge the last of those tables.
    put_and_close(&service, 20..24, 1);
    service.long_read_delay_ms.store(0, SeqCst);
    let bytes = put_and_close(&service, 24..29, 1);
    assert!(bytes < 16 * 230_000, "{bytes}");
}

/// Keeps a writer open until `is_done`, because the previous writer may have closed before its merge began.
fn merge_until(service: &Arc<Service>, is_done: impl Fn() -> bool) {
    let writer = service.writer().unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_done() {
        assert!(Instant::now() < deadline, "the writer does not merge");
        thread::sleep(Duration::from_millis(10));
    }
    writer.close().unwrap();
}

/// Lets a stalled merge read a few more rows, once the service has `tables` tables. SlateDB notices that it has
/// uploaded a table only at the next row.
fn release_stalled_reads_once(service: &Service, tables: usize) {
    until("the merge stalls", || service.has_stalled.load(SeqCst));
    until("the merge uploads a table", || service.paths("s/compacted").len() >= tables);
    // The task of the upload ends a moment after its last request.
    thread::sleep(Duration::from_secs(2));
    *service.stalls_after_bytes.lock().unwrap() = Some(service.read_bytes.load(SeqCst));
}

/// A close gave up before SlateDB had recorded the finished tables of the merge.
#[test]
fn the_next_writer_continues_a_merge_of_several_tables() {
    const LENGTH: usize = 3_500_000;
    let service = Service::new();
    for run in 1..=3 {
        put_and_close(&service, 4 * (run - 1)..4 * run, LENGTH);
        merge_until(&service, || service.paths("s/compacted").len() >= 5 * run as usize);
    }
    // This suffices for the fourth run and for one table of the long merge.
    *service.stalls_after_bytes.lock().unwrap() = Some(18 * LENGTH as u64);
    thread::scope(|scope| {
        // Each of the four runs comes from four tables, and the long merge adds one.
        scope.spawn(|| release_stalled_reads_once(&service, 4 * 5 + 1));
        put_and_close(&service, 12..16, LENGTH);
        merge_until(&service, || service.has_stalled.load(SeqCst));
    });
    *service.stalls_after_bytes.lock().unwrap() = None;

    let values = put_and_close(&service, 16..24, 1) / LENGTH as u64;
    assert!((4..14).contains(&values), "{values} of 16 values were downloaded");
    let reader = service.reader().unwrap().keyspace();
    let value = noise(0, LENGTH);
    for key in 0..16 {
        assert!(get(&*reader, &key.to_string()).unwrap() == value, "{key}");
    }
}

/// Every close waited five minutes for a merge that made no progress.
#[test]
fn a_close_leaves_a_stuck_merge_unfinished() {
    let service = Service::new();
    put_and_close(&service, 0..3, 900_000);
    service.long_read_delay_ms.store(240_000, SeqCst);
    if put_and_close(&service, 3..4, 1) < 900_000 {
        merge_until(&service, || service.read_bytes.load(SeqCst) >= 900_000);
    }
    assert_eq!(service.paths("s/compacted").len(), 4);
}
