//! Tests `--namespace`, and the listing and dropping of namespaces.

use crate::support::Sandbox;

#[test]
fn namespaces_are_made_by_writing_listed_and_dropped() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "own"]);
    sandbox.done(&["--namespace", "orders", "put", "k", "an order"]);
    sandbox.done(&["incr", "n", "--namespace", "counts\n"]);
    assert_eq!(sandbox.done(&["get", "k"]).text(), "own");
    assert_eq!(sandbox.done(&["get", "k", "--namespace", "orders"]).text(), "an order");
    assert_eq!(sandbox.done(&["scan", "--namespace", "orders"]).text(), "k\tan order\n");
    assert_eq!(sandbox.done(&["scan"]).text(), "k\town\n");
    assert_eq!(sandbox.done(&["namespaces"]).text(), "counts\\x0a\norders\n");
    let listed = sandbox.done(&["namespaces", "--json"]);
    assert_eq!(listed.text(), "{\"namespaces\":[\"counts\\n\",\"orders\"]}\n");
    let absent = sandbox.run(&["get", "k", "--namespace", "users"]);
    assert_eq!(absent.code, 1);
    assert!(absent.errors.contains("there is no namespace \"users\""), "{}", absent.errors);
    let dropped = sandbox.done(&["namespaces", "--drop", "orders"]);
    assert_eq!(dropped.text(), "dropped the namespace \"orders\"\n");
    assert_eq!(sandbox.done(&["namespaces"]).text(), "counts\\x0a\n");
    assert_eq!(sandbox.run(&["scan", "--namespace", "orders"]).code, 1);
    assert_eq!(sandbox.run(&["namespaces", "--drop", "orders"]).code, 1);
    assert_eq!(sandbox.done(&["get", "k"]).text(), "own");
}

#[test]
fn an_export_leaves_out_namespaces_only_on_request() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "own"]);
    assert_eq!(sandbox.done(&["export", "own.tsv"]).errors, "");
    sandbox.done(&["--namespace", "orders", "put", "k", "an order"]);
    let refused = sandbox.run(&["export", "own.tsv", "--force"]);
    assert!(refused.code == 2 && refused.errors.contains("the namespaces \"orders\""), "{refused:?}");
    sandbox.done(&["export", "own.tsv", "--force", "--no-namespaces"]);
    assert_eq!(sandbox.read("own.tsv"), b"key\tvalue\nk\town\n");
    assert_eq!(sandbox.done(&["--namespace", "orders", "export", "orders.tsv"]).errors, "");
    assert_eq!(sandbox.read("orders.tsv"), b"key\tvalue\nk\tan order\n");
}

/// Damages the value of the entry that registers a namespace.
pub(crate) fn damage_registration(sandbox: &Sandbox, namespace: &str) {
    let name = format!("pentad/namespace/{namespace}").into_bytes();
    let logs = std::fs::read_dir(sandbox.path("store")).unwrap().map(|file| file.unwrap().path());
    for path in logs.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(name.len()).position(|window| window == name) {
            bytes[(at + name.len()).next_multiple_of(8)] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }
}

#[test]
fn f03_a_namespace_with_a_corrupt_registration_is_reported_and_repaired() {
    let sandbox = Sandbox::new();
    sandbox.done(&["--namespace", "kept", "put", "k", "in kept"]);
    sandbox.done(&["--namespace", "lost", "put", "k", "in lost"]);
    damage_registration(&sandbox, "lost");
    let listed = sandbox.run(&["namespaces"]);
    assert_eq!((listed.code, listed.text()), (3, "kept\n"));
    assert!(listed.errors.contains("not all namespaces"), "{listed:?}");
    for refused in [&["--namespace", "lost", "get", "k"][..], &["--namespace", "new", "put", "k", "v"]] {
        let ran = sandbox.run(refused);
        assert!(ran.code == 3 && ran.errors.contains("`pentad repair`"), "{refused:?}: {ran:?}");
    }
    sandbox.done(&["--namespace", "kept", "put", "l", "more"]);
    let repaired = sandbox.run(&["repair", "new"]);
    assert!(repaired.all().contains("\"recovered-2\""), "{repaired:?}");
    let ran: crate::run::Ran =
        sandbox.pentad_on("new", &["--namespace", "recovered-2", "get", "k"]).output().unwrap().into();
    assert_eq!((ran.code, ran.text()), (0, "in lost"));
}

/// The records of their tables kept the names of dropped namespaces.
#[test]
fn f44_an_export_names_no_dropped_namespace() {
    let sandbox = Sandbox::new();
    for name in ["gone-now", "gone-earlier", "kept"] {
        sandbox.done(&["put", "--namespace", name, "--table=t", "--key-type=i8", "5", "1"]);
    }
    sandbox.done(&["namespaces", "--drop=gone-now"]);
    // The engine leaves the record behind, as the command of version 0.1.2 did.
    pentad_engine::Store::open(sandbox.path("store")).unwrap().drop_namespace("gone-earlier").unwrap();
    let rows = sandbox.done(&["export", "-", "--format=jsonl", "--all-namespaces"]).json();
    assert_eq!(rows.iter().filter(|row| row["namespace"] == "pentad-tables").count(), 1, "{rows:?}");

    assert_eq!(sandbox.run(&["namespaces", "--drop=gone-earlier"]).code, 1);
    assert_eq!(sandbox.done(&["scan", "--count", "--namespace=pentad-tables"]).text(), "1\n");
}
