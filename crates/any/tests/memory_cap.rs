//! Calls under a memory cap. The cap belongs to the process, so this is a program of its own with one test. A
//! call that exceeds the cap aborts it; `RUST_BACKTRACE=1` shows that call.
//!
//! The long keys and values are untouched zero pages, so they cost no memory of the machine.

use std::alloc::System;
use std::fmt::{Debug, Display};
use std::io::Write as _;
use std::time::Duration;

use cap::Cap;
use pentad_any::keyspace::{Interfaces, Step, wait};
use pentad_any::{
    AsyncDataStoreReader, AsyncDataStoreWriter, Batch, Bytes, Client, ClientApi, Codec, ErrorKind, Expect,
    KvBackend, KvError, Store, StoreEngine, TableDefinition, engine,
};
use pentad_local_backend::LocalBackend;
use pentad_server::Server;
use pentad_testkit::free_address;
use tokio::io::AsyncWriteExt as _;

#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

/// The memory that the refused calls may take. It is less than any of their long arguments.
const HEADROOM_BYTES: usize = 24 << 20;
const KEY_BYTES: usize = 32 << 20;
const VALUE_BYTES: usize = (1 << 30) + 1;
/// Two such values fit into no commit.
const HALF_BYTES: usize = VALUE_BYTES / 2 + 1;

/// A key and a value beyond their limits.
struct Long {
    key: Bytes,
    value: Bytes,
}

#[test]
fn f14_limits_hold_before_the_memory_is_spent() {
    long_keys_and_values_are_refused_before_they_are_copied();
    short_streams_side_by_side_stay_within_their_budget();
}

fn under_cap(headroom_bytes: usize, work: impl FnOnce()) {
    HEAP.set_limit(HEAP.allocated() + headroom_bytes).unwrap();
    work();
    HEAP.set_limit(usize::MAX).unwrap();
}

/// Checks that a call has failed, and that its error names `length`.
#[track_caller]
fn refused<T: Debug>(result: Result<T, impl Display>, length: usize) {
    let text = result.map_err(|error| error.to_string()).unwrap_err();
    assert!(text.contains(&length.to_string()) && text.contains("limit"), "{text}");
}

/// Only the commit checked the limits, so the put of a mapped file of 4 GiB first copied all of it.
fn long_keys_and_values_are_refused_before_they_are_copied() {
    let value = Bytes::from(vec![0; VALUE_BYTES]);
    let long = Long { key: value.slice(..KEY_BYTES), value };
    let directory = tempfile::tempdir().unwrap();
    let engine = engine::Store::open(directory.path().join("engine")).unwrap();
    let strict = engine::Options::new().value_bytes_max(100).open(directory.path().join("strict")).unwrap();
    let backend = LocalBackend::open(directory.path().join("backend")).unwrap();
    let local = Store::open(directory.path().join("local")).unwrap();
    let address = free_address();
    let server = Server::builder().listen(&address).start(backend.keyspace()).unwrap();
    let stores = [
        local,
        Store::open(format!("pentad://{address}")).unwrap(),
        #[cfg(feature = "object")]
        Store::open("memory:///").unwrap(),
    ];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(Client::connect([&address])).unwrap();

    under_cap(HEADROOM_BYTES, || {
        check_engine(&engine, &long);
        check_engine(&engine.namespace("inner").unwrap(), &long);
        refused(strict.put("k", &long.value[..HALF_BYTES]), HALF_BYTES);
        wait(check_traits(&backend, &long));
        for store in &stores {
            check_store(store, &long);
            check_tables(store, &long);
            wait(check_traits(&Interfaces(store.keyspace().clone()), &long));
            assert!(store.iter().next().is_none(), "nothing was written");
        }
        runtime.block_on(check_traits(&client, &long));
        #[cfg(feature = "object")]
        check_bucket(&long);
    });
    runtime.block_on(server.shutdown());
}

