//! The metrics of a node. Names and units follow the conventions of Prometheus: seconds, bytes, and `_total`
//! for counters.
//!
//! Invariant: a published name never changes its meaning, because dashboards and alerts depend on it.

use std::sync::atomic::Ordering;

use pentad_engine::Stats;

use super::exposition::Exposition;
use crate::disk::DiskSpace;
use crate::raft::{Group, State};
use crate::state::Shared;
use crate::telemetry::{CALLS, Process, Reason};

/// The present values of all metrics.
pub(super) fn text(shared: &Shared) -> String {
    let mut out = Exposition::default();
    let version = env!("CARGO_PKG_VERSION");
    out.gauges("pentad_build_info", "The version of the running program.").sample(&[("version", version)], 1);
    calls(&mut out, shared);
    refusals(&mut out, shared);
    certificates(&mut out, shared);
    let telemetry = &shared.telemetry;
    let connections = telemetry.connections.count();
    out.gauge("pentad_connections", "Open connections of clients and other nodes.", connections);
    out.gauge("pentad_watches", "Open change streams of clients.", telemetry.watches.count());
    let group = shared.group().ok();
    out.gauge(
        "pentad_is_member",
        "Whether the node belongs to a cluster.",
        u8::from(group.is_some() || shared.bucket().is_some()),
    );
    if let Some(server) = shared.bucket() {
        out.gauge(
            "pentad_accepts_writes",
            "1 on the writer of the bucket.",
            u8::from(server.writer().is_some()),
        );
        out.gauge(
            "pentad_bucket_sequence",
            "The newest commit that this server has seen.",
            server.sequence(),
        );
        out.gauge("pentad_bucket_keys", "Live keys of the main keyspace.", server.status.load().entries);
    }
    if let Some(group) = group {
        let state = group.state();
        consensus(&mut out, shared, &group, &state);
        members(&mut out, shared, &state);
        store(&mut out, &group.view().store().stats());
        disk(&mut out, group.space());
    }
    process(&mut out);
    out.finish()
}

fn calls(out: &mut Exposition, shared: &Shared) {
    let calls = &shared.telemetry.calls;
    let mut family =
        out.histograms("pentad_call_duration_seconds", "Time to answer a client call on this node.");
    for (call, durations) in CALLS.iter().zip(calls.durations()) {
        family.histogram(&[("call", call)], &durations);
    }
    let mut family =
        out.counters("pentad_call_failures_total", "Client calls that failed on this node, by reason.");
    for (call, kind, count) in calls.failures() {
        family.sample(&[("call", call), ("kind", &kind)], count);
    }
}

fn refusals(out: &mut Exposition, shared: &Shared) {
    for (name, help, reasons) in [
        (
            "pentad_clients_refused_total",
            "Requests that were refused for their token, by reason.",
            &Reason::OF_CLIENTS[..],
        ),
        (
            "pentad_connections_refused_total",
            "Connections that were refused, by reason.",
            &Reason::OF_CONNECTIONS,
        ),
    ] {
        let mut family = out.counters(name, help);
        for reason in reasons {
            family.sample(&[("reason", reason.label())], shared.telemetry.refusals.total(*reason));
        }
    }
}

/// A node without certificates has no samples of these.
fn certificates(out: &mut Exposition, shared: &Shared) {
    let credentials = shared.me.credentials();
    let mut family = out.gauges(
        "pentad_certificate_expiry_timestamp_seconds",
        "Expiry of the first certificate in a file, in seconds since 1970.",
    );
    for (path, end) in credentials.iter().flat_map(|credentials| credentials.expiries()) {
        family.sample(&[("file", &path.file_name().unwrap_or_default().to_string_lossy())], end);
    }
    let mut family =
        out.gauges("pentad_certificate_is_accepted", "Whether clients accept the certificate of the node.");
    if credentials.is_some() {
        family.sample(&[], u8::from(shared.certificate_fault().is_none()));
    }
}

