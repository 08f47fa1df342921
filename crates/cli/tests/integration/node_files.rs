//! The files of a stopped node can be read through the node's directory, but not changed through any path.

use crate::both::Both;
use crate::support::Sandbox;

#[test]
fn cluster_init_turns_a_store_into_a_node_once() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "key", "value"]);
    assert!(sandbox.done(&["cluster", "init"]).text().contains("is now the first node"));
    assert_eq!(sandbox.done(&["--json", "cluster", "init"]).json()[0]["changed"], false);
    assert_eq!(sandbox.done(&["get", "key"]).text(), "value");
    assert!(sandbox.run(&["put", "key", "other"]).errors.contains("--endpoints"));
}

#[test]
fn a_stopped_nodes_directory_is_read_and_never_written_to() {
    let sandbox = node_that_was_stopped();
    let on = |store: &str, arguments: &[&str]| {
        crate::run::Ran::from(sandbox.pentad_on(store, arguments).output().unwrap())
    };
    assert_eq!(on("node", &["get", "first"]).text(), "1");
    for arguments in [
        &["scan"][..],
        &["info", "first"],
        &["log"],
        &["stats"],
        &["verify"],
        &["namespaces"],
        &["export", "out.tsv"],
        &["backup", "backups"],
        &["repair", "repaired"],
    ] {
        let ran = on("node", arguments);
        assert_eq!(ran.code, 0, "{arguments:?}: {}", ran.errors);
    }
    for store in ["node", "node/groups/0/store-0001"] {
        for arguments in [
            &["put", "k", "v"][..],
            &["del", "first"],
            &["incr", "first"],
            &["expire", "first", "--never"],
            &["import", "out.tsv"],
            &["prune", "--keep", "0"],
            &["compact"],
            &["restore", "backups"],
            &["namespaces", "--drop", "n"],
        ] {
            let refused = on(store, arguments);
            assert!(
                refused.code == 2 && refused.errors.contains("--endpoints"),
                "{store} {arguments:?}: {refused:?}"
            );
        }
    }
    assert_eq!(on("node", &["scan"]).text(), "first\t1\n");
}

fn node_that_was_stopped() -> Sandbox {
    Both::new().into_files()
}
