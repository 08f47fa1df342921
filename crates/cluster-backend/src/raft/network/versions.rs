//! Refuses nodes that are too old. Those from before 0.1.3 lack commands and calls that this node uses without
//! asking. A member that has gone back to 0.1.3 is too old if the cluster has used a command of a higher level.
//!
//! Raft's requests carry no version. A node shows its level in a greeting, in a request to join, and in an
//! answer to an append. That level tells the versions apart:
//!
//! | level | 0 | 1 and 2 | 3 | 4 | 5 |
//! | --- | --- | --- | --- | --- | --- |
//! | version | 0.1.0 | 0.1.1 | 0.1.2 | 0.1.3 | 0.2.0 |
//!
//! `check_version` refuses a node that is about to become a member. An existing member is greeted, unless the
//! recorded level already covers it:
//!
//! - Before the leader sends it entries or a snapshot, the leader waits for the answer (`Versions::verify`).
//! - All other messages only start a greeting in the background, so that no election waits for one
//!   (`Versions::check`). The first of them may therefore pass, which harms neither node.
//!
//! A refused member is greeted again at each contact, so it takes part again as soon as it is upgraded.
//!
//! Invariant: the leader sends entries only to a member that has shown `LEVEL_MIN`, now or when the level was
//! recorded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_protocol::wire;
use tonic::Status;

use crate::env::{self, Channel};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::LocalNode;
use crate::peers::{self, VERSIONS};
use crate::raft::replica::{ReplicaState, known_level, used_level};
use crate::raft::{LEVEL, LEVEL_MIN};

/// How long a member may take to answer a greeting.
const GREETING_MAX: Duration = Duration::from_secs(5);

/// The version of a node that is too old.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OldVersion {
    /// This version from before 0.1.3.
    Unsupported(&'static str),
    /// Version 0.1.3, in a cluster that has used a command of a higher level.
    Outgrown,
}

impl OldVersion {
    /// The version of a node of `level`, if that is from before 0.1.3.
    fn unsupported(level: u32) -> Option<Self> {
        match level {
            0 => Some(Self::Unsupported("0.1.0")),
            1 | 2 => Some(Self::Unsupported("0.1.1")),
            3 => Some(Self::Unsupported("0.1.2")),
            LEVEL_MIN.. => None,
        }
    }
}

/// The words that follow the name of the node.
impl fmt::Display for OldVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own = env!("CARGO_PKG_VERSION");
        match self {
            Self::Unsupported(version) => write!(
                f,
                "runs Pentad {version}, which cannot share a cluster with {own}: upgrade every node to 0.1.3 \
                 first, or stop all nodes and upgrade them together"
            ),
            Self::Outgrown => write!(
                f,
                "runs Pentad 0.1.3, which lacks commands that this cluster has used: upgrade that node to {own}"
            ),
        }
    }
}

/// Refuses a node of `level` if it is from before 0.1.3. `node` names it in the error.
pub(crate) fn check_version(node: impl fmt::Display, level: u32) -> Result<()> {
    match OldVersion::unsupported(level) {
        Some(version) => Err(Error::new(ErrorKind::Mismatch, format!("{node} {version}"))),
        None => Ok(()),
    }
}

/// The verdict on the level that a member has shown last. A later rise of the used level does not change it,
/// because only the leader hears of each upgrade.
#[derive(Clone, Copy, Default)]
enum Verdict {
    #[default]
    Unknown,
    Recent,
    TooOld(OldVersion),
}

impl Verdict {
    fn old_version(self) -> Option<OldVersion> {
        if let Self::TooOld(version) = self { Some(version) } else { None }
    }
}

#[derive(Default)]
struct Member {
    verdict: Verdict,
    /// Whether a task in the background is greeting the member.
    is_being_greeted: bool,
}

/// What this node knows of the versions of the other members, by their ids.
pub(in crate::raft) struct Versions {
    me: Arc<LocalNode>,
    replica: Arc<ReplicaState>,
    members: Mutex<BTreeMap<u32, Member>>,
}

