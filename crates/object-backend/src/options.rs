//! `ObjectOptions`: the builder with which a program configures and opens a store on object storage.
//!
//! The setters come first, and then the ways to open a store: as its only writer, as a reader that follows
//! the writer, or as a snapshot of one commit. The last method opens an *archive*, which is no store, but a
//! set of files that holds backups.
//!
//! Invariant: every option has a working default, and no secret is printed.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use pentad_keyspace::Keyspace;

use crate::archive::Archive;
use crate::backend::ObjectBackend;
use crate::claims::{IfHeld, Standby};
use crate::clock::{self, Source};
use crate::encryption::EncryptionKey;
use crate::error::Result;
use crate::keyspace::{Bucket, Reads};
use crate::location::Location;
use crate::store::Store;

/// Longest key in bytes.
pub const KEY_BYTES_MAX: usize = 65_535;
/// Longest value outside a stream, in bytes.
pub const VALUE_BYTES_MAX: u64 = 1 << 30;

/// Where a commit must be before it is acknowledged and visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// In the memory of this process, which sends it to the object store within a tenth of a second. A killed
    /// process loses the commits that it has not sent.
    Memory,
    /// In the object store. The commit survives this process and this machine.
    #[default]
    Disk,
}

/// How much of the batch log stays readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// Everything until it is pruned.
    All,
    /// The newest commits, this many.
    Commits(u64),
    /// The commits in this many bytes at the end of the log.
    Bytes(u64),
}

impl Default for Retention {
    fn default() -> Self {
        Self::Bytes(64 << 20)
    }
}

/// Options of an [`ObjectBackend`]; [`ObjectOptions::new`] is a working default.
///
/// ```no_run
/// use pentad_object_backend::ObjectBackend;
///
/// let backend = ObjectBackend::options()
///     .endpoint("http://127.0.0.1:8333")
///     .region("us-east-1")
///     .credentials("the key's id", "the secret key")
///     .open("s3://bucket/orders")?;
/// # Ok::<(), pentad_object_backend::Error>(())
/// ```
///
/// # Settings of AWS
///
/// | setting of AWS | Pentad |
/// | --- | --- |
/// | `AWS_CA_BUNDLE` | trusts the certificates in this PEM file besides those of the system. An unusable file fails the open. |
/// | `AWS_PROFILE`, `~/.aws` | reads neither. Without other credentials the open fails, and says so. With credentials from the environment, programs and servers log a warning about `AWS_PROFILE`. |
///
/// To use a profile, set `AWS_REGION`, and run `eval "$(aws configure export-credentials --format env)"`.
#[derive(Clone)]
#[must_use = "options do nothing until a store is opened with them"]
pub struct ObjectOptions {
    pub(crate) region: Option<String>,
    pub(crate) endpoint: Option<String>,
    /// The id of an access key, and its secret.
    pub(crate) credentials: Option<(String, String)>,
    pub(crate) machine_credentials: bool,
    pub(crate) encryption_key: Option<EncryptionKey>,
    pub(crate) patience: Duration,
    pub(crate) cache_bytes: usize,
    /// The directory of the cache, and its capacity in bytes.
    pub(crate) disk_cache: Option<(PathBuf, usize)>,
    pub(crate) durability: Durability,
    /// `None` keeps the retention that the store has recorded.
    pub(crate) retention: Option<Retention>,
    pub(crate) refresh: Duration,
    /// Whether a reader polls for new commits. The readers of `open_snapshot`, of a verification and of a
    /// backup do not.
    pub(crate) follows: bool,
    /// Whether a server opens the store. Its close must be quick, because a standby server waits to take
    /// over.
    pub(crate) is_served: bool,
    /// The server that becomes the writer.
    pub(crate) standby: Option<Standby>,
    pub(crate) if_held: IfHeld,
    pub(crate) lock_timeout: Duration,
    pub(crate) if_missing: IfMissing,
    pub(crate) reclaim_after_first_load: bool,
    pub(crate) clock: Source,
    pub(crate) limits: Limits,
}

/// What an open does about a missing directory, store or data key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    Fail,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Longest key in bytes.
    pub(crate) key_bytes_max: usize,
    /// Longest value outside a stream, in bytes.
    pub(crate) value_bytes_max: u64,
    /// Longest value that `KvBackend` takes, in bytes.
    pub(crate) kv_value_bytes_max: u64,
    /// How many live keys `KvBackend` may leave in the store.
    pub(crate) kv_keys_max: Option<u64>,
}

impl fmt::Debug for ObjectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectOptions")
            .field("region", &self.region)
            .field("durability", &self.durability)
            .field("retention", &self.retention)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

