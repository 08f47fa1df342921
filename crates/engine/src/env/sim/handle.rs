//! Open files and held locks on the simulated disk.

use std::io;
use std::path::{Path, PathBuf};

use crate::env::{File, Lock, Map, PrivateMap, uninterrupted};

use super::content::{PAGE, size};
use super::directory::NodeId;
use super::disk::{SimDisk, record};
use super::fault::Op;
use super::file::FileNode;
use super::state::{Entered, Node, State};
use super::trace::Traced;

/// An open file.
#[derive(Debug)]
pub(super) struct SimFile {
    disk: SimDisk,
    node: NodeId,
    path: PathBuf,
    writable: bool,
}

impl SimFile {
    /// A handle that was counted when the file was opened.
    pub(super) fn new(disk: SimDisk, node: NodeId, path: &Path, writable: bool) -> Self {
        Self { disk, node, path: path.to_owned(), writable }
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
        if self.writable {
            return Ok(());
        }
        let text = format!("{} is open for reading only", self.path.display());
        Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
    }

    fn sync_in(&self, state: &mut State) -> io::Result<()> {
        let entered = state.enter(Op::Sync)?;
        let mut rng = state.rng.clone();
        let file = state.file(self.node, &self.path)?;
        match entered {
            Entered::Whole | Entered::Short => file.sync(),
            Entered::Failed(error) => {
                file.fail_sync(&mut rng);
                state.rng = rng;
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Half of `bytes`, but at least one.
fn half(bytes: usize) -> usize {
    (bytes / 2).max(1).min(bytes)
}

fn full(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, format!("no space left for {}", path.display()))
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let traced = Traced { offset, length: buffer.len() as u64, ..Traced::of(Op::Read, &self.path) };
        self.disk.perform(traced, |state, short| {
            let length = if short { half(buffer.len()) } else { buffer.len() };
            Ok(state.file(self.node, &self.path)?.live.read(&mut buffer[..length], offset))
        })
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let check = xxhash_rust::xxh3::xxh3_64(buffer);
        let traced =
            Traced { offset, length: buffer.len() as u64, check, ..Traced::of(Op::Write, &self.path) };
        self.disk.perform(traced, |state, short| {
            self.check_writable()?;
            let mut length = if short { half(buffer.len()) } else { buffer.len() };
            if state.capacity_bytes.is_some() {
                // Tries the write with half the length until it fits, because a full file system also accepts
                // a part.
                while length > 0
                    && new_block_bytes(state, self.node, &self.path, &buffer[..length], offset)?
                        > state.free_bytes()
                {
                    length /= 2;
                }
                if length == 0 && !buffer.is_empty() {
                    return Err(full(&self.path));
                }
            }
            let operation = state.operations;
            state.file(self.node, &self.path)?.write(operation, &buffer[..length], offset);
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
            let free = state.free_bytes();
            let operation = state.operations;
            let file = state.file(self.node, &self.path)?;
            let more = |file: &FileNode, length: u64| {
                file.live.blocks_bytes(length.max(file.allocated)) - blocks_bytes(file)
            };
            let missing = more(file, length).saturating_sub(free);
            if missing > 0 {
                // Like ext4, takes the remaining blocks and extends the file by them before it fails.
                let part = length.next_multiple_of(PAGE).saturating_sub(missing);
                if more(file, part) <= free {
                    file.allocate(operation, part);
                }
                return Err(full(&self.path));
            }
            file.allocate(operation, length);
            Ok(())
        })
    }

    fn fill_with_zeros(&self, bytes: std::ops::Range<u64>) -> io::Result<()> {
        let length = usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?;
        self.write_at(&vec![0; length], bytes.start).map(drop)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.perform(Op::SetLength, length, |state| {
            self.check_writable()?;
            let operation = state.operations;
            let windows = state.windows;
            let file = state.file(self.node, &self.path)?;
            if windows && length < file.live.length() && file.is_mapped() {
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
        if self.disk.state().backing_files.is_none() {
            return PrivateMap::read(length, |buffer, offset| uninterrupted(|| self.read_at(buffer, offset)));
        }
        self.perform(Op::Map, length, |state| {
            let contents = state.file(self.node, &self.path)?.live.to_vec();
            let contents = contents.get(..size(length)).ok_or(io::ErrorKind::UnexpectedEof)?;
            state.backing_files.get_or_insert_default().map_private(self.node, contents)
        })
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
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

fn blocks_bytes(file: &FileNode) -> u64 {
    file.live.blocks_bytes(file.allocated)
}

/// How many bytes of new blocks a write would need.
fn new_block_bytes(
    state: &mut State,
    node: NodeId,
    path: &Path,
    bytes: &[u8],
    offset: u64,
) -> io::Result<u64> {
    let file = state.file(node, path)?;
    let mut after = file.live.clone();
    after.write(bytes, offset);
    Ok(after.blocks_bytes(file.allocated) - blocks_bytes(file))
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
    /// A lock that was counted when it was taken.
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
