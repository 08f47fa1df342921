//! Opens a store by its address, and holds the options for each backend.
//!
//! `Options::open` and `AsyncStore::open_with` take these steps:
//!
//! 1. The open waits for any cancelled asynchronous open of the same address, which may still have the store.
//! 2. `Options::open_now` resolves the address, and derives the `OpenMode` from `read_only`.
//! 3. `Options::open_address` refuses the options that the place cannot honour, and warns of those it
//!    ignores. It then opens the backend of the place, and wraps its keyspace in an `AsyncStore`.
//!
//! The command and Python enter at step 3, with a mode of their own. A store in memory has no address, and
//! takes none of these steps. `Store` is the blocking form of `AsyncStore`, and `Database` adds the five
//! traits.
//!
//! `Options` has common settings, such as `compression`, and the complete options of each backend. A common
//! setting that is `None` leaves the backend's option as it is.

mod cancelled;
mod ignored;

use std::ffi::OsStr;
#[cfg(feature = "directory")]
use std::time::Duration;

use pentad_keyspace::{Address, Durability, Result};

#[cfg(any(feature = "directory", feature = "object"))]
use crate::watch::Writers;
use crate::{AsyncStore, Database, Store};

impl Store {
    /// Opens the store at `address`: a path, `pentad://a:7420,b:7420` or `s3://bucket/prefix`. Creates a
    /// missing directory or bucket store. [`Options::open`] lists the errors.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path().join("data.pentad");
    /// use pentad_any::Store;
    ///
    /// let store = Store::open(&path)?;
    /// store.put("tea", "green")?;
    /// store.close()?;
    ///
    /// let store = Store::open(&path)?;
    /// assert_eq!(store.get("tea")?.unwrap(), "green");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open(address: impl AsRef<OsStr>) -> Result<Self> {
        Self::open_with(address, &Options::new())
    }

    /// Opens the store at `address` with `options`.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path().join("data.pentad");
    /// use pentad_any::{Options, Store};
    ///
    /// let store = Store::open_with(&path, &Options::new().compression(true))?;
    /// store.put("page", "tea ".repeat(100))?;
    /// assert_eq!(store.get("page")?.unwrap().len(), 400);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_with(address: impl AsRef<OsStr>, options: &Options) -> Result<Self> {
        options.open(address).map(Database::into_store)
    }

    /// A new store in memory, for tests and caches. It behaves like a directory with the default settings,
    /// and leaves nothing behind. To save memory, it retains only the last 2 MiB of commits, or a quarter of its
    /// live data if that is more.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// assert!(store.is_empty()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg(feature = "directory")]
    pub fn in_memory() -> Result<Self> {
        Self::in_memory_with(&Options::new())
    }

    /// A new store in memory with `options`, for example a cache with a size bound.
    ///
    /// ```
    /// use pentad_any::{Options, SizeBound, Store};
    ///
    /// let cache = Store::in_memory_with(&Options::new().size_bound(SizeBound::evicting(1 << 20)))?;
    /// for page in 0..100 {
    ///     cache.put(format!("page:{page}"), vec![0; 50_000])?;
    /// }
    /// assert!(cache.contains_key("page:99")? && !cache.contains_key("page:0")?);
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind) with `read_only`, because the store would stay empty.
    /// [`ErrorKind::Unsupported`](crate::ErrorKind) with an encryption key.
    #[cfg(feature = "directory")]
    pub fn in_memory_with(options: &Options) -> Result<Self> {
        if options.is_read_only {
            let text = "a new store in memory cannot be `read_only`, because it would stay empty";
            return Err(crate::Error::new(crate::ErrorKind::InvalidInput, text));
        }
        // A store in memory counts as a directory, so this refuses an encryption key.
        #[cfg(feature = "object")]
        options.check_encryptable(&Address::Directory(std::path::PathBuf::new()))?;
        if options.is_shared == Some(true) {
            ignored::warn("a store in memory", &["shared"]);
        }
        let backend = options.directory_options().open_in_memory();
        let keyspace = backend.map_err(pentad_local_backend::keyspace_error)?.keyspace();
        Ok(AsyncStore::opened(keyspace, Writers::OnlyThisHandle).to_blocking())
    }
}

