//! The soak of a bucket, on an object store in memory that counts its requests.
//!
//! A running writer collects garbage on a timer, which the wall clock does not move. So each round has new writers.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use pentad_any::keyspace::wait;
use pentad_any::{Database, ObjectOptions};
use pentad_object_backend::Retention;
use pentad_object_backend::object_store::{ObjectMeta, ObjectStore as _};
use pentad_testkit::PATIENCE;

use crate::clock::{Clock, STEP};
use crate::jobs;
use crate::measures::soak;
use crate::service::Service;
use crate::workload::{self, WINDOW_BYTES};

/// Every sixteenth writer collects garbage, so each cycle has one collection.
const WRITERS_PER_ROUND: u64 = 4;

#[test]
fn f33_a_bucket_does_not_age() {
    let (mut clock, service) = (Clock::new(), Service::new());
    let options = ObjectOptions::new()
        .patience(PATIENCE)
        .refresh(Duration::from_millis(30))
        .retention(Retention::Bytes(WINDOW_BYTES));
    let open = || Database::new(options.open_on(service.clone(), "s").unwrap().keyspace());
    workload::load(&open());
    soak("bucket", |round, measures| {
        clock.advance();
        (1..WRITERS_PER_ROUND).for_each(|_| jobs::write_and_close(&open()));
        let store = open();
        workload::run_application(&store, round);
        workload::log_in(&store, round, STEP / 2);
        workload::measure_calls(&store, &mut workload::watch_news(&store), measures);
        let requests = (0..8).map(|_| {
            service.requests();
            store.increment("visits", 1).unwrap();
            service.requests().len() as u64
        });
        measures.record("requests of an increment", requests.min().unwrap());
        // The heap includes the objects.
        measures.process();
        store.close().unwrap();
        let objects: Vec<ObjectMeta> = wait(service.objects.list(None).try_collect()).unwrap();
        measures.record("bytes in the bucket", objects.iter().map(|object| object.size).sum());
        // Each writer leaves one empty object for ever, which shuts out a paused predecessor.
        let fences = 1 + WRITERS_PER_ROUND * u64::from(round + 1);
        measures.record("objects besides fences", objects.len() as u64 - fences);
    });
}
