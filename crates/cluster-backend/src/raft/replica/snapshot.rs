//! A snapshot on disk: a backup of the store with its metadata.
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
    /// Takes a snapshot of a state machine's store while entries are applied to it. The log can then be
    /// purged up to the snapshot: the backup makes the store durable up to its moment, so the store cannot
    /// fall back behind it. `note` is called at that moment. If `is_wanted` returns false, the operation is
    /// cancelled.
    pub(super) fn take(
        store: &Store,
        group: &GroupDirectory,
        note: impl FnOnce(),
        is_wanted: impl Fn() -> bool,
    ) -> Result<Arc<Self>> {
        let number = crate::random::number()?;
        let unfinished = group.snapshots().join(format!("{number:016x}{UNFINISHED}"));
        let made = Self::write(store, &unfinished, note, is_wanted).and_then(|meta| {
            let index = meta.last_log_id.map_or(0, |id| id.index);
            let name = format!("{index:016x}-{number:016x}");
            let dir = group.snapshots().join(&name);
            let renamed = unfinished.rename(&dir);
            renamed.map_err(|error| Error::io(format!("name the snapshot {}", dir.display()), &error))?;
            group.snapshots().sync_dir()?;
            Ok(Arc::new(Self { meta, name, dir, is_retired: AtomicBool::new(false) }))
        });
        if made.is_err() {
            unfinished.discard();
        }
        made
    }

    fn write(
        store: &Store,
        dir: &DiskPath,
        note: impl FnOnce(),
        is_wanted: impl Fn() -> bool,
    ) -> Result<SnapshotMeta> {
        dir.create_dir_all()?;
        let mut meta = None;
        let in_the_moment = || {
            meta = Some(meta_of(store));
            note();
        };
        let mut goes_on = |_| if is_wanted() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        store.backup_noting(dir.join(FILES), in_the_moment, &mut goes_on)?;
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
                _ => dir.discard(),
            }
        }
        Ok(newest)
    }

    /// Moves a snapshot from another node into the directory of the node's own snapshots.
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

    /// Removes the files after the last holder.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// The names and lengths of the files in a fixed order. The names are relative to
    /// [`SnapshotFiles::path`], with `/` as separator.
    pub(crate) fn files(&self) -> Result<Vec<wire::SnapshotFile>> {
        let root = self.path();
        let mut files = Vec::new();
        for name in root.names()? {
            if root.join(&name).is_dir() {
                for inner in root.join(&name).names()? {
                    files.push(format!("{name}/{inner}"));
                }
            } else {
                files.push(name);
            }
        }
        let sized = files.into_iter().map(|name| {
            let path = root.join(&name);
            let found = path.length();
            let bytes = found.map_err(|error| Error::io(format!("inspect {}", path.display()), &error))?;
            // The Raft log may still write to a linked segment, or cut its unwritten end.
            let bytes = linked_length(&name).map_or(bytes, |length| length.min(bytes));
            Ok(wire::SnapshotFile { name, bytes })
        });
        sized.collect()
    }

    /// The bytes of the segments that are not among `names`, the files of the store (`docs/format.md` §12).
    pub(super) fn bytes_beyond(&self, names: &[String]) -> Result<u64> {
        let segments = names.iter().filter_map(|name| name.split_once('.'));
        let segments: HashSet<_> = segments.collect();
        // A snapshot names a segment `ID-NONCE-LENGTH.KIND`, and the store names it `ID.KIND`.
        let dropped = |file: &wire::SnapshotFile| {
            let (id, rest) = file.name.strip_prefix("segments/")?.split_once('-')?;
            let (_, kind) = rest.split_once('.')?;
            (!segments.contains(&(id, kind))).then_some(file.bytes)
        };
        Ok(self.files()?.iter().filter_map(dropped).sum())
    }

    /// The directory with the files.
    pub(crate) fn path(&self) -> DiskPath {
        self.dir.join(FILES)
    }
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

    /// The files and the prepared store. Prepares it now if that has not happened yet.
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

/// A store that can replace the present one.
pub(super) struct PreparedStore {
    machine: Option<Machine>,
    /// Whether the store became the current one, so that it must stay.
    is_taken: bool,
    path: DiskPath,
}

impl PreparedStore {
    fn make(group: &Arc<GroupDirectory>, files: &DiskPath, meta: &SnapshotMeta) -> Result<Self> {
        let path = group.new_store();
        Options::new().environment(files.environment()).open_backups(files)?.restore_replica(&path)?;
        let mut prepared = Self { machine: None, path, is_taken: false };
        let machine = Machine::load(group.open_existing_store(&prepared.path)?)?;
        if machine.applied() != meta.last_log_id || *machine.membership() != meta.last_membership {
            let text = "the last entry or the members of the snapshot differ from its metadata";
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        prepared.machine = Some(machine);
        Ok(prepared)
    }

    /// The state machine and the path of its store. The caller becomes responsible for the files.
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
