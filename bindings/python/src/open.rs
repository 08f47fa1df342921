//! `open`, `in_memory` and `connect`: the three ways to get a `Store`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use pentad_any::{AsyncStore, LocalOptions, OpenMode, Options};
use pentad_client::{Client, Security};
use pentad_engine::{Alignment, Durability, Retention, SizeBound};
use pentad_keyspace::{Address, ErrorKind};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyString, PyTuple};

use crate::arguments::{durability_of, seconds_of};
use crate::bucket;
use crate::errors::{InputError, of_engine, of_keyspace};
use crate::handle::{Handle, Open, Place};
use crate::origin::Origin;
use crate::process::exit;
use crate::process::interrupt::{check_signals, is_interrupted, wait_on_thread};
use crate::store::Store;

/// The time between two attempts to open a store that another process has open.
const LOCK_PAUSE: Duration = Duration::from_millis(16);

/// A function that blocks until the cancelled opens of an address have closed their stores.
static BEFORE_OPEN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// For `pentad.aio`: makes each `open` first call `function` with its address. Only the first call has an effect.
#[pyfunction]
pub(crate) fn _before_open(py: Python<'_>, function: Py<PyAny>) {
    BEFORE_OPEN.get_or_init(py, || function);
}

/// The keywords of `open`. Pickles contain the names of the fields.
#[derive(Clone, Default, PartialEq, FromPyObject, IntoPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Settings {
    pub(crate) read_only: bool,
    pub(crate) shared: bool,
    pub(crate) follow: bool,
    pub(crate) create: bool,
    pub(crate) durability_os: bool,
    pub(crate) lock_timeout: f64,
    pub(crate) alignment_64: bool,
    pub(crate) keep_commits: Option<u64>,
    pub(crate) whole_history: bool,
    // The pickles of earlier versions lack the fields with a default.
    #[pyo3(default)]
    pub(crate) size_max: Option<u64>,
    #[pyo3(default)]
    pub(crate) evict: bool,
    #[pyo3(default)]
    pub(crate) count_overhead: bool,
    /// The `size_max` of the handle that this one was inherited or unpickled from.
    #[pyo3(default)]
    pub(crate) original_size_max: Option<u64>,
    #[pyo3(default)]
    pub(crate) compression: Option<bool>,
    #[pyo3(default)]
    pub(crate) encryption_key_file: Option<PathBuf>,
    #[pyo3(default)]
    pub(crate) take_over: bool,
    pub(crate) certs: Option<PathBuf>,
    pub(crate) token: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) deadline: Option<f64>,
}

impl Settings {
    /// Opens the store at `address`. This may wait.
    pub(crate) fn open(&self, address: &Address) -> PyResult<Open> {
        self.check(address)?;
        let options = match address {
            Address::Directory(_) => directory_options(self),
            Address::Cluster(_) => cluster_options(self)?,
            Address::Bucket(_) => bucket::options(self)?,
        };
        let mode = if self.read_only { OpenMode::Read } else { OpenMode::Write };
        let owned = address.clone();
        let open = move || options.open_address(&owned, mode);
        let store = match address {
            Address::Directory(_) => wait_for_lock(seconds_of(self.lock_timeout)?, open)?,
            Address::Cluster(_) | Address::Bucket(_) => wait_on_thread(open)?,
        };
        let place = match (store.as_engine(), store.as_client()) {
            (Some(engine), _) => Place::Directory(engine.clone()),
            (_, Some(client)) => Place::Cluster(client.clone()),
            (None, None) => Place::Bucket,
        };
        Ok(Open { store, place })
    }

    /// Rejects a non-default keyword that the backend does not support.
    fn check(&self, address: &Address) -> PyResult<()> {
        let (directory, cluster, bucket) = ("a directory", "a cluster", "a bucket");
        let place = match address {
            Address::Directory(_) => directory,
            Address::Cluster(_) => cluster,
            Address::Bucket(_) => bucket,
        };
        let keywords: [(_, _, &[_]); _] = [
            ("read_only", self.read_only, &[directory, bucket]),
            ("shared", self.shared, &[directory]),
            ("follow", self.follow, &[directory]),
            ("durability", self.durability_os, &[directory]),
            ("lock_timeout", self.lock_timeout != 0.0, &[directory, bucket]),
            ("alignment", self.alignment_64, &[directory]),
            ("keep_commits", self.keep_commits.is_some(), &[directory, bucket]),
            ("whole_history", self.whole_history, &[directory]),
            ("size_max", self.size_max.is_some(), &[directory]),
            ("evict", self.evict, &[directory]),
            ("count_overhead", self.count_overhead, &[directory]),
            ("compression", self.compression == Some(true), &[directory]),
            ("encryption_key_file", self.encryption_key_file.is_some(), &[bucket]),
            ("take_over", self.take_over, &[bucket]),
            ("certs", self.certs.is_some(), &[cluster]),
            ("token", self.token.is_some(), &[cluster]),
            ("token_file", self.token_file.is_some(), &[cluster]),
            ("deadline", self.deadline.is_some(), &[cluster, bucket]),
        ];
        match keywords.iter().find(|(_, is_given, places)| *is_given && !places.contains(&place)) {
            Some((name, _, places)) => {
                Err(InputError::new_err(format!("`{name}` is for {}, not for {place}", places.join(" or "))))
            }
            None if self.evict && self.size_max.is_none_or(|bytes| bytes == 0) => {
                Err(InputError::new_err("`evict` needs a `size_max` in bytes"))
            }
            None => Ok(()),
        }
    }
}

