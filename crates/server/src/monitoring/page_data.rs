//! Collects the data for the status page. The HTTP route `/` calls `PageData::gather` for each request.
//!
//! It first asks the backend for the status of all members, which can take network calls. Then it reads the
//! figures of this server from its backend, its telemetry and its process.

use std::sync::Arc;
use std::time::SystemTime;

use pentad_keyspace::files::{Report, SizeReport};
use pentad_protocol::wire::{self, Writability};

use crate::access::Service;
use crate::backend::Place;
use crate::error::FailureKind;
use crate::telemetry::{BackupState, CallRate, Event, Process};

/// The state of the node and its cluster at one moment.
#[derive(Debug)]
pub(super) struct PageData {
    pub(super) now: SystemTime,
    /// The id and the address of this server.
    pub(super) me: wire::NodeIdentity,
    /// Whether the server serves a cluster, a directory or a bucket.
    pub(super) place: Place,
    /// Whether writes are accepted, with the reason or a warning.
    pub(super) writability: Writability,
    pub(super) members: Vec<Member>,
    /// Nodes whose replicas hold other data than the majority, as far as any member knows.
    pub(super) differing: Vec<u32>,
    /// The highest index in the log of any member.
    pub(super) highest_log_index: u64,
    /// The recent rate of commits on this server.
    pub(super) applied_per_second: f64,
    /// The kinds of calls that this server has answered in the last minute.
    pub(super) calls: Vec<CallRate>,
    /// The figures of the store; `None` for a server without the files of a store.
    pub(super) stats: Option<Report>,
    /// The size of the store and its bound; `None` without a size bound.
    pub(super) size: Option<SizeReport>,
    pub(super) disk_free_bytes: Option<u64>,
    /// The store refuses puts while less than this is free on the disk.
    pub(super) disk_kept_bytes: Option<u64>,
    /// `None` without a continuous backup.
    pub(super) backup: Option<BackupState>,
    pub(super) process: Process,
    /// Newest first.
    pub(super) events: Vec<Event>,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) member: wire::Member,
    /// The member's own report; `None` if it has not answered.
    pub(super) status: Option<wire::StatusResponse>,
    /// The version of the member, and its problem if it has one.
    pub(super) health: wire::MemberHealth,
}

impl PageData {
    /// Asks all members for their status. Members that do not respond in time are shown as such.
    pub(super) async fn gather(service: &Arc<Service>) -> Self {
        let (members, mut writability) = ask_members(service).await;
        // A member that was removed from its cluster (`Stopped`) accepts no writes, whatever the cluster
        // does. Other errors do not count, because a member that only lags still forwards writes.
        if let Err(error) = service.backend.check_member()
            && error.kind() == FailureKind::Stopped
        {
            writability = not_writable(error.to_string());
        }

        let mut differing = Vec::new();
        let mut highest_log_index = 0;
        for status in members.iter().filter_map(|member| member.status.as_ref()) {
            differing.extend_from_slice(&status.differing);
            highest_log_index = status.last_log_index.unwrap_or(0).max(highest_log_index);
        }

        let telemetry = &service.host.telemetry;
        Self {
            differing,
            now: SystemTime::now(),
            me: service.backend.identity(),
            place: service.backend.place(),
            writability,
            highest_log_index,
            members,
            applied_per_second: telemetry.recent.applied_per_second(service.backend.sequence()),
            calls: telemetry.recent.calls(&telemetry.calls),
            stats: store_report(service),
            size: service.backend.size(),
            disk_free_bytes: service.backend.status().disk_free_bytes,
            disk_kept_bytes: service.backend.reserved_bytes(),
            backup: telemetry.backup.get().map(|monitor| monitor.state()),
            process: Process::now(),
            events: telemetry.events.newest(),
        }
    }
}

/// The members with their answers, and whether they accept writes. If the backend cannot list the members,
/// its error becomes the reason why no writes are accepted.
async fn ask_members(service: &Service) -> (Vec<Member>, Writability) {
    let (response, statuses) = match service.backend.members().await {
        Ok(answer) => answer,
        Err(error) => return (Vec::new(), not_writable(error.to_string())),
    };
    // The three lists have one item for each member, in the same order.
    let mut members = Vec::new();
    for ((member, status), health) in response.members.into_iter().zip(statuses).zip(response.health) {
        members.push(Member { member, status, health });
    }
    (members, response.writability.unwrap_or_default())
}

fn not_writable(why_not: String) -> Writability {
    Writability { why_not, ..Writability::default() }
}

fn store_report(service: &Service) -> Option<Report> {
    let source = service.backend.current().ok()?;
    let files = source.keyspace.files()?;
    Some(files.report())
}
