//! The state of a group and of its members at one moment, without the types of openraft.

use std::time::Duration;

use pentad_client::wire::latest as wire;

/// The state of a member.
#[derive(Clone, Debug)]
pub(crate) struct MemberState {
    pub(crate) info: wire::MemberInfo,
    pub(crate) is_voter: bool,
    /// The index up to which the member has the log; known only to the leader.
    pub(crate) matched: Option<u64>,
    /// The time since the last message from the member; known only to the leader.
    pub(crate) heard: Option<Duration>,
}

/// The state of the group, as this node sees it.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) role: wire::Role,
    pub(crate) term: u64,
    pub(crate) leader: Option<u32>,
    pub(crate) members: Vec<MemberState>,
    pub(crate) last_log: Option<u64>,
    pub(crate) committed: Option<u64>,
    pub(crate) applied: Option<u64>,
    pub(crate) snapshot: Option<u64>,
    pub(crate) purged: Option<u64>,
    /// The time since a majority last confirmed this leader.
    pub(crate) confirmed: Option<Duration>,
    /// Whether a membership change is in progress.
    pub(crate) is_changing: bool,
    /// Whether that change is committed in its first step only.
    pub(crate) is_half_changed: bool,
    /// The reason why the group has stopped, if it has.
    pub(crate) stopped: Option<String>,
}

impl State {
    pub(crate) fn is_leader(&self) -> bool {
        self.role == wire::Role::Leader
    }

    pub(crate) fn leader_hint(&self) -> Option<wire::LeaderHint> {
        let id = self.leader?;
        // A learner can hear from the leader before it knows the membership.
        let member = self.member(id)?;
        Some(wire::LeaderHint { id, address: member.info.address.clone() })
    }

    pub(crate) fn member(&self, id: u32) -> Option<&MemberState> {
        self.members.iter().find(|member| member.info.id == id)
    }
}
