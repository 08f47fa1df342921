//! Tests that unused rows are removed: the pieces of long values, unfinished streams, expired entries.

use std::io::{Read as _, Write as _};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use object_store::memory::InMemory;
use pentad_traits::conformance::block_on;
use pentad_traits::{AsyncDataStoreReader as _, AsyncDataStoreWriter as _, StoreEngine as _};
use slatedb::IterationOrder;

use super::{Batch, Expiry, reading};
use crate::backend::ObjectBackend;

/// The kinds of all rows, one letter each.
fn rows(backend: &ObjectBackend) -> String {
    backend.store.wait(async {
        let view = backend.store.view().unwrap();
        let all = (Bound::Included(vec![0]), Bound::Unbounded);
        let mut rows = reading::scan(&view.rows, all, IterationOrder::Ascending, true).await.unwrap();
        let mut kinds = String::new();
        while let Some(row) = rows.next().await.unwrap() {
            kinds.push(char::from(row.key[0]));
        }
        kinds
    })
}

/// A value with different bytes in each piece.
fn long(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251).to_le_bytes()[0] ^ (at >> 20).to_le_bytes()[0]).collect()
}

/// Entries and commits share the pieces of a long value, so the last of them must remove the pieces.
#[test]
fn pieces_live_as_long_as_something_refers_to_them() {
    let store = ObjectBackend::open("memory:///").unwrap();
    let value = long((3 << 20) + 5);
    block_on(store.write_stream(b"a", &mut &value[..])).unwrap();
    assert_eq!(rows(&store), "cehlrsvvvv");
    block_on(store.rename(b"a", b"b")).unwrap();
    let mut batch = Batch::new();
    batch.set_expiry("b", Expiry::After(Duration::from_secs(60)));
    assert_eq!(store.store.commit(batch).unwrap().renewed, 1);
    assert_eq!(store.prune_batch_log(u64::MAX), Ok(3));
    assert_eq!(block_on(store.read(b"b")).unwrap().as_deref(), Some(&value[..]));
    let mut read = Vec::new();
    store.store.snapshot().unwrap().reader("b").unwrap().unwrap().read_to_end(&mut read).unwrap();
    assert_eq!(read, value);

    // Now only the log refers to the value.
    store.put_batch(&[("c".into(), value.clone().into())]).unwrap();
    store.delete_batch(&[b"b", b"c"]).unwrap();
    assert_eq!(store.get_batch(4).unwrap(), Some(vec![("c".into(), value.into())]));
    assert_eq!(rows(&store), "cllsvvvv");
    assert_eq!(store.prune_batch_log(u64::MAX), Ok(2));
    assert_eq!(rows(&store), "s");
}

#[test]
fn the_next_open_removes_what_an_interrupted_stream_left() {
    let objects = Arc::new(InMemory::new());
    let first = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    let mut stream = first.store.stream().unwrap();
    stream.write_all(&long(3 << 20)).unwrap();
    let staged = stream.finish().unwrap();
    first.put_batch(&[]).unwrap();
    assert_eq!(rows(&first), "lsuvvv");
    // The first writer has not removed the value, as if the process had been killed.
    let second = ObjectBackend::options().open_on(objects, "s").unwrap();
    second.put_batch(&[]).unwrap();
    assert_eq!(rows(&second), "lls");
    drop(staged);
}

#[test]
fn later_commits_remove_expired_entries() {
    let now_ns = Arc::new(AtomicU64::new(0));
    let clock = Arc::clone(&now_ns);
    let store =
        ObjectBackend::options().clock(move || clock.load(Ordering::Relaxed)).open("memory:///").unwrap();
    let mut batch = Batch::new();
    for number in 0..100 {
        batch.put_expiring(number.to_string(), "v", Expiry::After(Duration::from_secs(1)));
    }
    store.store.commit(batch).unwrap();
    now_ns.store(2_000_000_000, Ordering::Relaxed);
    assert_eq!(store.store.snapshot().unwrap().len(), Ok(0));
    store.put_batch(&[]).unwrap();
    store.prune_batch_log(u64::MAX).unwrap();
    assert_eq!(rows(&store), "s");
}
