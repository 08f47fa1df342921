//! Collects the data for the status page from this node and the other members.

use std::sync::Arc;
use std::time::SystemTime;

use pentad_keyspace::files::{Report, SizeReport};
use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::Writability;

use crate::access::Service;
use crate::backend::Place;
use crate::error::FailureKind;
use crate::telemetry::{BackupState, CallRate, Event, Process};

/// The state of the node and its cluster at one moment.
#[derive(Debug)]
pub(super) struct PageData {
    pub(super) now: SystemTime,
    pub(super) me: wire::NodeIdentity,
    pub(super) place: Place,
    pub(super) writability: Writability,
    pub(super) members: Vec<Member>,
    /// Nodes whose replicas hold other data than the majority, as far as any member knows.
    pub(super) differing: Vec<u32>,
    /// The highest index in the log of any member.
    pub(super) last_log: u64,
    pub(super) applied_per_second: f64,
    pub(super) calls: Vec<CallRate>,
    /// `None` for a server without the files of a store.
    pub(super) stats: Option<Report>,
    /// `None` without a size bound.
    pub(super) size: Option<SizeReport>,
    pub(super) disk_free_bytes: Option<u64>,
    pub(super) disk_kept_bytes: Option<u64>,
    pub(super) backup: Option<BackupState>,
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
    pub(super) async fn gather(service: &Arc<Service>) -> Self {
        let refuses = |why_not: String| Writability { why_not, ..Writability::default() };
        let (members, mut writability) = match service.backend.members().await {
            Ok((reported, answers)) => {
                let members = reported.members.into_iter().zip(answers).zip(reported.health);
                let members =
                    members.map(|((member, status), health)| Member { member, status, health }).collect();
                (members, reported.writability.unwrap_or_default())
            }
            Err(error) => (Vec::new(), refuses(error.to_string())),
        };
        // A member that only lags still passes writes on.
        if let Err(error) = service.backend.check_member()
            && error.kind() == FailureKind::Stopped
        {
            writability = refuses(error.to_string());
        }
        let last_log = |member: &Member| member.status.as_ref().and_then(|status| status.last_log_index);
        let differing = members.iter().filter_map(|member| member.status.as_ref());
        let differing = differing.flat_map(|status| status.differing.iter().copied()).collect();
        let telemetry = &service.host.telemetry;
        Self {
            differing,
            now: SystemTime::now(),
            me: service.backend.identity(),
            place: service.backend.place(),
            writability,
            last_log: members.iter().filter_map(last_log).max().unwrap_or(0),
            members,
            applied_per_second: telemetry.recent.applied_per_second(service.backend.sequence()),
            calls: telemetry.recent.calls(&telemetry.calls),
            stats: service.backend.current().ok().and_then(|source| Some(source.keyspace.files()?.report())),
            size: service.backend.size(),
            disk_free_bytes: service.backend.status().disk_free_bytes,
            disk_kept_bytes: service.backend.reserved_bytes(),
            backup: telemetry.backup.get().map(|monitor| monitor.state()),
            process: Process::now(),
            events: telemetry.events.newest(),
        }
    }
}
