//! `Stores`: creates stores in memory, in directories or in a bucket, reopens them, and controls their clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use pentad_keyspace::{At, Batch, Bytes, Consistency, Expiry, Info, Keyspace, Lookup, Outcome, View, wait};
use pentad_object_backend::object_store::memory::InMemory;
use pentad_object_backend::{ObjectBackend, ObjectOptions, key_hash};
use pentad_traits::conformance::client_api::ClientApiFactory;
use pentad_traits::conformance::kv_backend::{KvBackendFactory, OptionLimits};
use pentad_traits::conformance::store_engine::StoreEngineFactory;
use pentad_traits::conformance::{DataStoreFactory, Factory, Limits};
use tempfile::TempDir;

/// A lower limit on values, so that the suites do not write values of 1 GiB.
const VALUE_BYTES_MAX: usize = 4 << 20;
/// A day in 2026, in nanoseconds since 1970.
const START_NS: u64 = 1_780_000_000_000_000_000;

#[derive(Debug)]
enum Ground {
    /// One object store in memory, with a prefix for each store. It outlives the stores.
    Memory(Arc<InMemory>),
    Directory(TempDir),
    /// A bucket, with a prefix for each store.
    #[cfg(feature = "s3")]
    Url(String, Box<ObjectOptions>),
}

/// Creates stores with a common clock.
#[derive(Debug)]
pub(crate) struct Stores {
    ground: Ground,
    is_encrypted: bool,
    made: AtomicU32,
    now_ns: Arc<AtomicU64>,
}

impl Stores {
    pub(crate) fn in_memory() -> Self {
        Self::on(Ground::Memory(Arc::new(InMemory::new())))
    }

    pub(crate) fn in_a_directory() -> Self {
        Self::on(Ground::Directory(TempDir::new().expect("a temporary directory")))
    }

    #[cfg(feature = "s3")]
    pub(crate) fn below(url: &str, options: ObjectOptions) -> Self {
        Self::on(Ground::Url(url.to_owned(), Box::new(options)))
    }

    pub(crate) fn encrypted(self) -> Self {
        Self { is_encrypted: true, ..self }
    }

    fn on(ground: Ground) -> Self {
        Self {
            ground,
            is_encrypted: false,
            made: AtomicU32::new(0),
            now_ns: Arc::new(AtomicU64::new(START_NS)),
        }
    }

    pub(crate) fn options(&self) -> ObjectOptions {
        let now_ns = Arc::clone(&self.now_ns);
        let options = match &self.ground {
            #[cfg(feature = "s3")]
            Ground::Url(_, options) => ObjectOptions::clone(options),
            _ => ObjectBackend::options(),
        };
        let options = options.encryption_key(self.is_encrypted.then(|| crate::encryption::key(1)));
        options.value_bytes_max(VALUE_BYTES_MAX as u64).clock(move || now_ns.load(Ordering::Relaxed))
    }

    /// An unused location.
    pub(crate) fn new_place(&self) -> String {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        match &self.ground {
            Ground::Memory(_) => format!("store-{number}"),
            Ground::Directory(directory) => format!("file://{}/{number}", directory.path().display()),
            #[cfg(feature = "s3")]
            Ground::Url(url, _) => format!("{url}/{number}"),
        }
    }

    pub(crate) fn open_with(&self, options: &ObjectOptions, place: &str) -> ObjectBackend {
        let opened = match &self.ground {
            Ground::Memory(objects) => options.open_on(objects.clone(), place),
            _ => options.open(place),
        };
        opened.expect("the store opens")
    }

    pub(crate) fn open(&self, place: &str) -> ObjectBackend {
        self.open_with(&self.options(), place)
    }

    pub(crate) fn take_over(&self, place: &str) -> ObjectBackend {
        self.open_with(&self.options().take_over(true), place)
    }

    pub(crate) fn open_reader(&self, place: &str) -> ObjectBackend {
        self.open_reader_with(&self.options().refresh(Duration::from_millis(50)), place)
    }

    pub(crate) fn open_reader_with(&self, options: &ObjectOptions, place: &str) -> ObjectBackend {
        let opened = match &self.ground {
            Ground::Memory(objects) => options.open_reader_on(objects.clone(), place),
            _ => options.open_reader(place),
        };
        opened.expect("the store opens for reading")
    }

    pub(crate) fn new_store(&self) -> ObjectBackend {
        self.open(&self.new_place())
    }

    fn close_and_open(&self, backend: ObjectBackend) -> ObjectBackend {
        let url = backend.keyspace().place();
        let place = match &self.ground {
            // The name contains the prefix in quotes and the name of the object store.
            Ground::Memory(_) => url.split('"').nth(1).expect("a quoted prefix").to_owned(),
            _ => url,
        };
        backend.close().expect("the store closes");
        drop(backend);
        self.open(&place)
    }

