//! A snapshot on disk: a directory with a backup of the store (`files/`), and with the last entry and the
//! membership that the backup covers (`meta`).
//!
//! A node takes its own snapshot with `SnapshotFiles::take`. That writes `snapshots/RANDOM.part`, and renames
//! it to `snapshots/INDEX-RANDOM` when it is complete. A newer snapshot *retires* it, and its files are
//! removed when its last holder drops it.
//!
//! A snapshot from another node takes three steps:
//!
//! 1. `SnapshotData::prepare` restores a new store from the received files, and checks it (`PreparedStore`).
//! 2. The applier takes that store (`PreparedStore::take`), and makes it the current store.
//! 3. `SnapshotFiles::adopt` moves the received files among the node's own snapshots.
//!
//! | type | holds | its drop removes |
//! | --- | --- | --- |
//! | `SnapshotFiles` | the directory of a snapshot | that directory, if it is retired |
//! | `PreparedStore` | an open store, restored from a snapshot | that store, unless it was taken |
//! | `SnapshotData` | the files for openraft, and any prepared store | whatever its two parts remove |
//!
//! Invariants: a snapshot under its final name is complete and durable. A snapshot from another node is
//! verified byte by byte and opened before it replaces anything.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pentad_engine::{Options, Store};
use pentad_protocol::wire;
use prost::Message;

use super::directory::GroupDirectory;
use super::machine::{Machine, meta_of};
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::convert::Wire;
use crate::raft::types::SnapshotMeta;

const META: &str = "meta";
const FILES: &str = "files";
/// The suffix of a snapshot that is still being written.
const UNFINISHED: &str = ".part";

/// A complete snapshot. Its files exist as long as it has a holder.
#[derive(Debug)]
pub(crate) struct SnapshotFiles {
    pub(crate) meta: SnapshotMeta,
    pub(crate) name: String,
    dir: DiskPath,
    /// Whether the files are removed after the last holder.
    is_retired: AtomicBool,
}

impl SnapshotFiles {
    /// Takes a snapshot of a state machine's store while entries are applied to it.
    ///
    /// The snapshot shows the store at one moment between two commits, and `at_moment` is called at that
    /// moment. The backup makes the store durable up to there, so the Raft log can be purged up to the
    /// snapshot afterwards. If `is_wanted` returns false meanwhile, the operation is cancelled.
    pub(super) fn take(
        store: &Store,
        group: &GroupDirectory,
        at_moment: impl FnOnce(),
        is_wanted: impl Fn() -> bool,
    ) -> Result<Arc<Self>> {
        let random_id = crate::random::number()?;
        let unfinished = group.snapshots().join(format!("{random_id:016x}{UNFINISHED}"));
        let made = Self::write(store, &unfinished, at_moment, is_wanted)
            .and_then(|meta| Self::publish(group, &unfinished, random_id, meta));
        if made.is_err() {
            unfinished.discard();
        }
        made
    }

    /// Gives the complete snapshot in the directory `unfinished` its final name, durably.
    fn publish(
        group: &GroupDirectory,
        unfinished: &DiskPath,
        random_id: u64,
        meta: SnapshotMeta,
    ) -> Result<Arc<Self>> {
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let name = format!("{index:016x}-{random_id:016x}");
        let dir = group.snapshots().join(&name);
        let renamed = unfinished.rename(&dir);
        renamed.map_err(|error| Error::io(format!("name the snapshot {}", dir.display()), &error))?;
        group.snapshots().sync_dir()?;
        Ok(Arc::new(Self { meta, name, dir, is_retired: AtomicBool::new(false) }))
    }

    /// Writes the backup and the metadata into `dir`, and returns the metadata.
    fn write(
        store: &Store,
        dir: &DiskPath,
        at_moment: impl FnOnce(),
        is_wanted: impl Fn() -> bool,
    ) -> Result<SnapshotMeta> {
        dir.create_dir_all()?;
        // The metadata must be read at the moment of the backup, because later entries change it.
        let mut meta = None;
        let read_meta = || {
            meta = Some(meta_of(store));
            at_moment();
        };
        let mut on_progress =
            |_| if is_wanted() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        store.backup_noting(dir.join(FILES), read_meta, &mut on_progress)?;
        let meta = meta.unwrap_or_else(|| meta_of(store))?;
        dir.join(META).replace(&meta.to_wire().encode_to_vec())?;
        Ok(meta)
    }