/// These open the store on another thread. If you drop the future, the open finishes, and the store closes.
/// The next open of the same address waits for that.
impl AsyncStore {
    /// See [`Store::open`].
    pub async fn open(address: impl AsRef<OsStr>) -> Result<Self> {
        Self::open_with(address, &Options::new()).await
    }

    /// Opens the store at `address` with `options`; see [`Store::open_with`].
    pub async fn open_with(address: impl AsRef<OsStr>, options: &Options) -> Result<Self> {
        let options = options.clone();
        cancelled::open_on_thread(address.as_ref().to_owned(), move |address| options.open_now(address)).await
    }

    /// See [`Store::in_memory`].
    #[cfg(feature = "directory")]
    pub async fn in_memory() -> Result<Self> {
        Self::in_memory_with(&Options::new()).await
    }

    /// A new store in memory with `options`; see [`Store::in_memory_with`].
    #[cfg(feature = "directory")]
    pub async fn in_memory_with(options: &Options) -> Result<Self> {
        let options = options.clone();
        crate::blocking::unblock(move || Ok(Store::in_memory_with(&options)?.to_async())).await
    }
}

/// Opens the store at `address` like [`Store::open`], as a [`Database`], which implements the five traits.
///
/// # Errors
///
/// As [`Options::open`].
pub fn open(address: impl AsRef<OsStr>) -> Result<Database> {
    Options::new().open(address)
}

/// The settings of a store. If a place lacks a setting, the open ignores it with a
/// [warning](crate::on_warning). But the open fails if the place lacks a size bound or an encryption key.
///
/// ```no_run
/// use pentad_any::{Durability, Options, Store};
///
/// let options = Options::new().durability(Durability::Deferred).compression(true);
/// let cache = Store::open_with("cache.pentad", &options)?;
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// By default a cluster's certificates and token come from `PENTAD_CERTS`, and `PENTAD_TOKEN` or
/// `PENTAD_TOKEN_FILE`. A bucket's endpoint and credentials come from the usual variables of its service.
#[derive(Clone, Debug, Default)]
#[must_use = "options do nothing until a store is opened with them"]
pub struct Options {
    is_read_only: bool,
    durability: Durability,
    #[cfg(feature = "directory")]
    is_shared: Option<bool>,
    #[cfg(feature = "directory")]
    is_compressed: Option<bool>,
    #[cfg(feature = "directory")]
    retention: Option<crate::Retention>,
    #[cfg(feature = "directory")]
    size_bound: Option<crate::SizeBound>,
    #[cfg(feature = "directory")]
    lock_timeout: Option<Duration>,
    #[cfg(feature = "directory")]
    index_memory_bytes: Option<u64>,
    #[cfg(feature = "directory")]
    scrub_bytes_per_second: Option<u64>,
    #[cfg(feature = "directory")]
    has_whole_history: Option<bool>,
    #[cfg(feature = "directory")]
    directory: crate::LocalOptions,
    #[cfg(feature = "cluster")]
    pub(crate) cluster: crate::ClientBuilder,
    #[cfg(feature = "object")]
    pub(crate) bucket: crate::ObjectOptions,
}

impl Options {
    /// The default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens an existing store only for reading, also beside its writer. Writes fail with
    /// [`ErrorKind::ReadOnly`](crate::ErrorKind).
    pub fn read_only(mut self, is_read_only: bool) -> Self {
        self.is_read_only = is_read_only;
        self
    }

