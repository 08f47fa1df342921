//! Tests that unused rows are removed: the pieces of long values, unfinished streams, expired entries, dropped
//! namespaces. Also fixes the bytes of the rows.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use object_store::memory::InMemory;
use pentad_traits::conformance::block_on;
use pentad_traits::{AsyncDataStoreReader as _, AsyncDataStoreWriter as _, StoreEngine as _};
use slatedb::{IterationOrder, KeyValue};

use super::{Batch, Expiry, Space, reading};
use crate::backend::ObjectBackend;

fn all_rows(backend: &ObjectBackend) -> Vec<KeyValue> {
    backend.store.wait(async {
        let view = backend.store.view().unwrap();
        let all = (Bound::Included(vec![0]), Bound::Unbounded);
        let mut scan = reading::scan(&view.rows, all, IterationOrder::Ascending, true).await.unwrap();
        let mut rows = Vec::new();
        while let Some(row) = scan.next().await.unwrap() {
            rows.push(row);
        }
        rows
    })
}

/// The kinds of all rows, one letter each.
fn rows(backend: &ObjectBackend) -> String {
    all_rows(backend).iter().map(|row| char::from(row.key[0])).collect()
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

#[test]
fn the_rows_of_dropped_namespaces_are_removed_also_after_a_restart() {
    let objects = Arc::new(InMemory::new());
    let open = || ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    for restarts in [false, true] {
        let mut store = open();
        let mut batch = pentad_keyspace::Batch::new();
        for name in ["a", "b"] {
            block_on(store.keyspace().namespace(name, true)).unwrap();
            batch.in_namespace(name).put("long", long(20_000)).put_hashed(7, long(20_000));
            for number in 0..300 {
                batch.put_expiring(number.to_string(), "v", Duration::from_secs(3_600));
            }
        }
        batch.in_namespace("").drop_namespace("a").drop_namespace("b");
        let keyspace = store.keyspace();
        let (dropped, closed) =
            (store.store.submit_in(Space::OWN, batch), restarts.then(|| keyspace.close()));
        assert_eq!(block_on(dropped).unwrap().deleted, 2);
        if let Some(closed) = closed {
            closed.unwrap();
            store = open();
        }
        store.prune_batch_log(u64::MAX).unwrap();
        let began = Instant::now();
        while rows(&store) != "s" {
            assert!(began.elapsed() < Duration::from_secs(60), "{}", rows(&store));
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Stores exist with these bytes. If this test fails, the layout needs a new format.
#[test]
fn the_rows_have_the_bytes_of_their_format() {
    let store = ObjectBackend::options().clock(|| 0x10).open("memory:///").unwrap();
    let keyspace = store.keyspace();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut text = String::new();
    for name in ["", "n"] {
        let namespace = block_on(keyspace.namespace(name, true)).unwrap().unwrap();
        let mut batch = pentad_keyspace::Batch::new();
        batch.put_expiring("a", "1", Duration::from_nanos(0x20)).put_hashed(7, b"2".to_vec());
        batch.in_namespace("").put("b", "3").delete("b");
        block_on(namespace.commit(batch)).unwrap();
        writeln!(text, "format {}", store.store.view().unwrap().state.format).unwrap();
        for KeyValue { key, value, .. } in all_rows(&store) {
            writeln!(text, "{}{} = {}", char::from(key[0]), hex(&key[1..]), hex(&value)).unwrap();
        }
    }
    assert!(text == include_str!("rows.txt"), "the rows are now:\n{text}");
}
