//! Collects the data for the status page from this node and the other members.

use std::sync::Arc;
use std::time::SystemTime;

use pentad_client::wire::complete as wire;
use pentad_client::wire::complete::Writability;
use pentad_engine::Stats;

use crate::state::Shared;
use crate::telemetry::{CallRate, Event, Process};

/// The state of the node and its cluster at one moment.
#[derive(Debug)]
pub(super) struct PageData {
    pub(super) now: SystemTime,
    pub(super) me: wire::NodeIdentity,
    pub(super) writability: Writability,
    pub(super) members: Vec<Member>,
    /// Nodes whose replicas hold other data than the majority, as far as any member knows.
    pub(super) differing: Vec<u32>,
    /// The highest index in the log of any member.
    pub(super) last_log: u64,
    pub(super) applied_per_second: f64,
    pub(super) calls: Vec<CallRate>,
    /// `None` while the node does not belong to a cluster.
    pub(super) stats: Option<Stats>,
    pub(super) disk_free_bytes: u64,
    pub(super) disk_kept_bytes: u64,
    pub(super) process: Process,
    pub(super) events: Vec<Event>,
}

/// A member and its status.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) member: wire::Member,
    pub(super) status: Option<wire::StatusResponse>,
    pub(super) health: wire::MemberHealth,
}

impl PageData {
    /// Asks all members for their status. Members that do not respond in time are shown as such.
    pub(super) async fn gather(shared: &Arc<Shared>) -> Self {
        let refuses = |why_not: String| Writability { why_not, ..Writability::default() };
        let (members, mut writability) = match shared.members_and_answers().await {
            Ok((reported, answers)) => {
                let members = reported.members.into_iter().zip(answers).zip(reported.health);
                let members =
                    members.map(|((member, status), health)| Member { member, status, health }).collect();
                (members, reported.writability.unwrap_or_default())
            }
            Err(error) => (Vec::new(), refuses(error.to_string())),
        };
        if let Err(error) = shared.check_not_removed() {
            writability = refuses(error.to_string());
        }
        let group = shared.group().ok();
        let applied = group.as_ref().and_then(|group| group.state().applied).unwrap_or(0);
        let last_log = |member: &Member| member.status.as_ref().and_then(|status| status.last_log_index);
        let differing = members.iter().filter_map(|member| member.status.as_ref());
        let differing = differing.flat_map(|status| status.differing.iter().copied()).collect();
        let telemetry = &shared.telemetry;
        Self {
            differing,
            now: SystemTime::now(),
            me: shared.me.now().to_wire(),
            writability,
            last_log: members.iter().filter_map(last_log).max().unwrap_or(0),
            members,
            applied_per_second: telemetry.recent.applied_per_second(applied),
            calls: telemetry.recent.calls(&telemetry.calls),
            stats: group.as_ref().map(|group| group.view().store().stats()),
            disk_free_bytes: group.as_ref().map_or(0, |group| group.space().free_bytes()),
            disk_kept_bytes: group.as_ref().map_or(0, |group| group.space().kept_bytes()),
            process: Process::now(),
            events: telemetry.events.newest(),
        }
    }
}
