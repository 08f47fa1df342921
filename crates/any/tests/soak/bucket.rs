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
/// The oldest sorted run keeps its deleted rows until the newer runs have reached its size. That takes longer than a
/// short soak, and the timing of the merges decides which rows it has. So the size of a healthy bucket varies this much.
const UNMERGED_GROWTH_MAX: f64 = 2.0;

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
        measures.process(|| bytes(&service));
        store.close().unwrap();
        measures.record_with_limit("bytes in the bucket", bytes(&service), UNMERGED_GROWTH_MAX);
        // Each writer leaves one empty object for ever, which shuts out a paused predecessor.
        let fences = 1 + WRITERS_PER_ROUND * u64::from(round + 1);
        measures.record("objects besides fences", objects(&service).len() as u64 - fences);

        // Leaked rows survive a compaction. It runs on a copy, so that the bucket goes on ageing.
        let copy = service.fork();
        let backend = options.open_on(copy.clone(), "s").unwrap();
        backend.store().compact().unwrap();
        backend.store().close().unwrap();
        measures.record("bytes in a compacted copy", bytes(&copy));
    });
}

/// All objects but the claims. Those have a limit of their own, which a short soak does not reach.
fn objects(service: &Service) -> Vec<ObjectMeta> {
    let mut objects: Vec<ObjectMeta> = wait(service.objects.list(None).try_collect()).unwrap();
    objects.retain(|object| !object.location.as_ref().starts_with("s/claims/"));
    objects
}

fn bytes(service: &Service) -> u64 {
    objects(service).iter().map(|object| object.size).sum()
}
