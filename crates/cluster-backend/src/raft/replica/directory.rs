//! The directory of a Raft group: its log, its stores and its snapshots.
//!
//! | name | contents |
//! | --- | --- |
//! | `log/` | the Raft log |
//! | `store-NNNN/` | stores; only one of them is current |
//! | `current` | the name of the current store |
//! | `snapshots/` | the newest snapshot, for other nodes |
//! | `incoming/` | the received part of a snapshot from another node |
//! | `ballast` | a file that reserves disk blocks, so that the next start succeeds on a full disk |
//!
//! The first store is created at the first start. A snapshot from another node is restored into a new store
//! beside the current store (`new_store`). `set_current` then switches to the new store, and the old store is
//! removed (`discard_store`).
//!
//! Invariants: `current` names a complete and durable store, and is replaced by a rename. All other stores
//! are irrelevant, and are removed when the node starts.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_engine::env::{Environment, StoppedClock};
use pentad_engine::{Durability, Options, Retention, Store, VerifyReads};

use crate::disk::{Ballast, DiskSpace};
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};

const STORE_PREFIX: &str = "store-";
/// The file that holds the name of the current store.
const CURRENT: &str = "current";

#[derive(Debug)]
pub(crate) struct GroupDirectory {
    path: DiskPath,
    /// The options of its stores.
    options: Options,
    /// The number in the name of the next new store.
    next_store: AtomicU64,
    space: DiskSpace,
    ballast: Ballast,
    /// False after a received snapshot has failed its checksum, because a reused segment may be the cause.
    trusts_own_segments: AtomicBool,
    /// Held while the directory `incoming` is prepared for a transfer.
    incoming_lock: Mutex<()>,
}

impl GroupDirectory {
    /// Opens the directory at `path`, or creates it durably, together with its two parent directories.
    ///
    /// `retention` says how many old commits the stores keep. With `None`, a store keeps the retention that
    /// it has recorded, or else gets one that suits the size of the disk.
    pub(crate) fn open(path: DiskPath, retention: impl Into<Option<Retention>>) -> Result<Arc<Self>> {
        Self::open_with(path, retention.into(), None, Options::new())
    }

    /// Opens or creates the directory at `path`, as [`GroupDirectory::open`] does. `segment_bytes` overrides
    /// the length of segments, and `options` are further options for the stores.
    pub(crate) fn open_with(
        path: DiskPath,
        retention: Option<Retention>,
        segment_bytes: Option<u64>,
        mut options: Options,
    ) -> Result<Arc<Self>> {
        // Free the reserved blocks first, because everything below may need them.
        let ballast = Ballast::at(path.join("ballast"));
        ballast.release();
        for dir in [path.clone(), path.join("snapshots"), path.join("incoming")] {
            dir.create_dir_all()?;
        }
        for dir in [path.clone(), path.parent(), path.parent().parent()] {
            dir.sync_dir()?;
        }
        let highest_store = path.names()?.iter().filter_map(|name| store_number(name)).max().unwrap_or(0);

        let space = DiskSpace::of(&path)?.with_segment_bytes(segment_bytes);
        if let Some(bytes) = segment_bytes {
            options = options.checkpoint_bytes(bytes).history_bytes(bytes);
        }
        if let Some(retention) = retention {
            options = options.retention(retention);
        }
        let options = options
            // A node is a server, whose clients cannot notice a value that has gone bad.
            .verify_reads(VerifyReads::Always)
            .default_retention(Retention::Bytes(space.retained_bytes()))
            .segment_bytes(space.segment_bytes());

        let next_store = AtomicU64::new(highest_store + 1);
        let trusts_own_segments = AtomicBool::new(true);
        Ok(Arc::new(Self {
            path,
            options,
            next_store,
            space,
            ballast,
            trusts_own_segments,
            incoming_lock: Mutex::new(()),
        }))
    }

    pub(crate) fn space(&self) -> &DiskSpace {
        &self.space
    }

    /// Reserves blocks for the next start, in proportion to the size of the node.
    pub(crate) fn reserve_ballast_blocks(&self, node_bytes: u64) -> io::Result<()> {
        self.ballast.hold(node_bytes, self.space.free_bytes(), self.space.segment_bytes())
    }

    /// Releases the blocks for the next start.
    pub(crate) fn release_ballast(&self) {
        self.ballast.release();
    }

    pub(crate) fn log(&self) -> DiskPath {
        self.path.join("log")
    }

    /// The path of the snapshots for other nodes.
    pub(in crate::raft) fn snapshots(&self) -> DiskPath {
        self.path.join("snapshots")
    }

    /// The path of snapshots in transfer from other nodes.
    pub(in crate::raft) fn incoming(&self) -> DiskPath {
        self.path.join("incoming")
    }