fn consensus(out: &mut Exposition, shared: &Shared, group: &Group, state: &State) {
    let telemetry = &shared.telemetry;
    let accepts_writes = state.is_leader() && shared.refuses_puts(group, state).is_none();
    out.gauge(
        "pentad_accepts_writes",
        "1 on a leader that accepts writes. If it is 0 on all nodes, the cluster accepts none.",
        u8::from(accepts_writes),
    );
    out.gauge("pentad_raft_is_leader", "Whether this node is the leader.", u8::from(state.is_leader()));
    out.gauge(
        "pentad_raft_has_leader",
        "Whether this node knows a leader.",
        u8::from(state.leader.is_some()),
    );
    out.gauge("pentad_raft_term", "The Raft term.", state.term);
    let elections = telemetry.elections.load(Ordering::Relaxed);
    out.counter("pentad_raft_elections_total", "Elections since the node was started.", elections);
    let changes = telemetry.leader_changes.load(Ordering::Relaxed);
    out.counter(
        "pentad_raft_leader_changes_total",
        "Changes of the leader since the node was started.",
        changes,
    );
    for (name, help, index) in [
        ("pentad_raft_last_log_index", "Index of the last entry of the Raft log.", state.last_log),
        (
            "pentad_raft_committed_index",
            "Index of the last entry that the node knows to be committed.",
            state.committed,
        ),
        ("pentad_raft_applied_index", "Index of the last entry that the node has applied.", state.applied),
        ("pentad_raft_snapshot_index", "Index of the last entry in the newest snapshot.", state.snapshot),
        ("pentad_raft_purged_index", "Index of the last purged entry.", state.purged),
    ] {
        out.optional_gauge(name, help, index);
    }
    let snapshots = telemetry.snapshots.load(Ordering::Relaxed);
    out.counter("pentad_snapshots_total", "Snapshots taken by this node or received from others.", snapshots);
    out.counter(
        "pentad_snapshots_installed_total",
        "Snapshots received from other nodes and installed.",
        group.view().progress().installs,
    );
    out.histograms(
        "pentad_raft_log_append_duration_seconds",
        "Time to write and sync entries of the Raft log. Every write waits for this on a majority of the \
         voters.",
    )
    .histogram(&[], &telemetry.appends.read());
}

/// Adds the members. Only the leader knows the state of the others.
fn members(out: &mut Exposition, shared: &Shared, state: &State) {
    let voters = state.members.iter().filter(|member| member.is_voter).count();
    let mut family = out.gauges("pentad_raft_members", "Members of the cluster.");
    family.sample(&[("kind", "voter")], voters);
    family.sample(&[("kind", "learner")], state.members.len() - voters);
    let me = shared.me.now().node_id;
    let known = || state.members.iter().filter(|member| state.is_leader() || member.info.id == me);
    let mut family = out.counters(
        "pentad_raft_member_log_losses_total",
        "Number of times that a member lost acknowledged entries, for example to an older image of its disk.",
    );
    for member in known() {
        family.sample(&[("member", &member.info.id.to_string())], member.replication.log_losses);
    }
    if !state.is_leader() {
        return;
    }
    let mut family =
        out.gauges("pentad_raft_member_info", "The version of a member; empty if it reports none.");
    for member in known() {
        family
            .sample(&[("member", &member.info.id.to_string()), ("version", &member.replication.version)], 1);
    }
    let mut family = out.gauges(
        "pentad_raft_member_lag_seconds",
        "Age of the oldest committed entry that a member has not applied.",
    );
    for member in known() {
        family.sample(&[("member", &member.info.id.to_string())], member.replication.lag.as_secs_f64());
    }
    let silent_max = shared.silent_max();
    let others = || state.members.iter().filter(|member| member.info.id != me);
    let mut family = out.gauges("pentad_raft_member_is_reachable", "Whether a member answers the leader.");
    for member in others() {
        let is_reachable = member.is_responsive(silent_max);
        family.sample(&[("member", &member.info.id.to_string())], u8::from(is_reachable));
    }
    let mut family = out.gauges(
        "pentad_raft_member_lag_entries",
        "Entries of the leader's log that a member does not have yet.",
    );
    for member in others() {
        let lag = state.last_log.unwrap_or(0).saturating_sub(member.matched.unwrap_or(0));
        family.sample(&[("member", &member.info.id.to_string())], lag);
    }
}