impl Versions {
    pub(in crate::raft) fn new(me: Arc<LocalNode>, replica: Arc<ReplicaState>) -> Self {
        Self { me, replica, members: Mutex::default() }
    }

    /// The version of the member `id`, if it is known to be too old.
    pub(in crate::raft) fn old_version(&self, id: u32) -> Option<OldVersion> {
        self.lock().get(&id)?.verdict.old_version()
    }

    fn judge(&self, level: u32) -> Verdict {
        if let Some(version) = OldVersion::unsupported(level) {
            return Verdict::TooOld(version);
        }
        // The state machine reports an unreadable level itself.
        let is_outgrown =
            level < LEVEL && used_level(&self.replica.store()).is_ok_and(|used| used > level.into());
        if is_outgrown { Verdict::TooOld(OldVersion::Outgrown) } else { Verdict::Recent }
    }

    /// Judges the level that the member `id` has shown, and returns its version if that is too old.
    pub(super) fn note_level(&self, id: u32, level: u32) -> Option<OldVersion> {
        let verdict = self.judge(level);
        self.lock().entry(id).or_default().verdict = verdict;
        verdict.old_version()
    }

    /// Returns the version of the member `id` if it is too old. Greets it on `channel` first, unless it is
    /// known to be recent enough.
    pub(super) async fn verify(&self, id: u32, channel: Channel) -> Result<Option<OldVersion>, Status> {
        if self.is_recent(id) {
            return Ok(None);
        }
        let level = level_at(channel).await?;
        Ok(self.note_level(id, level))
    }

    /// Like `verify`, but answers at once from what is known, and greets `address` in the background.
    pub(super) fn check(self: &Arc<Self>, id: u32, address: &str) -> Option<OldVersion> {
        if self.is_recent(id) {
            return None;
        }
        let was_being_greeted =
            std::mem::replace(&mut self.lock().entry(id).or_default().is_being_greeted, true);
        if !was_being_greeted {
            self.greet_in_background(id, address);
        }
        self.old_version(id)
    }

    fn greet_in_background(self: &Arc<Self>, id: u32, address: &str) {
        let channel = self.me.channel(address).map_err(Status::invalid_argument);
        // The task must not keep the store of a stopped group open.
        let versions = Arc::downgrade(self);
        env::spawn(async move {
            let answer = async { level_at(channel?).await }.await;
            let Some(versions) = versions.upgrade() else { return };
            match answer {
                Ok(level) => _ = versions.note_level(id, level),
                Err(status) => tracing::debug!(node = id, why = status.message(), "a greeting has failed"),
            }
            versions.lock().entry(id).or_default().is_being_greeted = false;
        });
    }

    /// Whether the member `id` is known to be recent enough. Its own word outweighs the recorded level.
    fn is_recent(&self, id: u32) -> bool {
        match self.lock().entry(id).or_default().verdict {
            Verdict::Recent => return true,
            Verdict::TooOld(_) => return false,
            Verdict::Unknown => {}
        }
        // If the recorded level is unreadable, the member is greeted. The leader reports that damage
        // elsewhere.
        let Ok(recorded) = known_level(&self.replica.store()) else { return false };
        let is_covered = id <= recorded.highest_id && self.judge(recorded.level).old_version().is_none();
        if is_covered && let verdict @ Verdict::Unknown = &mut self.lock().entry(id).or_default().verdict {
            *verdict = Verdict::Recent;
        }
        is_covered
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Asks the node behind `channel` for its level.
async fn level_at(channel: Channel) -> Result<u32, Status> {
    let greeting = wire::Greeting { versions: VERSIONS.to_vec(), level: LEVEL, ..Default::default() };
    let mut client = peers::client(channel);
    let answer = env::timeout(GREETING_MAX, client.greet(greeting)).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("no answer to a greeting"))??;
    Ok(answer.into_inner().level)
}
