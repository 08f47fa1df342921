//! Computes the contents of a disk after a power cut.
//!
//! Invariant: everything that was synced exists unchanged. For everything else, the [`CrashPolicy`] decides which
//! sectors, lengths and names survive. A rename survives completely or not at all. Surviving changes of names
//! keep their order, because other orders lead to no further states.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::content::{pieces, size};
use super::crash_policy::CrashPolicy;
use super::directory::{DirNode, NameChange, NodeId};
use super::file::{Change, FileNode, Pending};
use super::random::Rng;
use super::state::{Node, ROOT, State};

/// A part of an unsynced operation that survives a power cut independently of other parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingPart {
    /// The number of the operation, counted like [`crate::env::sim::SimDisk::operations`] from 1.
    pub operation: u64,
    /// The current or last path of the file, or the path of the name.
    pub path: PathBuf,
    /// The kind of the part.
    pub part: Part,
}

/// The kind of a pending part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Bytes inside one sector.
    Data {
        /// Their offset in the file.
        offset: u64,
        /// Their number.
        length: u64,
    },
    /// The file's new length.
    Length {
        /// The new length in bytes.
        to: u64,
    },
    /// A name that was created, removed or renamed.
    Name,
}

/// The state after the power cut. `seed` is for the random choices of the new disk.
pub(super) fn survive(before: &State, policy: &mut dyn CrashPolicy, seed: u64) -> State {
    let paths = names_of(before);
    let mut after = State {
        nodes: BTreeMap::new(),
        next: before.next,
        capacity_bytes: before.capacity_bytes,
        reserves: before.reserves,
        links: before.links,
        windows: before.windows,
        recycled: before.recycled.clone(),
        ..State::new(Rng::new(seed).bits())
    };
    // Directories first, so that the policy is not asked about the contents of files whose names were lost.
    let mut open = vec![ROOT];
    let mut reached = BTreeSet::from([ROOT]);
    let mut files = Vec::new();
    while let Some(id) = open.pop() {
        match &before.nodes[&id] {
            Node::Dir(dir) => {
                let kept = surviving_directory(dir, &paths[&id], policy);
                open.extend(kept.durable.values().copied().filter(|&child| reached.insert(child)));
                after.nodes.insert(id, Node::Dir(kept));
            }
            Node::File(file) => files.push((id, file)),
        }
    }
    for (id, node) in files {
        after.nodes.insert(id, Node::File(surviving_file(node, &paths[&id], policy)));
    }
    after
}

/// The path of every node: its live path, or else its last one.
fn names_of(state: &State) -> BTreeMap<NodeId, PathBuf> {
    let mut paths: BTreeMap<NodeId, PathBuf> = BTreeMap::from([(ROOT, PathBuf::from("/"))]);
    let mut open = vec![ROOT];
    while let Some(id) = open.pop() {
        let Some(Node::Dir(dir)) = state.nodes.get(&id) else { continue };
        let past = dir.pending.iter().filter_map(|pending| match &pending.change {
            NameChange::Create { name, node }
            | NameChange::Link { name, node }
            | NameChange::Remove { name, node } => Some((name, *node)),
            NameChange::Rename { .. } => None,
        });
        let known = dir.live.iter().chain(&dir.durable).map(|(name, &node)| (name, node));
        for (name, node) in known.chain(past) {
            if !paths.contains_key(&node) {
                paths.insert(node, paths[&id].join(name));
                open.push(node);
            }
        }
    }
    paths
}

fn surviving_directory(dir: &DirNode, path: &Path, policy: &mut dyn CrashPolicy) -> DirNode {
    let mut names = dir.durable.clone();
    for pending in &dir.pending {
        let part = PendingPart {
            operation: pending.operation,
            path: path.join(pending.change.name()),
            part: Part::Name,
        };
        if policy.keep(&part) {
            pending.change.apply(&mut names);
        }
    }
    DirNode::durable(names)
}

fn surviving_file(node: &FileNode, path: &Path, policy: &mut dyn CrashPolicy) -> FileNode {
    let sector = policy.sector_bytes();
    let mut content = node.durable.clone();
    // The numbers of the sectors with a write that survives, and with a write that is lost.
    let mut kept = BTreeSet::new();
    let mut lost = BTreeSet::new();
    let mut order: Vec<&Pending> = node.pending.iter().collect();
    policy.order(&mut order);
    for Pending { operation, change } in order {
        let part = |part| PendingPart { operation: *operation, path: path.to_owned(), part };
        match change {
            Change::Write { offset, bytes } => {
                for (start, length) in pieces(*offset, bytes.len() as u64, sector) {
                    if policy.keep(&part(Part::Data { offset: start, length })) {
                        let from = size(start - offset);
                        content.write(&bytes[from..from + size(length)], start);
                        kept.insert(start / sector);
                    } else {
                        lost.insert(start / sector);
                    }
                }
            }
            Change::Grow { to } => {
                if policy.keep(&part(Part::Length { to: *to })) {
                    content.grow(*to);
                } else if content.length() < *to {
                    content.grow(policy.part_of(content.length(), *to));
                }
            }
            Change::SetLength { to } => {
                if policy.keep(&part(Part::Length { to: *to })) {
                    content.set_length(*to);
                }
            }
        }
    }
    // New blocks whose data was lost show the previous contents of the disk.
    let new = (node.durable.length() / sector)..content.length().div_ceil(sector);
    let stale = new.chain(lost).filter(|at| !kept.contains(at)).collect::<BTreeSet<u64>>();
    for at in stale {
        if at * sector < content.length() && !node.durable.is_written(at * sector, sector) {
            let Some(garbage) = policy.garbage(at * sector) else { break };
            content.write(&garbage, at * sector);
        }
    }
    content.cut();
    FileNode::durable(content)
}
