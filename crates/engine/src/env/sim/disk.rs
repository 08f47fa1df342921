//! The simulated disk: first the controls for tests, then the operations of the [`Disk`] trait.
//!
//! A test opens a store on a [`SimDisk`], lets it work, and calls [`SimDisk::crash`]. That returns a second
//! disk, on which the test opens the store again.
//!
//! All data is in one `State` behind one lock. An operation takes the lock, is counted, suffers any injected
//! fault, does its work, and is added to the trace.
//!
//! The controls for tests bypass the counting, the faults and the trace. Four of them end a run:
//!
//! | control | simulates | pending changes |
//! | --- | --- | --- |
//! | `crash` | a power cut, on a new disk | survive at random |
//! | `crash_exact` | a power cut, on a new disk | survive as the test decides |
//! | `kill` | a killed process, on a new disk | stay visible, and stay pending |
//! | `fail_after` | the moment of the end: this disk refuses all later operations | stay as they are |
//!
//! So a test that wants a power cut in the middle of a call sets `fail_after`, lets the call fail, and then
//! calls `crash`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use crate::env::fs::trash::Trash;
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Access, Disk, File, Lock, LockMode, PathKind, ScratchMap};

use super::content::{Content, size};
use super::crash::{PendingPart, survive};
use super::crash_policy::{ExactPolicy, RandomPolicy};
use super::directory::DirNode;
use super::fault::{Fault, Op};
use super::file::FileNode;
use super::handle::{SimFile, SimLock};
use super::state::{Entered, Node, State, absolute};
use super::trace::Traced;

/// A disk in memory that can lose power. Clones share it.
///
/// Paths begin at `/`, which always exists. There are no symbolic links.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    /// Under the rules of Windows: the removed files that were still in use. They have hidden names until a
    /// later call can delete them.
    trash: Arc<Trash>,
}

impl SimDisk {
    /// An empty disk without a capacity limit. `seed` determines the result of failed syncs.
    pub fn new(seed: u64) -> Self {
        Self::with_state(State::new(seed))
    }

    /// A disk with these files, all durable.
    ///
    /// # Panics
    ///
    /// When a path is the root or leads through a file.
    pub fn from_image(seed: u64, image: &BTreeMap<PathBuf, Vec<u8>>) -> Self {
        let mut state = State::new(seed);
        for (path, bytes) in image {
            state.add_durable_file(path, Content::of(bytes)).expect("an image is a tree of files");
        }
        Self::with_state(state)
    }

