//! Tests that look at the rows of SlateDB behind a store. They show that unused rows are removed, that the
//! indexes are built on demand, and that the bytes of the rows stay as they are.
//!
//! Most tests compare a string with one letter for each row, the kind of that row:
//!
//! | letter | row |
//! | --- | --- |
//! | `s` | the counters of the store |
//! | `e`, `n` | an entry with a key, and an entry under a hash alone |
//! | `h`, `r`, `i` | the index by hash, the index by age, and the progress of their build |
//! | `l`, `o` | a commit in the batch log, and a replaced value that this log still refers to |
//! | `v`, `c`, `u` | 1 MiB of a long value, its reference count, and its mark as unfinished |
//! | `w` | an entry or an index row in a namespace |

mod model;

use std::fmt::Write as _;
use std::io::Read as _;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use pentad_keyspace::{At, Batch, Blocking, Consistency, Expiry, Upload, ValueReader, Values, key_hash};
use pentad_testkit::until;
use pentad_traits::conformance::block_on;
use pentad_traits::{AsyncDataStoreReader as _, AsyncDataStoreWriter as _, StoreEngine as _};
use slatedb::{IterationOrder, KeyValue};

use super::layout::Indexes;
use super::queue::Job;
use super::reading;
use super::stream::BUDGET_BYTES;
use crate::backend::ObjectBackend;

fn all_rows(backend: &ObjectBackend) -> Vec<KeyValue> {
    backend.store.wait(async {
        let view = backend.store.view().unwrap();
        let all = (Bound::Included(vec![0]), Bound::Unbounded);
        let mut scan = reading::scan_few(&view.rows, all, IterationOrder::Ascending).await.unwrap();
        let mut rows = Vec::new();
        while let Some(row) = scan.next().await.unwrap() {
            rows.push(row);
        }
        rows
    })
}

/// The kinds of all rows, one letter each, in alphabetical order.
fn row_kinds(backend: &ObjectBackend) -> String {
    all_rows(backend).iter().map(|row| char::from(row.key[0])).collect()
}

/// A value of `length` bytes. Each piece of 1 MiB has other bytes, so a test notices swapped pieces.
fn long(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251).to_le_bytes()[0] ^ (at >> 20).to_le_bytes()[0]).collect()
}

/// Entries and commits share the pieces of a long value, so the last of them must remove the pieces.
#[test]
fn pieces_live_as_long_as_something_refers_to_them() {
    let store = ObjectBackend::open("memory:///").unwrap();
    // The value has three full pieces and a short one.
    let value = long((3 << 20) + 5);
    block_on(store.write_stream(b"a", &mut &value[..])).unwrap();
    assert_eq!(row_kinds(&store), "celsvvvv");

    // After a rename, a new deadline and a prune of all three commits, only the entry refers to the value.
    block_on(store.rename(b"a", b"b")).unwrap();
    let mut batch = Batch::new();
    batch.set_expiry("b", Expiry::After(Duration::from_secs(60)));
    assert_eq!(store.keyspace().commit_blocking(batch).unwrap().renewed, 1);
    assert_eq!(store.prune_batch_log(u64::MAX), Ok(3));
    assert_eq!(block_on(store.read(b"b")).unwrap().as_deref(), Some(&value[..]));
    let mut read = Vec::new();
    let view = block_on(store.keyspace().view(At::NOW)).unwrap();
    block_on(ValueReader::open(view, b"b")).unwrap().unwrap().read_to_end(&mut read).unwrap();
    assert_eq!(read, value);

    // Commit 4 stores a second long value, and commit 5 deletes both entries. The first value goes. The
    // second stays until the prune, because the batch log refers to it.
    store.put_batch(&[("c".into(), value.clone().into())]).unwrap();
    store.delete_batch(&[b"b", b"c"]).unwrap();
    assert_eq!(store.get_batch(4).unwrap(), Some(vec![("c".into(), value.into())]));
    assert_eq!(row_kinds(&store), "cllsvvvv");
    assert_eq!(store.prune_batch_log(u64::MAX), Ok(2));
    assert_eq!(row_kinds(&store), "s");
}