impl Default for ObjectOptions {
    fn default() -> Self {
        Self {
            region: None,
            endpoint: None,
            credentials: None,
            machine_credentials: false,
            encryption_key: None,
            patience: Duration::from_secs(30),
            cache_bytes: 64 << 20,
            disk_cache: None,
            durability: Durability::default(),
            retention: None,
            refresh: Duration::from_secs(1),
            follows: true,
            is_served: false,
            standby: None,
            if_held: IfHeld::Ask,
            lock_timeout: Duration::ZERO,
            if_missing: IfMissing::Create,
            reclaim_after_first_load: false,
            clock: clock::of_the_machine(),
            limits: Limits {
                key_bytes_max: KEY_BYTES_MAX,
                value_bytes_max: VALUE_BYTES_MAX,
                kv_value_bytes_max: VALUE_BYTES_MAX,
                kv_keys_max: None,
            },
        }
    }
}

impl ObjectOptions {
    /// The default options. Keys and values may be as long as [`KEY_BYTES_MAX`] and [`VALUE_BYTES_MAX`].
    pub fn new() -> Self {
        Self::default()
    }

    /// The region of a bucket of S3. Default: `AWS_REGION` or `AWS_DEFAULT_REGION`, else `us-east-1`.
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// The URL of the object store. Default: `AWS_ENDPOINT_URL`, `GOOGLE_BASE_URL` or
    /// `AZURE_STORAGE_ENDPOINT`, else the URL of the vendor. Connections to a URL
    /// with `http://` are not encrypted.
    pub fn endpoint(mut self, url: impl Into<String>) -> Self {
        self.endpoint = Some(url.into());
        self
    }

    /// The id of an access key and its secret. Default: those of the environment, as `AWS_ACCESS_KEY_ID` and
    /// `AWS_SECRET_ACCESS_KEY`, a web identity or a container's credentials.
    ///
    /// For Azure they are the account and its key. For Google Cloud the secret is a bearer token, and
    /// the id is not used.
    pub fn credentials(mut self, key_id: impl Into<String>, secret_key: impl Into<String>) -> Self {
        self.credentials = Some((key_id.into(), secret_key.into()));
        self
    }

    /// Asks the metadata service of the machine for credentials if the environment has none. Off by default,
    /// because only machines in a cloud have this service, and others would wait until a timeout.
    pub fn machine_credentials(mut self, ask: bool) -> Self {
        self.machine_credentials = ask;
        self
    }

    /// Encrypts and authenticates every object with this key; `None` unsets the key. Off by default.
    ///
    /// A store or an archive is encrypted from its creation on, or not at all. A wrong key, a missing key and
    /// a key for plain data each fail with [`InvalidInput`](crate::ErrorKind::InvalidInput), before any
    /// change. The files of [`disk_cache`](Self::disk_cache) are not encrypted.
    pub fn encryption_key(mut self, key: impl Into<Option<EncryptionKey>>) -> Self {
        self.encryption_key = key.into();
        self
    }

    /// The key that [`encryption_key`](Self::encryption_key) has set.
    #[doc(hidden)]
    pub fn key(&self) -> Option<EncryptionKey> {
        self.encryption_key.clone()
    }

    /// How long a failing request is retried, and how long the service may be silent. Default 30 seconds. An
    /// upload gets one more second for each 64 kB that is being uploaded.
    ///
    /// After this time a read returns an error. A write returns an error too, and its outcome is unknown. The
    /// store then refuses all writes until it is opened again.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// The size of the cache in memory. Default 64 MiB.
    pub fn cache_bytes(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Adds a cache of up to `bytes` in files below `directory`, which outlives the process. Off by default.
    pub fn disk_cache(mut self, directory: impl Into<PathBuf>, bytes: usize) -> Self {
        self.disk_cache = Some((directory.into(), bytes));
        self
    }

    /// Where a commit must be before it is acknowledged. Default [`Durability::Disk`].
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// How much of the batch log stays readable. A writer records the retention in the store, and later
    /// writers use it unless they set their own. Default: the recorded retention, or else the last 64 MiB.
    pub fn retention(mut self, retention: Retention) -> Self {
        self.retention = Some(retention);
        self
    }

    /// How often a reader polls for new commits, and a running compaction for its progress. Each poll costs
    /// requests. Default: every second; at least a millisecond.
    pub fn refresh(mut self, interval: Duration) -> Self {
        self.refresh = interval.max(Duration::from_millis(1));
        self
    }

    /// Whether to create a missing store. Default: yes.
    pub fn create(mut self, create: bool) -> Self {
        self.if_missing = if create { IfMissing::Create } else { IfMissing::Fail };
        self
    }

    /// How long an open waits for a running writer to close the store. After that it fails with
    /// [`Locked`](crate::ErrorKind::Locked). By default it fails as soon as that writer has answered.
    pub fn lock_timeout(mut self, timeout: Duration) -> Self {
        self.lock_timeout = timeout;
        self
    }

    /// Whether an open takes the store at once, even from a running writer. Off by default. Use it if the
    /// previous writer is known to be dead.
    ///
    /// A running writer commits nothing more, and loses its commits with [`Durability::Memory`] that it has not sent.
    /// Its reads fail after about a second, or after 15 seconds if it cannot reach the object store. The
    /// errors have the cause [`Fenced`](crate::Fenced) once it has learned of its successor.
    pub fn take_over(mut self, take_over: bool) -> Self {
        self.if_held = if take_over { IfHeld::TakeOver } else { IfHeld::Ask };
        self
    }

    /// Whether a writer that has filled a new store deletes its replaced tables when it closes. Off by
    /// default.
    ///
    /// An [`open_snapshot`](Self::open_snapshot) that began while the store was being filled can then fail.
    /// Other readers keep their tables.
    pub fn reclaim_after_first_load(mut self, reclaim: bool) -> Self {
        self.reclaim_after_first_load = reclaim;
        self
    }

    /// Replaces the clock of the machine, for tests. The clock returns nanoseconds since 1970.
    pub fn clock(mut self, now_ns: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        self.clock = Arc::new(now_ns);
        self
    }

    /// A lower limit on the length of keys in bytes. Default and maximum 65,535.
    pub fn key_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.key_bytes_max = bytes.min(KEY_BYTES_MAX);
        self
    }

