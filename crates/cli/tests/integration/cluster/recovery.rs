//! A cluster that has permanently lost nodes is recovered from a survivor or from a backup.

use std::process::Output;

use pentad_testkit::{free_address, until};
use serde_json::Value;

use super::processes::{Node, Processes, pentad_at};
use super::scenarios::check;
use super::writer::Writer;

fn text(output: &Output) -> String {
    let texts = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    texts.concat()
}

fn done(output: Output) -> String {
    assert!(output.status.success(), "{}", text(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Term and index of the last entry, as `cluster recover` without `--yes` reports them for a stopped node.
fn last_entry(node: &Node) -> (u64, u64) {
    let output = node.pentad(&["--json", "cluster", "recover"]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    assert!(text(&output).contains("--yes"), "{}", text(&output));
    let said: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(said["recovered"], false);
    (said["term"].as_u64().unwrap(), said["last_log"].as_u64().unwrap())
}

/// Kills nodes during writes, snapshots and log purges. The node with the longest log has everything that was
/// acknowledged.
#[test]
fn f23_a_survivor_of_a_lost_majority_is_a_new_cluster_with_all_that_it_had() {
    let settings = ["--log-entries-kept", "20", "--snapshot-bytes", "20000"];
    let mut processes = Processes::new().with_three(&settings);
    let writer = Writer::start(&processes.endpoints());
    for node in &mut processes.nodes {
        node.kill();
    }
    let acknowledged = writer.stop();

    let entries: Vec<_> = processes.nodes.iter().map(last_entry).collect();
    let furthest = (0..3).max_by_key(|node| entries[*node]).unwrap();
    let survivor = processes.nodes.remove(furthest);
    let mut lost = std::mem::replace(&mut processes.nodes, vec![survivor]);
    assert!(
        done(processes.nodes[0].pentad(&["cluster", "recover", "--yes"]))
            .contains("a new single-node cluster")
    );
    processes.nodes[0].start(&settings);
    until("it leads", || processes.voters() == 1);
    check(&processes, acknowledged);

    // The lost nodes return. They still form the old cluster, and the new one does not accept them.
    for node in &mut lost {
        node.start(&settings);
    }
    let old = lost.iter().map(|node| node.address.as_str()).collect::<Vec<_>>().join(",");
    until("the old cluster has a majority", || {
        pentad_at(&old, &["put", "of the old cluster", "1"]).status.success()
    });
    let own = processes.nodes[0].address.clone();
    assert_eq!(pentad_at(&own, &["get", "of the old cluster"]).status.code(), Some(1));
    assert_eq!(processes.voters(), 1);
    drop(lost);

    // Two empty nodes join, so that the cluster has three members again.
    for name in ["new 1", "new 2"] {
        processes.add_in(name, &[&["--join", &own], &settings[..]].concat());
    }
    until("all three vote", || processes.voters() == 3);
    done(processes.pentad(&["put", "after", "2"]));
    check(&processes, acknowledged);
    let ids: Vec<_> = processes.members().iter().map(|member| member["id"].as_u64().unwrap()).collect();
    assert!(ids.iter().filter(|id| **id > 3).count() == 2, "ids are not given twice: {ids:?}");

    // A cluster with a majority must not be recovered.
    let mut alone = Processes::new();
    alone.add(&["--new-cluster"]);
    alone.nodes[0].end();
    let refused = alone.nodes[0].pentad(&["cluster", "recover", "--yes"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused).contains("nothing needs to be recovered"), "{}", text(&refused));
}

#[test]
fn f25_a_new_cluster_is_made_of_a_backup_of_a_node_and_of_one_of_a_store() {
    let mut processes = Processes::new();
    processes.add(&["--new-cluster"]);
    done(processes.pentad(&["put", "w0", "x"]));
    done(processes.pentad(&["put", "in", "a namespace", "--namespace", "n"]));
    processes.nodes[0].end();
    let backups = processes.path("backups");
    let backups = backups.to_str().unwrap();
    done(processes.nodes[0].pentad(&["backup", backups]));

    for of_a_store in [false, true] {
        let mut restored = Processes::new();
        let store = restored.path("n1");
        let mut from = backups.to_owned();
        if of_a_store {
            let plain = restored.path("plain");
            let plain = plain.to_str().unwrap();
            let run = |arguments: &[&str]| {
                let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
                done(command.args(["--store", plain]).args(arguments).output().unwrap())
            };
            run(&["put", "w0", "x"]);
            run(&["put", "in", "a namespace", "--namespace", "n"]);
            from = restored.path("of a store").to_str().unwrap().to_owned();
            run(&["backup", &from]);
        }
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("--store").arg(&store).args(["restore", &from, "--cluster"]);
        assert!(done(command.output().unwrap()).contains("restored: backup 1"));
        let again = command.output().unwrap();
        assert_eq!(again.status.code(), Some(2), "{}", text(&again));

        restored.add(&[]);
        assert_eq!(restored.nodes[0].store(), store);
        let first = restored.nodes[0].address.clone();
        restored.add(&["--join", &first]);
        restored.add(&["--join", &first]);
        until("all three vote", || restored.voters() == 3);
        check(&restored, 1);
        for node in &restored.nodes {
            let got = pentad_at(&node.address, &["get", "in", "--namespace", "n"]);
            assert_eq!(done(got), "a namespace", "of a store: {of_a_store}");
        }
    }
}

/// Regression: after `cluster recover` every backup failed, because its directory held "the backups of
/// another cluster". A restore revived revoked tokens without a warning.
#[test]
fn f25_f28_backups_go_on_after_a_recovery_and_a_restore_warns_of_revoked_tokens() {
    let mut processes = Processes::new();
    processes.add(&["--new-cluster"]);
    let own = processes.nodes[0].address.clone();
    let backups = processes.path("backups");
    let backups = backups.to_str().unwrap();
    let back_up = |processes: &Processes, value: &str| {
        until("it accepts writes", || processes.pentad(&["put", "k", value]).status.success());
        done(processes.pentad(&["backup", backups]))
    };
    assert!(back_up(&processes, "before").starts_with("backup 1:"));
    for name in ["lost first", "lost second"] {
        processes.add_in(name, &["--join", &own]);
        until("both vote", || processes.voters() == 2);
        drop(processes.nodes.pop());
        processes.nodes[0].kill();
        done(processes.nodes[0].pentad(&["cluster", "recover", "--yes"]));
        processes.nodes[0].start(&[]);
        back_up(&processes, name);
    }

    // A later member continues the backups without the survivor.
    processes.add_in("later", &["--join", &own]);
    until("both vote", || processes.voters() == 2);
    until("the survivor is removed", || {
        processes.pentad(&["cluster", "remove", "1"]);
        pentad_at(&processes.nodes[1].address, &["--json", "cluster", "members"])
            .stdout
            .split(|byte| *byte == b'{')
            .count()
            == 2
    });
    drop(processes.nodes.remove(0));
    assert!(back_up(&processes, "after").starts_with("backup 4:"));

    let mut restored = Processes::new();
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
    let output = command
        .arg("--store")
        .arg(restored.path("n1"))
        .args(["restore", backups, "--cluster"])
        .output()
        .unwrap();
    assert!(text(&output).contains("revoked after the last backup is valid again"), "{}", text(&output));
    restored.add(&[]);
    assert_eq!(done(restored.pentad(&["get", "k"])), "after");
}

/// Regression: no command showed which members an upgrade had reached.
#[test]
fn f28_members_and_status_show_the_version_of_each_member() {
    let version = env!("CARGO_PKG_VERSION");
    let mut processes = Processes::new();
    processes.add(&["--new-cluster"]);
    let own = processes.nodes[0].address.clone();
    processes.add(&["--join", &own]);
    until("both vote", || processes.voters() == 2);
    until("both report it", || {
        processes.members().iter().filter(|member| member["version"] == version).count() == 2
    });
    let table = done(pentad_at(&own, &["cluster", "members"]));
    assert_eq!(table.lines().filter(|line| line.ends_with(version)).count(), 2, "{table}");
    let status = done(pentad_at(&own, &["cluster", "status"]));
    assert!(status.contains(&format!("node 1: {version}, node 2: {version}")), "{status}");
}

/// Stops a node and starts it at another address.
fn move_node(node: &mut Node, arguments: &[&str]) {
    node.end();
    node.address = free_address();
    node.start(&[&["--moved"], arguments].concat());
}

#[test]
fn a_member_moves_to_another_address_and_so_do_all_at_once() {
    let mut processes = Processes::three();
    done(processes.pentad(&["put", "w0", "x"]));
    let addresses = |processes: &Processes| {
        let members = processes.members();
        let address = |member: &Value| member["address"].as_str().unwrap().to_owned();
        members.iter().map(address).collect::<Vec<_>>()
    };
    let own =
        |processes: &Processes| processes.nodes.iter().map(|node| node.address.clone()).collect::<Vec<_>>();
    for number in [2, 0] {
        move_node(&mut processes.nodes[number], &[]);
        until("all know the new address", || addresses(&processes) == own(&processes));
        until("all answer", || processes.members().iter().all(|member| member["reachable"] == true));
    }
    for node in &mut processes.nodes {
        node.end();
        node.address = free_address();
    }
    let first = processes.nodes[0].address.clone();
    processes.nodes[0].start(&["--moved"]);
    processes.nodes[1].start(&["--moved", "--join", &first]);
    processes.nodes[2].start(&["--moved", "--join", &first]);
    until("all know all addresses", || addresses(&processes) == own(&processes));
    done(processes.pentad(&["put", "w1", "x"]));
    check(&processes, 2);
}

#[test]
fn f25_a_cluster_is_backed_up_while_it_writes_and_comes_back_when_all_is_lost() {
    let mut processes = Processes::three();
    let backups = processes.path("backups");
    let backups = backups.to_str().unwrap();
    done(processes.pentad(&["put", "in", "a namespace", "--namespace", "n"]));
    let writer = Writer::start(&processes.endpoints());
    let take = |processes: &Processes, arguments: &[&str]| -> Value {
        let output = processes.pentad(&[&["--json", "backup", backups], arguments].concat());
        serde_json::from_str(&done(output)).unwrap()
    };
    let first = take(&processes, &[]);
    done(processes.pentad(&["put", "acknowledged", "before the backup"]));
    let second = take(&processes, &[]);
    writer.stop();
    assert!(second["sequence"].as_u64() > first["sequence"].as_u64());
    done(processes.pentad(&["put", "after", "the backup"]));

    // One node is lost, possibly the source of the last backup. Another one must take over.
    processes.nodes[1].kill();
    until("the others go on", || processes.pentad(&["put", "without", "one"]).status.success());
    assert_eq!(take(&processes, &["--keep", "2"])["given_up"], 1);

    // All nodes are lost.
    drop(processes.nodes.drain(..));
    let mut restored = Processes::new();
    let store = restored.path("n1");
    let restore = |number: &str, to: &std::path::Path| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.arg("--store").arg(to).args(["restore", backups, "--cluster", "--number", number]);
        done(command.output().unwrap())
    };
    restore("2", &store);
    restored.add(&[]);
    let own = restored.nodes[0].address.clone();
    restored.add(&["--join", &own]);
    until("both vote", || restored.voters() == 2);
    for node in &restored.nodes {
        let get = |arguments: &[&str]| pentad_at(&node.address, &[&["get"], arguments].concat());
        assert_eq!(done(get(&["acknowledged"])), "before the backup");
        assert_eq!(done(get(&["in", "--namespace", "n"])), "a namespace");
        assert_eq!(get(&["after"]).status.code(), Some(1), "it came later");
    }
    // The restored cluster is a new one and needs backups of its own.
    let refused = restored.pentad(&["backup", backups]);
    assert!(
        refused.status.code() == Some(2) && text(&refused).contains("another cluster"),
        "{}",
        text(&refused)
    );
}

/// An export once listed the namespaces with a linearizable read, and so failed without a majority.
#[test]
fn f21_a_minority_is_read_when_that_is_asked_for() {
    let mut processes = Processes::three();
    done(processes.pentad(&["put", "inner", "w", "--namespace", "n"]));
    done(processes.pentad(&["put", "k", "v"]));
    until("all have it", || {
        processes
            .nodes
            .iter()
            .all(|node| pentad_at(&node.address, &["get", "k", "--consistency", "eventual"]).status.success())
    });
    processes.nodes[0].kill();
    processes.nodes[1].kill();
    let alone = &processes.nodes[2].address;
    assert_eq!(done(pentad_at(alone, &["get", "k", "--consistency", "eventual"])), "v");
    assert_eq!(done(pentad_at(alone, &["scan", "--consistency", "eventual"])), "k\tv\n");
    let eventual =
        |arguments: &[&str]| done(pentad_at(alone, &[arguments, &["--consistency", "eventual"]].concat()));
    assert_eq!(eventual(&["get", "inner", "--namespace", "n"]), "w");
    assert_eq!(eventual(&["export", "-", "--format", "jsonl", "--no-namespaces"]).lines().count(), 1);
    assert!(eventual(&["export", "-", "--format", "jsonl"]).contains("inner"));
    assert_eq!(pentad_at(alone, &["get", "k"]).status.code(), Some(3));
}