#[test]
fn the_next_open_removes_what_an_interrupted_stream_left() {
    let objects = Arc::new(InMemory::new());
    let first = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    let mut stream = first.keyspace().upload().unwrap();
    stream.write(&long(3 << 20)).unwrap();
    let staged = stream.finish().unwrap();
    // An empty commit makes the rows of the stream visible to the test.
    first.put_batch(&[]).unwrap();
    assert_eq!(row_kinds(&first), "lsuvvv");

    // The first writer has not removed the value, as if the process had been killed.
    let second = ObjectBackend::options().take_over(true).open_on(objects, "s").unwrap();
    second.put_batch(&[]).unwrap();
    assert_eq!(row_kinds(&second), "lls");
    drop(staged);
}

/// Streams that hold the whole budget of `store`. Each has a buffer of 1 MiB, and no rows.
fn spend_the_budget(store: &ObjectBackend) -> Vec<Box<dyn Upload>> {
    let mut streams = Vec::from_iter((0..BUDGET_BYTES >> 20).map(|_| store.keyspace().upload().unwrap()));
    for stream in &mut streams {
        stream.write(&vec![0; 600_000]).unwrap();
    }
    streams
}

#[test]
fn a_stream_without_a_share_of_the_budget_stores_whole_pieces() {
    let store = ObjectBackend::open("memory:///").unwrap();
    let keyspace = store.keyspace();
    let others = spend_the_budget(&store);
    let stage = |value: &[u8]| {
        let mut stream = keyspace.upload().unwrap();
        value.chunks(7_000).for_each(|chunk| stream.write(chunk).unwrap());
        stream.finish().unwrap()
    };
    let cases =
        [(0, "els"), (256, "els"), (257, "celsv"), (1 << 20, "celsv"), ((2 << 20) + 30_000, "celsvvv")];
    for (length, kinds) in cases {
        let value = long(length);
        store.prune_batch_log(u64::MAX).unwrap();
        let mut batch = Batch::new();
        batch.put_content("k", stage(&value), Expiry::Never);
        keyspace.commit_blocking(batch).unwrap();
        assert_eq!(row_kinds(&store), kinds, "{length}");
        assert!(block_on(store.read(b"k")).unwrap().as_deref() == Some(&value[..]), "{length}");
    }

    // The drop of the other streams frees the budget, so a short value stays in memory again.
    drop(others);
    store.prune_batch_log(u64::MAX).unwrap();
    let mut batch = Batch::new();
    batch.put_content("k", stage(&long(16 << 10)), Expiry::Never);
    keyspace.commit_blocking(batch).unwrap();
    assert_eq!(row_kinds(&store), "els");
}

#[test]
fn the_next_open_removes_the_fragments_of_a_stream() {
    let objects = Arc::new(InMemory::new());
    let first = ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    let _others = spend_the_budget(&first);
    let mut stream = first.keyspace().upload().unwrap();
    for _ in 0..2 {
        stream.write(&long(20_000)).unwrap();
    }
    first.put_batch(&[]).unwrap();
    assert_eq!(row_kinds(&first), "lsuvv");

    let second = ObjectBackend::options().take_over(true).open_on(objects, "s").unwrap();
    second.put_batch(&[]).unwrap();
    assert_eq!(row_kinds(&second), "lls");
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
    store.keyspace().commit_blocking(batch).unwrap();

    // Two seconds later all entries have expired, and the next commit removes them. An earlier view shares the
    // count of the expired entries, but still has all entries.
    let earlier = store.store.view().unwrap();
    now_ns.store(2_000_000_000, Ordering::Relaxed);
    assert_eq!(block_on(store.keyspace().status(Consistency::Linearizable)).unwrap().entries, 0);
    assert_eq!(store.store.wait(earlier.len()).unwrap(), 100);
    store.put_batch(&[]).unwrap();
    store.prune_batch_log(u64::MAX).unwrap();
    assert_eq!(row_kinds(&store), "s");
}

