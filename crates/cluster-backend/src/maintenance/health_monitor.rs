//! Reports events of the cluster: new leaders, lost, lagging and returning members, stalled commits, a slow
//! disk, a disk that fills up.
//!
//! The health monitor compares the cluster with its previous state five times a second, and sends each
//! difference once to the log and to the status page. The node decides from the replies of the members
//! whether the cluster accepts writes; the status page and the command show the same sentence.
//!
//! Invariant: each event is reported when it begins and when it ends, not while it lasts. Only the leader
//! reports members that do not respond, because no other node hears from all of them.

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
const ROUND: Duration = Duration::from_millis(200);
/// An append to the log that takes longer than this counts as slow.
const SLOW_APPEND_MIN: Duration = Duration::from_secs(1);
/// How long appends must be fast before the disk no longer counts as slow.
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// How long the cluster may lack a leader before that is reported; an election takes less.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Events to report.
type Reports = Vec<(Severity, String)>;

/// The observed state at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Observation {
    me: u32,
    term: u64,
    leader: Option<u32>,
    members: BTreeMap<u32, MemberObservation>,
    is_leaderless: bool,
    /// Whether this node is the leader but no majority responds.
    is_cut_off: bool,
    /// The reason why this leader commits nothing, although a majority responds.
    stall: Option<String>,
    own_stall: Option<Stall>,
    is_slow: bool,
    /// The reason why puts will soon be refused.
    scarce: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MemberObservation {
    address: String,
    is_voter: bool,
    /// Whether the member answers the leader; `None` if this node does not know.
    answers: Option<bool>,
    /// How often the member has lost acknowledged entries, and whether it still lacks them.
    log_losses: u64,
    is_set_back: bool,
    /// The reason why the member refuses a snapshot.
    refusal: Option<String>,
    is_lagging: bool,
    is_outrun: bool,
    is_slow: bool,
}

/// The previous state, and the start of conditions that have to last before they are reported.
#[derive(Debug, Default)]
struct Monitor {
    last: Option<Observation>,
    led_since: Option<Instant>,
    /// When this node first saw each member.
    members_since: BTreeMap<u32, Instant>,
    leaderless_since: Option<Instant>,
    slow_at: Option<Instant>,
    /// When each other member last reported a slow sync.
    others_slow_at: BTreeMap<u32, Instant>,
    appends: Counted,
    snapshot: Option<u64>,
}

/// Observes the cluster until the runtime ends.
pub(crate) async fn run(health: Arc<Health>) {
    let mut ticks = env::interval(ROUND);
    let mut monitor = Monitor::default();
    loop {
        ticks.tick().await;
        let Ok(group) = health.node.group() else { continue };
        let state = group.state();
        if state.stopped.is_some() || health.node.host.is_closing() {
            continue;
        }
        group.sample_lag(&state);
        group.review_catch_ups(&state);
        let observation = monitor.observe(&health, &group, &state);
        monitor.count(&health, &state, &observation);
        for (severity, text) in differences(monitor.last.as_ref(), &observation) {
            health.node.host.telemetry.events.add(severity, text);
        }
        monitor.last = Some(observation);
    }
}

impl Monitor {
    fn observe(&mut self, health: &Health, group: &Group, state: &State) -> Observation {
        let silent_max = health.node.timing.silent_max();
        let led_for = since(&mut self.led_since, state.is_leader());
        let me = health.node.me.now().node_id;
        let members = self.observe_members(state, me, led_for, silent_max);
        let leaderless_for = since(&mut self.leaderless_since, state.leader.is_none());
        self.observe_appends(health);

        let space = group.space();
        let scarce = (space.is_scarce() && !space.is_low()).then(|| {
            let free = space.free_bytes() >> 20;
            let kept = space.kept_bytes() >> 20;
            format!("the disk is filling up: {free} MiB are free, and puts are refused below {kept} MiB")
        });
        let is_cut_off = state.is_leader()
            && state.has_several_voters()
            && state.confirmed.is_some_and(|ago| ago > silent_max);
        Observation {
            me,
            term: state.term,
            leader: state.leader,
            members,
            is_leaderless: leaderless_for.is_some_and(|time| time > LEADERLESS_MAX),
            is_cut_off,
            stall: if state.is_leader() && !is_cut_off { stall(state, silent_max) } else { None },
            own_stall: state.own_stall,
            is_slow: self.slow_at.is_some(),
            scarce,
        }
    }

