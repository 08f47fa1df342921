//! Open files and held locks on the simulated disk.
//!
//! A handle refers to its file by a node id, like an inode number, so it stays valid after a rename or a
//! removal. The file itself is a [`FileNode`] in the state of the disk.
//!
//! Most operations run inside [`SimDisk::perform`], which locks that state, counts the operation, applies any
//! injected fault, and records the operation in the trace. This file adds the refusals of a real file system:
//! a read-only handle, a full disk, a map beyond the end, and the rules of Windows.
//!
//! As in Linux, each handle reports a failed writeback once, at its next sync. A handle that is opened after the
//! failure never reports it, and reads still show the dropped bytes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::env::{Access, File, Lock, Map, PrivateMap, uninterrupted};

use super::content::{PAGE, size};
use super::directory::NodeId;
use super::disk::{SimDisk, record};
use super::fault::Op;
use super::file::FileNode;
use super::state::{Entered, Node, State};
use super::trace::Traced;

#[derive(Debug)]
pub(super) struct SimFile {
    disk: SimDisk,
    node: NodeId,
    /// The path by which the file was opened, for errors and the trace.
    path: PathBuf,
    access: Access,
    /// The number of failed writebacks that came before the open, or that this handle has reported. Relaxed,
    /// because it is used under the lock of the disk.
    known_failures: AtomicUsize,
}

impl SimFile {
    /// The caller has already added this handle to the `handles` of the file. The drop subtracts it.
    pub(super) fn new(
        disk: SimDisk,
        node: NodeId,
        path: &Path,
        access: Access,
        earlier_failures: usize,
    ) -> Self {
        Self { disk, node, path: path.to_owned(), access, known_failures: earlier_failures.into() }
    }

    /// Performs an operation that no fault cuts short. `length` is for the trace.
    fn perform<T>(
        &self,
        op: Op,
        length: u64,
        act: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.disk.perform(Traced { length, ..Traced::of(op, &self.path) }, |state, _| act(state))
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.access != Access::Read {
            return Ok(());
        }
        let text = format!("{} is open for reading only", self.path.display());
        Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
    }

    /// Syncs the file. This cannot use [`Self::perform`], because even a failed sync has an effect: it makes
    /// some pending changes durable, and drops the others.
    fn sync_in(&self, state: &mut State) -> io::Result<()> {
        let mut result = Ok(());
        if let Entered::Failed(error) = state.enter(Op::Sync)? {
            state.fail_writeback(self.node, error.kind());
            result = Err(error);
        } else {
            state.file(self.node, &self.path)?.sync();
        }
        let failures = &state.file(self.node, &self.path)?.failed_writebacks;
        let known = self.known_failures.swap(failures.len(), Ordering::Relaxed);
        result?;
        match failures.get(known) {
            Some(&kind) => Err(io::Error::new(kind, format!("injected {kind:?} fault (writeback)"))),
            None => Ok(()),
        }
    }

    /// How many of `bytes` the free space of the disk accepts at `offset`. A nearly full file system accepts
    /// a part of a write, so this halves the length until the write fits. Fails if no byte fits.
    fn length_that_fits(&self, state: &mut State, bytes: &[u8], offset: u64) -> io::Result<usize> {
        if state.capacity_bytes.is_none() || bytes.is_empty() {
            return Ok(bytes.len());
        }
        let free_bytes = state.free_bytes();
        let file = state.file(self.node, &self.path)?;
        let mut length = bytes.len();
        while length > 0 {
            if space_for_write(file, &bytes[..length], offset) <= free_bytes {
                return Ok(length);
            }
            length /= 2;
        }
        Err(disk_full(&self.path))
    }
}

/// How many of `length` bytes a read or write attempts. A short one takes half, but at least 1 unless `length` is 0.
fn attempted_length(length: usize, entered: &Entered) -> usize {
    if matches!(entered, Entered::Short) { (length / 2).max(1).min(length) } else { length }
}

fn disk_full(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, format!("no space left for {}", path.display()))
}

/// The disk space of a file, in bytes.
fn used_space(file: &FileNode) -> u64 {
    file.live.blocks_bytes(file.allocated)
}

/// The additional disk space that a write would need, in bytes.
fn space_for_write(file: &FileNode, bytes: &[u8], offset: u64) -> u64 {
    let mut after = file.live.clone();
    after.write(bytes, offset);
    after.blocks_bytes(file.allocated) - used_space(file)
}

