//! `open`, `in_memory` and `connect`: the three ways to a `Store`.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use pentad_engine::{Alignment, Durability, ErrorKind, Options, Retention};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::arguments::seconds_of;
use crate::cluster::{ClusterKeyspace, ConnectOptions, Connection};
use crate::errors::of_engine;
use crate::exit;
use crate::interrupt::check_signals;
use crate::local::LocalKeyspace;
use crate::store::Store;

/// The time between two attempts to open a store that another process has open.
const LOCK_PAUSE: Duration = Duration::from_millis(16);

/// Opens the store in the directory `path`, and creates it if nothing is there.
///
/// - `read_only`: opens an existing store for reading. Several processes can do so at a time, but none beside a writer.
/// - `create`: whether to create a missing store.
/// - `durability`: "disk" makes every write wait for the disk. With "os" a write takes microseconds and survives the end
///   of the process, but not a power cut; `Store.sync` makes everything before it durable.
/// - `lock_timeout`: how many seconds to wait while another process has the store open.
/// - `alignment`: 64 aligns values for vector instructions, at up to 56 bytes more each. Only a new store takes it.
/// - `keep_commits`: how many commits `Store.watch` and `Store.at` can go back to. The store remembers it. By default,
///   the remembered number, or the commits in the last 64 MiB.
/// - `whole_history`: reads the whole log, so that `Store.at` also reaches commits from before this open.
#[pyfunction]
#[pyo3(signature = (path, *, read_only=false, create=true, durability="disk", lock_timeout=0.0, alignment=8,
    keep_commits=None, whole_history=false))]
#[expect(clippy::too_many_arguments, reason = "they are keywords in Python")]
pub(crate) fn open(
    py: Python<'_>,
    path: PathBuf,
    read_only: bool,
    create: bool,
    durability: &str,
    lock_timeout: f64,
    alignment: u32,
    keep_commits: Option<u64>,
    whole_history: bool,
) -> PyResult<Py<Store>> {
    let mut options = Options::new().create(create).whole_history(whole_history);
    options = options.durability(match durability {
        "disk" => Durability::Disk,
        "os" => Durability::Os,
        other => {
            return Err(PyValueError::new_err(format!("durability is \"disk\" or \"os\", not {other:?}")));
        }
    });
    options = options.alignment(match alignment {
        8 => Alignment::Compact,
        64 => Alignment::CacheLine,
        other => return Err(PyValueError::new_err(format!("alignment is 8 or 64, not {other}"))),
    });
    if let Some(commits) = keep_commits {
        options = options.retention(Retention::Commits(commits));
    }
    // `None` for a time that never comes.
    let until = Instant::now().checked_add(seconds_of(lock_timeout)?);
    let store = py.detach(|| {
        loop {
            let opened = if read_only { options.open_read_only(&path) } else { options.open(&path) };
            let is_late = until.is_some_and(|until| Instant::now() >= until);
            match opened {
                // The engine can wait too, but does not look for signals.
                Err(error) if error.kind() == ErrorKind::Locked && !is_late => {
                    check_signals()?;
                    thread::sleep(LOCK_PAUSE);
                }
                opened => return opened.map_err(of_engine),
            }
        }
    })?;
    hand_out(py, store)
}

/// Creates a store in memory, for tests and caches. It can do everything that a store on the disk can, and is gone when
/// it is closed.
#[pyfunction]
pub(crate) fn in_memory(py: Python<'_>) -> PyResult<Py<Store>> {
    let store = py.detach(pentad_engine::Store::in_memory).map_err(of_engine)?;
    hand_out(py, store)
}

fn hand_out(py: Python<'_>, store: pentad_engine::Store) -> PyResult<Py<Store>> {
    let keyspace = Arc::new(LocalKeyspace::new(store));
    exit::note(&keyspace);
    Store::of(py, keyspace)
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
    let options = ConnectOptions { certs, token, token_file, deadline: seconds_of(deadline)? };
    let connection = py.detach(|| Connection::open(addresses, &options))?;
    Store::of(py, Arc::new(ClusterKeyspace::new(connection)))
}
