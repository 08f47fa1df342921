//! An export round-trips through import, or it is refused.

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

fn on_copy(sandbox: &Sandbox, arguments: &[&str]) -> Ran {
    sandbox.pentad_on("copy", arguments).output().unwrap().into()
}

/// Each of these losses got a note, and exit code 0.
#[test]
fn f47_one_refusal_names_all_options_before_the_first_write() {
    let sandbox = Sandbox::new();
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    let mut batch = pentad_engine::Batch::new();
    batch.put_hashed(7, "no key").put(".gitignore", "*.log\n#\r").put("a.log", "=1+1");
    store.commit(batch).unwrap();
    store.close().unwrap();
    for line in ["put session v --ttl 1h", "put k v --namespace n", "put --table t --key-type u8 1 2"] {
        sandbox.done(&Vec::from_iter(line.split(' ')));
    }
    let parts = "--no-namespaces --skip-expiring --skip-hashed --skip-tables";
    for (output, options) in [
        ("- --format=jsonl", "--skip-hashed".to_owned()),
        ("- --format=csv", format!("--formulas-as-text {parts}")),
        ("- --format=tsv", format!("--escaped --formulas-as-text {parts}")),
        ("- --format=lines", format!("--drop-keys --escaped {parts}")),
        ("out", format!("--all {parts}")),
    ] {
        let export =
            |options| sandbox.run(&Vec::from_iter(format!("export {output} {options}").split_whitespace()));
        let refused = export("");
        assert!(refused.code == 2 && refused.errors.contains(&format!("or add {options}\n")), "{refused:?}");
        assert!(refused.bytes.is_empty() && !sandbox.path("out").exists());
        assert_eq!(export(&options).code, 0, "{output}");
    }
}

#[test]
fn f47_a_directory_is_refused_exactly_if_its_import_would_skip_a_file() {
    for (key, is_hidden) in
        [("a/kept.log", false), ("a/b/x.log", true), ("out/x", true), ("a/out/x", false), ("a/.git", true)]
    {
        let sandbox = Sandbox::new();
        for (key, value) in [(".gitignore", "*.log\n/out/\n"), ("a/.gitignore", "!kept.log"), (key, "")] {
            assert_eq!(sandbox.run_with(&["put", key, "-"], value.as_bytes()).code, 0);
        }
        assert_eq!(sandbox.run(&["export", "refused"]).errors.contains("--all"), is_hidden, "{key}");
        sandbox.done(&["export", "tree", "--all"]);
        on_copy(&sandbox, &["import", "tree"]);
        assert_eq!(on_copy(&sandbox, &["get", key]).code, i32::from(is_hidden), "{key}");
    }
}

/// A stored `=HYPERLINK(…)` ran in the spreadsheet of the person who opened the export.
#[test]
fn f47_no_cell_runs_as_a_formula_unless_the_user_asks_for_exact_bytes() {
    let sandbox = Sandbox::new();
    for (key, value) in [("@a", "'=1"), ("b", "-5"), ("c", "=1+1")] {
        sandbox.done(&["put", key, value]);
    }
    assert!(sandbox.run(&["export", "out.csv"]).errors.contains("--formulas-as-text"));
    sandbox.done(&["export", "out.csv", "--formulas-as-text"]);
    assert_eq!(sandbox.read("out.csv"), b"key,value\n'@a,''=1\nb,-5\nc,'=1+1\n");
    assert_eq!(sandbox.done(&["export", "-", "--format=tsv", "--exact"]).text(), "@a\t'=1\nb\t-5\nc\t=1+1\n");
}

#[cfg(unix)]
#[test]
fn f47_an_export_is_private_and_a_replaced_file_keeps_its_mode() {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    let sandbox = Sandbox::new();
    let mode = |path| fs::metadata(sandbox.path(path)).unwrap().permissions().mode() & 0o777;
    sandbox.done(&["put", "a/password", "secret"]);
    for (output, file) in [("all.jsonl", "all.jsonl"), ("tree", "tree/a/password")] {
        sandbox.done(&["export", output]);
        assert_eq!(mode(file), 0o600);
        fs::set_permissions(sandbox.path(file), fs::Permissions::from_mode(0o640)).unwrap();
        sandbox.done(&["export", output, "--force"]);
        assert_eq!(mode(file), 0o640);
    }
    assert_eq!([mode("tree"), mode("tree/a")], [0o700; 2]);
}

/// The tokens of a test server opened the live one, and a revoked token came back.
#[test]
fn f47_tokens_are_imported_only_into_an_empty_store_or_on_request() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "id", "record", "--namespace=pentad-tokens"]);
    sandbox.done(&["export", "all.jsonl"]);
    let has_token = || on_copy(&sandbox, &["get", "id", "--namespace=pentad-tokens"]).code == 0;
    on_copy(&sandbox, &["import", "all.jsonl"]);
    assert!(has_token());

    on_copy(&sandbox, &["del", "id", "--namespace=pentad-tokens"]);
    assert_eq!(on_copy(&sandbox, &["export", "-", "--format=jsonl"]).text(), "");
    let imported = on_copy(&sandbox, &["import", "all.jsonl"]);
    assert!(imported.code == 0 && imported.errors.contains("--tokens") && !has_token(), "{imported:?}");
    on_copy(&sandbox, &["import", "all.jsonl", "--tokens"]);
    assert!(has_token());
}