/// Opens the store at `path`, and creates it if it does not exist.
///
/// `path` is a directory, a cluster ("pentad://a:7420,b:7420") or a bucket ("s3://bucket/prefix", also gs, az
/// and file). An os.PathLike is always a directory. A keyword that the backend does not support raises
/// InputError.
///
/// For a directory; a bucket takes `read_only`, `create`, `lock_timeout` and `keep_commits`:
///
/// - `read_only`: opens an existing store for reading, also while another process writes.
/// - `shared`: lets any number of processes open the store and write. Each of them passes it.
/// - `follow`: makes the watches of a read-only store wait for a future writer. Otherwise they end at the last
///   commit, unless a writer has had the store open since this call.
/// - `create`: whether to create a missing store.
/// - `durability`: "disk" makes every write wait for the disk. With "os" a write takes microseconds and survives the end
///   of the process, but not a power cut; `Store.sync` makes everything before it durable.
/// - `lock_timeout`: how many seconds to wait while another process has the store open.
/// - `alignment`: 64 aligns values for vector instructions, at a cost of up to 56 bytes per value. It applies
///   only to a new store.
/// - `keep_commits`: how many commits `Store.watch` and `Store.at` can go back to. The store remembers it. By default,
///   the remembered number, or the commits in the last 64 MiB.
/// - `whole_history`: reads the whole log at once. Otherwise the first `Store.at` of a commit before this open does that.
/// - `size_max`: the most bytes of live entries, at least 65,536. At that size, writes that add data raise DiskFullError.
///   The store remembers it, and 0 removes it.
/// - `evict`: at `size_max`, deletes the entries that were written longest ago instead. The store remembers both together.
/// - `count_overhead`: in a store that evicts, also counts the index on the disk towards `size_max`. It is not remembered.
/// - `compression`: compresses values with LZ4. The store records it, and `False` switches it off.
///
/// A cluster takes `certs`, `token`, `token_file` and `deadline`, as `connect` does. In a bucket, `deadline` is how many
/// seconds a failing request is repeated; 30 by default. `encryption_key_file` encrypts a bucket; see `new_encryption_key`.
///
/// After a crash of its writer, the next open of a bucket waits 20 seconds. `take_over` opens it at once, and shuts out
/// a writer that still runs.
#[pyfunction]
#[pyo3(signature = (path, *, read_only=false, shared=false, follow=false, create=true, durability="disk",
    lock_timeout=0.0, alignment=8, keep_commits=None, whole_history=false, size_max=None, evict=false,
    compression=None, certs=None, token=None, token_file=None, deadline=None, count_overhead=false,
    encryption_key_file=None, take_over=false))]
#[expect(clippy::too_many_arguments, reason = "they are keywords in Python")]
pub(crate) fn open(
    py: Python<'_>,
    path: &Bound<'_, PyAny>,
    read_only: bool,
    shared: bool,
    follow: bool,
    create: bool,
    durability: &str,
    lock_timeout: f64,
    alignment: u32,
    keep_commits: Option<u64>,
    whole_history: bool,
    size_max: Option<u64>,
    evict: bool,
    compression: Option<bool>,
    certs: Option<PathBuf>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    deadline: Option<f64>,
    count_overhead: bool,
    encryption_key_file: Option<PathBuf>,
    take_over: bool,
) -> PyResult<Py<Store>> {
    let address = match path.is_instance_of::<PyString>() {
        true => Address::resolve(path.extract::<OsString>()?).map_err(of_keyspace)?,
        false => Address::Directory(path.extract()?),
    };
    let durability_os = durability_of(durability)? == pentad_keyspace::Durability::Deferred;
    let alignment_64 = match alignment {
        8 => false,
        64 => true,
        other => return Err(PyValueError::new_err(format!("alignment is 8 or 64, not {other}"))),
    };
    let settings = Settings {
        read_only,
        shared,
        follow,
        create,
        durability_os,
        lock_timeout,
        alignment_64,
        keep_commits,
        whole_history,
        size_max,
        evict,
        count_overhead,
        original_size_max: None,
        compression,
        encryption_key_file,
        take_over,
        certs,
        token,
        token_file,
        deadline,
    };
    if let Some(before_open) = BEFORE_OPEN.get(py) {
        before_open.call1(py, (path,))?;
    }
    open_address(py, address, settings)
}

fn open_address(py: Python<'_>, address: Address, settings: Settings) -> PyResult<Py<Store>> {
    let (origin, open) = py.detach(|| {
        let open = settings.open(&address)?;
        PyResult::Ok((Origin::of(address, settings, &open)?, open))
    })?;
    into_python(py, open, origin)
}