    /// Observes each member. `led_for` is the time for which this node, `me`, has been the leader.
    fn observe_members(
        &mut self,
        state: &State,
        me: u32,
        led_for: Option<Duration>,
        silent_max: Duration,
    ) -> BTreeMap<u32, MemberObservation> {
        for member in &state.members {
            if member.info.id != me && member.has_slow_disk() {
                self.others_slow_at.insert(member.info.id, env::now());
            }
        }
        self.others_slow_at.retain(|_, at| env::now() - *at < RECOVERY_TIME);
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
            let answers =
                if member.is_responsive(silent_max) { Some(true) } else { is_overdue.then_some(false) };
            let previous = self.last.as_ref().and_then(|last| last.members.get(&id));
            // Two thresholds, so that a lag near the limit is reported once.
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
                is_set_back: replication.is_set_back,
                refusal: replication.snapshot_refusal.as_ref().map(|refusal| refusal.why.clone()),
                is_slow: self.others_slow_at.contains_key(&id),
                is_outrun: replication.catch_up.is_some_and(|catch_up| catch_up.is_outrun),
                is_lagging,
            };
            observations.insert(id, observation);
        }
        observations
    }

    /// Decides from the appends since the last round whether the disk of this node is slow.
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

    /// Updates the counters for the metrics.
    fn count(&mut self, health: &Health, state: &State, observation: &Observation) {
        if state.snapshot > self.snapshot && self.last.is_some() {
            health.snapshots.fetch_add(1, Ordering::Relaxed);
        }
        self.snapshot = state.snapshot;
        let Some(last) = &self.last else { return };
        health.elections.fetch_add(observation.term.saturating_sub(last.term), Ordering::Relaxed);
        if observation.leader.is_some() && (observation.leader, observation.term) != (last.leader, last.term)
        {
            health.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// How long `holds` has been true.
fn since(begun: &mut Option<Instant>, holds: bool) -> Option<Duration> {
    match holds {
        true => Some(env::now() - *begun.get_or_insert_with(env::now)),
        false => {
            *begun = None;
            None
        }
    }
}

/// The events that lead from one observed state to the next.
fn differences(before: Option<&Observation>, now: &Observation) -> Reports {
    let nothing = Observation::default();
    let is_first = before.is_none();
    let before = before.unwrap_or(&nothing);
    let mut reports = Reports::new();
    report_leader(before, now, &mut reports);
    report_members(before, now, is_first, &mut reports);
    let mut report = |severity, text: &str| reports.push((severity, text.to_owned()));
    match (before.is_cut_off, now.is_cut_off) {
        (false, true) => report(
            Severity::Warning,
            "no majority of the voters answers this leader: writes and linearizable reads fail",
        ),
        (true, false) if now.leader == Some(now.me) => {
            report(Severity::Info, "a majority of the voters answers this leader again")
        }
        _ => {}
    }
    match (&before.stall, &now.stall) {
        (None, Some(why)) => report(Severity::Warning, &format!("the cluster accepts no writes: {why}")),
        (Some(_), None) if now.leader == Some(now.me) && !now.is_cut_off => {
            report(Severity::Info, "the cluster commits writes again")
        }
        _ => {}
    }
    match (before.own_stall, now.own_stall) {
        (None, Some(stall)) => report(Severity::Warning, &format!("this node {stall}")),
        (Some(_), None) => report(Severity::Info, "this node is no longer stalled"),
        _ => {}
    }
    match (before.is_slow, now.is_slow) {
        (false, true) => report(
            Severity::Warning,
            "the disk is slow: a sync of the Raft log took more than a second, and every write waits for a sync",
        ),
        (true, false) => report(Severity::Info, "the disk is fast enough again"),
        _ => {}
    }
    if let (None, Some(scarce)) = (&before.scarce, &now.scarce) {
        report(Severity::Warning, scarce);
    }
    reports
}

fn report_leader(before: &Observation, now: &Observation, reports: &mut Reports) {
    if now.is_leaderless && !before.is_leaderless {
        let cause = if now.is_slow || now.own_stall.is_some() {
            "have saved their votes, and the disk of this node is slow"
        } else {
            "reach each other"
        };
        let text = format!(
            "the cluster has had no leader for 5 seconds: writes and linearizable reads fail until a majority of the \
             voters {cause}"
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
            reports.push((Severity::Info, format!("{} leads, in term {}", named(now, leader), now.term)));
        }
        None if before.leader.is_some() => {
            reports
                .push((Severity::Info, "the leader is lost; the voters are electing a new one".to_owned()));
        }
        None => {}
    }
}

/// Reports new, promoted, silent and removed members. The first observation reports no member as new.
fn report_members(before: &Observation, now: &Observation, is_first: bool, reports: &mut Reports) {
    for (id, current) in &now.members {
        let name = named(now, *id);
        let was = before.members.get(id);
        match was {
            None if !is_first => reports.push((Severity::Info, format!("{name} is a member now"))),
            Some(was) if current.is_voter && !was.is_voter => {
                reports.push((Severity::Info, format!("{name} has caught up and is a voter now")));
            }
            _ => {}
        }
        match (was.and_then(|was| was.answers), current.answers) {
            (None | Some(true), Some(false)) => {
                reports.push((Severity::Warning, format!("{name} does not answer the leader")));
            }
            (Some(false), Some(true)) => reports.push((Severity::Info, format!("{name} answers again"))),
            _ => {}
        }
        // A node knows this of the others only while it leads, and keeps its counts from one term to the next.
        if *id == now.me || now.leader == Some(now.me) {
            let is_known = *id == now.me || before.leader == now.leader;
            let unknown = MemberObservation {
                log_losses: if is_known { 0 } else { current.log_losses },
                ..MemberObservation::default()
            };
            let baseline = if is_known { was.unwrap_or(&unknown) } else { &unknown };
            report_replication(&name, baseline, current, reports);
        }
    }
    let gone = before.members.keys().filter(|id| !now.members.contains_key(id) && !now.members.is_empty());
    reports.extend(gone.map(|id| (Severity::Info, format!("{} is no longer a member", named(before, *id)))));
}

fn report_replication(
    name: &str,
    was: &MemberObservation,
    current: &MemberObservation,
    reports: &mut Reports,
) {
    let is_loss = current.log_losses > was.log_losses || (current.is_set_back && !was.is_set_back);
    if is_loss {
        let text = format!(
            "{name} has lost log entries that it had acknowledged: was it started from an older image of its disk? It gets them again \
             from the leader"
        );
        reports.push((Severity::Warning, text));
    }
    if (is_loss || was.is_set_back) && !current.is_set_back {
        reports.push((Severity::Info, format!("{name} has its lost entries back")));
    }
    if let (None, Some(why)) = (&was.refusal, &current.refusal) {
        let text = format!(
            "{name} refuses the snapshot that it needs, and stays behind: {why}. The leader sends it again after longer and longer pauses"
        );
        reports.push((Severity::Warning, text));
    }
    match (was.is_outrun, current.is_outrun) {
        (false, true) => {
            let text = format!("{name} {OUTRUN}. Slow the writes down, or give the node a faster link");
            reports.push((Severity::Warning, text));
        }
        (true, false) => reports.push((Severity::Info, format!("{name} has caught up with the writes"))),
        _ => {}
    }
    match (was.is_slow, current.is_slow) {
        (false, true) => reports.push((Severity::Warning, format!("the disk of {name} is slow"))),
        (true, false) => reports.push((Severity::Info, format!("{name} reports no slow syncs any more"))),
        _ => {}
    }
    match (was.is_lagging, current.is_lagging) {
        (false, true) => {
            reports.push((Severity::Warning, format!("{name} lags more than {} s behind", LAG_MAX.as_secs())))
        }
        (true, false) => reports.push((Severity::Info, format!("{name} no longer lags"))),
        _ => {}
    }
}

fn named(observation: &Observation, id: u32) -> String {
    match observation.members.get(&id) {
        Some(member) if !member.address.is_empty() => format!("node {id} at {}", member.address),
        _ => format!("node {id}"),
    }
}

#[cfg(test)]
mod tests;