    pub(crate) fn pass(&self, duration: Duration) {
        let nanoseconds = u64::try_from(duration.as_nanos()).expect("tests wait for less than centuries");
        self.now_ns.fetch_add(nanoseconds, Ordering::Relaxed);
    }
}

pub(crate) fn commit(keyspace: &dyn Keyspace, fill: impl FnOnce(&mut Batch) -> &mut Batch) -> Outcome {
    let mut batch = Batch::new();
    fill(&mut batch);
    wait(keyspace.commit(batch)).expect("the batch is accepted")
}

/// A linearizable read.
pub(crate) fn get(keyspace: &dyn Keyspace, key: &str) -> Option<Bytes> {
    wait(keyspace.get(Lookup::Key(key.as_bytes()), Consistency::Linearizable)).expect("the store is readable")
}

/// The last visible state, for which a reader does not catch up.
pub(crate) fn view(store: &ObjectBackend) -> Arc<dyn View> {
    wait(store.keyspace().view(At::Now(Consistency::Eventual))).expect("the store is readable")
}

/// The number of live entries in the last visible state.
pub(crate) fn len(store: &ObjectBackend) -> u64 {
    wait(store.keyspace().status(Consistency::Eventual)).expect("the store is readable").entries
}

/// The metadata of a key that exists in the last visible state.
pub(crate) fn info(store: &ObjectBackend, key: &str) -> Info {
    let found = wait(view(store).info(Lookup::Key(key.as_bytes())));
    found.expect("the store is readable").expect("the key exists")
}

fn expiring(key: &[u8], value: &[u8], ttl: Duration) -> Batch {
    let mut batch = Batch::new();
    batch.put_expiring(key, value, Expiry::After(ttl));
    batch
}

impl Factory for Stores {
    type Store = ObjectBackend;

    async fn create(&self) -> ObjectBackend {
        self.new_store()
    }

    async fn reopen(&self, store: ObjectBackend) -> ObjectBackend {
        self.close_and_open(store)
    }

    async fn wait(&self, duration: Duration) {
        self.pass(duration);
    }

    fn limits(&self) -> Limits {
        Limits { value_bytes_max: VALUE_BYTES_MAX, ..Limits::CONTRACT }
    }
}

impl DataStoreFactory for Stores {
    fn key_hash(&self, key: &[u8]) -> u64 {
        key_hash(key)
    }

    async fn put_expiring(&self, store: &ObjectBackend, key: &[u8], value: &[u8], ttl: Duration) {
        store.keyspace().commit(expiring(key, value, ttl)).await.expect("the put is accepted");
    }

    async fn compact(&self, _store: &ObjectBackend) {
        // SlateDB compacts by itself.
    }

    async fn damage_payload(&self, _store: ObjectBackend, _payload: &[u8]) -> Option<ObjectBackend> {
        // The errors of SlateDB name the damaged object, but no sequence. `faults.rs` tests damage.
        None
    }

    fn payload_alignment(&self) -> usize {
        1
    }

    fn reads_in_place(&self) -> bool {
        false
    }
}

impl KvBackendFactory for Stores {
    async fn create_with_option_limits(&self, limits: OptionLimits) -> Option<ObjectBackend> {
        let mut options = self.options();
        if let Some(bytes) = limits.value_bytes_max {
            options = options.kv_value_bytes_max(bytes as u64);
        }
        if let Some(keys) = limits.keys_max {
            options = options.kv_keys_max(keys as u64);
        }
        Some(self.open_with(&options, &self.new_place()))
    }
}

impl StoreEngineFactory for Stores {
    type Store = ObjectBackend;

    fn create(&self) -> ObjectBackend {
        self.new_store()
    }

    fn reopen(&self, store: ObjectBackend) -> ObjectBackend {
        self.close_and_open(store)
    }

    fn wait(&self, duration: Duration) {
        self.pass(duration);
    }

    fn put_expiring(&self, store: &ObjectBackend, key: &[u8], value: &[u8], ttl: Duration) {
        store.keyspace().commit_blocking(expiring(key, value, ttl)).expect("the put is accepted");
    }

    fn compact(&self, _store: &ObjectBackend) {
        // SlateDB compacts by itself.
    }

    fn disk_bytes(&self, _store: &ObjectBackend) -> Option<u64> {
        // SlateDB removes unused objects only after some minutes.
        None
    }

    fn limits(&self) -> Limits {
        Factory::limits(self)
    }
}

impl ClientApiFactory for Stores {
    fn is_local(&self) -> bool {
        true
    }

    async fn create_unanswered(&self) -> Option<ObjectBackend> {
        None
    }
}