    /// The durability of commits that do not set their own. With [`Durability::Deferred`], a commit to a
    /// directory survives `kill -9`, but not a power cut. A commit to a bucket then survives neither. A
    /// server always syncs.
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// Lets several processes write a directory. Each of them must set this.
    ///
    /// | in a shared store | behaviour |
    /// | --- | --- |
    /// | options | The leader's options decide compression, retention and maintenance. Give all processes the same ones. |
    /// | transactions | A key that expires after the transaction has read it is a conflict; `transact` still finishes (`docs/guide/transactions.md`). |
    /// | `begin_write` | Its lock holds against all processes, also if the leader exits. An idle holder can lose it after 60 s. |
    /// | streams | Other processes than the leader write them twice. |
    /// | `replace`, `take`, `with_previous` | The log records the previous values too, up to 1 GiB for a commit. |
    /// | a failed write or sync | All writes fail until the leader closes the store. The error names its process. |
    ///
    /// # On macOS
    ///
    /// - A watch polls, so it may get a commit of another process 256 ms late. Reads see each commit at once.
    /// - The file `head` carries the locks, so never remove it from an open store. A restored store, or one
    ///   from Windows, gets it from its first writer. Until then a reader keeps writers out.
    /// - After a move of the directory, members must open the store again. Their new connections fail with a
    ///   message.
    /// - A member cannot see that the leader is paused. It deposes an idle one after 3 s. Behind a busy one
    ///   its write fails after 60 s, and behind a starting one after 10 minutes.
    #[cfg(feature = "directory")]
    pub fn shared(mut self, is_shared: bool) -> Self {
        self.is_shared = Some(is_shared);
        self
    }

    /// Compresses the values of a directory with LZ4. A read then copies them. The store records the setting,
    /// and `false` switches it off.
    ///
    /// Long values shrink at their commit. Short ones need a dictionary, so they shrink in the background
    /// once their commits have left the batch log, or at once with `prune` and `compact`.
    #[cfg(feature = "directory")]
    pub fn compression(mut self, is_compressed: bool) -> Self {
        self.is_compressed = Some(is_compressed);
        self
    }

    /// The commits that a directory or a bucket retains for watches. A bucket refuses a retention by age.
    #[cfg(feature = "directory")]
    pub fn retention(mut self, retention: crate::Retention) -> Self {
        self.retention = Some(retention);
        self
    }

    /// Bounds the size of the live entries of a directory, which records the bound. An open of a bucket or a
    /// cluster fails with [`ErrorKind::Unsupported`](crate::ErrorKind); a cluster takes its bound from its
    /// nodes.
    #[cfg(feature = "directory")]
    pub fn size_bound(mut self, bound: crate::SizeBound) -> Self {
        self.size_bound = Some(bound);
        self
    }

    /// How long an open waits while another process or handle writes the directory or the bucket. After that
    /// it fails with [`ErrorKind::Locked`](crate::ErrorKind). By default it does not wait. A directory of
    /// backups waits as long.
    #[cfg(feature = "directory")]
    pub fn lock_timeout(mut self, timeout: Duration) -> Self {
        self.lock_timeout = Some(timeout);
        self
    }

    /// Limits the memory of a directory's index. A larger index lives in files; see
    /// [the engine's option](pentad_engine::Options::index_memory_bytes) for the costs.
    #[cfg(feature = "directory")]
    pub fn index_memory_bytes(mut self, bytes: u64) -> Self {
        self.index_memory_bytes = Some(bytes);
        self
    }

    /// Verifies the checksums of a directory in the background, and reads at most this many bytes per second.
    /// A pass that finds damage [warns](crate::on_warning); see [the engine's
    /// option](pentad_engine::Options::scrub).
    #[cfg(feature = "directory")]
    pub fn scrub(mut self, bytes_per_second: u64) -> Self {
        self.scrub_bytes_per_second = Some(bytes_per_second);
        self
    }

    /// Keeps the older versions of all retained commits in the index of a directory, so that [`Store::at`]
    /// never has to replay the log. In return the open reads the whole log; see [the engine's
    /// option](pentad_engine::Options::whole_history).
    #[cfg(feature = "directory")]
    pub fn whole_history(mut self, has_whole_history: bool) -> Self {
        self.has_whole_history = Some(has_whole_history);
        self
    }

