//! Commands that must fail and must leave nothing behind.

use crate::support::Sandbox;

#[test]
fn reading_never_creates_a_store() {
    let sandbox = Sandbox::new();
    for arguments in [
        &["get", "k"][..],
        &["del", "k"],
        &["scan"],
        &["log"],
        &["stats"],
        &["bound"],
        &["put", "--table", "t", "k", "1"],
        &["verify"],
        &["compact"],
        &["export", "out"],
        &["export", "out.tsv"],
    ] {
        let ran = sandbox.run(arguments);
        assert_eq!(ran.code, 3, "{arguments:?}: {ran:?}");
        assert!(ran.errors.starts_with("pentad: "), "{}", ran.errors);
        assert_eq!(std::fs::read_dir(sandbox.path("")).unwrap().count(), 0, "{arguments:?} left something");
    }
}

/// The message said that only `import` and `put` create a store.
#[test]
fn a_missing_store_names_the_verbs_that_create_one() {
    for line in
        ["put k v", "incr k", "txn -", "import - --format tsv", "bound 1MB", "del k", "expire k --never"]
    {
        let sandbox = Sandbox::new();
        let words = Vec::from_iter(line.split(' '));
        let is_named = sandbox.run(&["get", "k"]).errors.contains(&format!("`{}", words[0]));
        sandbox.run(&words);
        assert_eq!(sandbox.path("store").exists(), is_named, "{line}");
    }
}

/// `put --table` failed with nothing but the advice that `put` creates a store.
#[test]
fn a_missing_store_asks_for_the_key_type_of_a_table() {
    for line in ["put --table t k 1", "import - --format tsv --table t"] {
        let ran = Sandbox::new().run(&Vec::from_iter(line.split(' ')));
        assert!(ran.code == 3 && ran.errors.contains("needs --key-type"), "{line}: {ran:?}");
    }
}

#[test]
fn a_store_must_be_named() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
    let output = command.env("PENTAD_STORE", "").args(["get", "k"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    insta::assert_snapshot!(
        String::from_utf8(output.stderr).unwrap(),
        @"pentad: no store was given; name a directory with --store DIR or PENTAD_STORE, or a cluster with --endpoints HOST:PORT,…"
    );
}

/// A list of nodes without `pentad://` became a local directory, and the write reported success.
#[test]
fn f31_a_list_of_nodes_opens_only_an_existing_directory() {
    let (sandbox, nodes) = (Sandbox::new(), "a:7420,b:7420");
    sandbox.done(&["put", "k", "v"]);
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.current_dir(sandbox.path("")).args(arguments).output().unwrap()
    };
    for arguments in [
        &["--store", nodes, "put", "k", "v"][..],
        &["copy", "store", nodes],
        &["--store", "store", "export", nodes],
        &["--store", "store", "backup", nodes],
    ] {
        let ran = run(arguments);
        assert_eq!(ran.status.code(), Some(2), "{arguments:?}: {ran:?}");
        assert!(String::from_utf8_lossy(&ran.stderr).contains("pentad://"), "{ran:?}");
        assert!(!sandbox.path(nodes).exists(), "{arguments:?}");
    }
    assert!(run(&["copy", "store", &format!("./{nodes}")]).status.success());
    assert_eq!(run(&["--store", nodes, "get", "k"]).stdout.trim_ascii(), b"v");
}

/// These inputs were read whole, so a wrong path took all the memory of the machine.
#[test]
fn f14_an_endless_file_is_refused_before_it_fills_the_memory() {
    pentad_testkit::needs_linux!("ulimit -v");
    let sandbox = Sandbox::new();
    sandbox.write("empty.bin", "");
    for (arguments, expected) in [
        ("--store store txn /dev/zero", "line 1: it has a NUL"),
        ("--store store import empty.bin --format simd-r-drive --keys /dev/zero", "limit of 65535 bytes"),
        ("serve --config /dev/zero", "limit of 16777216 bytes"),
    ] {
        let script = format!("ulimit -v 1048576; exec \"$0\" {arguments}");
        let output =
            sandbox.program("sh").args(["-c", &script, env!("CARGO_BIN_EXE_pentad")]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(expected), "{arguments}: {message}");
    }
}
