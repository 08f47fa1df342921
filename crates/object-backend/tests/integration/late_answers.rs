//! Reads of the writer while the object store has a commit, but has not answered its put.

use std::sync::mpsc;

use futures_util::FutureExt as _;
use pentad_keyspace::{At, Batch, Consistency, ErrorKind, Lookup, wait};

use crate::service::{Service, put};
use crate::stores::{commit, get};

/// A reader returned the new value, and then the writer returned the old one.
#[test]
fn f30_the_writer_returns_no_older_value_than_a_reader() {
    let changes: [fn(&mut Batch) -> &mut Batch; 3] =
        [|batch| batch.put("k", "new"), |batch| batch.rename("from", "k"), |batch| batch.delete_prefix("k")];
    for (change, names_its_keys) in changes.into_iter().zip([true, true, false]) {
        let service = Service::new();
        let (writer, reader) = (service.writer().unwrap().keyspace(), service.reader().unwrap().keyspace());
        commit(&*writer, |batch| batch.put("k", "old").put("from", "new"));
        let ((store, stored), (answer, answered)) = (mpsc::channel(), mpsc::channel::<()>());
        service.before("answer s/wal", move || store.send(()).map(|()| _ = answered.recv()).unwrap());
        let mut batch = Batch::new();
        change(&mut batch);
        assert!(writer.commit(batch).now_or_never().is_none());
        stored.recv().unwrap();
        let new = get(&*reader, "k");
        assert_ne!(new, Some("old".into()));

        let read = |key: &'static str, consistency| writer.get(Lookup::Key(key.as_bytes()), consistency);
        let (mut value, mut view) = (read("k", Consistency::Linearizable), writer.view(At::NOW));
        assert!((&mut value).now_or_never().is_none() && (&mut view).now_or_never().is_none());
        assert_eq!(wait(read("k", Consistency::Eventual)).unwrap(), Some("old".into()));
        assert_eq!(read("other", Consistency::Linearizable).now_or_never().is_some(), names_its_keys);
        // Servers rely on this call before their eventual reads.
        assert!(writer.find_namespace("", Consistency::Lease).now_or_never().is_none());
        drop(answer);
        assert_eq!((wait(value).unwrap(), wait(view).unwrap().sequence()), (new, 2));
    }
}

#[test]
fn f30_the_writer_gives_no_linearizable_view_after_an_unknown_outcome() {
    let service = Service::new();
    let writer = service.writer().unwrap();
    // Each repeated put then succeeds too, and loses its answer.
    service.ignores_conditions.store(true, std::sync::atomic::Ordering::SeqCst);
    service.refuse("answer s/wal");
    put(&writer, "k", 1).unwrap_err();
    assert_eq!(service.fork().reader().unwrap().keyspace().sequence_seen(), 1);
    assert_eq!(wait(writer.keyspace().view(At::NOW)).unwrap_err().kind(), ErrorKind::Unavailable);
}