    /// All settings for a directory. The other methods of `Options`, such as `compression`, override them.
    #[cfg(feature = "directory")]
    pub fn directory(mut self, options: crate::LocalOptions) -> Self {
        self.directory = options;
        self
    }

    /// The settings for a cluster. Certificates and token still come from the environment, unless the builder
    /// has its own `security`.
    #[cfg(feature = "cluster")]
    pub fn cluster(mut self, builder: crate::ClientBuilder) -> Self {
        self.cluster = builder;
        self
    }

    /// The settings for a bucket. An earlier encryption key stays, unless `options` has its own key.
    #[cfg(feature = "object")]
    pub fn bucket(mut self, options: crate::ObjectOptions) -> Self {
        let key = options.key().or_else(|| self.bucket.key());
        self.bucket = options.encryption_key(key);
        self
    }

    /// Encrypts a store in a bucket, or the backups that these options reach. An open of a directory or a
    /// cluster fails with [`ErrorKind::Unsupported`](crate::ErrorKind).
    ///
    /// ```
    /// use pentad_any::{BackupOptions, EncryptionKey, Options, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let [data, key_file, backups, restored] = ["data", "key", "backups", "new"].map(|it| dir.path().join(it));
    /// # EncryptionKey::create_file(&key_file)?;
    ///
    /// let encrypted = Options::new().encryption_key(EncryptionKey::from_file(key_file)?);
    /// let store = Store::open(data)?;
    /// store.put("tea", "green")?;
    /// store.backup_with(&backups, &BackupOptions::new().target(encrypted.clone()))?;
    ///
    /// let store = Store::restore_with(&backups, restored, &encrypted)?;
    /// assert_eq!(store.get("tea")?.unwrap(), "green");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg(feature = "object")]
    pub fn encryption_key(mut self, key: crate::EncryptionKey) -> Self {
        self.bucket = self.bucket.encryption_key(key);
        self
    }

    /// Opens the store at `address`. Blocks until it is open.
    ///
    /// # Errors
    ///
    /// | [kind](crate::ErrorKind) | cause |
    /// | --- | --- |
    /// | `Locked` | Another process or handle writes the directory or the bucket; see `lock_timeout`, `shared`, and the bucket's `take_over`. |
    /// | `StoreNotFound` | With `read_only`, there is no store at the address. |
    /// | `NotAStore` | The address holds other files, or a store of a newer version. |
    /// | `Damaged`, `Io`, `DiskFull` | The store or its disk has a fault, which the message names. |
    /// | `Unavailable`, `PermissionDenied` | The cluster or the bucket does not answer, or refuses the credentials. |
    /// | `InvalidInput` | The address is malformed, for example `a:7420,b:7420` without `pentad://`, unless that directory exists. |
    /// | `Unsupported` | The feature for the address is off, or the place has no size bound or no encryption. |
    pub fn open(&self, address: impl AsRef<OsStr>) -> Result<Database> {
        cancelled::wait_for(address.as_ref());
        Ok(self.open_now(address.as_ref())?.traits())
    }

    /// Opens the store without a wait for cancelled opens.
    fn open_now(&self, address: &OsStr) -> Result<AsyncStore> {
        let mode = if self.is_read_only { OpenMode::Read } else { OpenMode::Write };
        self.open_address(&Address::resolve(address)?, mode)
    }

    /// The options of a directory, with the common settings applied.
    #[cfg(feature = "directory")]
    fn directory_options(&self) -> crate::LocalOptions {
        self.directory.clone().map_engine(|engine| self.apply_to_engine(engine))
    }

    /// The engine's settings for the calls that back up, read backups or restore them. Of the common
    /// settings, only `lock_timeout` applies to these calls.
    #[cfg(feature = "directory")]
    pub(crate) fn backup_engine_options(&self) -> pentad_engine::Options {
        let options = self.directory.engine_options().clone();
        match self.lock_timeout {
            Some(timeout) => options.lock_timeout(timeout),
            None => options,
        }
    }

