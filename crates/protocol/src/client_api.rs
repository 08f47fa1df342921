//! `ClientApi` for every caller. Rust's orphan rule forbids an implementation for all callers at once, so a macro
//! forwards the trait to the implementation of the keyspace.

use pentad_traits::{NodeMeta, ReadConsistencyPolicy};

use crate::caller::Caller;
use crate::wire::{Consistency, Failure};

/// Implements [`ClientApi`](pentad_traits::ClientApi) for a [`Caller`](crate::Caller).
///
/// The documentation of `pentad-client` has an example.
#[macro_export]
macro_rules! client_api_over_caller {
    ($caller:ty) => {
        $crate::forward!(@primitives ClientApi for $caller, $crate::Keys::new);
    };
}

impl From<ReadConsistencyPolicy> for Consistency {
    fn from(policy: ReadConsistencyPolicy) -> Self {
        match policy {
            ReadConsistencyPolicy::LeaseRead => Self::Lease,
            ReadConsistencyPolicy::LinearizableRead => Self::Linearizable,
            ReadConsistencyPolicy::EventualConsistency => Self::Eventual,
        }
    }
}

/// The members and the leader of a cluster at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Members {
    response: crate::wire::MembersResponse,
}

impl Members {
    /// Asks `caller` for the members of its cluster.
    ///
    /// # Errors
    ///
    /// If no node responds.
    pub async fn of(caller: &impl Caller) -> Result<Self, Failure> {
        Ok(Self { response: caller.members().await? })
    }

    /// The members, learners included, as [`ClientApi`](pentad_traits::ClientApi) lists them.
    pub fn nodes(&self) -> Vec<NodeMeta> {
        let members = self.response.members.iter();
        let node = |member: &crate::wire::Member| NodeMeta {
            id: member.id,
            address: member.address.clone(),
            role: member.role,
            status: member.status,
        };
        members.map(node).collect()
    }

    /// The id of the leader, if there is one.
    pub fn leader_id(&self) -> Option<u32> {
        self.response.leader_id
    }
}