    /// The newest snapshot of the group. Removes older and unfinished ones.
    pub(super) fn newest(group: &GroupDirectory) -> Result<Option<Arc<Self>>> {
        let mut newest: Option<Arc<Self>> = None;
        for name in group.snapshots().names()? {
            let dir = group.snapshots().join(&name);
            if name.ends_with(UNFINISHED) {
                dir.discard();
                continue;
            }
            let is_newer = |snapshot: &Self| {
                newest.as_ref().is_none_or(|newest| newest.meta.last_log_id < snapshot.meta.last_log_id)
            };
            match Self::load(&dir, &name) {
                Ok(snapshot) if is_newer(&snapshot) => {
                    if let Some(older) = newest.replace(Arc::new(snapshot)) {
                        older.retire();
                    }
                }
                // The snapshot is not newer, or cannot be read.
                _ => dir.discard(),
            }
        }
        Ok(newest)
    }

    /// Moves a snapshot from another node into the directory of the node's own snapshots. A snapshot that
    /// lies there already is returned as it is.
    pub(super) fn adopt(group: &GroupDirectory, files: Arc<Self>) -> Result<Arc<Self>> {
        if files.dir.starts_with(group.snapshots()) {
            return Ok(files);
        }
        let dir = group.snapshots().join(&files.name);
        let renamed = files.dir.move_dir(&dir);
        renamed.map_err(|error| Error::io(format!("name the snapshot {}", dir.display()), &error))?;
        group.snapshots().sync_dir()?;
        Ok(Arc::new(Self::load(&dir, &files.name)?))
    }

    /// Reads the metadata of the snapshot in `dir`.
    fn load(dir: &DiskPath, name: &str) -> Result<Self> {
        let path = dir.join(META);
        let bytes = path.read().map_err(|error| Error::io(format!("read {}", path.display()), &error))?;
        let damaged = |what: &str| Error::new(ErrorKind::Damaged, format!("{}: {what}", path.display()));
        let message = wire::SnapshotMeta::decode(bytes.as_slice()).map_err(|_| damaged("not a snapshot"))?;
        let meta = SnapshotMeta::from_wire(message).map_err(|error| damaged(error.0))?;
        let name = name.to_owned();
        let dir = dir.clone();
        Ok(Self { meta, name, dir, is_retired: AtomicBool::new(false) })
    }

    /// Marks the snapshot as replaced, so that its files are removed when its last holder drops it.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// The names and lengths of the files in a fixed order. The names are relative to
    /// [`SnapshotFiles::path`], with `/` as separator.
    pub(crate) fn files(&self) -> Result<Vec<wire::SnapshotFile>> {
        let root = self.path();
        let mut files = Vec::new();
        for name in file_names(&root)? {
            let path = root.join(&name);
            let inspected = path.length();
            let bytes_on_disk =
                inspected.map_err(|error| Error::io(format!("inspect {}", path.display()), &error))?;
            // A linked segment is a file that the store shares with the Raft log. The log may still append to
            // it, or cut its unwritten end, so only the length in its name belongs to the snapshot.
            let bytes = match linked_length(&name) {
                Some(length) => length.min(bytes_on_disk),
                None => bytes_on_disk,
            };
            files.push(wire::SnapshotFile { name, bytes });
        }
        Ok(files)
    }

    /// The bytes of those segments of the snapshot that the store no longer has. `store_files` are the names
    /// of the store's files.
    pub(super) fn bytes_beyond(&self, store_files: &[String]) -> Result<u64> {
        // The store names a segment `ID.KIND`, and a snapshot names it `ID-NONCE-LENGTH.KIND`
        // (`docs/format.md` §12).
        let store_segments: HashSet<_> = store_files.iter().filter_map(|name| name.split_once('.')).collect();
        let bytes_if_dropped = |file: &wire::SnapshotFile| {
            let (id, after_id) = file.name.strip_prefix("segments/")?.split_once('-')?;
            let (_, kind) = after_id.split_once('.')?;
            let is_dropped = !store_segments.contains(&(id, kind));
            is_dropped.then_some(file.bytes)
        };
        Ok(self.files()?.iter().filter_map(bytes_if_dropped).sum())
    }

    /// The directory with the files.
    pub(crate) fn path(&self) -> DiskPath {
        self.dir.join(FILES)
    }
}

