//! The replica for reads in the caller's task, which may have another runtime or none.

use std::sync::Arc;

use pentad_client::wire::Consistency;
use pentad_engine::Store;
use tokio::time::Instant;

use super::calls::{CALL_MAX, certainty_of};
use super::shared::Shared;
use crate::seams;

impl Shared {
    /// The deadline of a read that begins now.
    pub(crate) fn end_of_read() -> Instant {
        seams::now() + CALL_MAX
    }

    /// The store, if it satisfies `consistency` as soon as the leader has named the read index.
    pub(crate) async fn store_at_once(&self, consistency: Consistency) -> Option<Arc<Store>> {
        if self.is_closing() {
            return None;
        }
        self.check_belongs().ok()?;
        let group = self.group().ok()?;
        if let Some(certainty) = certainty_of(consistency) {
            let index = self.read_indexes.get()?.ask(certainty).await.ok()?;
            if !group.view().progress().has(index) {
                return None;
            }
        }
        Some(group.view().store())
    }

    /// The last commit of this replica, also after the node has failed or stopped.
    pub(crate) fn sequence(&self) -> u64 {
        self.group.borrow().as_ref().map_or(0, |group| group.view().store().sequence().0)
    }
}