/// The additional disk space that a reservation of the first `length` bytes would need, in bytes.
fn space_for_allocation(file: &FileNode, length: u64) -> u64 {
    file.live.blocks_bytes(length.max(file.allocated)) - used_space(file)
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let traced = Traced { offset, length: buffer.len() as u64, ..Traced::of(Op::Read, &self.path) };
        self.disk.perform(traced, |state, entered| {
            let length = attempted_length(buffer.len(), &entered);
            let file = state.file(self.node, &self.path)?;
            Ok(file.live.read(&mut buffer[..length], offset))
        })
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let check = xxhash_rust::xxh3::xxh3_64(buffer);
        let traced =
            Traced { offset, length: buffer.len() as u64, check, ..Traced::of(Op::Write, &self.path) };
        self.disk.perform(traced, |state, entered| {
            self.check_writable()?;
            let attempted = attempted_length(buffer.len(), &entered);
            let length = self.length_that_fits(state, &buffer[..attempted], offset)?;
            let operation = state.operations;
            state.file(self.node, &self.path)?.write(operation, &buffer[..length], offset);
            if let Entered::FailedWriteback(kind) = entered {
                state.fail_writeback(self.node, kind);
            }
            Ok(length)
        })
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        self.perform(Op::Allocate, length, |state| {
            self.check_writable()?;
            if !state.reserves {
                let text = "the simulated file system reserves no blocks";
                return Err(io::Error::new(io::ErrorKind::Unsupported, text));
            }
            let free_bytes = state.free_bytes();
            let operation = state.operations;
            let file = state.file(self.node, &self.path)?;
            let missing_bytes = space_for_allocation(file, length).saturating_sub(free_bytes);
            if missing_bytes > 0 {
                // Like ext4, takes the remaining blocks and extends the file by them before it fails.
                // `partial_length` is the wanted length without the blocks that the disk lacks. If that end
                // of the file has written pages, leaving it out saves less, so the second test can fail.
                let partial_length = length.next_multiple_of(PAGE).saturating_sub(missing_bytes);
                if space_for_allocation(file, partial_length) <= free_bytes {
                    file.allocate(operation, partial_length);
                }
                return Err(disk_full(&self.path));
            }
            file.allocate(operation, length);
            Ok(())
        })
    }

    fn fill_with_zeros(&self, bytes: std::ops::Range<u64>) -> io::Result<()> {
        // One write suffices, even if a fault cuts it short, because the zeros are optional.
        let length = usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?;
        self.write_at(&vec![0; length], bytes.start).map(drop)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.perform(Op::SetLength, length, |state| {
            self.check_writable()?;
            let operation = state.operations;
            let is_windows = state.windows;
            let file = state.file(self.node, &self.path)?;
            let is_truncation = length < file.live.length();
            // Windows refuses to truncate a mapped file.
            if is_windows && is_truncation && file.is_mapped() {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            file.set_length(operation, length);
            Ok(())
        })
    }

    fn length(&self) -> io::Result<u64> {
        self.perform(Op::Look, 0, |state| Ok(state.file(self.node, &self.path)?.live.length()))
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let result = self.sync_in(&mut state);
        record(&mut state, Traced::of(Op::Sync, &self.path), &result);
        result
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        self.perform(Op::Map, length, |state| {
            let file = state.file(self.node, &self.path)?;
            if length > file.live.length() {
                // Such a map of a real file would lead to SIGBUS.
                let text = format!(
                    "a map of {length} bytes leaves {}, which has {}",
                    self.path.display(),
                    file.live.length()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
            map_of(file, length)
        })
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        // A private map is usually a copy in memory. Only a test that damages the map later asks for real
        // files behind the maps.
        if self.disk.state().backing_files.is_none() {
            return PrivateMap::read(length, |buffer, offset| uninterrupted(|| self.read_at(buffer, offset)));
        }
        self.perform(Op::Map, length, |state| {
            let contents = state.file(self.node, &self.path)?.live.to_vec();
            let mapped_bytes = contents.get(..size(length)).ok_or(io::ErrorKind::UnexpectedEof)?;
            state.backing_files.get_or_insert_default().map_private(self.node, mapped_bytes)
        })
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        // On Windows, a map cannot be longer than its file.
        if self.disk.state().windows {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.perform(Op::Map, length, |state| map_of(state.file(self.node, &self.path)?, length))
    }
}

/// Memory that shows the current and future first `length` bytes of the file.
fn map_of(file: &mut FileNode, length: u64) -> io::Result<Map> {
    file.map(length).map(Map::of_region)
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if let Some(Node::File(file)) = state.nodes.get_mut(&self.node) {
            file.handles -= 1;
        }
    }
}

/// A held lock.
#[derive(Debug)]
pub(super) struct SimLock {
    disk: SimDisk,
    node: NodeId,
}

impl SimLock {
    /// The caller has already taken the lock and added it to the `handles` of the file. The drop undoes both.
    pub(super) fn new(disk: SimDisk, node: NodeId) -> Self {
        Self { disk, node }
    }
}

impl Lock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if let Some(Node::File(file)) = state.nodes.get_mut(&self.node) {
            file.release_lock();
            file.handles -= 1;
        }
    }
}