fn check_engine(store: &engine::Store, long: &Long) {
    let (key, value) = (&long.key[..], &long.value[..]);
    let commit = |fill: &dyn Fn(&mut engine::Batch) -> &mut engine::Batch| {
        let mut batch = engine::Batch::new();
        fill(&mut batch);
        store.commit(batch)
    };
    refused(store.put("k", value), VALUE_BYTES);
    refused(store.put(key, "v"), KEY_BYTES);
    refused(store.delete(key), KEY_BYTES);
    refused(store.increment(key, 1), KEY_BYTES);
    refused(store.set_expiry(key, Duration::ZERO), KEY_BYTES);
    refused(commit(&|batch| batch.put_hashed(1, value)), VALUE_BYTES);
    refused(commit(&|batch| batch.put_system("k", value)), VALUE_BYTES);
    refused(commit(&|batch| batch.put_all(&[(key, "v")])), KEY_BYTES);
    refused(commit(&|batch| batch.rename("k", key)), KEY_BYTES);
    refused(commit(&|batch| batch.when(key, engine::Expect::Absent).put("k", "v")), KEY_BYTES);
    refused(commit(&|batch| batch.put("", "v").put("", &value[..1 << 30])), VALUE_BYTES);
    refused(commit(&|batch| batch.put_all(&vec![("", &value[..30_000]); 40_000])), 1_200_000_000);
    for (key, value, length) in [(key, &b"v"[..], KEY_BYTES), (b"k", value, VALUE_BYTES)] {
        let mut transaction = store.transaction().unwrap();
        assert!(transaction.get(key).unwrap().is_none());
        transaction.put(key, value).put("other", "v");
        refused(transaction.commit(), length);
    }
    assert!(store.get(key).unwrap().is_none() && store.prefix(key).next().is_none());
    assert_eq!(store.delete_range(key..).unwrap(), 0);
    assert!(store.is_empty());
}

fn check_store(store: &Store, long: &Long) {
    let (key, value) = (&long.key[..], &long.value[..]);
    let commit = |fill: &dyn Fn(&mut Batch) -> &mut Batch| {
        let mut batch = Batch::new();
        fill(batch.put("other", "v"));
        store.commit(batch)
    };
    refused(store.put("k", value), VALUE_BYTES);
    refused(wait(store.to_async().put("k", value)), VALUE_BYTES);
    refused(store.replace("k", value), VALUE_BYTES);
    refused(store.put(key, "v"), KEY_BYTES);
    refused(store.delete(key), KEY_BYTES);
    refused(store.increment(key, 1), KEY_BYTES);
    refused(store.set_expiry(key, Duration::ZERO), KEY_BYTES);
    refused(commit(&|batch| batch.rename("k", key)), KEY_BYTES);
    refused(commit(&|batch| batch.rename(key, "k")), KEY_BYTES);
    refused(commit(&|batch| batch.when(key, Expect::Absent)), KEY_BYTES);
    refused(commit(&|batch| batch.when("k", Expect::Present).put("k", value)), VALUE_BYTES);
    refused(
        commit(&|batch| {
            batch.push(Step::Increment { key: long.key.clone(), delta: 1, expiry: pentad_any::Expiry::Never })
        }),
        KEY_BYTES,
    );
    for (key, value, length) in [(key, &b"v"[..], KEY_BYTES), (b"k", value, VALUE_BYTES)] {
        let mut transaction = store.transaction().unwrap();
        assert!(transaction.get(key).unwrap().is_none());
        transaction.put(key, value).put("other", "v");
        refused(transaction.get(key), length);
        refused(transaction.commit(), length);
    }
    assert!(store.get(key).unwrap().is_none() && store.prefix(key).next().is_none());
    assert!(store.snapshot().unwrap().get(key).unwrap().is_none());
    assert_eq!(store.delete_prefix(key).unwrap(), 0);
}

