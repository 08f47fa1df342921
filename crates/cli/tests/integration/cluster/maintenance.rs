//! `compact` and `verify` on running nodes. Both verbs used to refuse `--endpoints`, so an operator had to stop a
//! node to check its files, and could not free their space on request.

use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pentad_client::Client;
use pentad_client::wire::CompactRequest;
use pentad_testkit::{files_below, until};

use super::processes::{Processes, pentad_at};
use crate::follow;
use crate::run::Ran;
use crate::support::Sandbox;

/// The segments of the store of a node that contain `text`, each with the offset of the text.
fn holding(node: &Path, text: &str) -> Vec<(PathBuf, usize)> {
    let find = |path: PathBuf| {
        let bytes = std::fs::read(&path).unwrap();
        bytes.windows(text.len()).position(|window| window == text.as_bytes()).map(|offset| (path, offset))
    };
    files_below(&node.join("groups/0/store-0001")).into_iter().filter_map(find).collect()
}

fn done(cluster: &Processes, arguments: &[&str]) -> Ran {
    let ran = Ran::from(cluster.pentad(arguments));
    assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.errors);
    ran
}

#[test]
fn f11_compact_frees_the_files_of_the_named_nodes_and_of_no_other() {
    let cluster = Processes::three();
    done(&cluster, &["put", "key", "the old value"]);
    done(&cluster, &["put", "key", "the new value"]);
    let stores: Vec<_> = cluster.nodes.iter().map(|node| node.store()).collect();
    until("all nodes have the value", || {
        stores.iter().all(|store| !holding(store, "the new value").is_empty())
    });
    let [first, second, third] = [0, 1, 2].map(|node| cluster.nodes[node].address.as_str());
    assert!(
        Ran::from(pentad_at(first, &["compact"])).text().starts_with(&format!("{first}: nothing to compact"))
    );
    let old = std::fs::File::open(&holding(stores[0], "the old value")[0].0).unwrap();

    let ran = Ran::from(pentad_at(&format!("{first},{second}"), &["compact", "--prune", "--json"]));
    assert_eq!(ran.code, 0, "{}", ran.errors);
    assert!(ran.errors.contains(&format!("not named there: {third}")), "{}", ran.errors);
    // The command once reported plain success, although the old value was still on the disk.
    let warning = format!("{first}: deleted values may remain in the Raft log");
    assert!(ran.errors.contains(&warning), "{}", ran.errors);
    let reports = ran.json();
    assert_eq!(reports.iter().map(|report| &report["node"]).collect::<Vec<_>>(), [first, second]);
    assert!(reports.iter().all(|report| report["pruned_commits"] == 2 && report["segments_before"] != 0));
    let have_old: Vec<_> = stores.iter().map(|store| !holding(store, "the old value").is_empty()).collect();
    assert_eq!(have_old, [false, false, true]);
    until("no snapshot keeps the old segment", || old.metadata().unwrap().nlink() == 0);
    assert_eq!(done(&cluster, &["get", "key"]).text(), "the new value");
    done(&cluster, &["put", "key", "a later value"]);
}

#[test]
fn f44_a_standalone_server_has_no_raft_log_to_warn_of() {
    let sandbox = Sandbox::new();
    let (_server, url) = follow::serve(&sandbox, "served", &["--standalone"]);
    follow::done(&sandbox, &url, "put key value");
    let errors = follow::done(&sandbox, &url, "compact --prune").errors;
    assert!(errors.contains("pruned 1 commit") && !errors.contains("Raft log"), "{errors}");
}

