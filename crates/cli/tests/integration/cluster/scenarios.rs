//! Faults that a cluster of three processes must survive.

use std::collections::HashSet;

use pentad_client::wire::keys_client::KeysClient;
use pentad_testkit::until;

use super::processes::{Processes, pentad_at};
use super::replica;
use super::writer::Writer;

/// Waits until all nodes have applied the same entries, and checks that each has all of `0..count`.
pub(super) fn check(processes: &Processes, count: u64) {
    until("all have applied the same", || {
        let members = processes.members();
        members.len() == processes.nodes.len()
            && members
                .iter()
                .all(|member| member["applied"].is_u64() && member["applied"] == members[0]["applied"])
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut first = None;
    for node in &processes.nodes {
        let held = runtime.block_on(async {
            replica::contents(KeysClient::connect(format!("http://{}", node.address)).await.ok()?).await
        });
        let held = held.unwrap_or_else(|| panic!("{} does not answer", node.address));
        let (_, rows) = first.get_or_insert_with(|| held.clone());
        assert!(*rows == held.1, "{} holds other rows than the first node", node.address);
        let keys: HashSet<_> = rows.iter().map(|row| &row.key[..]).collect();
        for number in 0..count {
            let key = format!("w{number}");
            assert!(keys.contains(key.as_bytes()), "{key} is lost on {}", node.address);
        }
    }
}

/// The simulation bounds the time of the failover.
#[test]
fn f20_f21_kill_9_of_the_leader_under_load_loses_nothing_that_was_acknowledged() {
    let mut processes = Processes::three();
    let writer = Writer::start(&processes.endpoints());
    for _ in 0..2 {
        let leader = processes.leader();
        processes.nodes[leader].kill();
        writer.advance();
        processes.nodes[leader].start(&[]);
        writer.advance();
    }
    check(&processes, writer.stop());
}

#[test]
fn a_rolling_restart_loses_nothing_and_the_lead_is_passed_on() {
    let mut processes = Processes::three();
    let writer = Writer::start(&processes.endpoints());
    for number in 0..3 {
        processes.nodes[number].end();
        writer.advance();
        processes.nodes[number].start(&[]);
        until("it is back", || processes.members().iter().all(|member| member["reachable"] == true));
    }
    check(&processes, writer.stop());
}

#[test]
fn f25_a_terminated_leader_transfers_leadership_first() {
    let mut processes = Processes::three();
    for _ in 0..2 {
        let leader = processes.leader();
        processes.nodes[leader].end();
        let log = processes.nodes[leader].log();
        assert!(log.contains("another node leads now"), "{log}");
        assert_ne!(processes.leader(), leader);
        processes.nodes[leader].start(&[]);
        until("it is back", || processes.members().iter().all(|member| member["reachable"] == true));
    }
}

#[test]
fn one_grows_to_three_and_shrinks_while_a_writer_runs() {
    let mut processes = Processes::new();
    processes.add(&[]);
    let writer = Writer::start(&processes.endpoints());
    processes.grow_to(3, &[]);
    writer.advance();
    for id in ["3", "2"] {
        let removed = processes.pentad(&["cluster", "remove", id]);
        assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
        processes.nodes.pop();
    }
    writer.advance();
    check(&processes, writer.stop());
}

#[test]
fn f22_a_fourth_node_joins_by_snapshot_under_load() {
    let kept = ["--log-entries-kept", "5"];
    let mut processes = Processes::new().with_three(&kept);
    let writer = Writer::start(&processes.endpoints());
    let status = |address: &str| -> serde_json::Value {
        let output = pentad_at(address, &["--json", "cluster", "status"]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    };
    // Every possible leader has purged the beginning of its log, so the new node can only catch up through a
    // snapshot.
    until("all have given up the beginning of their logs", || {
        processes.nodes.iter().all(|node| {
            pentad_at(&node.address, &["cluster", "snapshot"]);
            status(&node.address)["purged"].as_u64() > Some(50)
        })
    });
    processes.grow_to(4, &kept);
    writer.advance();
    check(&processes, writer.stop());
    let installed = |node: usize| status(&processes.nodes[node].address)["snapshots_installed"].as_u64();
    assert!(installed(3) >= Some(1), "{}", processes.nodes[3].log());
    assert!(processes.nodes[3].log().contains("a snapshot was installed"));
    assert_eq!([0, 1, 2].map(installed), [Some(0); 3], "those that were there need none");
}

#[test]
fn every_address_answers_every_verb_of_entries() {
    let processes = Processes::three();
    let said = |output: std::process::Output| {
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    for node in &processes.nodes {
        said(pentad_at(&node.address, &["put", &format!("from {}", node.address), "v"]));
        said(pentad_at(&node.address, &["incr", "n"]));
        said(pentad_at(&node.address, &["incr", "n", "--namespace", "shared"]));
    }
    for node in &processes.nodes {
        assert_eq!(said(pentad_at(&node.address, &["get", "n"])).trim(), "3");
        assert_eq!(said(pentad_at(&node.address, &["scan", "--prefix", "from "])).lines().count(), 3);
        assert_eq!(said(pentad_at(&node.address, &["get", "n", "--namespace", "shared"])).trim(), "3");
        assert_eq!(said(pentad_at(&node.address, &["namespaces"])), "shared\n");
        let newest = said(pentad_at(&node.address, &["scan", "--newest-first", "--keys"]));
        assert_eq!(newest.lines().next(), Some("n"), "{newest}");
    }
    let to = (processes.leader() + 1) % 3;
    let id = processes
        .members()
        .iter()
        .find(|member| member["address"] == processes.nodes[to].address.as_str())
        .unwrap()["id"]
        .to_string();
    said(processes.pentad(&["cluster", "transfer", &id]));
    assert_eq!(processes.leader(), to);
    assert!(said(processes.pentad(&["cluster", "snapshot"])).contains("snapshot is at entry"));
    assert!(said(processes.pentad(&["cluster", "status"])).contains("committed"));
}

#[test]
fn f23_a_cleartext_listener_beyond_this_machine_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&["--listen", "127.0.0.1:0"][..], &["--listen", "0.0.0.0:0", "--insecure"]] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        let output =
            command.arg("serve").arg("--store").arg(dir.path().join("n")).args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(!dir.path().join("n").exists());
    }
}
