//! One run: found a cluster, inject faults under load, wait for calm, and compare everything.
//!
//! The seed chooses one to five initial members, latencies, small limits for segments, snapshots and the log,
//! and some kinds of faults. In a third of the seeds, the stores refer to all values in the Raft logs, and
//! not only to long ones. Eight clients and a watch then work for three, six or twelve simulated seconds,
//! while faults overlap. Their writes include prehashed entries, conditions on ranges, uploads and staged
//! writes. After the last fault, every member has to write and read within thirty seconds.
//!
//! Some transactions take turns, stall in them, or abandon their tickets. Under a lock they send a fence and
//! no other condition, so a wrong lock breaks serializability.

use std::rc::Rc;
use std::time::Duration;

use pentad_protocol::wire::complete::{self as wire, Consistency, call, reply};

use super::client::{ask, put, read};
use super::cluster::{Cluster, address_of, cluster, machine_at, on_node};
use super::executor::{self, MS, Report, below, chance, fail, pick, time_ns};
use super::invariants::observe_store;
use super::plan::Plan;
use super::process::Process;
use super::slow;
use super::tasks::spawn_here;
use super::timers::{pass, timeout};
use super::workloads::{bursts, expiry, lists::Lists, registers::Registers, watches::Watcher};

/// Runs the random faults of a plan.
pub(super) fn run(plan: Plan) -> Report {
    run_script(plan, faults_under_load())
}

/// Runs `script` on a new cluster, while the invariants are checked.
pub(super) fn run_script(plan: Plan, script: impl Future<Output = ()> + 'static) -> Report {
    let seed = plan.seed;
    let main = async {
        in_time("the bootstrap", found()).await;
        script.await;
    };
    Cluster::with(plan, || executor::run(seed, main))
}

async fn found() {
    let cluster = cluster();
    let addresses: Vec<String> = (1..=cluster.plan.nodes).map(address_of).collect();
    for _ in &addresses {
        cluster.add_machine();
    }
    if cluster.plan.founds_by_join {
        return;
    }
    pass(MS).await;
    let founded =
        on_node(&cluster.process(1), async move |node| node.membership.bootstrap(&addresses).await).await;
    founded.expect("the founder runs").expect("the bootstrap succeeds");
}

async fn faults_under_load() {
    let cluster = cluster();
    let registers = Rc::<Registers>::default();
    let lists = Rc::<Lists>::default();
    let watcher = Rc::<Watcher>::default();
    let mut running = vec![spawn_here(expiry::client()), spawn_here(bursts::client())];
    for _ in 0..3 {
        running.push(spawn_here(Rc::clone(&registers).client()));
    }
    for turns_per_mille in [0, 300, 1_000] {
        running.push(spawn_here(Rc::clone(&lists).client(turns_per_mille)));
    }
    spawn_here(Rc::clone(&watcher).follow());
    while time_ns() < cluster.plan.faults_ns {
        pass(below(cluster.plan.fault_pause_ns)).await;
        running.push(spawn_here(pick(&cluster.plan.faults).strike()));
    }
    cluster.is_calm.set(true);
    for task in running {
        task.await.expect("the observer has no faults");
    }
    recover().await;
    in_time("the last read of the registers", registers.check()).await;
    in_time("the last read of the lists", lists.check()).await;
    in_time("the last expiry", expiry::check_at_rest()).await;
    in_time("the watch", watcher.catch_up()).await;
    if chance(60) {
        slow::random_period().await;
        recover().await;
    }
}

/// Waits until every member is a voter that writes and reads, and compares their stores.
pub(super) async fn recover() {
    tracing::info!("calm");
    cluster().is_calm.set(true);
    in_time("the recovery", async {
        while all_members_serve().await.is_none() {
            pass(300 * MS).await;
        }
    })
    .await;
}

async fn all_members_serve() -> Option<()> {
    let state = cluster().leader()?.group()?.state();
    if state.is_changing || state.members.iter().any(|member| !member.is_voter) {
        return None;
    }
    let members = || state.members.iter().map(|member| cluster().process(machine_at(&member.info.address)));
    for process in members() {
        if !write_at(&process).await {
            return None;
        }
    }
    for process in members() {
        read(&process, &["probe".into()], Consistency::Linearizable).await?;
        on_node(&process, async |node| observe_store(&node)).await?;
    }
    Some(())
}

/// Whether a node acknowledges a put.
pub(super) async fn write_at(process: &Rc<Process>) -> bool {
    let write = wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() };
    let call = call::Kind::from(write);
    matches!(ask(process, call).await, Some(reply::Kind::Write(_)))
}

/// Fails the run unless `work` ends in time.
pub(super) async fn in_time(name: &str, work: impl Future<Output = ()>) {
    let limit = Duration::from_nanos(cluster().plan.recovery_ns);
    if timeout(limit, work).await.is_err() {
        let nodes: String = cluster().processes().iter().map(|process| describe(process)).collect();
        fail("progress", format!("{name} takes more than {limit:?} without faults:{nodes}"));
    }
}

fn describe(process: &Process) -> String {
    let machine = process.machine;
    let (Some(node), Some(group)) = (process.node(), process.group()) else {
        return format!("\n  machine {machine}: in no cluster");
    };
    let state = group.state();
    let members: Vec<_> =
        state.members.iter().map(|member| (member.info.id, member.is_voter, member.matched)).collect();
    format!(
        "\n  machine {machine}: node {}, {:?} in term {}, removed {}, changing {}, log {:?}..{:?}, applied {:?}, snapshot {:?}, (id, voter, \
         matched) {members:?}",
        node.node.me.now().node_id,
        state.role,
        state.term,
        node.node.check_not_removed().is_err(),
        state.is_changing,
        state.purged,
        state.last_log,
        state.applied,
        state.snapshot,
    )
}