#[test]
fn the_rows_of_dropped_namespaces_are_removed_also_after_a_restart() {
    let objects = Arc::new(InMemory::new());
    let open = || ObjectBackend::options().open_on(objects.clone(), "s").unwrap();
    for restarts in [false, true] {
        let mut store = open();
        let mut batch = Batch::new();
        // Each namespace gets two long values, and more entries than the 256 that one write removes.
        for name in ["a", "b"] {
            block_on(store.keyspace().open_namespace(name)).unwrap();
            batch.in_namespace(name).put("long", long(20_000)).put_hashed(7, long(20_000));
            for number in 0..300 {
                batch.put_expiring(number.to_string(), "v", Duration::from_secs(3_600));
            }
        }
        batch.in_namespace("").drop_namespace("a").drop_namespace("b");
        let keyspace = store.keyspace();
        // The first poll sends the batch.
        let dropped = keyspace.commit(batch).shared();
        let _outcome_if_ready = dropped.clone().now_or_never();
        // The close comes right behind the commit, so the next writer has to finish the removal.
        let closed = if restarts { Some(keyspace.close()) } else { None };
        assert_eq!(block_on(dropped).unwrap().deleted, 2);
        if let Some(closed) = closed {
            closed.unwrap();
            store = open();
        }
        store.prune_batch_log(u64::MAX).unwrap();
        until("the unused rows are removed", || {
            let left = row_kinds(&store);
            if left == "s" { Ok(()) } else { Err(left) }
        });
    }
}

/// Stores exist with these bytes. If this test fails, the layout needs a new format.
#[test]
fn the_rows_have_the_bytes_of_their_format() {
    let objects = Arc::new(InMemory::new());
    // A marker of format 1 makes the writer begin in that format.
    block_on(objects.put(&"s/pentad-store".into(), "Pentad store on object storage, format 1\n".into()))
        .unwrap();
    let options = ObjectBackend::options().clock(|| 0x10);
    let store = options.open_on(objects, "s").unwrap();
    let keyspace = store.keyspace();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut text = String::new();
    let mut print = |store: &ObjectBackend| {
        writeln!(text, "format {}", store.store.view().unwrap().state.format).unwrap();
        for KeyValue { key, value, .. } in all_rows(store) {
            writeln!(text, "{}{} = {}", char::from(key[0]), hex(&key[1..]), hex(&value)).unwrap();
        }
    };

    // The first round prints format 1. The second creates a namespace, which raises the store to format 2.
    for name in ["", "n"] {
        let namespace = block_on(keyspace.open_namespace(name)).unwrap();
        let mut batch = Batch::new();
        batch.put_expiring("a", "1", Duration::from_nanos(0x20)).put_hashed(7, b"2".to_vec());
        batch.in_namespace("").put("b", "3").delete("b");
        block_on(namespace.commit(batch)).unwrap();
        print(&store);
    }

    // A new store has format 3. Its batch log refers to values of 32 bytes in a batch of 16 steps, which the
    // repeated deletes fill up. The deleted value gets a row `o`.
    let store = options.open("memory:///").unwrap();
    let mut batch = Batch::new();
    batch.put("a", vec![1; 32]).put("b", vec![2; 32]);
    for _ in 0..14 {
        batch.delete("b");
    }
    store.keyspace().commit_blocking(batch).unwrap();
    print(&store);
    assert!(text == include_str!("rows.txt"), "the rows are now:\n{text}");
}

/// Puts the keys `00000`, `00001` and so on in one batch. Their values have 40 bytes, which is enough for the
/// batch log of a large batch to refer to them.
fn load(store: &ObjectBackend, count: u32) {
    let mut batch = Batch::new();
    for number in 0..count {
        batch.put(format!("{number:05}"), long(40));
    }
    store.keyspace().commit_blocking(batch).unwrap();
}

/// Waits until the indexes are complete, without starting their build.
fn await_indexes(store: &ObjectBackend) {
    store.store.wait(async {
        loop {
            let state = store.store.view().unwrap().state;
            if state.indexes == Indexes::Complete {
                break;
            }
            tokio::time::timeout(Duration::from_secs(60), store.store.changed(state)).await.unwrap().unwrap();
        }
    });
}

