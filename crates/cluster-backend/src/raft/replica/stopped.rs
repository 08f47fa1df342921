//! Reads the store of a stopped node, as its state machine would.

use pentad_engine::{Batch, Durability, Store};

use super::directory::GroupDirectory;
use super::keys;
use super::machine::Machine;
use crate::error::Result;
use crate::raft::types::{LeaderId, LogId, NodeId, StoredMembership};

/// The last applied entry and the members of a state machine.
#[derive(Debug)]
pub(crate) struct StoppedStore {
    pub(in crate::raft) applied: Option<LogId>,
    pub(in crate::raft) membership: StoredMembership,
    /// The highest id that a member ever had.
    pub(in crate::raft) highest_id: u64,
}

impl StoppedStore {
    /// Reads the current store of `group`.
    pub(in crate::raft) fn read(group: &GroupDirectory) -> Result<Self> {
        Self::read_and_close(group.open_current()?)
    }

    /// Reads and closes a store that may never have been a replica. Such a store is marked as the result of the
    /// first log entry. Members that join then get it as a snapshot, because no log has its contents.
    pub(crate) fn initialize(store: Store) -> Result<Self> {
        if store.get_system(keys::APPLIED)?.is_none() {
            let first = LogId { leader_id: LeaderId { term: 0, node_id: NodeId(0) }, index: 0 };
            let mut batch = Batch::new();
            batch.durability(Durability::Disk).put_system(keys::APPLIED, keys::applied_bytes(&first));
            store.commit(batch)?;
        }
        Self::read_and_close(store)
    }

    fn read_and_close(store: Store) -> Result<Self> {
        let machine = Machine::load(store)?;
        let found = Self {
            applied: machine.applied(),
            membership: machine.membership().clone(),
            highest_id: machine.highest_id(),
        };
        machine.store().close()?;
        Ok(found)
    }
}