    /// Hold this while `incoming` is prepared for a transfer. The sender may repeat its request meanwhile.
    pub(in crate::raft) fn lock_incoming(&self) -> MutexGuard<'_, ()> {
        self.incoming_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the next transfer may reuse the segments of this node's own snapshot.
    pub(in crate::raft) fn trusts_own_segments(&self) -> bool {
        self.trusts_own_segments.load(Ordering::Relaxed)
    }

    pub(in crate::raft) fn set_trusts_own_segments(&self, trusts: bool) {
        self.trusts_own_segments.store(trusts, Ordering::Relaxed);
    }

    pub(super) fn new_store(&self) -> DiskPath {
        let number = self.next_store.fetch_add(1, Ordering::Relaxed);
        self.path.join(format!("{STORE_PREFIX}{number:04}"))
    }

    /// Opens the current store, or creates the first one, and removes all others.
    pub(crate) fn open_current(&self) -> Result<Store> {
        let current = self.read_current()?;
        let is_new = current.is_none();
        let path = current.unwrap_or_else(|| self.new_store());
        let store = open_store(&path, self.options.clone().create(is_new))?;
        // A later store was never current, and may fill the disk. If the last switch has failed at its sync,
        // `current` may still name an earlier store on the disk, so the switch is repeated before its removal.
        let (earlier, unused): (Vec<_>, Vec<_>) =
            self.other_stores(&path)?.into_iter().partition(|other| is_earlier_store(other, &path));
        unused.iter().for_each(DiskPath::discard);
        if is_new || !earlier.is_empty() {
            self.set_current(&path)?;
        }
        earlier.iter().for_each(DiskPath::discard);
        Ok(store)
    }

    /// The path of the store that the file `current` names; `None` if that file does not exist yet.
    fn read_current(&self) -> Result<Option<DiskPath>> {
        let file = self.path.join(CURRENT);
        let bytes = match file.read() {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io(format!("read {}", file.display()), &error)),
        };
        let line = String::from_utf8_lossy(&bytes);
        let name = line.trim_end();
        if store_number(name).is_none() {
            let text = format!("{} does not name a store", file.display());
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        Ok(Some(self.path.join(name)))
    }

    /// Opens a store of this group, which must exist.
    pub(super) fn open_existing_store(&self, path: &DiskPath) -> Result<Store> {
        open_store(path, self.options.clone().create(false))
    }

    /// The names of the files of a store of this group.
    pub(super) fn files_of(&self, store: &Store) -> Result<Vec<String>> {
        self.path.join(store.path()).names()
    }

    /// Removes a closed store of this group.
    pub(super) fn discard_store(&self, store: &Store) {
        self.path.join(store.path()).discard();
    }

    /// Makes the store at `path` the current one. It must be durable.
    pub(crate) fn set_current(&self, path: &Path) -> Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        self.path.join(CURRENT).replace(format!("{name}\n").as_bytes())
    }

    /// Removes all partially received snapshots except the one named `kept`.
    pub(in crate::raft) fn remove_incoming_but(&self, kept: &str) -> Result<()> {
        for name in self.incoming().names()? {
            if name != kept {
                self.incoming().join(name).discard();
            }
        }
        Ok(())
    }

    /// All stores but `current`, including the remains of unfinished restores.
    fn other_stores(&self, current: &Path) -> Result<Vec<DiskPath>> {
        let mut others = Vec::new();
        for name in self.path.names()? {
            let path = self.path.join(&name);
            // The directory of an unfinished restore has a name that only ends with the name of a store.
            // Hidden directories count too.
            let is_store = name.contains(STORE_PREFIX) || name.starts_with('.');
            if is_store && *path != *current && path.is_dir() {
                others.push(path);
            }
        }
        Ok(others)
    }
}

/// Whether `other` is a store with a lower number than `current`.
fn is_earlier_store(other: &Path, current: &Path) -> bool {
    let number = |path: &Path| store_number(path.file_name()?.to_str()?);
    number(other).is_some_and(|other| Some(other) < number(current))
}

/// Opens a store for a state machine. Such a store differs from an ordinary store in three ways:
///
/// - Its clock stands still, so that only the entries of the log advance its time.
/// - It does not enforce its size bound, because the leader does that for all replicas.
/// - It does not sync its commits, because the Raft log can replay everything that a power cut removes.
pub(super) fn open_store(path: &DiskPath, options: Options) -> Result<Store> {
    let base = path.environment();
    let environment = Environment { clock: Arc::new(StoppedClock::over(base.clock)), ..base };
    let options = options.without_size_checks();
    Ok(options.durability(Durability::Os).environment(environment).open(path)?)
}

/// The number in the name `store-NNNN`; `None` for any other name.
fn store_number(name: &str) -> Option<u64> {
    name.strip_prefix(STORE_PREFIX)?.parse().ok()
}