#[test]
fn f47_an_expired_row_deletes_no_live_entry() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "session", "renewed"]);
    sandbox.write("old.jsonl", r#"{"key":"session","value":"old","expires_ns":1000000000000000000}"#);
    assert!(sandbox.done(&["import", "old.jsonl"]).errors.contains("1 row whose deadline has passed"));
    assert_eq!(sandbox.done(&["get", "session"]).text(), "renewed");
}

/// `copy --at --prefix user` took back the puts into the table `users`.
#[test]
fn f47_a_plain_prefix_takes_a_table_only_on_request() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "--table=users", "--key-type=u8", "1", "2"]);
    sandbox.done(&["put", "user:1", "Ada"]);
    assert!(
        sandbox.run(&["export", "-", "--format=jsonl", "--prefix=user"]).errors.contains("--with-tables")
    );
    let copy = |options: &[&str]| {
        let mut copy = sandbox.program(env!("CARGO_BIN_EXE_pentad"));
        Ran::from(
            copy.args(["copy", "store", "copy", "--prefix=user", "--force"]).args(options).output().unwrap(),
        )
    };
    assert!(copy(&[]).errors.contains("--skip-tables") && !sandbox.path("copy").exists());
    // A table has a definition and a row.
    for (option, rows) in [("--skip-tables", 1), ("--with-tables", 3)] {
        assert_eq!(copy(&[option]).code, 0);
        assert_eq!(on_copy(&sandbox, &["export", "-", "--format=jsonl"]).json().len(), rows);
    }
}

#[test]
fn f47_a_table_follows_its_rows_into_a_namespace_and_changes_no_key_type() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "--namespace=n", "--table=t", "--key-type=u8", "1", "2"]);
    sandbox.done(&["export", "n.jsonl", "--namespace=n"]);
    on_copy(&sandbox, &["import", "n.jsonl", "--namespace=m"]);
    assert_eq!(on_copy(&sandbox, &["scan", "--namespace=m", "--table=t"]).text(), "1\t2\n");

    on_copy(&sandbox, &["put", "--table=t", "--key-type=i8", "5", "6"]);
    let refused = on_copy(&sandbox, &["import", "n.jsonl"]);
    assert!(refused.code == 2 && refused.errors.contains("has keys of the type"), "{refused:?}");
    assert_eq!(on_copy(&sandbox, &["scan", "--table=t"]).text(), "5\t6\n");
}

/// The export that rescues the last node of a cluster held only the main keyspace.
#[test]
fn a_rescue_export_carries_all_namespaces_and_comes_back() {
    const ROWS: &str = r#"{"key":"first","value":"1"}
{"namespace":"a \"b\"","key":"first","value_base64":"/w==","expires_ns":18000000000000000000}
{"namespace":"empty"}
{"namespace":"orders","key":"1","value":"tea"}
{"namespace":"orders","key":"2","value":"salt"}
{"namespace":"orders","key":"3","value":"rice"}
"#;
    let both = Both::new();
    both.sandbox.write("in.jsonl", ROWS);
    for imported in
        [Both::local, Both::remote].map(|on| on(&both, &["import", "in.jsonl", "--batch", "2"], b""))
    {
        assert!(imported.code == 0 && !imported.errors.contains("repeated"), "{imported:?}");
    }
    let all = ["export", "-", "--format", "jsonl", "--all-namespaces"];
    let exported = both.same(&all);
    assert_eq!((exported.text(), &*exported.errors), (ROWS, ""));
    assert_eq!(both.remote(&[&all[..], &["--consistency", "eventual"]].concat(), b"").text(), ROWS);
    assert_eq!(both.same(&all[..4]).text(), ROWS);
    assert_eq!(both.same(&["scan", "--namespace", "orders", "--keys"]).text(), "1\n2\n3\n");

    let sandbox = both.into_files();
    let stopped: Ran = sandbox
        .pentad_on("node", &["export", "all.json", "--all-namespaces", "--json"])
        .output()
        .unwrap()
        .into();
    assert_eq!(stopped.json()[0]["namespaces"], 3, "{stopped:?}");
    on_copy(&sandbox, &["import", "all.json"]);
    assert_eq!(on_copy(&sandbox, &all).text(), ROWS);
    for refused in [
        &["export", "all.csv", "--all-namespaces"][..],
        &["export", "one.jsonl", "--all-namespaces", "--namespace", "orders"],
        &["import", "all.json", "--namespace", "other"],
    ] {
        let ran = sandbox.run(refused);
        assert!(ran.code == 2 && ran.errors.contains("namespace"), "{refused:?}: {ran:?}");
    }
}

/// An export said nothing of a namespace whose registration was damaged.
#[test]
fn f03_an_export_never_omits_a_damaged_namespace_in_silence() {
    let sandbox = Sandbox::new();
    sandbox.done(&["--namespace", "kept", "put", "k", "in kept"]);
    sandbox.done(&["--namespace", "lost", "put", "k", "in lost"]);
    crate::namespaces::damage_registration(&sandbox, "lost");
    let refused = sandbox.run(&["export", "all.jsonl"]);
    assert!(refused.code == 3 && refused.errors.contains("--skip-damaged"), "{refused:?}");
    assert!(!sandbox.path("all.jsonl").exists());
    let partial = sandbox.run(&["export", "all.jsonl", "--all-namespaces", "--skip-damaged", "--damaged"]);
    assert!(partial.code == 3 && partial.errors.contains("not all namespaces"), "{partial:?}");
    assert_eq!(sandbox.read("all.jsonl"), b"{\"namespace\":\"kept\",\"key\":\"k\",\"value\":\"in kept\"}\n");
}
