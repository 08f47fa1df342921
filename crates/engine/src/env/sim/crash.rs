//! Computes the contents of a simulated disk after a power cut, for `SimDisk::crash` and `crash_exact`.
//!
//! A pending change consists of *parts* that survive independently, and a [`CrashPolicy`] decides about each
//! part.
//!
//! 1. From the root down, each directory gets its durable names plus the surviving changes of names.
//! 2. Each file that still has a name gets its durable contents plus the surviving sectors and lengths.
//! 3. Sectors of such a file that no write has reached may get garbage: the earlier contents of the disk.
//!
//! The new disk keeps the settings of the old one. It has no pending changes, faults, handles or locks, and
//! counts its operations from 0.
//!
//! Invariant: everything that was synced stays, unless a surviving change overwrites or removes it. A rename
//! survives completely or not at all. The surviving changes of names are applied in their original order, but
//! the policy may reorder the changes of a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::content::{Content, pieces, size};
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
    let paths = node_paths(before);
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
    let mut to_visit = vec![ROOT];
    let mut reached = BTreeSet::from([ROOT]);
    let mut files = Vec::new();
    while let Some(id) = to_visit.pop() {
        match &before.nodes[&id] {
            Node::Dir(dir) => {
                let survivor = surviving_directory(dir, &paths[&id], policy);
                for &child in survivor.durable.values() {
                    // `survivor` has no pending changes, so its durable names are all names that have
                    // survived.
                    // Hard links can lead to a file more than once.
                    if reached.insert(child) {
                        to_visit.push(child);
                    }
                }
                after.nodes.insert(id, Node::Dir(survivor));
            }
            Node::File(file) => files.push((id, file)),
        }
    }
    for (id, node) in files {
        after.nodes.insert(id, Node::File(surviving_file(node, &paths[&id], policy)));
    }
    after
}

/// A path for every node, by which the policy can recognize it. Within a directory, the live name of a node
/// is preferred, then its durable name, then its name in a pending change.
fn node_paths(state: &State) -> BTreeMap<NodeId, PathBuf> {
    let mut paths: BTreeMap<NodeId, PathBuf> = BTreeMap::from([(ROOT, PathBuf::from("/"))]);
    let mut to_visit = vec![ROOT];
    while let Some(id) = to_visit.pop() {
        let Some(Node::Dir(dir)) = state.nodes.get(&id) else { continue };
        let live_and_durable_names = dir.live.iter().chain(&dir.durable).map(|(name, &node)| (name, node));
        let pending_names = dir.pending.iter().filter_map(|pending| match &pending.change {
            NameChange::Create { name, node }
            | NameChange::Link { name, node }
            | NameChange::Remove { name, node } => Some((name, *node)),
            NameChange::Rename { .. } => None,
        });
        for (name, node) in live_and_durable_names.chain(pending_names) {
            if !paths.contains_key(&node) {
                paths.insert(node, paths[&id].join(name));
                to_visit.push(node);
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

/// The outcome of the pending writes to a file, by sector number. A sector with several writes can be in both
/// sets.
#[derive(Default)]
struct WrittenSectors {
    /// The sectors with a write that has survived.
    kept: BTreeSet<u64>,
    /// The sectors with a write that was lost.
    lost: BTreeSet<u64>,
}

fn surviving_file(file: &FileNode, path: &Path, policy: &mut dyn CrashPolicy) -> FileNode {
    let mut content = file.durable.clone();
    let sectors = apply_surviving_changes(&mut content, &file.pending, path, policy);
    add_garbage(&mut content, &file.durable, &sectors, policy);
    // A write may have survived without the length that covers it.
    content.cut();
    FileNode::durable(content)
}

/// Asks the policy about each part of `changes`, and applies the surviving parts to `content`.
fn apply_surviving_changes(
    content: &mut Content,
    changes: &[Pending],
    path: &Path,
    policy: &mut dyn CrashPolicy,
) -> WrittenSectors {
    let sector_bytes = policy.sector_bytes();
    let mut sectors = WrittenSectors::default();
    let mut ordered_changes: Vec<&Pending> = changes.iter().collect();
    policy.order(&mut ordered_changes);
    for Pending { operation, change } in ordered_changes {
        let pending_part = |part| PendingPart { operation: *operation, path: path.to_owned(), part };
        match change {
            Change::Write { offset, bytes } => {
                for (start, length) in pieces(*offset, bytes.len() as u64, sector_bytes) {
                    if policy.keep(&pending_part(Part::Data { offset: start, length })) {
                        content.write(&bytes[size(start - offset)..][..size(length)], start);
                        sectors.kept.insert(start / sector_bytes);
                    } else {
                        sectors.lost.insert(start / sector_bytes);
                    }
                }
            }
            Change::Grow { to } => {
                if policy.keep(&pending_part(Part::Length { to: *to })) {
                    content.grow(*to);
                } else if content.length() < *to {
                    // The file may have grown a part of the way.
                    content.grow(policy.partial_length(content.length(), *to));
                }
            }
            Change::SetLength { to } => {
                if policy.keep(&pending_part(Part::Length { to: *to })) {
                    content.set_length(*to);
                }
            }
        }
    }
    sectors
}

/// Lets sectors show the earlier contents of the disk. This can happen to a sector by which the file has
/// grown, or whose write was lost, but only if the sector holds neither a surviving write nor durable data.
fn add_garbage(
    content: &mut Content,
    durable: &Content,
    sectors: &WrittenSectors,
    policy: &mut dyn CrashPolicy,
) {
    let sector_bytes = policy.sector_bytes();
    let new_sectors = (durable.length() / sector_bytes)..content.length().div_ceil(sector_bytes);
    let mut candidates = sectors.lost.clone();
    candidates.extend(new_sectors);
    for sector in candidates.difference(&sectors.kept) {
        let offset = sector * sector_bytes;
        if offset < content.length() && !durable.is_written(offset, sector_bytes) {
            // `None` means that the policy wants no more garbage in this file.
            let Some(garbage) = policy.garbage(offset) else { break };
            content.write(&garbage, offset);
        }
    }
}