fn check_tables(store: &Store, long: &Long) {
    const TABLE: TableDefinition<&[u8], Vec<u8>> = TableDefinition::new("table");
    /// Serializes as one piece, as a long text does.
    struct Blob(Bytes);
    impl serde::Serialize for Blob {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_bytes(&self.0)
        }
    }
    impl<'de> serde::Deserialize<'de> for Blob {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            Vec::<u8>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
        }
    }

    let table = store.table(TABLE);
    refused(table.put_ref(b"k", &long.value), VALUE_BYTES);
    assert_eq!(table.put(&long.key, Vec::new()).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert!(table.get(&long.key).unwrap().is_none());
    // A stored value has one byte for its codec, and postcard adds five for the length.
    let raw = TableDefinition::<u8, Bytes>::new("raw").raw();
    refused(store.table(raw).put(1, &long.value), VALUE_BYTES + 1);
    let postcard = TableDefinition::<u8, Blob>::new("postcard").with_codec(Codec::Postcard);
    refused(store.table(postcard).put(1, Blob(long.value.clone())), VALUE_BYTES + 6);
}

async fn check_traits<S>(store: &S, long: &Long)
where
    S: AsyncDataStoreReader + AsyncDataStoreWriter + StoreEngine + KvBackend + ClientApi,
{
    let (key, value) = (&long.key[..], &long.value[..]);
    refused(store.write(b"k", value).await, VALUE_BYTES);
    refused(store.write(key, b"v").await, KEY_BYTES);
    refused(store.write_with_key_hash(1, value).await, VALUE_BYTES);
    refused(store.batch_write(&[(b"k", value)]).await, VALUE_BYTES);
    refused(store.batch_delete(&[key]).await, KEY_BYTES);
    assert!(store.read(key).await.unwrap().is_none());

    refused(store.put_batch(&[(long.key.clone(), Bytes::new())]), KEY_BYTES);
    refused(store.put_batch(&[(Bytes::new(), long.value.clone())]), VALUE_BYTES);
    refused(store.put_batch(&vec![(Bytes::new(), long.value.slice(..HALF_BYTES)); 2]), 2 * HALF_BYTES);
    refused(store.delete_batch(&[key]), KEY_BYTES);

    std::assert_matches!(store.set("k", value).await, Err(KvError::ValueTooLarge));
    let swapped = KvBackend::compare_and_swap(store, "k", Some(value), b"v").await;
    std::assert_matches!(swapped, Err(KvError::ValueTooLarge));

    refused(ClientApi::put(store, "k", value).await, VALUE_BYTES);
    refused(ClientApi::compare_and_swap(store, "k", Some(value), "v").await, VALUE_BYTES);
    refused(store.batch(vec![pentad_any::BatchOp::Delete { key: long.key.clone() }]).await, KEY_BYTES);
}

#[cfg(feature = "object")]
fn check_bucket(long: &Long) {
    let backend = pentad_any::bucket::ObjectBackend::open("memory:///").unwrap();
    let mut batch = Batch::new();
    batch.put(&long.key, "v");
    refused(backend.keyspace().commit_blocking(batch), KEY_BYTES);
}

/// Only finished streams counted towards the 64 MiB, so streams that ended together all stayed in memory.
fn short_streams_side_by_side_stay_within_their_budget() {
    const STREAMS: usize = 120;
    const PIECES: usize = 15;
    static PIECE: [u8; 65_536] = [7; 65_536];
    // An asynchronous writer has up to two pieces of its own.
    const CAP_BYTES: usize = (66 << 20) + 2 * STREAMS * 65_536;
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();

    under_cap(CAP_BYTES, || {
        let mut writers = Vec::from_iter((0..STREAMS).map(|_| store.stream().unwrap()));
        for number in 0..STREAMS * PIECES {
            writers[number % STREAMS].write_all(&PIECE).unwrap();
        }
        let _staged = Vec::from_iter(writers.into_iter().map(|writer| writer.finish().unwrap()));
    });
    under_cap(CAP_BYTES, || {
        let mut writers = Vec::from_iter((0..STREAMS).map(|_| wait(store.to_async().stream()).unwrap()));
        for number in 0..STREAMS * PIECES {
            wait(writers[number % STREAMS].write_all(&PIECE)).unwrap();
        }
        let _staged = Vec::from_iter(writers.into_iter().map(|writer| wait(writer.finish()).unwrap()));
    });
}