#[test]
fn the_first_use_builds_the_indexes() {
    // A read, a write and a delete by hash, and a read by age that the pruned batch log cannot answer.
    let uses: [fn(&ObjectBackend); 4] = [
        |store| assert!(block_on(store.read_with_key_hash(key_hash(b"00001"))).unwrap().is_some()),
        |store| _ = block_on(store.write_with_key_hash(7, b"v")).unwrap(),
        |store| {
            block_on(store.batch_delete_key_hashes(&[key_hash(b"00001")])).unwrap();
            assert_eq!(block_on(store.read(b"00001")).unwrap(), None);
        },
        |store| {
            store.prune_batch_log(u64::MAX).unwrap();
            assert!(block_on(store.read_last_entry()).unwrap().is_some());
        },
    ];
    for first_use in uses {
        let store = ObjectBackend::open("memory:///").unwrap();
        load(&store, 3);
        // The batch log answers this listing by age, so the store still has no index rows.
        let view = block_on(store.keyspace().view(At::NOW)).unwrap();
        assert_eq!(Blocking(view.newest_first(Values::All, usize::MAX)).map(Result::unwrap).count(), 3);
        block_on(store.keyspace().sync()).unwrap();
        assert_eq!(row_kinds(&store), "eeels");
        first_use(&store);
        await_indexes(&store);
    }
}

#[test]
fn the_next_writer_finishes_the_indexes_beside_its_commits() {
    let objects = Arc::new(InMemory::new());
    // The committer reads the clock before each commit, so it waits while the test holds this lock.
    let now_ns = Arc::new(Mutex::new(1));
    let clock = Arc::clone(&now_ns);
    let options = ObjectBackend::options().clock(move || *clock.lock().unwrap());
    let open = || options.open_on(objects.clone(), "s").unwrap();
    let store = open();
    let mut batch = Batch::new();
    for name in ["", "a", "b"] {
        block_on(store.keyspace().open_namespace(name)).unwrap();
        for number in 0..400 {
            batch.in_namespace(name).put(format!("{number:03}"), "v");
        }
    }
    block_on(store.keyspace().commit(batch)).unwrap();

    // The put by hash starts the build, and the close leaves it unfinished. The clock holds the commit back
    // until the close is in the committer's queue too.
    let mut batch = Batch::new();
    batch.delete("000").put_hashed(key_hash(b"300"), b"newer".to_vec());
    let keyspace = store.keyspace();
    let held_clock = now_ns.lock().unwrap();
    let mut committed = keyspace.commit(batch);
    assert!((&mut committed).now_or_never().is_none());
    let closed = store.store.send_job(Job::Close);
    drop(held_clock);
    block_on(committed).unwrap();
    block_on(closed).unwrap();

    // A reader finds the newest entry by hash and by age, although the indexes are partial.
    let reader = ObjectBackend::options().open_reader_on(objects.clone(), "s").unwrap();
    assert_eq!(reader.store.view().unwrap().state.indexes, Indexes::Partial);
    for read in [reader.read_with_key_hash(key_hash(b"300")), reader.read_last_entry()] {
        assert_eq!(block_on(read).unwrap().as_deref(), Some(&b"newer"[..]));
    }

    // The next writer continues the build, and changes keys at both ends of the key range meanwhile.
    let store = open();
    store.delete_batch(&[b"001", b"399"]).unwrap();
    store.put_batch(&["002", "398", "", "last", "new"].map(|key| (key.into(), "v".into()))).unwrap();
    await_indexes(&store);

    // The main keyspace has lost three keys and gained three, and has one entry under a hash. Each of the 800
    // entries in the namespaces has its own row and two index rows.
    let kinds = row_kinds(&store);
    let counts = ['e', 'n', 'h', 'r', 'i', 'w'].map(|kind| kinds.matches(kind).count());
    assert_eq!(counts, [400, 1, 401, 401, 0, 2_400]);
}

#[test]
fn the_log_copies_a_value_only_while_it_needs_it() {
    let store = ObjectBackend::open("memory:///").unwrap();
    let copies = || row_kinds(&store).matches('o').count();

    // Commit 1 refers to the values in its 30 entries.
    load(&store, 30);
    assert_eq!(copies(), 0);

    // Commit 2 replaces 20 of these entries, so their values get rows `o`. It logs its own values in full, so
    // commit 3 adds no such row.
    load(&store, 20);
    load(&store, 20);
    assert_eq!(copies(), 20);

    // The rows `o` go with commit 1. Its other ten entries then need no copy when they are replaced.
    store.prune_batch_log(2).unwrap();
    load(&store, 30);
    assert_eq!(copies(), 0);
}
