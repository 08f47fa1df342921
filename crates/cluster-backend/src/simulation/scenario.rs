//! The course of one simulated run. The tests call `run` for random faults, and `run_script` for fixed ones.
//!
//! The *plan* has the choices of a seed: one to five initial members, latencies, small limits for segments,
//! snapshots and the log, and some kinds of faults. A random run has these steps:
//!
//! 1. Found the cluster.
//! 2. Let eight clients and a watch work for three, six or twelve simulated seconds, while faults overlap.
//! 3. Wait for the end of all faults. From then on the cluster is *calm*, and every member has to write and
//!    read within thirty seconds.
//! 4. Compare the stores of the members, and check the answers that the clients have got.
//! 5. In a few runs, slow down all disks and links, and demand that writes still go on.
//!
//! The writes include prehashed entries, conditions on ranges, uploads and staged writes. Some transactions
//! take a turn. They may stall in it, or abandon their place in the queue. If the turn is a lock, the commit
//! relies on the lock alone, so a wrong lock breaks serializability.

use std::rc::Rc;
use std::time::Duration;

use pentad_protocol::wire::{self, Consistency, call, reply};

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
        in_time("the bootstrap", found_cluster()).await;
        script.await;
    };
    Cluster::with(plan, || executor::run(seed, main))
}

/// Starts the machines of the founders. Machine 1 bootstraps the cluster, unless the founders find each
/// other.
async fn found_cluster() {
    let cluster = cluster();
    let addresses: Vec<String> = (1..=cluster.plan.nodes).map(address_of).collect();
    for _ in &addresses {
        cluster.add_machine();
    }
    if cluster.plan.founds_by_join {
        return;
    }

    // Let the nodes start.
    pass(MS).await;
    let founded =
        on_node(&cluster.process(1), async move |node| node.membership.bootstrap(&addresses).await).await;
    founded.expect("the founder runs").expect("the bootstrap succeeds");
}

/// The script of a random run.
async fn faults_under_load() {
    let cluster = cluster();
    let registers = Rc::<Registers>::default();
    let lists = Rc::<Lists>::default();
    let watcher = Rc::<Watcher>::default();

    // Start the clients. Those of the lists take a turn never, sometimes or always.
    let mut tasks = vec![spawn_here(expiry::client()), spawn_here(bursts::client())];
    for _ in 0..3 {
        tasks.push(spawn_here(Rc::clone(&registers).client()));
    }
    for turns_per_mille in [0, 300, 1_000] {
        tasks.push(spawn_here(Rc::clone(&lists).client(turns_per_mille)));
    }
    spawn_here(Rc::clone(&watcher).follow());

    // Each fault is a task of its own, so the faults overlap.
    while time_ns() < cluster.plan.faults_ns {
        pass(below(cluster.plan.fault_pause_ns)).await;
        tasks.push(spawn_here(pick(&cluster.plan.faults).strike()));
    }

    // The calm ends the clients, and the last faults end by themselves.
    cluster.is_calm.set(true);
    for task in tasks {
        task.await.expect("the observer has no faults");
    }
    recover().await;

    in_time("the last read of the registers", registers.check()).await;
    in_time("the last read of the lists", lists.check()).await;
    in_time("the last expiry", expiry::check_at_rest()).await;
    in_time("the watch", watcher.catch_up()).await;

    // Six runs in a hundred have a slow period.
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

/// Writes and reads through each member, and compares its store. Returns `None` if the cluster is not ready
/// for that yet.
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

/// Puts the key `probe` through the node of `process`, once. Returns whether the node acknowledges the put.
pub(super) async fn write_at(process: &Rc<Process>) -> bool {
    let write = wire::Write { operations: vec![put("probe".into(), "".into(), None)], ..Default::default() };
    let call = call::Kind::from(write);
    matches!(ask(process, call).await, Some(reply::Kind::Write(_)))
}

/// Fails the run unless `work` ends within the plan's time for a recovery. `name` names the work in the
/// finding.
pub(super) async fn in_time(name: &str, work: impl Future<Output = ()>) {
    let limit = Duration::from_nanos(cluster().plan.recovery_ns);
    if timeout(limit, work).await.is_err() {
        let nodes: String = cluster().processes().iter().map(|process| describe(process)).collect();
        fail("progress", format!("{name} takes more than {limit:?} without faults:{nodes}"));
    }
}

/// One line with the Raft state of a node, for the finding of a run that makes no progress.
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
