//! Ranges, readers, uploads, watches and stores that a program uses again after an error (F31).

use std::fmt::Debug;
use std::io::Read as _;
use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use pentad_keyspace::{
    At, Batch, Blocking, Durability, Event, KeyRange, Lookup, Scan, ValueReader, Values, WatchRequest, wait,
};
use pentad_object_backend::ObjectBackend;

use crate::service::{Service, noise, options, put};

/// A store in tables, with the keys 0 to 5 in six commits. The odd keys have long values.
fn filled() -> Arc<Service> {
    let service = Service::new();
    let writer = service.writer().unwrap();
    (0..6).for_each(|key| put(&writer, key, if key % 2 == 0 { 10_000 } else { 20_000 }).unwrap());
    service
}

fn uncached(service: &Arc<Service>) -> ObjectBackend {
    options().cache_bytes(0).open_on(service.clone(), "s").unwrap()
}

/// Collects `items`. The service fails from the second item on, until they have reported an error.
fn through_an_outage<T, E: Debug>(
    service: &Service,
    mut items: impl Iterator<Item = Result<T, E>>,
) -> Vec<T> {
    let mut all = vec![items.next().unwrap().unwrap()];
    service.refuse("get s/compacted");
    while let Ok(item) = items.next().expect("a read meets the outage") {
        all.push(item);
    }
    service.recover();
    all.extend(items.map(Result::unwrap));
    all
}

/// After an error the streams ended, and the iterators skipped the entry.
#[test]
fn f31_ranges_go_on_after_an_error() {
    let service = filled();
    let store = uncached(&service);
    let view = wait(store.keyspace().view(At::NOW)).unwrap();
    for (reverse, values, keys) in [(false, Values::All, "012345"), (true, Values::None, "543210")] {
        let mut rows = view.scan(Scan { reverse, values, limit: 6, ..Scan::new(KeyRange::ALL) });
        assert!(rows.next().now_or_never().is_none(), "a dropped read loses no row either");
        let rows = through_an_outage(&service, Blocking(rows).map(|row| row.map(|row| row.key)));
        assert_eq!(rows.concat(), keys.as_bytes());
    }
    assert_eq!(through_an_outage(&service, Blocking(view.scan(Scan::new(KeyRange::ALL)))).len(), 6);

    store.close().unwrap();
    let errors =
        Vec::from_iter(Blocking(view.scan(Scan::new(KeyRange::ALL))).take(9).map(Result::unwrap_err));
    assert!(errors.len() == 3 && errors[2].to_string().contains("incomplete"), "{errors:?}");
}

#[test]
fn f31_listings_by_age_go_on_after_an_error() {
    let service = filled();
    for _without_and_with_indexes in 0..2 {
        let store = uncached(&service);
        let entries = wait(store.keyspace().view(At::NOW)).unwrap().newest_first(Values::All, 6);
        let sequences = Blocking(entries).map(|entry| entry.map(|entry| entry.sequence));
        assert_eq!(through_an_outage(&service, sequences), [6, 5, 4, 3, 2, 1]);
        store.store().build_indexes().unwrap();
    }
}

/// The list of commits skipped one, and the watch ended.
#[test]
fn f31_commits_and_watches_go_on_after_an_error() {
    let service = filled();
    let store = uncached(&service).keyspace();
    let commits = through_an_outage(&service, Blocking(wait(store.commits(1)).unwrap()));
    assert!(commits.iter().map(|commit| commit.sequence).eq(1..=6));
    let watch = wait(store.watch(WatchRequest { from: Some(1), ..Default::default() })).unwrap();
    // The watch itself never ends, so the test stops after the last commit.
    let mut watch = Blocking(watch);
    let mut has_ended = false;
    let events = std::iter::from_fn(|| {
        if has_ended {
            return None;
        }
        let event = watch.next()?;
        has_ended = matches!(&event, Ok(Event::Commit(commit)) if commit.sequence == 6);
        Some(event)
    });
    assert!(through_an_outage(&service, events).into_iter().eq(commits.into_iter().map(Event::Commit)));
}

/// The pieces ended after the error, as if the value were whole.
#[test]
fn f31_the_reader_of_a_value_fails_again() {
    let service = Service::new();
    put(&service.writer().unwrap(), "k", 12 << 20).unwrap();
    let view = wait(uncached(&service).keyspace().view(At::NOW)).unwrap();
    let mut pieces = Blocking(wait(view.pieces(Lookup::Key(b"k"))).unwrap().unwrap());
    let mut reader = wait(ValueReader::open(view, b"k")).unwrap().unwrap();
    service.refuse("get s/compacted");
    for _ in 0..4 {
        assert!(pieces.any(|piece| piece.is_err()) && reader.read_to_end(&mut Vec::new()).is_err());
        service.recover();
    }
}

/// `finish` returned a value without the bytes of the failed write.
#[test]
fn f31_an_upload_fails_again() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    let mut stream = writer.keyspace().upload().unwrap();
    service.refuse("put s/compacted");
    stream.write(&vec![0; 64 << 20]).unwrap_err();
    service.recover();
    assert!(stream.write(b"more").is_err() && stream.finish().is_err());
}

/// Both calls reported success, although the commit was lost.
#[test]
fn f31_a_close_that_loses_a_commit_fails_every_time() {
    for syncs_first in [false, true] {
        let service = Service::new();
        let (writer, mut batch) = (service.writer().unwrap(), Batch::new());
        service.refuse("put");
        batch.put("k", noise(0, 1));
        batch.durability = Durability::Deferred;
        writer.keyspace().commit_blocking(batch).unwrap();
        assert!(!syncs_first || wait(writer.keyspace().sync()).is_err());
        assert_eq!(
            [writer.close(), writer.close()].map(|closed| closed.is_err()),
            [true; 2],
            "{syncs_first}"
        );
    }
}

/// The second call found nothing to remove, and reported success.
#[test]
fn f31_a_failed_removal_of_backups_fails_again() {
    let directory = tempfile::tempdir().unwrap();
    let [store, place] =
        ["store", "backups"].map(|name| format!("file://{}/{name}", directory.path().display()));
    put(&options().open(&store).unwrap(), "k", 1).unwrap();
    let backups = options().open_backups(&place).unwrap();
    backups.take(&store).unwrap();
    options().open_backups(&place).unwrap().take(&store).unwrap();
    assert!(backups.keep_newest(0).is_err() && backups.keep_newest(0).is_err());
}