fn store(out: &mut Exposition, stats: &Stats) {
    for (name, help, value) in [
        ("pentad_store_keys", "Live keys.", stats.keys),
        ("pentad_store_sequence", "Sequence number of the last commit.", stats.sequence.0),
        ("pentad_store_disk_bytes", "Size of the files of the store.", stats.disk_bytes),
        (
            "pentad_store_live_bytes",
            "Bytes of entries that readers can still reach, including older versions.",
            stats.live_bytes,
        ),
        ("pentad_store_held_bytes", "Bytes of older versions among the live bytes.", stats.held_bytes),
        ("pentad_store_dead_bytes", "Bytes that compaction can free.", stats.dead_bytes),
        (
            "pentad_store_obsolete_bytes",
            "Bytes of compacted files that the next checkpoint frees.",
            stats.obsolete_bytes,
        ),
        ("pentad_store_index_bytes", "Memory of the indexes.", stats.index_bytes),
        (
            "pentad_store_checkpoint_age_bytes",
            "Bytes of the log that the next start would read.",
            stats.checkpoint_age_bytes,
        ),
        ("pentad_store_segments", "Segments of the store.", stats.segments + stats.stream_segments),
        ("pentad_store_snapshots", "Open snapshots and ranges.", stats.snapshots),
        (
            "pentad_store_is_poisoned",
            "Whether the store refuses writes after a disk failure.",
            u64::from(stats.poisoned),
        ),
    ] {
        out.gauge(name, help, value);
    }
    let age = stats.oldest_snapshot_age.unwrap_or_default().as_secs_f64();
    out.gauge("pentad_store_oldest_snapshot_seconds", "Age of the oldest open snapshot.", age);
    for (name, help, value) in [
        ("pentad_store_commits_total", "Commits since the store was opened.", stats.commits),
        ("pentad_store_syncs_total", "Syncs of the log of the store.", stats.syncs),
        ("pentad_store_written_bytes_total", "Bytes written by commits.", stats.written_bytes),
        ("pentad_store_compactions_total", "Compactions.", stats.compactions),
        (
            "pentad_store_compaction_read_bytes_total",
            "Bytes read by compactions.",
            stats.compaction_read_bytes,
        ),
        (
            "pentad_store_compaction_written_bytes_total",
            "Bytes written by compactions.",
            stats.compaction_written_bytes,
        ),
    ] {
        out.counter(name, help, value);
    }
}

fn disk(out: &mut Exposition, space: &DiskSpace) {
    out.gauge("pentad_disk_free_bytes", "Free bytes on the disk of the node.", space.free_bytes());
    out.gauge("pentad_disk_size_bytes", "Size of the disk of the node.", space.total_bytes());
    out.gauge(
        "pentad_disk_kept_bytes",
        "Reserved disk space. The node refuses puts while less space is free.",
        space.kept_bytes(),
    );
}

/// Metrics of the process, under the names that all exporters use.
fn process(out: &mut Exposition) {
    let process = Process::now();
    out.counter("process_cpu_seconds_total", "Processor time of the process.", process.processor_seconds);
    out.optional_gauge(
        "process_resident_memory_bytes",
        "Resident memory of the process.",
        process.resident_bytes,
    );
    out.optional_gauge("process_open_fds", "Open file descriptors.", process.open_files);
    out.optional_gauge("process_max_fds", "Maximum number of open file descriptors.", process.open_files_max);
}
