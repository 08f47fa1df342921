//! A simulated directory: its live names, its durable names, and the changes in between.
//!
//! Invariant: a rename is a single change. So no crash shows only half of it, or one file under two names.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use super::random::Rng;

/// Identifies a file or directory independently of its name.
pub(super) type NodeId = u64;

pub(super) type Names = BTreeMap<OsString, NodeId>;

#[derive(Clone, Debug)]
pub(super) enum NameChange {
    Create { name: OsString, node: NodeId },
    Link { name: OsString, node: NodeId },
    Remove { name: OsString, node: NodeId },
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
                names.retain(|_, held| held != node);
                names.insert(name.clone(), *node);
            }
            Self::Link { name, node } => drop(names.insert(name.clone(), *node)),
            // Removes only the intended entry. If an earlier rename was lost, an older file has this name.
            Self::Remove { name, node } => {
                if names.get(name) == Some(node) {
                    names.remove(name);
                }
            }
            Self::Rename { to, node, other_links } => {
                names.retain(|name, held| held != node || other_links.contains(name));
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
    pub(super) live: Names,
    pub(super) durable: Names,
    pub(super) pending: Vec<PendingName>,
}

impl DirNode {
    pub(super) fn durable(names: Names) -> Self {
        Self { live: names.clone(), durable: names, pending: Vec::new() }
    }

    pub(super) fn change(&mut self, operation: u64, change: NameChange) {
        change.apply(&mut self.live);
        self.pending.push(PendingName { operation, change });
    }

    pub(super) fn sync(&mut self) {
        for pending in self.pending.drain(..) {
            pending.change.apply(&mut self.durable);
        }
    }

    /// A failed sync: some of the pending changes are durable, and the others are lost.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        for pending in self.pending.drain(..) {
            if rng.chance(500) {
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