    /// Overrides the engine's `options` with each common setting that the caller has made.
    #[cfg(feature = "directory")]
    fn apply_to_engine(&self, mut options: pentad_engine::Options) -> pentad_engine::Options {
        use pentad_engine::Compression;

        if let Some(is_shared) = self.is_shared {
            options = options.shared(is_shared);
        }
        if let Some(is_compressed) = self.is_compressed {
            options = options.compression(if is_compressed { Compression::Lz4 } else { Compression::None });
        }
        if let Some(retention) = self.retention {
            options = options.retention(retention);
        }
        if let Some(bound) = self.size_bound {
            options = options.size_bound(bound);
        }
        if let Some(timeout) = self.lock_timeout {
            options = options.lock_timeout(timeout);
        }
        if let Some(bytes) = self.index_memory_bytes {
            options = options.index_memory_bytes(bytes);
        }
        if let Some(bytes_per_second) = self.scrub_bytes_per_second {
            options = options.scrub(bytes_per_second);
        }
        if let Some(has_whole_history) = self.has_whole_history {
            options = options.whole_history(has_whole_history);
        }
        match self.durability {
            Durability::Default => options,
            Durability::Durable => options.durability(pentad_engine::Durability::Disk),
            Durability::Deferred => options.durability(pentad_engine::Durability::Os),
        }
    }

    /// The settings for a bucket, with the common settings applied.
    #[cfg(feature = "object")]
    fn bucket_options(&self) -> Result<crate::ObjectOptions> {
        use crate::bucket;

        let options = self.bucket.clone();
        #[cfg(feature = "directory")]
        let options = self.lock_timeout.into_iter().fold(options, crate::ObjectOptions::lock_timeout);
        #[cfg(feature = "directory")]
        let options = match self.retention {
            None => options,
            Some(crate::Retention::Automatic) => options.retention(bucket::Retention::default()),
            Some(crate::Retention::All) => options.retention(bucket::Retention::All),
            Some(crate::Retention::Commits(count)) => options.retention(bucket::Retention::Commits(count)),
            Some(crate::Retention::Bytes(bytes)) => options.retention(bucket::Retention::Bytes(bytes)),
            Some(other) => {
                let text = format!("a bucket cannot retain its commits by {other:?}");
                return Err(crate::Error::new(crate::ErrorKind::Unsupported, text));
            }
        };
        Ok(match self.durability {
            Durability::Default => options,
            Durability::Durable => options.durability(bucket::Durability::Disk),
            Durability::Deferred => options.durability(bucket::Durability::Memory),
        })
    }

