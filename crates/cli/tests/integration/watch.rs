//! Tests `watch`.

use crate::support::Sandbox;

fn filled() -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "user:1", "Ada"]);
    sandbox.done(&["put", "other", "\\x00", "--escaped"]);
    sandbox.done(&["put", "user:1", "Grace"]);
    sandbox.done(&["del", "user:1", "other"]);
    sandbox
}

#[test]
fn watch_reports_every_change_once_and_ends() {
    let sandbox = filled();
    assert_eq!(
        sandbox.done(&["watch"]).text(),
        "1\tput\tuser:1\tAda\n2\tput\tother\t\\x00\n3\tput\tuser:1\tGrace\n4\tdelete\tuser:1\n4\tdelete\tother\n"
    );
    let text = |arguments: &[&str]| sandbox.done(&[&["watch"], arguments].concat()).text().to_owned();
    assert_eq!(
        text(&["--key", "user:1", "--previous"]),
        "1\tput\tuser:1\tAda\n3\tput\tuser:1\tGrace\twas\tAda\n4\tdelete\tuser:1\twas\tGrace\n"
    );
    assert_eq!(text(&["--prefix", "o", "--from", "3"]), "4\tdelete\tother\n");
    assert_eq!(text(&["--limit", "1"]), "1\tput\tuser:1\tAda\n");
    assert_eq!(text(&["--from", "5"]), "", "the next commit is not there yet");
    assert_eq!(sandbox.run(&["watch", "--from", "6"]).code, 2);
}

#[test]
fn watch_reports_previous_values_and_times_as_json() {
    let sandbox = filled();
    let commits = sandbox.done(&["watch", "--json", "--previous", "--from", "3"]).json();
    assert_eq!(commits.len(), 2);
    assert!(commits[0]["time_ns"].as_u64().unwrap() > 0 && commits[0]["time"].is_string());
    insta::assert_snapshot!(
        commits[0]["changes"],
        @r#"[{"key":"user:1","op":"put","previous":"Ada","value":"Grace"}]"#
    );
    insta::assert_snapshot!(
        commits[1]["changes"],
        @r#"[{"key":"user:1","op":"delete","previous":"Grace"},{"key":"other","op":"delete","previous":"\u0000"}]"#
    );
}

#[test]
fn f12_watch_of_what_was_pruned_says_where_to_resume() {
    let sandbox = filled();
    sandbox.done(&["prune", "--before", "3"]);
    insta::assert_snapshot!(sandbox.run(&["watch", "--from", "2"]).all(), @r"
    exit 3
    --- output
    --- messages
    pentad: commit 2 was pruned, the oldest is 3; resume at 3
    ");
    assert_eq!(sandbox.done(&["watch", "--limit", "1"]).text(), "3\tput\tuser:1\tGrace\n");
}

/// A range delete of more than 1,048,576 keys counted as several commits. So `--limit` stopped within it, and
/// a watch from the next sequence lost the other deletes.
#[test]
fn a_limit_does_not_cut_a_large_range_delete() {
    const KEYS: u32 = (1 << 20) + 1;
    let sandbox = Sandbox::new();
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    let mut batch = pentad_engine::Batch::new();
    for number in 0..KEYS {
        batch.put(number.to_string(), "");
    }
    store.commit(batch).unwrap();
    store.delete_prefix("").unwrap();
    store.put("later", "1").unwrap();
    store.close().unwrap();

    let first = sandbox.done(&["watch", "--from", "2", "--limit", "1"]);
    assert_eq!(first.text().lines().count(), KEYS as usize);
    assert_eq!(sandbox.done(&["watch", "--from", "3"]).text(), "3\tput\tlater\t1\n");
}

#[test]
fn f47_a_watch_and_an_undo_begin_after_the_drop_of_their_namespace() {
    let sandbox = Sandbox::new();
    let run = |line: &str| sandbox.run(&Vec::from_iter(line.split(' ')));
    for line in
        ["put old 1 --namespace n", "del old --namespace n", "namespaces --drop n", "put new 2 --namespace n"]
    {
        assert_eq!(run(line).code, 0, "{line}");
    }
    assert_eq!(run("watch --namespace n").text(), "4\tput\tnew\t2\n");
    let resumed = run("watch --namespace n --from 2");
    assert!(resumed.code != 0 && resumed.errors.contains("commit 3 dropped"), "{resumed:?}");

    assert_eq!(run("put kept 3 --namespace m").code, 0);
    for line in
        ["namespaces --drop m", "put k 4 --namespace m", "namespaces --drop m", "put l 5 --namespace m"]
    {
        assert_eq!(run(line).code, 0, "{line}");
    }
    let undone = run("undo 6 --namespace m");
    assert_eq!(run("scan --namespace m").text(), "kept\t3\nl\t5\n", "{undone:?}");
}
