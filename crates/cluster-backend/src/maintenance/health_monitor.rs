//! Reports events of the cluster: new leaders, lost, lagging and returning members, stalled commits, a slow
//! disk, a disk that fills up.
//!
//! Every node runs the monitor as a background task. Five times a second, the monitor:
//!
//! 1. builds an `Observation` from the state of the Raft group and of the disk;
//! 2. updates the counters of snapshots, elections and leader changes for the metrics;
//! 3. compares the observation with the previous one, and sends each difference as an event to the log and to
//!    the status page.
//!
//! Each check also does two jobs for the Raft group, which has no timer for them: it samples the log, from
//! which the lag of the members is measured, and it reviews the members that catch up from a snapshot.
//!
//! Invariant: a condition is reported when it begins, and not while it lasts. Most conditions are reported
//! again when they end; a refused snapshot and a disk that fills up are not. Only the leader reports members
//! that do not respond, because no other node hears from all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_server::telemetry::{Counted, Severity};
use tokio::time::Instant;

use crate::env;
use crate::health::Health;
use crate::health::{LAG_MAX, OUTRUN, stall};
use crate::raft::{Group, Stall, State};

/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// An append to the log that takes longer than this counts as slow.
const SLOW_APPEND_MIN: Duration = Duration::from_secs(1);
/// How long appends must be fast before the disk no longer counts as slow.
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// How long the cluster may lack a leader before that is reported; an election takes less.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

type Reports = Vec<(Severity, String)>;

/// The cluster and this node, as one check has seen them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Observation {
    /// The id of this node.
    me: u32,
    term: u64,
    leader: Option<u32>,
    /// The members by their id, including this node.
    members: BTreeMap<u32, MemberObservation>,
    /// Whether this node has known no leader for longer than `LEADERLESS_MAX`.
    is_leaderless: bool,
    /// Whether this node is the leader but no majority responds.
    is_cut_off: bool,
    /// The reason why this leader commits nothing, although a majority responds.
    commit_stall: Option<String>,
    /// Set while the log or the store of this node finishes none of its waiting work.
    own_stall: Option<Stall>,
    has_slow_disk: bool,
    /// The warning that the disk fills up. It is set only until the node begins to refuse puts.
    space_warning: Option<String>,
}

/// One member, as one check has seen it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MemberObservation {
    address: String,
    is_voter: bool,
    /// Whether the member answers the leader. `None` if this node does not know: it does not lead, or it has
    /// not asked the member for long enough yet.
    answers: Option<bool>,
    /// How often the member has lost log entries that it had acknowledged.
    log_losses: u64,
    /// Whether the member has not got those entries back yet.
    lacks_lost_entries: bool,
    /// The reason why the member refuses a snapshot.
    refusal: Option<String>,
    is_lagging: bool,
    /// Whether the member catches up from a snapshot, and the log grows faster than the member receives it.
    is_outrun: bool,
    /// Whether the member has reported a slow sync within `RECOVERY_TIME`. Always false for this node.
    has_slow_disk: bool,
}

/// The memory between two checks. Some conditions have to last for a time before they are reported.
#[derive(Debug, Default)]
struct Monitor {
    /// The result of the previous check; `None` before the first check.
    previous: Option<Observation>,
    /// When this node began to lead; `None` while it does not lead.
    led_since: Option<Instant>,
    /// When this node first saw each member.
    members_since: BTreeMap<u32, Instant>,
    /// When this node began to know no leader; `None` while it knows one.
    leaderless_since: Option<Instant>,
    /// When a check last found a slow append on this node; `None` while the disk counts as fast.
    slow_at: Option<Instant>,
    /// When each other member last reported a slow sync.
    others_slow_at: BTreeMap<u32, Instant>,
    /// The histogram of the durations of all appends up to the previous check.
    appends: Counted,
    /// The log index of the newest snapshot at the previous check.
    snapshot_index: Option<u64>,
}

/// Observes the cluster until the runtime ends.
pub(crate) async fn run(health: Arc<Health>) {
    let mut ticks = env::interval(CHECK_INTERVAL);
    let mut monitor = Monitor::default();
    loop {
        ticks.tick().await;
        let Ok(group) = health.node.group() else { continue };
        let state = group.state();
        if state.stopped.is_some() || health.node.host.is_closing() {
            continue;
        }
        // Without these two calls, every lag would stay zero, and no catch-up would ever count as ended.
        group.sample_lag(&state);
        group.review_catch_ups(&state);

        let observation = monitor.observe(&health, &group, &state);
        monitor.update_metrics(&health, &state, &observation);
        for (severity, text) in differences(monitor.previous.as_ref(), &observation) {
            health.node.host.telemetry.events.add(severity, text);
        }
        monitor.previous = Some(observation);
    }
}

