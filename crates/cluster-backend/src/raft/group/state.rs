//! `State`: a Raft group and its members at one moment, without the types of openraft.
//!
//! `Group::state` builds it. The status, the background tasks and the membership changes read it. A `State`
//! has one `MemberState` for each member, which in turn has the member's `Replication`. Much of that is known
//! only to the leader; on other nodes those fields keep their defaults.
//!
//! A position in the log is an `Option<u64>`, where `None` means no entry. `None` is less than every index,
//! so positions are compared directly.
//!
//! Four fields measure a delay, and each answers another question:
//!
//! | field | what is late | known on |
//! | --- | --- | --- |
//! | `Replication::log_lag` | A member's log lacks a committed entry. | the leader |
//! | `Replication::lag` | A member's store has not applied a committed entry. | the leader |
//! | `State::stalled` | The leader applies nothing, perhaps because of the other nodes. | the leader |
//! | `State::own_stall` | The log or the store of this node finishes no work. | every node |

use std::fmt;
use std::time::Duration;

use pentad_protocol::wire;
use tokio::time::Instant;

use crate::planted::{Bug, planted};
use crate::raft::network::versions::OldVersion;

/// The greatest lag with which a learner can become a voter.
pub(super) const PROMOTION_LAG_MAX: Duration = Duration::from_secs(1);
/// A sync counts as slow from about a second on. The measurement rounds down by up to 0.2 s.
const SLOW_SYNC_MIN: Duration = Duration::from_millis(800);

#[derive(Clone, Debug, Default)]
pub(crate) struct MemberState {
    /// The entry of the member in the membership: its id, its address and the identity of its store.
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
    /// The version of the member's program; empty until it answers this leader.
    pub(crate) version: String,
    /// The highest level of commands that the member's version knows; `None` until it answers this leader.
    pub(crate) level: Option<u32>,
    /// Set while the leader refuses the member for its version.
    pub(crate) old_version: Option<OldVersion>,
    /// The index up to which the member has applied the log; `None` until it answers this leader.
    pub(crate) applied: Option<u64>,
    /// The age of the oldest committed entry that the member has not applied; known only to the leader. The
    /// present wait for the next commit is subtracted, because no member can apply an uncommitted entry.
    pub(crate) lag: Duration,
    /// The age of the oldest committed entry that the member's log lacks; known only to the leader.
    pub(crate) log_lag: Duration,
    /// About how long the last sync of the member's log took; zero for a fast disk.
    pub(crate) sync_time: Duration,
    /// How often this node has seen the member lose acknowledged entries.
    pub(crate) log_losses: u64,
    /// Whether the member still lacks entries that it has acknowledged and lost.
    pub(crate) is_set_back: bool,
    /// Set while the member refuses the snapshot that it needs.
    pub(crate) snapshot_refusal: Option<Refusal>,
    /// Set while the member receives a snapshot, and the entries after that snapshot.
    pub(crate) catch_up: Option<CatchUp>,
}

/// The progress of a member from the beginning of a snapshot's transfer until it has caught up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    /// The last entry that the snapshot covers.
    pub(crate) index: u64,
    /// The size of the whole snapshot.
    pub(crate) snapshot_bytes: u64,
    /// The part of the snapshot that the member had before the transfer.
    pub(crate) reused_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// When the transfer began.
    pub(crate) begun: Instant,
    /// The end of the leader's log at about the time at which the transfer began. `None` until
    /// `Group::review_catch_ups` first sees the transfer.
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
    /// Writes to the Raft log wait, and none finishes.
    Log(Duration),
    /// Committed entries wait, and the store applies none.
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
    /// The voters and learners of the newest membership in the log, which may be uncommitted.
    pub(crate) members: Vec<MemberState>,
    /// The last entry in this node's log.
    pub(crate) last_log: Option<u64>,
    /// The last entry that this node knows to be committed.
    pub(crate) committed: Option<u64>,
    /// The last entry that this node's store has applied.
    pub(crate) applied: Option<u64>,
    /// The last entry that this node's newest snapshot covers.
    pub(crate) snapshot: Option<u64>,
    /// The last entry that was purged from this node's log.
    pub(crate) purged: Option<u64>,
    /// The time since a majority last confirmed this leader.
    pub(crate) confirmed: Option<Duration>,
    /// On the leader: how long entries have waited while it has applied none, whatever the cause.
    pub(crate) stalled: Duration,
    /// Set while the log or the store of this node itself hangs, whether the node leads or not.
    pub(crate) own_stall: Option<Stall>,
    /// The index of the entry with the present members.
    pub(crate) members_index: Option<u64>,
    /// Whether a membership change is in progress.
    pub(crate) is_changing: bool,
    /// Whether a *joint configuration*, with both the old and the new set of voters, is committed, and the
    /// entry with only the new set is still missing.
    pub(crate) is_half_changed: bool,
    /// The reason why the group has stopped, if it has.
    pub(crate) stopped: Option<String>,
}

impl MemberState {
    /// Whether the member's last sync took about a second or more.
    pub(crate) fn has_slow_disk(&self) -> bool {
        self.replication.sync_time >= SLOW_SYNC_MIN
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

    /// The id and the address of the leader, if both are known.
    pub(crate) fn leader_hint(&self) -> Option<wire::LeaderHint> {
        let id = self.leader?;
        // A learner can hear from the leader before it knows the membership.
        let member = self.member(id)?;
        Some(wire::LeaderHint { id, address: member.info.address.clone() })
    }

    /// Whether a member has applied the log, apart from the writes of the last moment.
    pub(crate) fn has_applied_log(&self, id: u32) -> bool {
        let Some(MemberState { replication, .. }) = self.member(id) else { return false };
        // The lag of a new member begins at zero, so it must also have reached the entry that added it.
        let has_applied_membership = replication.applied >= self.members_index;
        (has_applied_membership && replication.lag <= PROMOTION_LAG_MAX) || planted(Bug::PromotedBeforeApply)
    }

    pub(crate) fn member(&self, id: u32) -> Option<&MemberState> {
        self.members.iter().find(|member| member.info.id == id)
    }
}
