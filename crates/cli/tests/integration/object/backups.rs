//! Backups of a store and of a cluster on object storage.

use std::fs;

use super::shell::Shell;

#[test]
fn f25_backups_in_a_directory_of_objects_are_incremental_and_come_back() {
    backups_come_back(&Shell::new());
}

pub(super) fn backups_come_back(shell: &Shell) {
    // Together they are longer than one object.
    let values = ["a", "b", "c"].map(|name| (name, shell.tree(name, 3)));
    for (source, name) in [("--store store", "s"), ("--endpoints NODE", "c")] {
        let backup =
            |rest| shell.done(&format!("{source} --json backup URL/of-{name}{rest}")).json().remove(0);
        shell.done(&format!("{source} import tree"));
        assert!(backup("")["copied_bytes"].as_u64().unwrap() > 9 << 20);
        for (value, rest) in [("2", "/"), ("3", " --keep 2")] {
            shell.done(&format!("{source} --namespace n put k {value}"));
            assert!(backup(rest)["copied_bytes"].as_u64().unwrap() < 1 << 20);
        }
        let listed = shell.done(&format!("backups URL/of-{name} --json")).json();
        assert_eq!(listed.iter().map(|backup| &backup["number"]).collect::<Vec<_>>(), [2, 3]);
        for (value, option) in [("2", "--number 2"), ("3", "--cluster")] {
            let store = format!("--store {name}{value}");
            shell.done(&format!("{store} restore URL/of-{name} {option}"));
            assert_eq!(shell.done(&format!("{store} --namespace n get k")).text(), value);
            for (key, bytes) in &values {
                assert!(shell.done(&format!("{store} get {key}")).bytes == *bytes);
            }
        }
    }
    shell.ends("--store store backup URL/of-c", 2, "another cluster");
    shell.ends("backups URL/nothing", 2, "there are no backups");
}

#[test]
fn f25_removed_backups_free_their_objects_and_damaged_ones_make_no_store() {
    let shell = Shell::new();
    let sandbox = &shell.both.sandbox;
    let long_chunk = || {
        let mut chunks = fs::read_dir(sandbox.path("objects/chunks")).unwrap().map(Result::unwrap);
        chunks.find(|chunk| chunk.metadata().unwrap().len() > 1 << 20).map(|chunk| chunk.path())
    };
    shell.tree("long", 1);
    shell.done("--store store import tree");
    shell.done("--store store backup URL");
    let path = long_chunk().unwrap();
    let mut bytes = sandbox.read(&path);
    bytes[500_000] ^= 1;
    sandbox.write(&path, bytes);
    shell.ends("--store new restore URL", 3, "damaged");
    assert!(!sandbox.path("new").exists());

    shell.done("--store store del long");
    shell.done("--store store compact --prune");
    shell.done("--store store backup URL --keep 1");
    assert_eq!(long_chunk(), None);
    shell.done("--store new restore URL");
}

#[cfg(target_os = "linux")]
#[test]
fn f37_a_directory_in_use_is_backed_up_and_an_idle_one_causes_no_write() {
    use crate::follow::Follower;

    let shell = Shell::new();
    let sandbox = &shell.both.sandbox;
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    store.put("key", "1").unwrap();
    shell.done("--store store backup URL/single");
    store.close().unwrap();

    let follower = Follower::start(shell.command("--store store backup URL/busy --follow"));
    follower.wait_for(2);
    shell.done("--store store put key 2");
    follower.wait_for(3);
    let rounds = follower.wait_until_idle();
    assert!(rounds < 10, "{rounds} rounds for one commit");
    // Each round has an index, and so has the first cleanup.
    assert_eq!(
        fs::read_dir(sandbox.path("objects/busy/index")).unwrap().count(),
        follower.rounds().len() + 1
    );
}