impl Monitor {
    /// Builds the observation of this check, and updates the start times of lasting conditions.
    fn observe(&mut self, health: &Health, group: &Group, state: &State) -> Observation {
        // A node that has been silent for longer than this counts as not answering.
        let silent_max = health.node.timing.silent_max();
        let led_for = track_duration(&mut self.led_since, state.is_leader());
        let me = health.node.me.now().node_id;
        let members = self.observe_members(state, me, led_for, silent_max);
        let leaderless_for = track_duration(&mut self.leaderless_since, state.leader.is_none());
        self.observe_appends(health);

        let space_warning = space_warning(group);
        let is_cut_off = state.is_leader()
            && state.has_several_voters()
            && state.confirmed.is_some_and(|ago| ago > silent_max);
        let commit_stall = if state.is_leader() && !is_cut_off { stall(state, silent_max) } else { None };
        Observation {
            me,
            term: state.term,
            leader: state.leader,
            members,
            is_leaderless: leaderless_for.is_some_and(|time| time > LEADERLESS_MAX),
            is_cut_off,
            commit_stall,
            own_stall: state.own_stall,
            has_slow_disk: self.slow_at.is_some(),
            space_warning,
        }
    }

    /// Observes each member. `led_for` is the time for which this node, `me`, has been the leader; `None` if
    /// it does not lead.
    fn observe_members(
        &mut self,
        state: &State,
        me: u32,
        led_for: Option<Duration>,
        silent_max: Duration,
    ) -> BTreeMap<u32, MemberObservation> {
        self.note_slow_members(state, me);
        self.members_since.retain(|id, _| state.members.iter().any(|member| member.info.id == *id));

        let mut observations = BTreeMap::new();
        for member in &state.members {
            let id = member.info.id;
            let replication = &member.replication;
            // A member has time to answer after it has joined, and after this node has begun to lead.
            let member_since = *self.members_since.entry(id).or_insert_with(env::now);
            let member_for = env::now() - member_since;
            let asked_for = led_for.map(|led_for| led_for.min(member_for));
            let is_overdue = asked_for.is_some_and(|time| time > silent_max) && id != me;
            let answers = if member.is_responsive(silent_max) {
                Some(true)
            } else if is_overdue {
                Some(false)
            } else {
                None
            };

            let previous = self.previous.as_ref().and_then(|previous| previous.members.get(&id));
            // A member begins to lag above the limit, and stops only at half of the limit. So a lag that
            // hovers around the limit is reported once. A silent member has a report of its own.
            let is_lagging = if previous.is_some_and(|previous| previous.is_lagging) {
                replication.lag > LAG_MAX / 2
            } else {
                replication.lag > LAG_MAX && answers != Some(false)
            };
            let observation = MemberObservation {
                address: member.info.address.clone(),
                is_voter: member.is_voter,
                answers,
                log_losses: replication.log_losses,
                lacks_lost_entries: replication.is_set_back,
                refusal: replication.snapshot_refusal.as_ref().map(|refusal| refusal.why.clone()),
                has_slow_disk: self.others_slow_at.contains_key(&id),
                is_outrun: replication.catch_up.is_some_and(|catch_up| catch_up.is_outrun),
                is_lagging,
            };
            observations.insert(id, observation);
        }
        observations
    }

    /// Records which other members report a slow disk, and forgets reports older than `RECOVERY_TIME`.
    fn note_slow_members(&mut self, state: &State, me: u32) {
        for member in &state.members {
            if member.info.id != me && member.has_slow_disk() {
                self.others_slow_at.insert(member.info.id, env::now());
            }
        }
        self.others_slow_at.retain(|_, at| env::now() - *at < RECOVERY_TIME);
    }

    /// Decides from the appends since the last check whether the disk of this node is slow.
    fn observe_appends(&mut self, health: &Health) {
        let appends = health.node.appends.read();
        let new_appends = appends.since(&self.appends);
        if new_appends.longer_than(SLOW_APPEND_MIN) > 0 {
            self.slow_at = Some(env::now());
        } else if new_appends.count() > 0 {
            // Only a fast sync shows that the disk has recovered. A cluster without a leader makes none.
            self.slow_at.take_if(|at| env::now() - *at >= RECOVERY_TIME);
        }
        self.appends = appends;
    }

