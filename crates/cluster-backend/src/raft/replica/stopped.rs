//! Reads the store of a stopped node, as its state machine would.

use pentad_engine::{Batch, Durability};

use super::directory::GroupDirectory;
use super::keys;
use super::machine::Machine;
use crate::error::Result;
use crate::raft::types::{LeaderId, LogId, NodeId, StoredMembership};

/// The last applied entry and the members of a state machine.
#[derive(Debug)]
pub(in crate::raft) struct StoppedStore {
    pub(in crate::raft) applied: Option<LogId>,
    pub(in crate::raft) membership: StoredMembership,
    /// The highest id that a member ever had.
    pub(in crate::raft) highest_id: u64,
}

impl StoppedStore {
    /// Reads the current store of `group`.
    pub(in crate::raft) fn read(group: &GroupDirectory) -> Result<Self> {
        let machine = Machine::load(group.open_current()?)?;
        let found = Self {
            applied: machine.applied(),
            membership: machine.membership().clone(),
            highest_id: machine.highest_id(),
        };
        machine.store().close()?;
        Ok(found)
    }

    /// As `read`, for a store that may never have been a replica. Such a store is marked as the result of the
    /// first log entry. Members that join then get it as a snapshot, because no log has its contents.
    pub(in crate::raft) fn read_or_initialize(group: &GroupDirectory) -> Result<Self> {
        let found = Self::read(group)?;
        if found.applied.is_some() {
            return Ok(found);
        }
        let first = LogId { leader_id: LeaderId { term: 0, node_id: NodeId(0) }, index: 0 };
        let store = group.open_current()?;
        let mut batch = Batch::new();
        batch.durability(Durability::Disk);
        batch.put_system(keys::APPLIED, keys::applied_bytes(&first));
        store.commit(batch)?;
        store.close()?;
        Ok(Self { applied: Some(first), ..found })
    }
}
