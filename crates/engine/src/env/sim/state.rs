//! The state of the simulated disk behind its only lock: the tree of nodes, the counter of operations, and
//! the waiting faults.
//!
//! Invariant: every operation begins with [`State::enter`], which counts it, applies its fault, and refuses
//! it when the machine is off.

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

/// The root directory.
pub(super) const ROOT: NodeId = 0;
/// How many pages of removed files to remember.
const RECYCLED_PAGES_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum Node {
    File(FileNode),
    Dir(DirNode),
}

/// How an operation continues.
pub(super) enum Entered {
    Whole,
    Short,
    Failed(io::Error),
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) next: NodeId,
    pub(super) rng: Rng,
    pub(super) operations: u64,
    pub(super) off_at: Option<u64>,
    pub(super) faults: Faults,
    pub(super) capacity_bytes: Option<u64>,
    /// Whether the file system can reserve blocks.
    pub(super) reserves: bool,
    /// Whether the file system has hard links.
    pub(super) links: bool,
    /// Whether the rules of Windows apply.
    pub(super) windows: bool,
    /// Set if damage can reach private maps and scratch files.
    pub(super) backing_files: Option<BackingFiles>,
    pub(super) trace: Vec<Traced>,
    /// Pages of removed files with their offsets, as possible contents of reused blocks.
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

    /// Counts an operation and applies its fault.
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
            Some(Effect::Interrupted) => return Err(io::ErrorKind::Interrupted.into()),
            Some(Effect::Error(kind)) => {
                Entered::Failed(io::Error::new(kind, format!("injected {kind:?} fault ({op:?})")))
            }
        })
    }

    /// Counts an operation that changes nothing when it fails, and applies its fault. Returns whether to do only half.
    pub(super) fn begin(&mut self, op: Op) -> io::Result<bool> {
        match self.enter(op)? {
            Entered::Whole => Ok(false),
            Entered::Short => Ok(true),
            Entered::Failed(error) => Err(error),
        }
    }

    pub(super) fn resolve(&self, path: &Path) -> io::Result<NodeId> {
        let mut node = ROOT;
        for part in parts(path)? {
            node = *self.names(node, path)?.get(&part).ok_or_else(|| missing(path))?;
        }
        Ok(node)
    }

    /// The directory of the path's last name, and that name.
    pub(super) fn resolve_parent(&self, path: &Path) -> io::Result<(NodeId, OsString)> {
        let mut parts = parts(path)?;
        let name = parts.pop().ok_or_else(|| invalid(path, "is the root directory"))?;
        let mut node = ROOT;
        for part in parts {
            node = *self.names(node, path)?.get(&part).ok_or_else(|| missing(path))?;
        }
        self.names(node, path)?;
        Ok((node, name))
    }

    fn names(&self, node: NodeId, path: &Path) -> io::Result<&Names> {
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

    pub(super) fn create(&mut self, path: &Path, new: Node) -> io::Result<NodeId> {
        let node = self.next;
        self.add_name(path, |name| NameChange::Create { name, node })?;
        self.next += 1;
        self.nodes.insert(node, new);
        Ok(node)
    }

    pub(super) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let node = self.resolve(from)?;
        self.file(node, from)?;
        self.add_name(to, |name| NameChange::Link { name, node })
    }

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

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let node = self.resolve(from)?;
        let (old, old_name) = self.resolve_parent(from)?;
        let (new, name) = self.resolve_parent(to)?;
        if old != new {
            // A rename across directories would be two changes that must survive together. The engine never
            // makes one.
            let text = "the simulated disk renames within a directory only";
            return Err(io::Error::new(io::ErrorKind::CrossesDevices, text));
        }
        let replaced = self.dir(new, to)?.live.get(&name).copied();
        if replaced == Some(node) {
            return Ok(());
        }
        if let Some(replaced) = replaced {
            match (&self.nodes[&node], &self.nodes[&replaced]) {
                (Node::File(_), Node::File(_)) => {}
                (Node::Dir(_), Node::Dir(dir)) if dir.live.is_empty() => {}
                (_, Node::Dir(dir)) if !dir.live.is_empty() => return Err(not_empty(to)),
                (Node::File(_), Node::Dir(_)) => return Err(io::ErrorKind::IsADirectory.into()),
                (Node::Dir(_), _) => return Err(io::ErrorKind::NotADirectory.into()),
            }
            self.check_unused(replaced, to)?;
            self.recycle(replaced);
        }
        if let Node::Dir(_) = self.nodes[&node] {
            self.check_unused(node, from)?;
        }
        let operation = self.operations;
        let dir = self.dir(new, to)?;
        let others = dir.live.iter().filter(|(name, held)| **held == node && **name != old_name);
        let other_links = others.map(|(name, _)| name.clone()).collect();
        dir.change(operation, NameChange::Rename { to: name, node, other_links });
        Ok(())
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

    /// Remembers the contents of a node for reused blocks.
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
        let mut open = vec![ROOT];
        while let Some(node) = open.pop() {
            if let Some(Node::Dir(dir)) = self.nodes.get(&node) {
                open.extend(dir.nodes().filter(|&child| reached.insert(child)));
            }
        }
        self.nodes.retain(|node, content| match content {
            Node::File(file) => file.handles > 0 || reached.contains(node),
            Node::Dir(_) => reached.contains(node),
        });
    }

    /// Every live path with its node. Directories come before their contents.
    pub(super) fn paths(&self) -> BTreeMap<PathBuf, NodeId> {
        let mut found = BTreeMap::from([(PathBuf::from("/"), ROOT)]);
        let mut open = vec![(PathBuf::from("/"), ROOT)];
        while let Some((path, node)) = open.pop() {
            if let Node::Dir(dir) = &self.nodes[&node] {
                for (name, &child) in &dir.live {
                    found.insert(path.join(name), child);
                    open.push((path.join(name), child));
                }
            }
        }
        found
    }

    /// The size of the used blocks in bytes, including those of removed files that are still open. (Real maps
    /// also keep the blocks of a removed file; this is not simulated.)
    pub(super) fn used_bytes(&self) -> u64 {
        let mut named = BTreeSet::new();
        let mut open = vec![ROOT];
        while let Some(node) = open.pop() {
            if let Node::Dir(dir) = &self.nodes[&node] {
                open.extend(dir.live.values().filter(|&&child| named.insert(child)));
            }
        }
        let files = self.nodes.iter().filter_map(|(node, content)| match content {
            Node::File(file) if file.handles > 0 || named.contains(node) => Some(file),
            _ => None,
        });
        files.map(|file| file.live.blocks_bytes(file.allocated)).sum()
    }

    /// The free space in bytes.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used_bytes()))
    }

    /// Adds a durable file with all its directories.
    pub(super) fn add_durable_file(&mut self, path: &Path, content: Content) -> io::Result<()> {
        let mut parts = parts(path)?;
        let name = parts.pop().ok_or_else(|| invalid(path, "is the root directory"))?;
        let mut dir = ROOT;
        for part in parts {
            dir = match self.names(dir, path)?.get(&part) {
                Some(&node) => node,
                None => self.add_durable_node(dir, part, Node::Dir(DirNode::default())),
            };
        }
        self.names(dir, path)?;
        self.add_durable_node(dir, name, Node::File(FileNode::durable(content)));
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
fn parts(path: &Path) -> io::Result<Vec<OsString>> {
    let mut parts = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => parts.push(name.to_owned()),
            Component::ParentDir => {
                parts.pop();
            }
            Component::RootDir | Component::CurDir => {}
            Component::Prefix(_) => return Err(invalid(path, "has a drive")),
        }
    }
    Ok(parts)
}

/// The absolute path.
pub(super) fn absolute(path: &Path) -> io::Result<PathBuf> {
    let mut whole = PathBuf::from("/");
    whole.extend(parts(path)?);
    Ok(whole)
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