#[test]
fn f03_verify_names_the_node_with_damage_and_goes_on_after_one_that_is_down() {
    let mut cluster = Processes::three();
    done(&cluster, &["put", "key", "a sound value"]);
    let sound = done(&cluster, &["verify"]);
    for (line, node) in sound.text().lines().zip(&cluster.nodes) {
        assert!(line.starts_with(&format!("{}: sound: ", node.address)), "{line}");
    }
    assert_eq!((sound.text().lines().count(), &*sound.errors), (3, ""));

    until("the node has applied the put", || {
        let status = Ran::from(pentad_at(&cluster.nodes[1].address, &["cluster", "status", "--json"]));
        status.json()[0]["sequence"] == 1
    });
    let (path, offset) = holding(cluster.nodes[1].store(), "a sound value").remove(0);
    std::fs::File::options().write(true).open(path).unwrap().write_all_at(b"A", offset as u64).unwrap();
    cluster.nodes[0].kill();
    let ran = Ran::from(cluster.pentad(&["verify", "--json"]));
    let [down, damaged, good] = [0, 1, 2].map(|node| cluster.nodes[node].address.as_str());
    assert_eq!(ran.code, 3);
    assert!(ran.errors.contains(&format!("verify has failed on {down}, {damaged}\n")), "{}", ran.errors);
    assert!(ran.errors.contains(&format!("{damaged}: the replica is damaged in 1 region")), "{}", ran.errors);
    let reports = ran.json();
    assert_eq!(reports.iter().map(|report| &report["node"]).collect::<Vec<_>>(), [damaged, good]);
    assert_eq!(
        (&reports[0]["damage"][0]["key"], &reports[1]["damage"]),
        (&"key".into(), &serde_json::json!([]))
    );
}

#[tokio::test]
async fn the_deadline_of_the_client_does_not_end_the_work() {
    let mut cluster = Processes::new();
    cluster.add(&["--new-cluster"]);
    done(&cluster, &["put", "key", "value"]);
    let address = cluster.endpoints();
    let client = Client::connect([&address]).await.unwrap().with_deadline(Duration::ZERO);
    // The second call waits for the first one.
    let (compacted, verified) = tokio::join!(
        client.cluster().compact(&address, CompactRequest::default(), drop),
        client.cluster().verify(&address, drop),
    );
    assert_eq!(compacted.unwrap().damaged_segments, 0);
    let (verified, damage) = verified.unwrap();
    assert!(verified.entries > 0 && damage.is_empty(), "{verified:?} {damage:?}");
}

#[test]
fn f24_compact_and_verify_need_the_scope_admin() {
    let sandbox = crate::support::Sandbox::new();
    sandbox.done(&["certs", "ca", "ca"]);
    sandbox.done(&["certs", "node", "--ca", "ca", "--out", "node", "127.0.0.1"]);
    sandbox.write("client/ca.crt", sandbox.read("ca/ca.crt"));
    let mut cluster = Processes::with_certs(sandbox.path("node"));
    cluster.add(&["--new-cluster"]);
    let (certs, token) = (sandbox.path("client"), sandbox.path("token"));
    for (scope, code) in [("read,write", 3), ("admin", 0)] {
        sandbox.write("token", done(&cluster, &["token", "create", "--scope", scope]).bytes);
        for verb in ["compact", "verify"] {
            let arguments =
                ["--certs", certs.to_str().unwrap(), "--token-file", token.to_str().unwrap(), verb];
            let ran = Ran::from(pentad_at(&cluster.endpoints(), &arguments));
            let is_refused = ran.errors.contains("lacks the scope admin");
            assert_eq!((ran.code, is_refused), (code, code != 0), "{verb} with {scope}: {}", ran.errors);
        }
    }
}

#[test]
fn a_node_keeps_the_retention_of_its_settings() {
    let mut cluster = Processes::new();
    let file = cluster.path("node.toml");
    std::fs::write(&file, "retention = \"all\"\n").unwrap();
    cluster.add(&["--config", file.to_str().unwrap(), "--new-cluster"]);
    assert!(cluster.pentad(&["put", "k", "v"]).status.success());
    let node = &mut cluster.nodes[0];
    for (restart, expected) in [(&[][..], "all commits"), (&["--retention", "4096"], "4.0 KiB")] {
        node.end();
        node.start(restart);
        node.end();
        let stats = node.pentad(&["stats", "--json"]).stdout;
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&stats).unwrap()["retention"], expected);
        node.start(&[]);
    }
    let refused = node.pentad(&["serve", "--retention", "some"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("expected `all` or a number of bytes"));
}