    /// Opens the backend for `address`. The command and the package for Python call this directly.
    ///
    /// For a directory and a bucket, `mode` decides whether the store is writable, and `read_only` does not.
    /// A cluster ignores `mode`, and follows `read_only`.
    #[doc(hidden)]
    #[cfg_attr(
        not(any(feature = "directory", feature = "object")),
        expect(unused_variables, reason = "a cluster has no modes")
    )]
    pub fn open_address(&self, address: &Address, mode: OpenMode) -> Result<AsyncStore> {
        #[cfg(feature = "directory")]
        if self.size_bound.is_some() && !matches!(address, Address::Directory(_)) {
            let text =
                "`size_bound` is for a directory; a cluster takes it from its nodes, and a bucket has none";
            return Err(crate::Error::new(crate::ErrorKind::Unsupported, text));
        }
        #[cfg(feature = "object")]
        self.check_encryptable(address)?;
        self.warn_of_ignored(address);
        match address {
            #[cfg(feature = "directory")]
            Address::Directory(path) => {
                let options = self.directory_options();
                let backend = match mode {
                    OpenMode::Write => options.open(path),
                    OpenMode::Read | OpenMode::ReadOnce => options.open_read_only(path),
                    OpenMode::Damaged => options.open_damaged(path),
                };
                let backend = backend.map_err(pentad_local_backend::keyspace_error)?;
                let writers = if backend.store().is_only_writer() {
                    Writers::OnlyThisHandle
                } else {
                    Writers::OthersToo
                };
                Ok(AsyncStore::opened(backend.keyspace(), writers))
            }
            #[cfg(feature = "cluster")]
            Address::Cluster(nodes) => {
                let builder = self.cluster.clone().default_security(crate::Security::from_env());
                let client = builder.connect_blocking(nodes)?;
                let is_read_only = self.is_read_only;
                let keyspace = if is_read_only { client.read_only_keyspace() } else { client.keyspace() };
                let mut store = AsyncStore::new(keyspace);
                // The origin keeps the client for backups and for `as_client`.
                store.origin = crate::backup::Origin::Cluster { client: client.into(), is_read_only };
                Ok(store)
            }
            #[cfg(feature = "object")]
            Address::Bucket(url) => {
                let keyspace = match mode {
                    OpenMode::Write => self.bucket_options()?.open(url)?.keyspace(),
                    OpenMode::Read => self.bucket.open_reader(url)?.keyspace(),
                    OpenMode::ReadOnce | OpenMode::Damaged => self.bucket.open_snapshot(url)?,
                };
                let writers =
                    if mode == OpenMode::Write { Writers::OnlyThisHandle } else { Writers::OthersToo };
                let mut store = AsyncStore::opened(keyspace, writers);
                let origin = crate::backup::BucketOrigin { options: self.bucket.clone(), url: url.clone() };
                store.origin = crate::backup::Origin::Bucket(origin.into());
                Ok(store)
            }
            #[cfg(not(all(feature = "directory", feature = "cluster", feature = "object")))]
            address => Err(not_built_in(address)),
        }
    }
}

/// The purpose for which a directory or a bucket is opened. In a cluster, the token and `read_only` decide.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenMode {
    /// Reading and writing.
    Write,
    /// Reading beside the writer.
    Read,
    /// Reading beside the writer. A bucket stays at its last durable commit, and the reader writes nothing to
    /// it.
    ReadOnce,
    /// As `ReadOnce`, and a directory skips its damaged regions.
    Damaged,
}

/// The backend of a store, for the calls of the command and of Python that only one place has.
#[doc(hidden)]
impl AsyncStore {
    #[cfg(feature = "directory")]
    pub fn as_engine(&self) -> Option<&pentad_engine::Store> {
        Some(crate::store::directory(&**self.keyspace())?.store())
    }

    #[cfg(feature = "cluster")]
    pub fn as_client(&self) -> Option<&crate::Client> {
        if let crate::backup::Origin::Cluster { client, .. } = &self.origin { Some(client) } else { None }
    }
}

/// The error for an address that this build cannot open. It names the missing feature.
#[cfg(any(test, not(all(feature = "directory", feature = "cluster", feature = "object"))))]
pub(crate) fn not_built_in(address: &Address) -> crate::Error {
    let missing_feature = |place, feature| {
        let text =
            format!("this program cannot open {place}; build it with the feature `{feature}` of pentad-any");
        crate::Error::new(crate::ErrorKind::Unsupported, text)
    };
    // The rest of a URL may hold a secret, so only its scheme is shown.
    let scheme = match address {
        Address::Directory(_) => return missing_feature("a directory", "directory"),
        Address::Cluster(_) => return missing_feature("a cluster", "cluster"),
        Address::Bucket(url) => url.split(':').next().unwrap_or_default().to_ascii_lowercase(),
    };
    match &*scheme {
        "s3" => missing_feature("a bucket", "s3"),
        "gs" => missing_feature("a bucket", "gcs"),
        "az" => missing_feature("a bucket", "azure"),
        "file" | "memory" => missing_feature("a bucket", "object"),
        _ => {
            let text = format!(
                "{scheme}:// is not a supported scheme; use a path, pentad://, s3://, gs:// or az://"
            );
            crate::Error::new(crate::ErrorKind::InvalidInput, text)
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_place_names_its_feature() {
        let error = super::not_built_in(&super::Address::Bucket("s3://bucket/prefix".to_owned()));
        assert!(error.to_string().contains("the feature `s3`"), "{error}");
    }
}
