//! No two leases at once: from the moment of an election, no earlier leader serves a lease read.

use crate::raft::Certainty;
use crate::raft::types::LeaderId;
use crate::simulation::cluster::cluster;
use crate::simulation::executor::fail;
use crate::simulation::tasks::spawn_in;

/// Asks every node for a lease read. A paused node answers when it continues.
pub(super) fn check(elected: LeaderId) {
    for process in cluster().processes() {
        let (Some(node), Some(group)) = (process.node(), process.group()) else { continue };
        spawn_in(&process, async move {
            let term = group.state().term;
            let id = node.node.me.now().node_id;
            let is_earlier = id != elected.node_id.0 && (term, id) < (elected.term, elected.node_id.0);
            if is_earlier && group.read_index(Certainty::Lease).await.is_ok() {
                fail(
                    "one lease",
                    format!("node {id} holds a lease of term {term} after the election of {elected}"),
                );
            }
        });
    }
}
