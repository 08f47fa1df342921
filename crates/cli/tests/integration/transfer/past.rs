//! `copy --at` and `export --at` bring deleted entries back into a running store.

use std::process::Stdio;

use pentad_keyspace::{Batch, Keyspace as _, wait};
use pentad_local_backend::Directory;
use pentad_testkit::{Process, free_address};

use crate::run::Ran;
use crate::support::Sandbox;

/// Deletes a prefix and drops a namespace, calls `restart`, and undoes both.
fn undo_in(sandbox: &Sandbox, store: &str, mut restart: impl FnMut()) {
    let run = |command: &mut std::process::Command| Ran::from(command.output().unwrap());
    let done = |ran: Ran| {
        assert_eq!(ran.code, 0, "{}", ran.errors);
        ran
    };
    let verb = |line: &str| done(run(&mut sandbox.pentad_on(store, &Vec::from_iter(line.split(' ')))));
    let copy = |options: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        run(command.current_dir(sandbox.path("")).args(["copy", store, store]).args(options.split(' ')))
    };
    // Enough data that the close writes a checkpoint.
    sandbox.write(
        "rows.tsv",
        String::from_iter((0..1000).map(|row| format!("row:{row}\t{}\n", "v".repeat(400)))),
    );
    for line in
        ["import rows.tsv", "put user:1 ada --ttl 1h", "put other old", "put 17 tea --namespace orders"]
    {
        verb(line);
    }
    verb("put 1 first --namespace again");
    let deadline = |key: &str| verb(&format!("info {key} --json")).json()[0]["expires"].clone();
    let (expires, at) = (deadline("user:1"), verb("stats --json").json()[0]["sequence"].clone());
    assert!(!expires.is_null());
    for line in ["del user:1", "put other new", "namespaces --drop orders", "namespaces --drop again"] {
        verb(line);
    }
    verb("put 2 second --namespace again");
    restart();

    let exported = verb(&format!("export - --format jsonl --at {at} --prefix user:"));
    assert_eq!(Vec::from_iter(exported.json().iter().map(|row| row["value"].clone())), ["ada"]);
    assert!(copy(&format!("--at {at} --prefix user: --no-namespaces")).errors.contains("--force"));
    assert!(copy("--force").errors.contains("it is the source"));
    assert!(copy("--at 999999 --force").errors.contains("does not exist yet"));
    done(copy(&format!("--at {at} --prefix user: --no-namespaces --force")));
    if store.starts_with("pentad://") {
        let refused = copy(&format!("--at {at} --force"));
        assert!(refused.code == 2 && refused.errors.contains("--namespace NAME"), "{refused:?}");
    }
    done(copy(&format!("--at {at} --namespace orders")));
    done(copy(&format!("--at {at} --namespace again --force")));
    assert_eq!((deadline("user:1"), verb("get other").text()), (expires, "new"));
    assert_eq!(verb("get 17 --namespace orders").text(), "tea");
    assert_eq!(verb("scan --namespace again").text(), "1\tfirst\n2\tsecond\n");
}

#[test]
fn f37_an_older_prefix_and_namespace_return_into_a_directory() {
    undo_in(&Sandbox::new(), "store", || ());
}

/// The copy and the export left out a namespace that was dropped since, and succeeded.
#[test]
fn f47_an_older_commit_has_the_namespaces_that_were_dropped_since() {
    let sandbox = Sandbox::new();
    let verb = |line: &str| sandbox.done(&Vec::from_iter(line.split(' ')));
    verb("put 17 tea --namespace orders");
    let at = verb("stats --json").json()[0]["sequence"].clone();
    for line in ["namespaces --drop orders", "put k v --namespace later", "namespaces --drop later"] {
        verb(line);
    }

    let exported = verb(&format!("export - --format jsonl --all-namespaces --at {at}"));
    assert_eq!(Vec::from_iter(exported.json().iter().map(|row| row["namespace"].clone())), ["orders"]);
    let mut copy = sandbox.program(env!("CARGO_BIN_EXE_pentad"));
    let copied = Ran::from(copy.args(["copy", "store", "store", "--at", &at.to_string()]).output().unwrap());
    assert_eq!(copied.code, 0, "{}", copied.errors);
    assert_eq!((verb("namespaces").text(), verb("get 17 --namespace orders").text()), ("orders\n", "tea"));
}

