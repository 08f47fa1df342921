//! Services that lose objects, refuse requests or ignore conditions; wrong clocks; unfinished creations (F30).

use std::io;
use std::sync::atomic::Ordering;

use pentad_keyspace::{At, wait};
use pentad_object_backend::object_store::ObjectStoreExt as _;
use pentad_object_backend::{Error, ErrorKind};
use pentad_traits::StoreEngine as _;

use crate::service::{Service, options, put};
use crate::stores::len;

#[track_caller]
fn assert_names(error: &Error, kind: ErrorKind, cause: &str) {
    assert!(error.kind() == kind && error.to_string().contains(cause), "{error:?}");
}

/// Readers took the gap for the end of the log, and a writer put its fence there.
#[test]
fn f30_a_gap_in_the_log_is_damage_for_readers_and_writers() {
    let service = Service::new();
    let (writer, follower) = (service.writer().unwrap(), service.reader().unwrap());
    wait(follower.keyspace().view(At::NOW)).unwrap();
    (0..6).for_each(|key| put(&writer, key, 1).unwrap());
    let log = service.paths("s/wal");
    for lost in &log[..6] {
        let damaged = service.fork();
        damaged.lose(lost);
        let paths = || ["s/wal", "s/manifest", "s/compacted"].map(|folder| damaged.paths(folder));
        let before = paths();
        assert_names(&damaged.writer().unwrap_err(), ErrorKind::Damaged, lost.as_ref());
        assert_eq!(paths(), before);
        assert_names(&damaged.reader().unwrap_err(), ErrorKind::Damaged, lost.as_ref());
    }
    service.lose(&log[3]);
    let error = wait(follower.keyspace().view(At::NOW)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Damaged, "{error}");
}

/// The object passed for the fence of a writer.
#[test]
fn f30_an_emptied_object_in_the_log_is_damage() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    (0..6).for_each(|key| put(&writer, key, 1).unwrap());
    for emptied in &service.paths("s/wal")[1..6] {
        let damaged = service.fork();
        wait(damaged.objects.put(emptied, "".into())).unwrap();
        for opened in [damaged.reader(), damaged.writer()] {
            assert_names(&opened.unwrap_err(), ErrorKind::Damaged, emptied.as_ref());
        }
    }
}

#[test]
fn f30_a_store_without_its_manifests_is_not_created_again() {
    let service = Service::new();
    put(&service.writer().unwrap(), "k", 1).unwrap();
    service.paths("s/manifest").iter().for_each(|path| service.lose(path));
    for opened in [service.reader(), service.writer()] {
        assert_names(&opened.unwrap_err(), ErrorKind::Damaged, "manifests");
    }
}

/// Two writers on such a service overwrote each other's log.
#[test]
fn f30_a_service_that_ignores_conditions_gets_no_writer() {
    let (empty, filled) = (Service::new(), Service::new());
    put(&filled.writer().unwrap(), "k", 1).unwrap();
    for service in [empty, filled] {
        service.ignores_conditions.store(true, Ordering::SeqCst);
        assert_names(&service.writer().unwrap_err(), ErrorKind::InvalidInput, "ignores conditional puts");
    }
}

/// SlateDB refused every write with "invalid clock tick" until the time had caught up.
#[test]
fn f30_writers_continue_after_a_clock_that_was_ahead() {
    let service = Service::new();
    let ahead = options().clock(|| u64::MAX / 2).open_on(service.clone(), "s").unwrap();
    put(&ahead, "ahead", 1).unwrap();
    let killed = service.fork();
    ahead.store().compact().unwrap();
    ahead.close().unwrap();
    for service in [killed, service] {
        let writer = service.writer().unwrap();
        put(&writer, "right", 1).unwrap();
        writer.store().compact().unwrap();
        writer.close().unwrap();
        assert_eq!(len(&service.reader().unwrap()), 2);
    }
}

/// SlateDB repeated the upload without end, and writes waited for it.
#[test]
fn f30_refused_tables_fail_commits_and_streams_in_words() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    service.refuse("put s/compacted");
    let (acknowledged, error) =
        (0..20).find_map(|key| Some((key, put(&writer, key, 4 << 20).err()?))).unwrap();
    assert_names(&error, ErrorKind::Unavailable, "403 Forbidden: AccessDenied: Not today;");
    let error = io::Error::from(writer.keyspace().upload().unwrap().write(&vec![0; 48 << 20]).unwrap_err());
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
    assert_names(&writer.close().unwrap_err(), ErrorKind::Unavailable, "AccessDenied");
    assert!(service.fork().writer().unwrap().keyspace().sequence_seen() >= acknowledged);
}