    /// Counts the snapshots, elections and leader changes since the previous check.
    fn update_metrics(&mut self, health: &Health, state: &State, observation: &Observation) {
        // The first check has nothing to compare with, and so counts nothing.
        if state.snapshot > self.snapshot_index && self.previous.is_some() {
            health.snapshots.fetch_add(1, Ordering::Relaxed);
        }
        self.snapshot_index = state.snapshot;
        let Some(previous) = &self.previous else { return };

        let new_terms = observation.term.saturating_sub(previous.term);
        health.elections.fetch_add(new_terms, Ordering::Relaxed);
        let has_changed = observation.leader != previous.leader || observation.term != previous.term;
        if observation.leader.is_some() && has_changed {
            health.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Returns how long a condition has been true; `None` if it is false. `true_since` keeps its start.
fn track_duration(true_since: &mut Option<Instant>, is_true: bool) -> Option<Duration> {
    if !is_true {
        *true_since = None;
        return None;
    }
    Some(env::now() - *true_since.get_or_insert_with(env::now))
}

/// The warning for a disk that has little space left, but still enough for puts.
fn space_warning(group: &Group) -> Option<String> {
    const MIB: u64 = 1 << 20;
    let space = group.space();
    if !space.is_scarce() || space.is_low() {
        return None;
    }
    let free = space.free_bytes() / MIB;
    let kept = space.kept_bytes() / MIB;
    Some(format!("the disk is filling up: {free} MiB are free, and puts are refused below {kept} MiB"))
}

/// The events that lead from the observation `before` to `now`. `before` is `None` at the first check.
fn differences(before: Option<&Observation>, now: &Observation) -> Reports {
    let empty = Observation::default();
    let is_first_check = before.is_none();
    let before = before.unwrap_or(&empty);
    let mut reports = Reports::new();
    report_leader(before, now, &mut reports);
    report_members(before, now, is_first_check, &mut reports);
    report_commits(before, now, &mut reports);
    report_own_disk(before, now, &mut reports);
    reports
}

/// Reports that this leader cannot commit writes, or can commit them again. A node that has lost the
/// leadership in the meantime reports no recovery.
fn report_commits(before: &Observation, now: &Observation, reports: &mut Reports) {
    let mut report = |severity, text: &str| reports.push((severity, text.to_owned()));
    let is_leader = now.leader == Some(now.me);
    match (before.is_cut_off, now.is_cut_off) {
        (false, true) => report(
            Severity::Warning,
            "no majority of the voters answers this leader: writes and linearizable reads fail",
        ),
        (true, false) if is_leader => {
            report(Severity::Info, "a majority of the voters answers this leader again")
        }
        _ => {}
    }
    match (&before.commit_stall, &now.commit_stall) {
        (None, Some(why)) => report(Severity::Warning, &format!("the cluster accepts no writes: {why}")),
        (Some(_), None) if is_leader && !now.is_cut_off => {
            report(Severity::Info, "the cluster commits writes again")
        }
        _ => {}
    }
}

/// Reports that this node is stalled, or that its disk is slow or fills up.
fn report_own_disk(before: &Observation, now: &Observation, reports: &mut Reports) {
    let mut report = |severity, text: &str| reports.push((severity, text.to_owned()));
    match (before.own_stall, now.own_stall) {
        (None, Some(stall)) => report(Severity::Warning, &format!("this node {stall}")),
        (Some(_), None) => report(Severity::Info, "this node is no longer stalled"),
        _ => {}
    }
    match (before.has_slow_disk, now.has_slow_disk) {
        (false, true) => report(
            Severity::Warning,
            "the disk is slow: a sync of the Raft log took more than a second, and every write waits for \
             a sync",
        ),
        (true, false) => report(Severity::Info, "the disk is fast enough again"),
        _ => {}
    }
    if let (None, Some(warning)) = (&before.space_warning, &now.space_warning) {
        report(Severity::Warning, warning);
    }
}

/// Reports a long time without a leader, a lost leader and a new leader.
fn report_leader(before: &Observation, now: &Observation, reports: &mut Reports) {
    if now.is_leaderless && !before.is_leaderless {
        let requirement = if now.has_slow_disk || now.own_stall.is_some() {
            "have saved their votes, and the disk of this node is slow"
        } else {
            "reach each other"
        };
        let text = format!(
            "the cluster has had no leader for 5 seconds: writes and linearizable reads fail until a \
             majority of the voters {requirement}"
        );
        reports.push((Severity::Warning, text));
    }
    if now.leader == before.leader && now.term == before.term {
        return;
    }
    match now.leader {
        Some(leader) if leader == now.me => {
            reports.push((Severity::Info, format!("this node leads, in term {}", now.term)));
        }
        Some(leader) => {
            reports
                .push((Severity::Info, format!("{} leads, in term {}", member_name(now, leader), now.term)));
        }
        None if before.leader.is_some() => {
            reports
                .push((Severity::Info, "the leader is lost; the voters are electing a new one".to_owned()));
        }
        None => {}
    }
}

/// Reports new, promoted, silent and removed members. The first check reports no member as new.
fn report_members(before: &Observation, now: &Observation, is_first_check: bool, reports: &mut Reports) {
    for (id, current) in &now.members {
        let name = member_name(now, *id);
        let previous = before.members.get(id);
        match previous {
            None if !is_first_check => reports.push((Severity::Info, format!("{name} is a member now"))),
            Some(previous) if current.is_voter && !previous.is_voter => {
                reports.push((Severity::Info, format!("{name} has caught up and is a voter now")));
            }
            _ => {}
        }
        match (previous.and_then(|previous| previous.answers), current.answers) {
            (None | Some(true), Some(false)) => {
                reports.push((Severity::Warning, format!("{name} does not answer the leader")));
            }
            (Some(false), Some(true)) => reports.push((Severity::Info, format!("{name} answers again"))),
            _ => {}
        }

        // A node knows how the other members follow the log only while it leads.
        let is_me = *id == now.me;
        if !is_me && now.leader != Some(now.me) {
            continue;
        }
        // The baseline is the observation to compare with. Without an earlier one, a healthy member stands
        // in, so that every present problem is reported as new.
        let mut healthy = MemberObservation::default();
        let baseline = if is_me || before.leader == now.leader {
            previous.unwrap_or(&healthy)
        } else {
            // This node has just begun to lead. Its count of the member's losses includes those of earlier
            // terms, which must not be reported again.
            healthy.log_losses = current.log_losses;
            &healthy
        };
        report_replication(&name, baseline, current, reports);
    }

    // An empty list means that this node knows no members, not that all were removed.
    if now.members.is_empty() {
        return;
    }
    for id in before.members.keys().filter(|id| !now.members.contains_key(id)) {
        reports.push((Severity::Info, format!("{} is no longer a member", member_name(before, *id))));
    }
}

/// Reports changes in how the member `name` follows the log: lost entries, a refused snapshot, a catch-up
/// that is too slow, a slow disk, and lag.
fn report_replication(
    name: &str,
    previous: &MemberObservation,
    current: &MemberObservation,
    reports: &mut Reports,
) {
    // The count also reveals a loss that has begun and ended between two checks.
    let has_more_losses = current.log_losses > previous.log_losses;
    let is_new_loss = has_more_losses || (current.lacks_lost_entries && !previous.lacks_lost_entries);
    if is_new_loss {
        let text = format!(
            "{name} has lost log entries that it had acknowledged: was it started from an older image of \
             its disk? It gets them again from the leader"
        );
        reports.push((Severity::Warning, text));
    }
    if (is_new_loss || previous.lacks_lost_entries) && !current.lacks_lost_entries {
        reports.push((Severity::Info, format!("{name} has its lost entries back")));
    }
    if let (None, Some(why)) = (&previous.refusal, &current.refusal) {
        let text = format!(
            "{name} refuses the snapshot that it needs, and stays behind: {why}. The leader sends it again \
             after longer and longer pauses"
        );
        reports.push((Severity::Warning, text));
    }
    match (previous.is_outrun, current.is_outrun) {
        (false, true) => {
            let text = format!("{name} {OUTRUN}. Slow the writes down, or give the node a faster link");
            reports.push((Severity::Warning, text));
        }
        (true, false) => reports.push((Severity::Info, format!("{name} has caught up with the writes"))),
        _ => {}
    }
    match (previous.has_slow_disk, current.has_slow_disk) {
        (false, true) => reports.push((Severity::Warning, format!("the disk of {name} is slow"))),
        (true, false) => reports.push((Severity::Info, format!("{name} reports no slow syncs any more"))),
        _ => {}
    }
    match (previous.is_lagging, current.is_lagging) {
        (false, true) => {
            reports.push((Severity::Warning, format!("{name} lags more than {} s behind", LAG_MAX.as_secs())))
        }
        (true, false) => reports.push((Severity::Info, format!("{name} no longer lags"))),
        _ => {}
    }
}

/// The name of the member `id` in an event, for example "node 3 at 10.0.0.3:7420".
fn member_name(observation: &Observation, id: u32) -> String {
    match observation.members.get(&id) {
        Some(member) if !member.address.is_empty() => format!("node {id} at {}", member.address),
        _ => format!("node {id}"),
    }
}

#[cfg(test)]
mod tests;