/// The names of the files in `root` and in its direct subdirectories, relative to `root`.
fn file_names(root: &DiskPath) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for name in root.names()? {
        if root.join(&name).is_dir() {
            for inner in root.join(&name).names()? {
                names.push(format!("{name}/{inner}"));
            }
        } else {
            names.push(name);
        }
    }
    Ok(names)
}

/// The length in the name of a linked segment of a backup (`docs/format.md` §12).
fn linked_length(name: &str) -> Option<u64> {
    let (_, length) = name.strip_suffix(".linked")?.rsplit_once('-')?;
    u64::from_str_radix(length, 16).ok()
}

impl Drop for SnapshotFiles {
    fn drop(&mut self) {
        if self.is_retired.load(Ordering::Relaxed) {
            self.dir.discard();
        }
    }
}

/// A snapshot for openraft: either one to send, or a received one that is ready to be installed.
pub(crate) struct SnapshotData {
    pub(crate) files: Arc<SnapshotFiles>,
    /// The store that was restored from the files; `None` in a snapshot to send.
    pub(super) prepared: Option<PreparedStore>,
}

impl SnapshotData {
    pub(super) fn of(files: Arc<SnapshotFiles>) -> Self {
        Self { files, prepared: None }
    }

    /// Verifies a snapshot from another node, and opens it as the future store. All its files must be in
    /// `dir/files`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`] if the files have changed since the snapshot was taken, or belong to another
    /// log entry than announced. Nothing has changed then.
    pub(crate) fn prepare(
        group: &Arc<GroupDirectory>,
        dir: &DiskPath,
        name: &str,
        meta: SnapshotMeta,
    ) -> Result<Self> {
        dir.join(META).replace(&meta.to_wire().encode_to_vec())?;
        let prepared = PreparedStore::make(group, &dir.join(FILES), &meta)?;
        let is_retired = AtomicBool::new(false);
        let files = SnapshotFiles { meta, name: name.to_owned(), dir: dir.clone(), is_retired };
        Ok(Self { files: Arc::new(files), prepared: Some(prepared) })
    }

    /// The files and the prepared store. A received snapshot has its store from `prepare`. One of the node's
    /// own snapshots has none, so this restores it now.
    pub(super) fn into_prepared(
        self,
        group: &Arc<GroupDirectory>,
    ) -> Result<(Arc<SnapshotFiles>, PreparedStore)> {
        let Self { files, prepared } = self;
        let prepared = match prepared {
            Some(prepared) => prepared,
            None => PreparedStore::make(group, &files.path(), &files.meta)?,
        };
        Ok((files, prepared))
    }
}

/// A store that was restored from a snapshot, and can replace the current store. Dropping it removes its
/// directory, unless it was taken.
pub(super) struct PreparedStore {
    /// `None` until the store has passed its check, and after it was taken.
    machine: Option<Machine>,
    /// Whether a caller has taken the store, so that its directory must stay.
    is_taken: bool,
    path: DiskPath,
}

impl PreparedStore {
    /// Restores the backup in `files` into a new store, and checks that the store agrees with `meta`.
    fn make(group: &Arc<GroupDirectory>, files: &DiskPath, meta: &SnapshotMeta) -> Result<Self> {
        let path = group.new_store();
        Options::new().environment(files.environment()).open_backups(files)?.restore_replica(&path)?;
        // From here on, an early return drops `prepared`, which removes the new store.
        let mut prepared = Self { machine: None, path, is_taken: false };
        let machine = Machine::load(group.open_existing_store(&prepared.path)?)?;
        if machine.applied() != meta.last_log_id || *machine.membership() != meta.last_membership {
            let text = "the last entry or the members of the snapshot differ from its metadata";
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        prepared.machine = Some(machine);
        Ok(prepared)
    }

    /// The state machine and the path of its store. The caller becomes responsible for the files. The result
    /// is always `Some`, because `make` returns only a store that has passed its check.
    pub(super) fn take(mut self) -> Option<(Machine, PathBuf)> {
        let machine = self.machine.take()?;
        self.is_taken = true;
        Some((machine, self.path.to_path_buf()))
    }
}

impl Drop for PreparedStore {
    fn drop(&mut self) {
        if !self.is_taken {
            drop(self.machine.take());
            self.path.discard();
        }
    }
}