#[test]
fn f30_refused_requests_end_an_open_or_a_compaction_with_their_cause() {
    let sound = Service::new();
    put(&sound.writer().unwrap(), "k", 1).unwrap();
    for refused in
        ["list", "get s/manifest", "put s/manifest", "get s/compacted", "put s/compactions", "delete"]
    {
        let service = sound.fork();
        service.refuse(refused);
        let error = service.writer().and_then(|writer| writer.store().compact()).expect_err(refused);
        assert_names(&error, ErrorKind::Unavailable, "AccessDenied");
    }
}

#[test]
fn f30_a_compaction_names_a_damaged_table() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    (0..10).for_each(|key| put(&writer, key, 10_000).unwrap());
    writer.close().unwrap();
    let table = service.paths("s/compacted").remove(0);
    let mut bytes = wait(async { service.objects.get(&table).await?.bytes().await }).unwrap().to_vec();
    bytes[50_000] ^= 1;
    wait(service.objects.put(&table, bytes.into())).unwrap();
    assert_names(
        &service.writer().unwrap().store().compact().unwrap_err(),
        ErrorKind::Damaged,
        table.as_ref(),
    );
}

/// The slower creator took the objects of the faster one for foreign or damaged ones.
#[test]
fn f30_the_slower_of_two_creators_follows_the_faster_one() {
    for request in ["list s", "put s/pentad-store", "list s/claims", "put s/claims"] {
        let service = Service::new();
        let other = service.clone();
        service.before(request, move || put(&other.writer().unwrap(), "faster", 1).unwrap());
        let writer = options().take_over(false).open_on(service, "s").expect(request);
        put(&writer, "slower", 1).unwrap();
        assert_eq!(len(&writer), 2, "{request}");
    }
}

/// Readers called a marker without a manifest damaged.
#[test]
fn f30_the_next_writer_finishes_an_interrupted_creation() {
    for (request, read) in [("put s/manifest", Err(ErrorKind::StoreNotFound)), ("put s/wal", Ok(0))] {
        let service = Service::new();
        service.refuse(request);
        service.writer().unwrap_err();
        let service = service.fork();
        assert_eq!(
            service.reader().map(|reader| reader.keyspace().sequence_seen()).map_err(|error| error.kind()),
            read
        );
        put(&service.writer().unwrap(), "k", 1).unwrap();
    }
}

/// SlateDB read the manifests again without end.
#[test]
fn a_boundary_above_all_manifests_is_damage() {
    let service = Service::new();
    service.writer().unwrap().close().unwrap();
    let boundary = "s/gc/manifest.boundary";
    for text in ["1000", "no number"] {
        wait(service.objects.put(&boundary.into(), text.into())).unwrap();
        for opened in [service.reader(), service.writer()] {
            assert_names(&opened.unwrap_err(), ErrorKind::Damaged, boundary);
        }
    }
    service.lose(&boundary.into());
    service.writer().unwrap();
}

#[test]
fn a_boundary_above_all_manifests_holds_up_no_open_handle() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    let reader = service.reader().unwrap();
    put(&writer, "key", 1).unwrap();
    wait(reader.keyspace().view(At::NOW)).unwrap();

    let boundary = "s/gc/manifest.boundary";
    wait(service.objects.put(&boundary.into(), "1000".into())).unwrap();
    let error = wait(reader.keyspace().view(At::NOW)).map(drop).unwrap_err();
    assert!(error.to_string().contains(boundary), "{error}");
    assert_names(&writer.store().compact().unwrap_err(), ErrorKind::Damaged, boundary);
    // Only the end of these calls matters.
    drop(reader.close());
    drop(writer.close());

    service.lose(&boundary.into());
    assert!(service.writer().unwrap().get(b"key").unwrap().is_some());
}

/// SlateDB keeps the highest boundary that it has read, and read the manifests again without end.
#[test]
fn a_wrong_boundary_that_is_gone_again_holds_up_no_open_handle() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    put(&writer, "key", 1).unwrap();
    writer.close().unwrap();
    let reader = service.reader().unwrap();
    wait(reader.keyspace().view(At::NOW)).unwrap();

    let boundary = "s/gc/manifest.boundary";
    wait(service.objects.put(&boundary.into(), "1000".into())).unwrap();
    let hooked = service.clone();
    service.before("get s/gc/manifest.boundary", move || {
        hooked.clone().before("get s/manifest", move || hooked.lose(&boundary.into()));
    });
    wait(reader.keyspace().view(At::NOW)).unwrap();
    assert_eq!(service.paths("s/gc"), [], "the reader did not read the boundary");
    assert!(reader.get(b"key").unwrap().is_some());
}

#[test]
fn a_boundary_above_all_plans_fails_the_compaction_until_it_is_moved_away() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    let compact = || {
        put(&writer, "key", 1).unwrap();
        writer.store().compact()
    };
    compact().unwrap();
    let boundary = "s/gc/compactions.boundary";
    wait(service.objects.put(&boundary.into(), "1000".into())).unwrap();
    assert_names(&compact().unwrap_err(), ErrorKind::Damaged, boundary);
    service.lose(&boundary.into());
    compact().unwrap();
}