#[test]
fn f37_an_older_commit_leaves_renewed_and_leased_keys_alone() {
    let sandbox = Sandbox::new();
    let run = |line: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        let ran = Ran::from(command.current_dir(sandbox.path("")).args(line.split(' ')).output().unwrap());
        assert_eq!(ran.code, 0, "{}", ran.errors);
        ran
    };
    {
        let keys = Directory::new(pentad_engine::Store::open(sandbox.path("store")).unwrap());
        wait(keys.open_namespace(pentad_etcd::LEASES)).unwrap();
        let mut batch = Batch::new();
        batch.put("lock", "held").put("released", "held").put("order", "tea");
        batch.in_namespace(pentad_etcd::LEASES).put("klock", [7; 8]).put("kreleased", [7; 8]);
        wait(keys.commit(batch)).unwrap();
    }
    run("--store store put released plain");
    run("--store store put session old --ttl 1s");
    let at = run("--store store stats --json").json()[0]["sequence"].clone();
    std::thread::sleep(std::time::Duration::from_millis(1_100));
    run("--store store put session new");
    run("--store store del order released");
    let written = || run("--store store info lock --json").json()[0]["sequence"].as_u64().unwrap();
    let leased_at = written();

    let copied = run(&format!("copy store store --at {at} --force"));
    let warning = r#"left out 1 key with a lease of etcd, such as "lock""#;
    assert!(copied.errors.contains(warning), "{}", copied.errors);
    assert_eq!(run("--store store scan").text(), "lock\theld\norder\ttea\nreleased\tplain\nsession\tnew\n");
    assert_eq!(written(), leased_at);
    let exported = run("--store store export - --format tsv");
    assert!(exported.errors.contains(warning) && !exported.text().contains("lock"), "{exported:?}");
    assert!(!run("--store store export - --format tsv --prefix order").errors.contains("with a lease"));
    run("copy store moved");
    assert_eq!(run("--store moved scan").text(), "order\ttea\nreleased\tplain\nsession\tnew\n");
    assert!(!run("--store moved namespaces").text().contains(pentad_etcd::LEASES));
}

#[test]
fn an_import_from_a_server_leaves_out_leased_keys() {
    let sandbox = Sandbox::new();
    {
        let keys = Directory::new(pentad_engine::Store::open(sandbox.path("served")).unwrap());
        wait(keys.open_namespace(pentad_etcd::LEASES)).unwrap();
        let mut batch = Batch::new();
        batch.put("lock", "held").put("order", "tea");
        batch.in_namespace(pentad_etcd::LEASES).put("klock", [7; 8]);
        wait(keys.commit(batch)).unwrap();
    }
    let command = |line: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.current_dir(sandbox.path("")).args(line.split(' '));
        command
    };
    let address = free_address();
    let mut serve = command(&format!("serve --store served --listen {address} --insecure"));
    let _server = Process::serve(serve.stderr(Stdio::null())).0;

    let imported = Ran::from(command(&format!("--store new import pentad://{address}")).output().unwrap());
    let warning = r#"left out 1 key with a lease of etcd, such as "lock""#;
    assert!(imported.errors.contains(warning), "{imported:?}");
    assert_eq!(Ran::from(command("--store new scan").output().unwrap()).text(), "order\ttea\n");
}

#[test]
fn f37_an_older_prefix_and_namespace_return_into_a_restarted_server_and_node() {
    for kind in ["--standalone", "--new-cluster"] {
        let (sandbox, address) = (Sandbox::new(), free_address());
        let serve = || {
            let mut command = sandbox.pentad(&["serve", "--listen", &address, "--insecure", kind]);
            Process::serve(command.stderr(Stdio::null())).0
        };
        let mut server = serve();
        undo_in(&sandbox, &format!("pentad://{address}"), || {
            let pid = rustix::process::Pid::from_child(&server);
            rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
            assert!(server.wait().unwrap().success());
            server = serve();
        });
    }
}
