//! A directory of the simulated disk: its live names, its durable names, and the changes in between.
//!
//! A change shows in the live names at once, and is queued as pending. A sync applies the queue to the
//! durable names. A power cut or a failed sync applies only some of the queue, so every change must make
//! sense even if earlier changes were lost.
//!
//! Invariant: a rename is a single change. So no crash shows only half of it, or one file under two names.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use super::random::Rng;

/// Identifies a file or directory independently of its name.
pub(super) type NodeId = u64;

/// The entries of a directory.
pub(super) type Names = BTreeMap<OsString, NodeId>;

/// The chance per mille that a failed sync makes a pending change durable.
const FAILED_SYNC_KEEPS_PER_MILLE: u64 = 500;

/// A change of the entries of one directory.
#[derive(Clone, Debug)]
pub(super) enum NameChange {
    /// Gives a new node its first name.
    Create { name: OsString, node: NodeId },
    /// Gives a file a further name: a hard link.
    Link { name: OsString, node: NodeId },
    /// Removes one name of a node.
    Remove { name: OsString, node: NodeId },
    /// Gives a node the name `to`, and removes all its names except the hard links in `other_links`. The old
    /// name is not recorded, because the node has a different one if an earlier rename was lost.
    Rename { to: OsString, node: NodeId, other_links: Vec<OsString> },
}

impl NameChange {
    /// The name that the change creates or removes.
    pub(super) fn name(&self) -> &OsStr {
        match self {
            Self::Create { name, .. }
            | Self::Link { name, .. }
            | Self::Remove { name, .. }
            | Self::Rename { to: name, .. } => name,
        }
    }

    pub(super) fn apply(&self, names: &mut Names) {
        match self {
            Self::Create { name, node } => {
                names.retain(|_, named_node| named_node != node);
                names.insert(name.clone(), *node);
            }
            Self::Link { name, node } => {
                names.insert(name.clone(), *node);
            }
            // Removes only the intended entry. If an earlier rename was lost, an older file has this name.
            Self::Remove { name, node } => {
                if names.get(name) == Some(node) {
                    names.remove(name);
                }
            }
            Self::Rename { to, node, other_links } => {
                names.retain(|name, named_node| named_node != node || other_links.contains(name));
                names.insert(to.clone(), *node);
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct PendingName {
    /// The number of the disk operation that made the change.
    pub(super) operation: u64,
    pub(super) change: NameChange,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DirNode {
    /// The names that lookups see.
    pub(super) live: Names,
    /// The names on the medium.
    pub(super) durable: Names,
    /// The changes since the last sync, oldest first.
    pub(super) pending: Vec<PendingName>,
}

impl DirNode {
    /// A directory whose `names` are all durable.
    pub(super) fn durable(names: Names) -> Self {
        Self { live: names.clone(), durable: names, pending: Vec::new() }
    }

    /// Changes the live names. The change stays pending until the next sync.
    pub(super) fn change(&mut self, operation: u64, change: NameChange) {
        change.apply(&mut self.live);
        self.pending.push(PendingName { operation, change });
    }

    pub(super) fn sync(&mut self) {
        for pending in self.pending.drain(..) {
            pending.change.apply(&mut self.durable);
        }
    }

    /// Simulates a failed sync: some of the pending changes become durable. The others stay in the live
    /// names, but no later sync makes them durable.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        for pending in self.pending.drain(..) {
            if rng.chance(FAILED_SYNC_KEEPS_PER_MILLE) {
                pending.change.apply(&mut self.durable);
            }
        }
    }

    /// Every node that has a name now or could have one after a crash.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let pending = self.pending.iter().map(|pending| match pending.change {
            NameChange::Create { node, .. }
            | NameChange::Link { node, .. }
            | NameChange::Remove { node, .. }
            | NameChange::Rename { node, .. } => node,
        });
        self.live.values().chain(self.durable.values()).copied().chain(pending)
    }
}
