//! The answer 409 to a put, and the gaps that it left in the logs of earlier versions (F30).

use std::sync::Arc;

use pentad_keyspace::wait;
use pentad_object_backend::ErrorKind;
use pentad_object_backend::object_store::ObjectStoreExt as _;

use crate::service::{Service, put};
use crate::stores::get;

/// Opens the store as earlier versions did when their fence met a conflict.
fn skip_an_id(service: &Arc<Service>) {
    service.conflict("put s/wal", 0..1);
    let opened = tokio::runtime::Runtime::new().unwrap().block_on(slatedb::Db::open("s", service.clone()));
    assert!(opened.is_err() && service.has_sent_its_conflicts());
}

/// A conflict counted as an existing object: it left a gap in the log, or shut out the only writer.
#[test]
fn f30_every_put_is_repeated_after_a_conflict() {
    let puts = [
        ("put s/pentad", 2),
        ("put s/claims", 1),
        ("put s/wal", 2),
        ("put s/manifest", 3),
        ("put s/compact", 3),
    ];
    for (request, at) in puts.into_iter().flat_map(|(request, count)| (0..count).map(move |at| (request, at)))
    {
        let service = Service::new();
        service.conflict(request, at..at + 1);
        let writer = service.writer().expect(request);
        put(&writer, "k", 1).expect(request);
        writer.store().compact().expect(request);
        assert!(service.has_sent_its_conflicts(), "{request} {at}");
        assert_eq!(service.fork().writer().unwrap().keyspace().sequence_seen(), 1);
    }
}

#[test]
fn f30_endless_conflicts_fail_an_open_and_leave_no_gap() {
    let service = Service::new();
    service.conflict("put s/wal", 0..100);
    let error = service.writer().unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("409"), "{error:?}");
    assert_eq!(service.paths("s/wal"), []);
}

/// Nobody could open such a store.
#[test]
fn f30_a_store_opens_after_an_earlier_version_skipped_an_id() {
    let closed = Service::new();
    let writer = closed.writer().unwrap();
    put(&writer, "a", 1).unwrap();
    let killed = closed.fork();
    writer.close().unwrap();
    for service in [closed, killed] {
        skip_an_id(&service);
        let log = service.paths("s/wal");
        let reader = service.reader().unwrap().keyspace();
        assert!(get(&*reader, "a").is_some());
        assert_eq!(service.paths("s/wal"), log);
        let writer = service.writer().unwrap();
        put(&writer, "b", 1).unwrap();
        assert!(get(&*reader, "b").is_some());
        assert_eq!(crate::stores::len(&service.fork().writer().unwrap()), 2);
    }
}

/// Without a row behind the second fence, the loss would look like a skipped id.
#[test]
fn f30_a_lost_commit_before_the_fence_of_an_idle_writer_is_damage() {
    let service = Service::new();
    let first = service.writer().unwrap();
    put(&first, "k", 1).unwrap();
    let (service, commit) = (service.fork(), service.paths("s/wal").pop().unwrap());
    let _second = service.writer().unwrap();
    let damaged = service.fork();
    damaged.lose(&commit);
    for error in [damaged.writer().unwrap_err(), damaged.reader().unwrap_err()] {
        assert!(
            error.kind() == ErrorKind::Damaged && error.to_string().contains(commit.as_ref()),
            "{error:?}"
        );
    }
}

/// Garbage collection leaves only fences too, but the tables have the commits then.
#[test]
fn f30_a_reader_does_not_take_a_collected_log_for_a_skipped_id() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    put(&writer, "k", 1).unwrap();
    let (other, commit) = (service.clone(), service.paths("s/wal").pop().unwrap());
    service.before("list s/wal", move || {
        writer.close().unwrap();
        other.lose(&commit);
        wait(other.objects.put(&format!("s/wal/{:020}.sst", 3).into(), "".into())).unwrap();
    });
    assert_eq!(service.reader().unwrap().keyspace().sequence_seen(), 1);
}