/// Called by `pickle`. It opens nothing, because a pool loses a task that fails to unpickle.
#[pyfunction]
pub(crate) fn _unpickle(py: Python<'_>, origin: Origin, namespace: String) -> PyResult<Py<Store>> {
    Store::of(py, Arc::new(Handle::unpickled(origin, namespace)))
}

fn directory_options(settings: &Settings) -> Options {
    let mut options =
        pentad_engine::Options::new().create(settings.create).whole_history(settings.whole_history);
    options = options.durability(if settings.durability_os { Durability::Os } else { Durability::Disk });
    options =
        options.alignment(if settings.alignment_64 { Alignment::CacheLine } else { Alignment::Compact });
    options = options.shared(settings.shared).follow(settings.follow).count_overhead(settings.count_overhead);
    if let Some(commits) = settings.keep_commits {
        options = options.retention(Retention::Commits(commits));
    }
    options = match settings.size_max {
        None => options,
        Some(0) => options.size_bound(SizeBound::NONE),
        Some(bytes) if settings.evict => options.size_bound(SizeBound::evicting(bytes)),
        Some(bytes) => options.size_bound(SizeBound::refusing(bytes)),
    };
    if let Some(bytes) = settings.original_size_max.filter(|bytes| *bytes < 512 << 20) {
        // The engine shortens its files like this only for an open that states the bound.
        let file_bytes = (bytes / 8).max(1 << 20);
        options = options.segment_bytes(file_bytes).checkpoint_bytes(file_bytes);
    }
    let options =
        Options::new().directory(LocalOptions::new().engine(options.interrupted_by(is_interrupted)));
    settings.compression.into_iter().fold(options, Options::compression)
}

/// Repeats `open` while another process has the store open.
fn wait_for_lock(
    timeout: Duration,
    open: impl Fn() -> pentad_any::Result<AsyncStore>,
) -> PyResult<AsyncStore> {
    // `None` means no deadline.
    let until = Instant::now().checked_add(timeout);
    loop {
        let opened = open();
        let is_late = until.is_some_and(|until| Instant::now() >= until);
        match opened {
            // The engine can wait too, but does not check for signals.
            Err(error) if error.kind() == ErrorKind::Locked && !is_late => {
                check_signals()?;
                thread::sleep(LOCK_PAUSE);
            }
            opened => return opened.map_err(of_keyspace),
        }
    }
}

fn cluster_options(settings: &Settings) -> PyResult<Options> {
    let mut security = Security::from_env();
    if let Some(certs) = &settings.certs {
        security = security.certs(certs);
    }
    if let Some(path) = &settings.token_file {
        security = security.token_file(path);
    }
    if let Some(token) = &settings.token {
        security = security.token(token);
    }
    let mut builder = Client::builder().security(security);
    if let Some(deadline) = settings.deadline {
        builder = builder.deadline(seconds_of(deadline)?);
    }
    Ok(Options::new().cluster(builder))
}

/// Creates a store in memory, for tests and caches. It can do everything that a store on the disk can, and is gone when
/// it is closed.
#[pyfunction]
pub(crate) fn in_memory(py: Python<'_>) -> PyResult<Py<Store>> {
    let store = py.detach(pentad_engine::Store::in_memory).map_err(of_engine)?;
    into_python(py, Open::of_directory(store), None)
}

/// Wraps a store. Registers a directory or a bucket to be closed when the interpreter exits.
fn into_python(py: Python<'_>, open: Open, origin: Option<Origin>) -> PyResult<Py<Store>> {
    let needs_close = !matches!(open.place, Place::Cluster(_));
    let handle = Arc::new(Handle::new(open, origin));
    if needs_close {
        exit::register(&handle);
    }
    Store::of(py, handle)
}

/// Connects to a cluster through the nodes at `addresses` ("host:port"). One node that answers is enough.
///
/// - `certs`: the directory of certificates that encrypts the connection; by default PENTAD_CERTS.
/// - `token`: a token, as `pentad token create` prints it; by default PENTAD_TOKEN.
/// - `token_file`: a file that has the token in its first line; by default PENTAD_TOKEN_FILE.
/// - `deadline`: how many seconds a call may take, with all its attempts.
#[pyfunction]
#[pyo3(signature = (*addresses, certs=None, token=None, token_file=None, deadline=10.0))]
pub(crate) fn connect(
    py: Python<'_>,
    addresses: &Bound<'_, PyTuple>,
    certs: Option<PathBuf>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    deadline: f64,
) -> PyResult<Py<Store>> {
    let addresses: Vec<String> = addresses.extract()?;
    if addresses.is_empty() {
        return Err(PyValueError::new_err("connect needs the address of a node: \"host:port\""));
    }
    let settings = Settings { certs, token, token_file, deadline: Some(deadline), ..Settings::default() };
    open_address(py, Address::Cluster(addresses), settings)
}
