//! The metrics of Raft and of the disk. The server adds them to its own when it is scraped.
//!
//! The help text of each metric says what it means.
//!
//! Invariant: a published name never changes its meaning.

use std::sync::atomic::Ordering;

use pentad_server::telemetry::Exposition;

use super::Health;
use crate::disk::DiskSpace;
use crate::raft::{Group, State};

impl Health {
    /// Adds all metrics of this node. A node without a running Raft group adds none.
    pub(crate) fn metrics(&self, out: &mut Exposition) {
        let Ok(group) = self.node.group() else { return };
        let state = group.state();
        add_leadership(out, self, &group, &state);
        add_log(out, self, &group, &state);
        add_members(out, self, &state);
        if state.is_leader() {
            add_replication(out, self, &state);
        }
        add_disk(out, group.space());
    }
}

/// Adds the role of this node, its ability to work, and the elections.
fn add_leadership(out: &mut Exposition, health: &Health, group: &Group, state: &State) {
    let accepts_writes = state.is_leader() && health.refuses_puts(group, state).is_none();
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
    out.gauge(
        "pentad_raft_stalled_seconds",
        "How long the log or the store of this node has finished none of its waiting work. 0 below three seconds.",
        state.own_stall.map_or(0, |stall| stall.duration().as_secs()),
    );
    out.gauge("pentad_raft_term", "The Raft term.", state.term);
    let elections = health.elections.load(Ordering::Relaxed);
    out.counter("pentad_raft_elections_total", "Elections since the node was started.", elections);
    let changes = health.leader_changes.load(Ordering::Relaxed);
    out.counter(
        "pentad_raft_leader_changes_total",
        "Changes of the leader since the node was started.",
        changes,
    );
}

/// Adds the positions in the Raft log, the snapshots, and the duration of appends.
fn add_log(out: &mut Exposition, health: &Health, group: &Group, state: &State) {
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
    let snapshots = health.snapshots.load(Ordering::Relaxed);
    out.counter("pentad_snapshots_total", "Snapshots taken by this node or received from others.", snapshots);
    out.counter(
        "pentad_snapshots_installed_total",
        "Snapshots received from other nodes and installed.",
        group.replica().progress().installs,
    );
    out.histograms(
        "pentad_raft_log_append_duration_seconds",
        "Time to write and sync entries of the Raft log. Every write waits for this on a majority of the \
         voters.",
    )
    .histogram(&[], &health.node.appends.read());
}

/// Adds the number of members, and their losses of log entries.
fn add_members(out: &mut Exposition, health: &Health, state: &State) {
    let voters = state.members.iter().filter(|member| member.is_voter).count();
    let mut family = out.gauges("pentad_raft_members", "Members of the cluster.");
    family.sample(&[("kind", "voter")], voters);
    family.sample(&[("kind", "learner")], state.members.len() - voters);

    let me = health.node.me.now().node_id;
    // Only the leader knows the state of the other members.
    let known_members = state.members.iter().filter(|member| state.is_leader() || member.info.id == me);
    let mut family = out.counters(
        "pentad_raft_member_log_losses_total",
        "Number of times that a member lost acknowledged entries, for example to an older image of its disk.",
    );
    for member in known_members {
        family.sample(&[("member", &member.info.id.to_string())], member.replication.log_losses);
    }
}

/// Adds what only the leader knows: the version, the lag and the reachability of each member.
fn add_replication(out: &mut Exposition, health: &Health, state: &State) {
    // The information is in the labels, and the value is always 1.
    let mut family =
        out.gauges("pentad_raft_member_info", "The version of a member; empty if it reports none.");
    for member in &state.members {
        family
            .sample(&[("member", &member.info.id.to_string()), ("version", &member.replication.version)], 1);
    }
    let mut family = out.gauges(
        "pentad_raft_member_lag_seconds",
        "Age of the oldest committed entry that a member has not applied.",
    );
    for member in &state.members {
        family.sample(&[("member", &member.info.id.to_string())], member.replication.lag.as_secs_f64());
    }

    let me = health.node.me.now().node_id;
    let silent_max = health.node.timing.silent_max();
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

fn add_disk(out: &mut Exposition, space: &DiskSpace) {
    out.gauge("pentad_disk_free_bytes", "Free bytes on the disk of the node.", space.free_bytes());
    out.gauge("pentad_disk_size_bytes", "Size of the disk of the node.", space.total_bytes());
    out.gauge(
        "pentad_disk_kept_bytes",
        "Reserved disk space. The node refuses puts while less space is free.",
        space.kept_bytes(),
    );
}
