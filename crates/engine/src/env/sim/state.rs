//! The state of the simulated disk behind its only lock: the files and directories, the counter of
//! operations, the waiting faults, and the settings.
//!
//! A directory maps names to the ids of nodes. The methods here resolve paths and change names, with the
//! errors of a real file system. A removed node is kept while it is open, or while a crash could bring its
//! name back.
//!
//! Invariant: every operation of the store on the disk begins with [`State::enter`], which counts it if it
//! mutates, applies its fault, and refuses it when the machine is off. The other methods here do none of
//! that, so the controls for tests can use them without being counted.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::path::{Component, Path, PathBuf};

use super::content::Content;
use super::directory::{DirNode, NameChange, Names, NodeId};
use super::fault::{Effect, Faults, Op};
use super::file::FileNode;
use super::late_damage::BackingFiles;
use super::random::Rng;
use super::trace::Traced;
use crate::env::PathKind;

pub(super) const ROOT: NodeId = 0;
/// How many pages of removed files to remember.
const RECYCLED_PAGES_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum Node {
    File(FileNode),
    Dir(DirNode),
}

/// How an operation continues after [`State::enter`]. `Failed` is not an `Err` of that method, because a
/// failed sync still has an effect. All other operations call `begin`, which turns `Failed` into an `Err`.
pub(super) enum Entered {
    /// No fault applies.
    Whole,
    /// A read or write must process only half of its bytes. Other operations ignore this.
    Short,
    /// The operation must return this injected error. A sync first makes a part of its changes durable.
    Failed(io::Error),
    /// A write succeeds, and then the writeback of its file fails. Other operations ignore this.
    FailedWriteback(io::ErrorKind),
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) next: NodeId,
    pub(super) rng: Rng,
    /// The number of mutating operations so far. While such an operation runs, this is its number.
    pub(super) operations: u64,
    /// The machine is off once `operations` has reached this number.
    pub(super) off_at: Option<u64>,
    pub(super) faults: Faults,
    /// The size of the disk; `None` means unlimited.
    pub(super) capacity_bytes: Option<u64>,
    /// Whether the file system can reserve blocks.
    pub(super) reserves: bool,
    /// Whether the file system has hard links.
    pub(super) links: bool,
    /// Whether the rules of Windows apply.
    pub(super) windows: bool,
    /// The real files behind private maps and scratch files. Set only if a test wants to damage those maps.
    pub(super) backing_files: Option<BackingFiles>,
    /// All operations so far, except reads and lookups.
    pub(super) trace: Vec<Traced>,
    /// The latest pages of removed files, each with its offset in its file. After a crash, they may show in
    /// blocks that were never written.
    pub(super) recycled: Vec<(u64, Vec<u8>)>,
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            nodes: BTreeMap::from([(ROOT, Node::Dir(DirNode::default()))]),
            next: ROOT + 1,
            rng: Rng::new(seed),
            operations: 0,
            off_at: None,
            faults: Faults::default(),
            capacity_bytes: None,
            reserves: true,
            links: false,
            windows: std::env::var_os("PENTAD_SIM_WINDOWS").is_some(),
            backing_files: None,
            trace: Vec::new(),
            recycled: Vec::new(),
        }
    }

    /// Counts a mutating operation, and looks up the fault of any operation. Returns `Err` if the operation
    /// must end without any effect, because the machine is off or the call is interrupted.
    pub(super) fn enter(&mut self, op: Op) -> io::Result<Entered> {
        if self.off_at.is_some_and(|at| self.operations >= at) {
            return Err(io::Error::other("the simulated machine is off"));
        }
        if op.is_mutating() {
            self.operations += 1;
        }
        Ok(match self.faults.next_effect(op) {
            None => Entered::Whole,
            Some(Effect::Short) => Entered::Short,
            Some(Effect::FailedWriteback(kind)) => Entered::FailedWriteback(kind),
            Some(Effect::Interrupted) => return Err(io::ErrorKind::Interrupted.into()),
            Some(Effect::Error(kind)) => {
                Entered::Failed(io::Error::new(kind, format!("injected {kind:?} fault ({op:?})")))
            }
        })
    }

    /// Calls [`Self::enter`] for an operation that changes nothing when it fails, so every failure is an
    /// `Err`.
    pub(super) fn begin(&mut self, op: Op) -> io::Result<Entered> {
        match self.enter(op)? {
            Entered::Failed(error) => Err(error),
            entered => Ok(entered),
        }
    }

    /// Fails the writeback of a file with `kind`; see [`FileNode::fail_writeback`].
    pub(super) fn fail_writeback(&mut self, node: NodeId, kind: io::ErrorKind) {
        if let Some(Node::File(file)) = self.nodes.get_mut(&node) {
            file.fail_writeback(kind, &mut self.rng);
        }
    }

    /// The node that has `path` as its live path.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<NodeId> {
        self.walk(&split_path(path)?, path)
    }

    /// The directory of the path's last name, and that name. The name need not exist.
    pub(super) fn resolve_parent(&self, path: &Path) -> io::Result<(NodeId, OsString)> {
        let mut names = split_path(path)?;
        let last_name = names.pop().ok_or_else(|| invalid(path, "is the root directory"))?;
        let parent = self.walk(&names, path)?;
        // This fails if the parent is a file.
        self.live_names(parent, path)?;
        Ok((parent, last_name))
    }

    /// Follows `names` from the root. Here and in the next three methods, `path` only serves the errors.
    fn walk(&self, names: &[OsString], path: &Path) -> io::Result<NodeId> {
        let mut node = ROOT;
        for name in names {
            node = *self.live_names(node, path)?.get(name).ok_or_else(|| missing(path))?;
        }
        Ok(node)
    }

    fn live_names(&self, node: NodeId, path: &Path) -> io::Result<&Names> {
        match &self.nodes[&node] {
            Node::Dir(dir) => Ok(&dir.live),
            Node::File(_) => Err(io::Error::new(
                io::ErrorKind::NotADirectory,
                format!("{} leads through a file", path.display()),
            )),
        }
    }

    pub(super) fn dir(&mut self, node: NodeId, path: &Path) -> io::Result<&mut DirNode> {
        match self.nodes.get_mut(&node) {
            Some(Node::Dir(dir)) => Ok(dir),
            _ => Err(io::Error::new(io::ErrorKind::NotADirectory, format!("{} is a file", path.display()))),
        }
    }

    pub(super) fn file(&mut self, node: NodeId, path: &Path) -> io::Result<&mut FileNode> {
        match self.nodes.get_mut(&node) {
            Some(Node::File(file)) => Ok(file),
            _ => {
                Err(io::Error::new(io::ErrorKind::IsADirectory, format!("{} is a directory", path.display())))
            }
        }
    }

    /// Adds the node `new` at `path`. Its name is pending until the directory is synced.
    pub(super) fn create(&mut self, path: &Path, new: Node) -> io::Result<NodeId> {
        let node = self.next;
        self.add_name(path, |name| NameChange::Create { name, node })?;
        self.next += 1;
        self.nodes.insert(node, new);
        Ok(node)
    }

    /// Gives the file at `from` the further name `to`.
    pub(super) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let node = self.resolve(from)?;
        // This fails for a directory, which cannot be linked.
        self.file(node, from)?;
        self.add_name(to, |name| NameChange::Link { name, node })
    }

    /// Adds the last name of `path` to its directory, or fails if the name exists. `change` builds the change
    /// from that name.
    fn add_name(&mut self, path: &Path, change: impl FnOnce(OsString) -> NameChange) -> io::Result<()> {
        let (parent, name) = self.resolve_parent(path)?;
        let operation = self.operations;
        let dir = self.dir(parent, path)?;
        if dir.live.contains_key(&name) {
            let text = format!("{} is there already", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        dir.change(operation, change(name));
        Ok(())
    }

    /// Renames within one directory, and replaces any node at `to`.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let node = self.resolve(from)?;
        let (old_parent, old_name) = self.resolve_parent(from)?;
        let (parent, new_name) = self.resolve_parent(to)?;
        if old_parent != parent {
            // A rename across directories would be two changes that must survive together. The engine never
            // makes one.
            let text = "the simulated disk renames within a directory only";
            return Err(io::Error::new(io::ErrorKind::CrossesDevices, text));
        }

        let replaced = self.dir(parent, to)?.live.get(&new_name).copied();
        if replaced == Some(node) {
            // As in POSIX, nothing happens if both names lead to the same node.
            return Ok(());
        }
        if let Some(replaced) = replaced {
            self.check_can_replace(node, replaced, to)?;
            self.check_unused(replaced, to)?;
            self.recycle(replaced);
        }
        // Windows renames a file that is in use, but not a directory that contains such a file.
        if let Node::Dir(_) = self.nodes[&node] {
            self.check_unused(node, from)?;
        }

        let operation = self.operations;
        let dir = self.dir(parent, to)?;
        // The change does not record the old name, because a crash may lose an earlier rename of the same
        // node. It removes all names of the node instead, and so must list the hard links that are to stay.
        let mut other_links = Vec::new();
        for (name, &named_node) in &dir.live {
            if named_node == node && *name != old_name {
                other_links.push(name.clone());
            }
        }
        dir.change(operation, NameChange::Rename { to: new_name, node, other_links });
        Ok(())
    }

    /// Fails unless a rename may put `node` in the place of `replaced`, which is at `path`. A file may
    /// replace a file, and a directory may replace an empty directory.
    fn check_can_replace(&self, node: NodeId, replaced: NodeId, path: &Path) -> io::Result<()> {
        match (&self.nodes[&node], &self.nodes[&replaced]) {
            (_, Node::Dir(dir)) if !dir.live.is_empty() => Err(not_empty(path)),
            (Node::File(_), Node::File(_)) | (Node::Dir(_), Node::Dir(_)) => Ok(()),
            (Node::File(_), Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            (Node::Dir(_), Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    /// Removes a name, which must be of the `expected` kind.
    pub(super) fn remove(&mut self, path: &Path, expected: PathKind) -> io::Result<()> {
        let node = self.resolve(path)?;
        let (parent, name) = self.resolve_parent(path)?;
        match &self.nodes[&node] {
            Node::Dir(_) if expected != PathKind::Directory => return Err(invalid(path, "is a directory")),
            Node::Dir(dir) if !dir.live.is_empty() => return Err(not_empty(path)),
            Node::File(_) if expected != PathKind::File => return Err(io::ErrorKind::NotADirectory.into()),
            Node::Dir(_) | Node::File(_) => {}
        }
        self.check_unused(node, path)?;
        self.recycle(node);
        let operation = self.operations;
        self.dir(parent, path)?.change(operation, NameChange::Remove { name, node });
        Ok(())
    }

    /// Under the rules of Windows, fails if this file, or one below this directory, is open or mapped.
    fn check_unused(&self, node: NodeId, path: &Path) -> io::Result<()> {
        match &self.nodes[&node] {
            _ if !self.windows => Ok(()),
            Node::Dir(dir) => dir.live.values().try_for_each(|child| self.check_unused(*child, path)),
            Node::File(file) if file.handles == 0 && !file.is_mapped() => Ok(()),
            Node::File(_) => {
                Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{} is in use", path.display())))
            }
        }
    }

    /// Adds the pages of a file that is being removed to `recycled`, and forgets the oldest pages there.
    fn recycle(&mut self, node: NodeId) {
        if let Some(Node::File(file)) = self.nodes.get(&node) {
            self.recycled.extend(file.live.pages().map(|(offset, bytes)| (offset, bytes.to_vec())));
            let surplus = self.recycled.len().saturating_sub(RECYCLED_PAGES_MAX);
            self.recycled.drain(..surplus);
        }
    }

    /// Removes nodes that are not open and have no name, not even after a crash.
    pub(super) fn drop_unreachable_nodes(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut to_visit = vec![ROOT];
        while let Some(id) = to_visit.pop() {
            let Some(Node::Dir(dir)) = self.nodes.get(&id) else { continue };
            for child in dir.nodes() {
                if reached.insert(child) {
                    to_visit.push(child);
                }
            }
        }
        self.nodes.retain(|id, node| match node {
            Node::File(file) => file.handles > 0 || reached.contains(id),
            Node::Dir(_) => reached.contains(id),
        });
    }

    /// Every live path with its node. Directories come before their contents.
    pub(super) fn paths(&self) -> BTreeMap<PathBuf, NodeId> {
        let mut found = BTreeMap::from([(PathBuf::from("/"), ROOT)]);
        let mut to_visit = vec![(PathBuf::from("/"), ROOT)];
        while let Some((path, id)) = to_visit.pop() {
            let Node::Dir(dir) = &self.nodes[&id] else { continue };
            for (name, &child) in &dir.live {
                found.insert(path.join(name), child);
                to_visit.push((path.join(name), child));
            }
        }
        found
    }

    /// The size of the used blocks in bytes, including those of removed files that are still open. (Real maps
    /// also keep the blocks of a removed file; this is not simulated.)
    pub(super) fn used_bytes(&self) -> u64 {
        let named = self.nodes_with_live_names();
        let files = self.nodes.iter().filter_map(|(id, node)| match node {
            Node::File(file) if file.handles > 0 || named.contains(id) => Some(file),
            _ => None,
        });
        files.map(|file| file.live.blocks_bytes(file.allocated)).sum()
    }

    fn nodes_with_live_names(&self) -> BTreeSet<NodeId> {
        let mut named = BTreeSet::new();
        let mut to_visit = vec![ROOT];
        while let Some(id) = to_visit.pop() {
            let Node::Dir(dir) = &self.nodes[&id] else { continue };
            for &child in dir.live.values() {
                if named.insert(child) {
                    to_visit.push(child);
                }
            }
        }
        named
    }

    /// The free space in bytes; `u64::MAX` if the disk has no limit.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used_bytes()))
    }

    /// Adds a durable file with all its directories.
    pub(super) fn add_durable_file(&mut self, path: &Path, content: Content) -> io::Result<()> {
        let mut names = split_path(path)?;
        let file_name = names.pop().ok_or_else(|| invalid(path, "is the root directory"))?;
        let mut parent = ROOT;
        for name in names {
            parent = match self.live_names(parent, path)?.get(&name) {
                Some(&node) => node,
                None => self.add_durable_node(parent, name, Node::Dir(DirNode::default())),
            };
        }
        // This fails if the parent is a file.
        self.live_names(parent, path)?;
        self.add_durable_node(parent, file_name, Node::File(FileNode::durable(content)));
        Ok(())
    }

    fn add_durable_node(&mut self, parent: NodeId, name: OsString, new: Node) -> NodeId {
        let node = self.next;
        self.next += 1;
        self.nodes.insert(node, new);
        if let Some(Node::Dir(dir)) = self.nodes.get_mut(&parent) {
            dir.live.insert(name.clone(), node);
            dir.durable.insert(name, node);
        }
        node
    }
}

/// The names along a path from the root. Relative paths begin at the root too.
fn split_path(path: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_owned()),
            Component::ParentDir => {
                names.pop();
            }
            Component::RootDir | Component::CurDir => {}
            Component::Prefix(_) => return Err(invalid(path, "has a drive")),
        }
    }
    Ok(names)
}

/// The path from the root, without `.` and `..`.
pub(super) fn absolute(path: &Path) -> io::Result<PathBuf> {
    let mut absolute_path = PathBuf::from("/");
    absolute_path.extend(split_path(path)?);
    Ok(absolute_path)
}

fn missing(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} is not there", path.display()))
}

fn not_empty(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::DirectoryNotEmpty, format!("{} is not empty", path.display()))
}

fn invalid(path: &Path, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{} {what}", path.display()))
}