    /// A lower limit on the length of values outside streams in bytes. Default and maximum 1 GiB.
    pub fn value_bytes_max(mut self, bytes: u64) -> Self {
        self.limits.value_bytes_max = bytes.min(VALUE_BYTES_MAX);
        self
    }

    /// A limit on the length of values that `KvBackend` sets, in bytes. A longer value is `ValueTooLarge`.
    /// Off by default.
    pub fn kv_value_bytes_max(mut self, bytes: u64) -> Self {
        self.limits.kv_value_bytes_max = bytes;
        self
    }

    /// A limit on the number of live entries. If a write of `KvBackend` would exceed it, the write is
    /// `QuotaExceeded`. Other interfaces ignore it. Off by default.
    pub fn kv_keys_max(mut self, keys: u64) -> Self {
        self.limits.kv_keys_max = Some(keys);
        self
    }

    /// Opens the store at `url` as its only writer: `s3://bucket/prefix`, `file:///directory` or
    /// `memory:///`.
    ///
    /// Blocks until the store is open. If the previous writer has not closed the store, the open asks it
    /// whether it runs, and waits up to 20 seconds for the answer; see [`take_over`](Self::take_over).
    ///
    /// # Errors
    ///
    /// [`Locked`](crate::ErrorKind::Locked) if another writer runs. Other errors if the URL has another form, if the
    /// location holds something other than a store, or if the object store does not answer or refuses the credentials.
    pub fn open(&self, url: impl AsRef<str>) -> Result<ObjectBackend> {
        Ok(ObjectBackend::new(Store::open(url.as_ref(), None, self)?))
    }

    /// Opens the store below `prefix` of the caller's object store. This is for services that have no URL
    /// here.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open`].
    pub fn open_on(&self, objects: Arc<dyn ObjectStore>, prefix: &str) -> Result<ObjectBackend> {
        Ok(ObjectBackend::new(Store::open(prefix, Some(objects), self)?))
    }

    /// Opens the store at `url` for reading. The writer and other readers can be on any machine.
    ///
    /// A reader polls for new durable commits at every [`refresh`](Self::refresh). It also does so before
    /// each read of `ClientApi` or of its keyspace that is not eventual, which costs a few requests.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open`], and if there is no store.
    pub fn open_reader(&self, url: impl AsRef<str>) -> Result<ObjectBackend> {
        Ok(ObjectBackend::new(Store::open_reader(url.as_ref(), None, self)?))
    }

    /// Opens the store below `prefix` of the caller's object store for reading; see
    /// [`open_reader`](Self::open_reader).
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open_reader`].
    pub fn open_reader_on(&self, objects: Arc<dyn ObjectStore>, prefix: &str) -> Result<ObjectBackend> {
        Ok(ObjectBackend::new(Store::open_reader(prefix, Some(objects), self)?))
    }

    /// Opens the store at `url` as of its last durable commit. Writes nothing, so credentials for
    /// reading are enough.
    ///
    /// The keyspace refuses writes. All its views show that commit at the time of the open, and its watches
    /// end after that commit.
    ///
    /// The writer does not know of this snapshot, and removes replaced tables 15 minutes after a
    /// compaction at the earliest. Reads of those tables then fail. [`Store::compact`] and
    /// [`reclaim_after_first_load`](Self::reclaim_after_first_load) remove them at once.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open_reader`].
    pub fn open_snapshot(&self, url: impl AsRef<str>) -> Result<Arc<dyn Keyspace>> {
        let options = Self { follows: false, ..self.clone() };
        let store = Store::open_reader(url.as_ref(), None, &options)?;
        let view = store.view()?;
        Ok(Arc::new(Bucket::new(store, Reads::Fixed(view))))
    }

    /// Opens the archive of files at `url`. An empty location is an archive without files.
    ///
    /// With an encryption key, the open binds an empty location to that key. If [`create`](Self::create) is
    /// off, such an open fails instead.
    ///
    /// # Errors
    ///
    /// If the location holds other objects, if its index is damaged, or if the object store fails.
    pub fn open_archive(&self, url: impl AsRef<str>) -> Result<Archive> {
        Archive::open(Location::of_archive(url.as_ref(), self)?, self.if_missing)
    }
}
