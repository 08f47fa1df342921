//! An export round-trips through import, with all namespaces if requested, or it reports what is lost.

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

fn on_copy(sandbox: &Sandbox, arguments: &[&str]) -> Ran {
    sandbox.pentad_on("copy", arguments).output().unwrap().into()
}

/// These entries came back changed from a tsv export that had given no warning.
#[test]
fn a_tsv_export_names_the_option_that_restores_it() {
    for (key, value) in [("quote", "\"say \"\"hi\"\"\""), ("Key", "Value"), (" ", "blank"), ("%PDF-1", "v")] {
        let sandbox = Sandbox::new();
        sandbox.done(&["put", key, value]);
        let warned = sandbox.done(&["export", "out.tsv"]).errors;
        assert!(warned.contains("`import --exact`"), "{key}: {warned}");
        on_copy(&sandbox, &["import", "out.tsv", "--exact"]);
        assert_eq!(on_copy(&sandbox, &["scan"]).text(), format!("{key}\t{value}\n"));
    }
}

/// Deadlines, entries stored by hash only, and files that git ignores were silently lost.
#[test]
fn an_export_names_every_loss() {
    let sandbox = Sandbox::new();
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    let mut batch = pentad_engine::Batch::new();
    batch.put_hashed(7, "no key").put(".gitignore", "session");
    store.commit(batch).unwrap();
    store.close().unwrap();
    sandbox.done(&["put", "session", "v", "--ttl", "1h"]);
    for path in ["out.tsv", "out.csv", "out", "out.jsonl"] {
        let warned = sandbox.done(&["export", path]).errors;
        assert!(warned.contains("1 entry stored by hash only"), "{path}: {warned}");
        assert_eq!(warned.contains("1 entry lost the time to live"), path != "out.jsonl", "{path}: {warned}");
        assert_eq!(warned.contains("`import --all`"), path == "out", "{path}: {warned}");
    }
}

/// A stored `=HYPERLINK(…)` ran in the spreadsheet of the person who opened the export.
#[test]
fn formulas_get_a_warning_and_an_option_keeps_them_text() {
    for (path, marked) in
        [("out.csv", "key,value\n'@a,''=1\nb,-5\nc,'=1+1\n"), ("out.tsv", "'@a\t''=1\nb\t-5\nc\t'=1+1\n")]
    {
        let sandbox = Sandbox::new();
        for (key, value) in [("@a", "'=1"), ("b", "-5"), ("c", "=1+1")] {
            sandbox.done(&["put", key, value]);
        }
        let warned = sandbox.done(&["export", path]).errors;
        assert!(
            warned.contains("2 entries have a cell") && warned.contains("--formulas-as-text"),
            "{warned}"
        );
        let warned = sandbox.done(&["export", path, "--force", "--formulas-as-text"]).errors;
        assert_eq!(
            warned,
            "pentad: 2 entries are imported unchanged only with `import --formulas-as-text`\n"
        );
        assert_eq!(sandbox.read(path), marked.as_bytes());
        on_copy(&sandbox, &["import", path, "--formulas-as-text"]);
        assert_eq!(on_copy(&sandbox, &["scan"]).text(), sandbox.done(&["scan"]).text());
    }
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
    assert!(both.same(&all[..4]).errors.contains("--all-namespaces"));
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
    let own = sandbox.done(&["export", "own.jsonl"]);
    assert!(own.errors.contains("namespaces may be missing"), "{own:?}");
    let refused = sandbox.run(&["export", "all.jsonl", "--all-namespaces"]);
    assert!(refused.code == 3 && refused.errors.contains("--skip-damaged"), "{refused:?}");
    assert!(!sandbox.path("all.jsonl").exists());
    let partial = sandbox.run(&["export", "all.jsonl", "--all-namespaces", "--skip-damaged", "--damaged"]);
    assert!(partial.code == 3 && partial.errors.contains("not all namespaces"), "{partial:?}");
    assert_eq!(sandbox.read("all.jsonl"), b"{\"namespace\":\"kept\",\"key\":\"k\",\"value\":\"in kept\"}\n");
}
