//! The faults of processes, members, links, disks and clocks.

use std::time::Duration;

use pentad_client::{Client, ClientApi as _};
use pentad_testkit::{Random, eventually};
use rustix::process::Signal;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::machine::Machine;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    KillLeader,
    /// The leader still believes that it leads when it continues, and pinned readers wait for it.
    PauseLeader,
    KillFollower,
    /// Restarts one node after the other with SIGTERM.
    RollingRestart,
    /// Leaves the cluster without a majority for a while.
    KillTwo,
    PauseFollower,
    /// The spare node joins and a member leaves. A node is killed during each change.
    Replacement,
    /// A node restarts with a wall clock that is hours wrong from then on.
    WrongClock,
    /// The leader reaches its clients, but no other node.
    Isolation,
    /// Random links carry nothing in one direction.
    CutLinks,
    LossyLinks,
    DelayedLink,
    SlowDisk,
    /// The disk of the leader hangs until the others have written without it.
    HungDisk,
    FullDisk,
    /// All nodes stop at once, and lose everything that they have not synced.
    PowerCut,
}

impl Fault {
    pub(crate) const OF_PROCESSES: &[Self] = &[
        Self::KillLeader,
        Self::PauseLeader,
        Self::KillFollower,
        Self::RollingRestart,
        Self::KillTwo,
        Self::PauseFollower,
        Self::Replacement,
    ];
    pub(crate) const OF_MACHINES: &[Self] = &[
        Self::WrongClock,
        Self::Isolation,
        Self::CutLinks,
        Self::LossyLinks,
        Self::DelayedLink,
        Self::SlowDisk,
        Self::HungDisk,
        Self::FullDisk,
        Self::PowerCut,
    ];

    /// Inflicts the fault for some seconds, and repairs it.
    pub(crate) async fn strike(self, cluster: &mut Cluster, leader: usize, random: &mut Random) {
        let members = cluster.members.clone();
        let followers: Vec<usize> = members.iter().copied().filter(|member| *member != leader).collect();
        let follower = random.pick(&followers);
        let victim = random.pick(&[leader, follower]);
        let over = sleep(Duration::from_millis(500 + random.below(3_500)));
        match self {
            Self::KillLeader => cluster.nodes[leader].stop(Signal::KILL),
            Self::KillFollower => cluster.nodes[follower].stop(Signal::KILL),
            Self::KillTwo => {
                [leader, follower].iter().for_each(|&node| cluster.nodes[node].stop(Signal::KILL))
            }
            Self::PauseLeader => cluster.nodes[leader].signal(Signal::STOP),
            Self::PauseFollower => cluster.nodes[follower].signal(Signal::STOP),
            Self::RollingRestart => {
                for node in members {
                    cluster.nodes[node].stop(Signal::TERM);
                    cluster.start_stopped();
                    sleep(Duration::from_millis(random.below(1_500))).await;
                }
            }
            Self::Replacement => replace_member(cluster, victim, random).await,
            Self::WrongClock => {
                let node = &mut cluster.nodes[victim];
                node.stop(Signal::KILL);
                node.machine.as_mut().unwrap().clock_error_hours = random.pick(&[-5, -2, 2, 5]);
                cluster.start_stopped();
            }
            Self::Isolation => drop_packets(cluster, 100, |from, to| from == leader || to == leader),
            Self::CutLinks => drop_packets(cluster, 100, |_, _| random.percent(40)),
            Self::LossyLinks => drop_packets(cluster, random.pick(&[5, 30]), |_, _| true),
            Self::DelayedLink => machine(cluster, victim).delay_packets(),
            Self::SlowDisk => {
                while tokio::time::Instant::now() < over.deadline() {
                    let _frozen = machine(cluster, victim).freeze_disk();
                    sleep(Duration::from_millis(random.below(2_000))).await;
                }
            }
            Self::HungDisk => {
                let client = cluster.client().await;
                let _frozen = machine(cluster, leader).freeze_disk();
                for _ in 0..10 {
                    eventually("the others write", async || client.put("probe", "1").await).await;
                }
            }
            Self::FullDisk => {
                let full = members.iter().filter(|&&node| node == victim || random.percent(30));
                full.for_each(|&node| machine(cluster, node).fill_disk());
            }
            Self::PowerCut => {
                members.iter().for_each(|&node| cluster.nodes[node].signal(Signal::KILL));
                for node in members {
                    cluster.nodes[node].stop(Signal::KILL);
                    machine(cluster, node).lose_unsynced_data();
                }
            }
        }
        over.await;
        cluster.start_stopped();
        for &member in &cluster.members {
            cluster.nodes[member].signal(Signal::CONT);
            if Self::OF_MACHINES.contains(&self) {
                machine(cluster, member).heal();
            }
        }
    }
}

fn machine(cluster: &Cluster, node: usize) -> &Machine {
    cluster.nodes[node].machine.as_ref().expect("this fault needs machines")
}

/// Drops packets on the links that `is_hit` selects by sender and receiver.
fn drop_packets(cluster: &Cluster, percent: u64, mut is_hit: impl FnMut(usize, usize) -> bool) {
    for &from in &cluster.members {
        for &to in cluster.members.iter().filter(|&&to| to != from && is_hit(from, to)) {
            machine(cluster, to).drop_packets(machine(cluster, from), percent);
        }
    }
}

async fn replace_member(cluster: &mut Cluster, leaving: usize, random: &mut Random) {
    let spare = (0..cluster.nodes.len()).find(|node| !cluster.members.contains(node)).unwrap();
    cluster.members.push(spare);
    cluster.start_stopped();
    restart_any_within(400, cluster, random).await;
    cluster.wait_for_service().await;

    let (client, address) = (cluster.client().await, cluster.nodes[leaving].address.clone());
    tokio::join!(remove(&client, &address), restart_any_within(30, cluster, random));
    cluster.members.retain(|member| *member != leaving);
    cluster.nodes[leaving].stop(Signal::KILL);
    cluster.nodes[leaving].wipe();
}

async fn restart_any_within(milliseconds: u64, cluster: &mut Cluster, random: &mut Random) {
    sleep(Duration::from_millis(random.below(milliseconds))).await;
    cluster.nodes[random.pick(&cluster.members)].stop(Signal::KILL);
    cluster.start_stopped();
}

async fn remove(client: &Client, address: &str) {
    eventually("the member is removed", async || {
        let members = client.cluster().members().await.map_err(|error| error.to_string())?.members;
        let Some(member) = members.iter().find(|member| member.address == address) else { return Ok(()) };
        client.cluster().remove(member.id).await.map(drop).map_err(|error| error.to_string())
    })
    .await;
}