    fn with_state(state: State) -> Self {
        Self { state: Arc::new(Mutex::new(state)), trash: Arc::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        // A panic under this lock comes from a failed assertion in the test itself. Later drops may still use
        // the state.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The live contents of all files by absolute path.
    pub fn image(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let state = self.state();
        let mut image = BTreeMap::new();
        for (path, node) in state.paths() {
            if let Node::File(file) = &state.nodes[&node] {
                image.insert(path, file.live.to_vec());
            }
        }
        image
    }

    /// The disk after a power cut at this moment. A random subset of the unsynced changes survives: data per
    /// sector (512 bytes or 4 KiB), lengths and names. Blocks that were never written have zeros or the
    /// contents of deleted files. `seed` determines the choices. This disk continues independently.
    pub fn crash(&self, seed: u64) -> Self {
        let state = self.state();
        let mut policy = RandomPolicy::new(seed, &state.recycled, state.operations);
        Self::with_state(survive(&state, &mut policy, seed))
    }

    /// The disk after a power cut. Exactly those pending parts survive for which `keep` returns true. Data is
    /// split at multiples of `sector_bytes`, and blocks that were never written are zero.
    pub fn crash_exact(&self, sector_bytes: u64, keep: &mut dyn FnMut(&PendingPart) -> bool) -> Self {
        let mut policy = ExactPolicy::new(sector_bytes, keep);
        let new_disk_seed = 0;
        Self::with_state(survive(&self.state(), &mut policy, new_disk_seed))
    }

    /// Everything that a power cut could lose now, in the order in which [`SimDisk::crash_exact`] asks. The
    /// list omits the parts within a file or directory that has no durable name, because they are lost with
    /// that name.
    pub fn pending(&self, sector_bytes: u64) -> Vec<PendingPart> {
        // This crash loses every part, and its disk is dropped. Only its questions matter.
        let mut parts = Vec::new();
        self.crash_exact(sector_bytes, &mut |part| {
            parts.push(part.clone());
            false
        });
        parts
    }

    /// The disk after the process was killed, without a power cut. Everything written exists, and pending
    /// changes stay pending. Locks are released, and old handles work on the old disk.
    pub fn kill(&self) -> Self {
        let state = self.state();
        let nodes = state.nodes.iter().map(|(&id, node)| {
            let node = match node {
                Node::File(file) => Node::File(file.inherited()),
                Node::Dir(dir) => Node::Dir(dir.clone()),
            };
            (id, node)
        });
        let mut after = State {
            nodes: nodes.collect(),
            next: state.next,
            rng: state.rng.clone(),
            capacity_bytes: state.capacity_bytes,
            reserves: state.reserves,
            links: state.links,
            windows: state.windows,
            recycled: state.recycled.clone(),
            ..State::new(0)
        };
        after.drop_unreachable_nodes();
        Self::with_state(after)
    }

    /// The number of mutating operations so far (see [`Op::is_mutating`]), which is the number of crash
    /// points.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Turns the machine off after `operations` mutating operations, counted like [`SimDisk::operations`].
    /// From then on everything fails, including reads.
    pub fn fail_after(&self, operations: u64) {
        self.state().off_at = Some(operations);
    }

    /// Injects a fault.
    pub fn inject(&self, fault: Fault) {
        self.state().faults.add(fault);
    }

    /// Removes all waiting faults and returns them with their remaining counts.
    pub fn take_faults(&self) -> Vec<Fault> {
        self.state().faults.take()
    }

    /// How many faults have not occurred yet or repeat.
    pub fn faults_waiting(&self) -> usize {
        self.state().faults.waiting()
    }

    /// Limits the used blocks to `bytes`, in steps of 4 KiB; `None` removes the limit. Existing files stay.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Sets whether the file system can reserve blocks, like ext4 and unlike ext2. Default yes.
    pub fn set_reserving(&self, reserves: bool) {
        self.state().reserves = reserves;
    }

    /// Sets whether the file system has hard links. A new disk has none. A link counts as [`Op::Create`].
    pub fn set_linking(&self, links: bool) {
        self.state().links = links;
    }

    /// Sets whether the rules of Windows apply. The default is no, unless `PENTAD_SIM_WINDOWS` is set.
    ///
    /// A map cannot exceed its file, and a mapped file cannot be truncated. A file that is open or mapped can
    /// be neither deleted nor replaced, and its directory cannot move. [`Disk::remove_file`] renames it, as
    /// on the real disk of Windows, and a later [`Disk::sync_dir`] or [`Disk::free_bytes`] deletes it.
    pub fn set_windows(&self, windows: bool) {
        self.state().windows = windows;
    }

    /// Deletes a file as one operation, without the trash. Under the rules of Windows, this fails for a file
    /// in use.
    fn delete(&self, path: &Path) -> io::Result<()> {
        self.on_path(Op::Remove, path, |state| state.remove(path, PathKind::File))
    }

    /// The size of the used blocks in bytes, including reserved ones.
    pub fn used_bytes(&self) -> u64 {
        // The real disk empties the trash on a timer. These deletions bypass `perform`, so that they are
        // neither counted nor traced.
        self.trash.empty(Path::new("/"), |path| self.state().remove(path, PathKind::File));
        self.state().used_bytes()
    }

    /// Changes a file on the medium and in every view without the store's knowledge, like corruption.
    /// Existing slices of maps keep their bytes.
    ///
    /// # Panics
    ///
    /// When the file does not exist.
    pub fn edit(&self, path: impl AsRef<Path>, change: impl FnOnce(&mut Vec<u8>)) {
        let path = path.as_ref();
        let mut state = self.state();
        let node = state.resolve(path).expect("the file to edit is there");
        let file = state.file(node, path).expect("the path to edit is a file");
        let mut bytes = file.live.to_vec();
        change(&mut bytes);
        file.replace(&bytes);
    }

    /// Truncates a file to `length` bytes without the store's knowledge.
    ///
    /// # Panics
    ///
    /// When the file does not exist.
    pub fn truncate(&self, path: impl AsRef<Path>, length: u64) {
        self.edit(path, |bytes| bytes.truncate(size(length)));
    }

    /// All operations so far, except reads and lookups.
    pub fn trace(&self) -> Vec<Traced> {
        self.state().trace.clone()
    }

    /// Performs the operation that `traced` describes under the lock, and adds it to the trace. `act` does
    /// the work, unless a fault fails the operation first. The second argument of `act` names the effect of
    /// any other fault.
    pub(super) fn perform<T>(
        &self,
        traced: Traced,
        act: impl FnOnce(&mut State, Entered) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.state();
        let result = state.begin(traced.op).and_then(|entered| act(&mut state, entered));
        record(&mut state, traced, &result);
        result
    }

    /// Calls [`Self::perform`] for an operation on a path, which cannot be short.
    fn on_path<T>(
        &self,
        op: Op,
        path: &Path,
        act: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.perform(Traced::of(op, path), |state, _| act(state))
    }
}

/// Adds a finished operation to the trace, unless it is a read or a lookup.
pub(super) fn record<T>(state: &mut State, mut traced: Traced, result: &io::Result<T>) {
    if !matches!(traced.op, Op::Read | Op::Look) {
        traced.error = result.as_ref().err().map(io::Error::kind);
        state.trace.push(traced);
    }
}

impl Disk for SimDisk {
    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        self.on_path(Op::Look, path, |state| match state.resolve(path) {
            Ok(node) => Ok(Some(match state.nodes[&node] {
                Node::File(_) => PathKind::File,
                Node::Dir(_) => PathKind::Directory,
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.on_path(Op::Look, dir, |state| {
            let node = state.resolve(dir)?;
            let mut names: Vec<OsString> = state.dir(node, dir)?.live.keys().cloned().collect();
            // The order is unspecified, so the store must not rely on one.
            state.rng.shuffle(&mut names);
            Ok(self.trash.hide(dir, names))
        })
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        self.on_path(Op::Look, path, |state| {
            state.resolve(path)?;
            absolute(path)
        })
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.on_path(Op::CreateDir, dir, |state| {
            state.create(dir, Node::Dir(DirNode::default()))?;
            Ok(())
        })
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let op = if access == Access::CreateNew { Op::Create } else { Op::Open };
        let (node, earlier_failures) = self.on_path(op, path, |state| {
            let node = match access {
                Access::CreateNew => state.create(path, Node::File(FileNode::default()))?,
                Access::Read | Access::Write => state.resolve(path)?,
            };
            let file = state.file(node, path)?;
            file.handles += 1;
            Ok((node, file.failed_writebacks.len()))
        })?;
        Ok(Box::new(SimFile::new(self.clone(), node, path, access, earlier_failures)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // The trace records only the new name, which distinguishes two renames of the same temporary file.
        self.on_path(Op::Rename, to, |state| state.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !self.state().links {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the simulated disk has no hard links"));
        }
        self.on_path(Op::Create, to, |state| state.link(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        if !self.state().windows {
            return self.delete(path);
        }
        // Windows deletes no file that is in use, but renames it. So the trash first gives the file a hidden,
        // random name, and then deletes it at once or later.
        let unique = self.state().rng.bits();
        let rename = |to: &Path| self.on_path(Op::Remove, path, |state| state.rename(path, to));
        self.trash.remove(path, unique, rename, |renamed| self.delete(renamed))?;
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.trash.empty(dir, |path| self.delete(path));
        self.on_path(Op::Remove, dir, |state| state.remove(dir, PathKind::Directory))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.trash.empty(dir, |path| self.delete(path));
        let mut state = self.state();
        let result = sync_names(&mut state, dir);
        record(&mut state, Traced::of(Op::SyncDir, dir), &result);
        result
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        self.trash.empty(dir, |path| self.delete(path));
        self.on_path(Op::Look, dir, |state| {
            if state.capacity_bytes.is_some() { Ok(Some(state.free_bytes())) } else { Ok(None) }
        })
    }

    fn truncates_mapped_files(&self) -> bool {
        !self.state().windows
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        self.on_path(Op::Map, dir, |state| match &mut state.backing_files {
            Some(files) => files.map_scratch(length),
            None => ScratchMap::in_memory(length),
        })
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        let locked_node = self.on_path(Op::Lock, path, |state| {
            let node = state.resolve(path)?;
            let file = state.file(node, path)?;
            if !file.take_lock(mode) {
                return Ok(None);
            }
            // The lock keeps the file open.
            file.handles += 1;
            Ok(Some(node))
        })?;
        Ok(locked_node.map(|node| Box::new(SimLock::new(self.clone(), node)) as Box<dyn Lock>))
    }
}

/// Syncs the directory at `path`. This cannot use [`SimDisk::perform`], because even a failed sync has an
/// effect: it makes some pending changes durable, and drops the others.
fn sync_names(state: &mut State, path: &Path) -> io::Result<()> {
    let entered = state.enter(Op::SyncDir)?;
    let node = state.resolve(path)?;
    // `dir` borrows the whole state, so a failed sync draws from a copy of the generator and stores it back.
    let mut rng = state.rng.clone();
    let dir = state.dir(node, path)?;
    match entered {
        Entered::Whole | Entered::Short | Entered::FailedWriteback(_) => dir.sync(),
        Entered::Failed(error) => {
            dir.fail_sync(&mut rng);
            state.rng = rng;
            return Err(error);
        }
    }
    // No crash can bring back the files whose removal has just become durable.
    state.drop_unreachable_nodes();
    Ok(())
}
