//! Ranges, readers and watches of a client whose node stops and comes back.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use pentad_any::keyspace::{At, Blocking, wait};
use pentad_any::{Batch, Client, ErrorKind, KeyRange, Options, Scan, WatchFilter};
use pentad_testkit::{PATIENCE, until};

use crate::site::{Place, Site};
use crate::state::long_value;

/// Repeats a call of a client whose deadline is short.
fn patiently<T>(call: impl FnMut() -> pentad_any::Result<T>) -> T {
    until("the node answers", call)
}

/// After one error, a range reported its end, a reader the end of its value, and a writer a successful flush.
#[test]
fn f31_reads_of_a_client_go_on_or_fail_again_after_an_outage() {
    let mut site = Site::start(Place::Node);
    let mut batch = Batch::new();
    (100..200).for_each(|number| _ = batch.put(number.to_string(), ""));
    batch.put("long", long_value());
    site.database().commit(batch).unwrap();
    let options = || Options::new().cluster(Client::builder().deadline(Duration::from_secs(2)));
    let store = patiently(|| options().open(site.address()));
    let view = patiently(|| wait(store.keyspace().view(At::NOW)));
    let snapshot = patiently(|| store.snapshot());
    let (mut rows, mut reader) = (snapshot.iter(), patiently(|| snapshot.reader("long")).unwrap());
    // The first page of this stream ends in the middle of the long value.
    let mut stream = Blocking(view.scan(Scan::new(KeyRange::new("199"..))));
    patiently(|| rows.next().unwrap());
    patiently(|| stream.next().unwrap());
    let mut cursor = snapshot.iter().cursor();
    cursor.seek("150");
    let mut writer = store.stream().unwrap();

    site.stop();
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(rows.position(|row| row.is_err()), Some(15), "the first page is short"));
        scope.spawn(|| [(); 4].map(|()| cursor.next().unwrap_err()));
        scope.spawn(|| stream.next().unwrap().unwrap_err());
        scope.spawn(|| [(); 2].map(|()| reader.read_to_end(&mut Vec::new()).unwrap_err()));
        scope.spawn(|| (writer.write_all(&long_value()).unwrap_err(), writer.flush().unwrap_err()));
        scope.spawn(|| assert_eq!(Blocking(view.scan(Scan::new(KeyRange::ALL))).take(9).count(), 3));
        assert_eq!(Vec::from_iter(snapshot.iter().take(9).map(|row| row.is_err())), [true; 3]);
    });
    site.resume();
    patiently(|| store.len());
    let keys = Vec::from_iter((0..84).map(|_| patiently(|| rows.next().unwrap()).0));
    assert_eq!(keys, Vec::from_iter((116..200).map(|number| number.to_string())));
    assert!(patiently(|| stream.next().unwrap()).value.unwrap() == long_value());
    assert_eq!(patiently(|| Ok(cursor.next()?.unwrap().0.to_vec())), b"150");
    writer.finish().unwrap_err();
}

/// Both continued in the new namespace: the snapshot was empty, and the watch skipped the drop.
#[test]
fn f31_a_client_notices_a_drop_during_an_outage() {
    let mut site = Site::start(Place::Node);
    let store = Options::new().cluster(Client::builder().deadline(PATIENCE)).open(site.address()).unwrap();
    let [old, kept] = ["n", "kept"].map(|name| store.open_namespace(name).unwrap());
    old.put("k", "old").unwrap();
    let snapshot = old.snapshot().unwrap();
    let [mut watch, mut other] = [&old, &kept].map(|store| store.watch(WatchFilter::All, None).unwrap());
    site.restart();
    store.drop_namespace("n").unwrap();
    store.open_namespace("n").unwrap().put("k", "new").unwrap();
    kept.put("k", "new").unwrap();
    let errors = [snapshot.get("k").err(), watch.next_timeout(PATIENCE).err()];
    assert_eq!(errors.map(|error| error.map(|error| error.kind())), [Some(ErrorKind::KeyNotFound); 2]);
    assert!(other.next_timeout(PATIENCE).unwrap().is_some());
}
