//! Rounds of faults under load, and the checks after them.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::time::{Duration, Instant};

use pentad_testkit::{eventually, skip};
use pentad_traits::ClientApi as _;

use crate::clients::Load;
use crate::cluster::Cluster;
use crate::faults::Fault;
use crate::{machine, saved, settings};

/// The directory of the run, for the part in the namespaces.
const DIRECTORY: &str = "PENTAD_CHAOS_DIRECTORY";
/// The time to live of a key that is written in each round. A wrong clock would end it at once.
const LIVES_SECONDS: u64 = 1_800;

#[test]
fn f19_f20_f21_f23_clients_see_a_linearizable_history_amid_faults() {
    let directory = tempfile::tempdir().unwrap();
    match machine::isolated() {
        Ok(mut isolated) => {
            isolated.arg(env::current_exe().unwrap()).env(DIRECTORY, directory.path());
            let test = ["rounds::on_machines", "--exact", "--ignored", "--nocapture"];
            assert!(isolated.args(test).status().unwrap().success());
            assert!(directory.path().join("ca").exists(), "the test in the namespaces did not run");
        }
        Err(why) => {
            skip("faults of links, disks and clocks", &why);
            run(directory.path(), false);
        }
    }
}

#[test]
#[ignore = "the test above starts it in namespaces of its own"]
fn on_machines() {
    run(env::var(DIRECTORY).expect(DIRECTORY).as_ref(), true);
}

#[tokio::main]
async fn run(directory: &Path, has_machines: bool) {
    let (seed, mut random) = settings::random();
    let kinds = [Fault::OF_PROCESSES, if has_machines { Fault::OF_MACHINES } else { &[] }].concat();
    let mut cluster = Cluster::start(directory, has_machines).await;
    let (load, client) = (Load::start(&cluster, &mut random).await, cluster.client().await);
    let mut leader = cluster.wait_for_service().await;
    let (mut deck, mut summary) = (Vec::new(), BTreeMap::<Fault, (u64, Duration)>::new());
    let began = Instant::now();
    for round in
        (0..).take_while(|round| settings::has_next_round(*round, began.elapsed(), kinds.len() as u64))
    {
        if deck.is_empty() {
            deck.clone_from(&kinds);
            load.take_new_keys();
        }
        let fault = deck.swap_remove(random.index(deck.len()));
        println!("round {round}: {fault:?}, led by {}", cluster.nodes[leader].address);
        let put = async || client.put_with_ttl("session", "", LIVES_SECONDS).await;
        eventually("the session is written", async || put().await).await;
        fault.strike(&mut cluster, leader, &mut random).await;
        let repaired = Instant::now();
        leader = cluster.wait_for_service().await;
        let (count, longest) = summary.entry(fault).or_default();
        (*count, *longest) = (*count + 1, repaired.elapsed().max(*longest));
        // A cluster that answers nothing would pass every other check.
        load.wait_for_answers(50).await;
        let session = eventually("the session is read", async || client.get("session").await).await;
        // Restarted nodes have only their wall clocks, until they hear from a node that kept the time.
        let may_lose_time = matches!(fault, Fault::PowerCut | Fault::KillTwo | Fault::RollingRestart);
        assert!(session.is_some() || may_lose_time, "a key has expired early");
    }
    let keys = load.end(&client).await;
    for (fault, (count, longest)) in summary {
        println!("{count:5} {fault:?}, all members served within {longest:.1?} after it");
    }
    let open = keys.values().flatten().filter(|operation| operation.returned_ns.is_none()).count();
    let dir = saved::newest();
    saved::save(&dir, &keys);
    let (wrong, count) = saved::check(&dir);
    println!("{count} calls, {open} of unknown outcome, {} keys, {:.0?}", keys.len(), began.elapsed());
    assert!(
        wrong.is_empty(),
        "seed {seed}: not linearizable: the histories of {}; the next run replaces the files in {}",
        wrong.join(", "),
        dir.display(),
    );
    cluster.wait_for_agreement().await;
}
