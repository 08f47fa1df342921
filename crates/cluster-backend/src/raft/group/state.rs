//! The state of a group and of its members at one moment, without the types of openraft.

use std::fmt;
use std::time::Duration;

use pentad_protocol::wire::complete as wire;
use tokio::time::Instant;

use crate::planted::{Bug, planted};

/// The greatest lag with which a learner can become a voter.
pub(super) const PROMOTION_LAG_MAX: Duration = Duration::from_secs(1);

/// The state of a member.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberState {
    pub(crate) info: wire::MemberInfo,
    pub(crate) is_voter: bool,
    /// The index up to which the member has the log; known only to the leader.
    pub(crate) matched: Option<u64>,
    /// The time since the last message from the member; known only to the leader.
    pub(crate) heard: Option<Duration>,
    pub(crate) replication: Replication,
}

/// How a member follows the log. The leader knows this of all members, and another node only of itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replication {
    /// The version of the member's program; empty if the member reports none.
    pub(crate) version: String,
    /// The highest level of commands that the member knows; `None` until it answers this leader.
    pub(crate) level: Option<u32>,
    /// The index up to which the member has applied the log; `None` if it reports none.
    pub(crate) applied: Option<u64>,
    /// The age of the oldest committed entry that the member has not applied; known only to the leader.
    pub(crate) lag: Duration,
    /// The age of the oldest committed entry that the member's log lacks; known only to the leader.
    pub(crate) log_lag: Duration,
    /// About how long the last sync of the member's log took; zero for a fast disk.
    pub(crate) sync_time: Duration,
    /// How often this node has seen the member lose acknowledged entries.
    pub(crate) log_losses: u64,
    /// Whether the member still lacks entries that it has acknowledged and lost.
    pub(crate) is_set_back: bool,
    pub(crate) snapshot_refusal: Option<Refusal>,
    pub(crate) catch_up: Option<CatchUp>,
}

/// The progress of a member from the beginning of a snapshot's transfer until it has caught up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    /// The last entry that the snapshot covers.
    pub(crate) index: u64,
    pub(crate) snapshot_bytes: u64,
    /// The part of the snapshot that the member had before the transfer.
    pub(crate) reused_bytes: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) begun: Instant,
    /// The end of the leader's log at about the time at which the transfer began.
    pub(crate) last_log: Option<u64>,
    /// Whether the log has grown faster than the member has received its data.
    pub(crate) is_outrun: bool,
}

/// The last refusal of a snapshot by a member.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) why: String,
    /// The number of refusals in a row.
    pub(crate) count: u32,
}

/// The part of a node that has finished none of its waiting work, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    Log(Duration),
    Store(Duration),
}

impl Stall {
    /// The beginning of every description.
    pub(crate) const WORDS: &str = "is stalled";

    pub(crate) fn duration(self) -> Duration {
        let (Self::Log(time) | Self::Store(time)) = self;
        time
    }
}

/// The words that follow the name of the node.
impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self {
            Self::Log(_) => "its disk has finished no write of the Raft log",
            Self::Store(_) => "its store has applied no entry",
        };
        write!(f, "{} ({cause} for {} s)", Self::WORDS, self.duration().as_secs())
    }
}

/// The state of the group, as this node sees it.
#[derive(Clone, Debug, Default)]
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
    /// How long entries have waited while this leader has applied none.
    pub(crate) stalled: Duration,
    /// The stall of this node itself, whether it leads or not.
    pub(crate) own_stall: Option<Stall>,
    /// The index of the entry with the present members.
    pub(crate) members_index: Option<u64>,
    /// Whether a membership change is in progress.
    pub(crate) is_changing: bool,
    /// Whether a membership change is committed in its first step only.
    pub(crate) is_half_changed: bool,
    /// The reason why the group has stopped, if it has.
    pub(crate) stopped: Option<String>,
}

impl MemberState {
    /// Whether the member's last sync took about a second or more. The measurement rounds down by up to 0.2 s.
    pub(crate) fn has_slow_disk(&self) -> bool {
        self.replication.sync_time >= Duration::from_millis(800)
    }

    /// Whether the leader has heard from the member in the last `silent_max`.
    pub(crate) fn is_responsive(&self, silent_max: Duration) -> bool {
        self.heard.is_some_and(|heard| heard < silent_max)
    }
}

impl State {
    pub(crate) fn is_leader(&self) -> bool {
        self.role == wire::Role::Leader
    }

    /// Whether a majority needs more than one node.
    pub(crate) fn has_several_voters(&self) -> bool {
        self.members.iter().filter(|member| member.is_voter).count() > 1
    }

    pub(crate) fn leader_hint(&self) -> Option<wire::LeaderHint> {
        let id = self.leader?;
        // A learner can hear from the leader before it knows the membership.
        let member = self.member(id)?;
        Some(wire::LeaderHint { id, address: member.info.address.clone() })
    }

    /// Whether a member has applied the log, apart from the writes of the last moment. True for older versions,
    /// which do not report it.
    pub(crate) fn has_applied_log(&self, id: u32) -> bool {
        let Some(MemberState { replication, .. }) = self.member(id) else { return false };
        // The lag of a new member begins at zero, so it must also have reached the entry that added it.
        replication.applied.is_none()
            || (replication.applied >= self.members_index && replication.lag <= PROMOTION_LAG_MAX)
            || planted(Bug::PromotedBeforeApply)
    }

    pub(crate) fn member(&self, id: u32) -> Option<&MemberState> {
        self.members.iter().find(|member| member.info.id == id)
    }
}
