//! The verbs of entries on object storage, and moves from and to it.

use pentad_object_backend::{ObjectBackend, StoreEngine};

use super::shell::Shell;
use crate::both::settled;

/// Each writing verb leaves a table, so this also passes the number at which a writer must compact.
#[test]
fn verbs_answer_as_they_do_in_a_directory() {
    let shell = Shell::new();
    shell.both.sandbox.write("txn", "{\"if\":\"m\",\"absent\":true}\n{\"rename\":\"n\",\"to\":\"m\"}\n");
    shell.both.sandbox.write("rows.tsv", "r1\t1\nr2\t2\nr3\t3\n");
    let lines = "put u1 Ada --json; put u2 Grace; put u2 B --if-absent; put u2 B --if-value Grace; \
        put u2 C --if-sequence 2; get u2; get u9; get u2 --json; incr n; incr n 41 --json; info n; \
        expire u1 --never --json; expire u9 --never; txn txn; txn txn; import rows.tsv --json; scan; \
        scan --prefix r --reverse --keys --limit 2; scan --count; scan --newest-first; del u1 u9 --json; \
        del --prefix r; del --from z --to a; log; watch; watch --key u2 --from 3; watch --from 99; \
        prune --keep 2; log --from 1; put k v --namespace n; scan --namespace n; namespaces; namespaces --drop n; export --format csv -";
    for line in lines.split("; ") {
        let [mut local, object] = ["d", "URL/d"].map(|store| shell.run(&format!("--store {store} {line}")));
        if local.errors.contains("to undo the delete") {
            local.errors =
                "pentad: only a backup can undo the delete: a bucket keeps no older commits".to_owned();
        }
        let [local, object] = [&local, &object].map(settled);
        assert_eq!(object.replace(&format!("{}/", shell.url), ""), local, "{line}");
    }
    for (order, second) in [("", "u2"), (" --reverse", "m")] {
        let list = format!("--store URL/d scan --json --limit 1{order}");
        let first = shell.done(&format!("{list} --paged")).json();
        let next = shell.done(&format!("{list} --resume {}", first[1]["next"].as_str().unwrap())).json();
        assert!(next[0]["key"] == second && next[1]["next"].is_null(), "{next:?}");
    }
}

#[test]
fn entries_move_through_a_directory_of_objects() {
    entries_move(&Shell::new());
}

#[test]
fn f47_an_import_of_a_url_has_its_namespaces_and_tables() {
    let shell = Shell::new();
    shell.done("--store URL put key value");
    assert_eq!(shell.done("--store back import URL").errors, "");
    shell.done("--store URL --namespace shop put order tea");
    shell.done("--store URL --namespace shop put --table t --key-type i8 5 6");
    shell.done("--store back import URL");
    assert_eq!(shell.done("--store back --namespace shop scan --table t").text(), "5\t6\n");
    shell.ends("--store back --namespace n import URL", 2, "--no-namespaces");
    shell.done("--store back --namespace n import URL --no-namespaces");
}

pub(super) fn entries_move(shell: &Shell) {
    shell.done(r"--store store put \xff\x00 binary --ttl 1d");
    shell.done("--store store export URL/a");
    shell.done("--endpoints NODE --namespace n import URL/a");
    shell.done("--endpoints NODE --namespace n export URL/b");
    shell.done("--store back import URL/b");
    let rows = |store| shell.done(&format!("--store {store} export --format jsonl -")).json();
    assert_eq!(rows("back"), rows("store"));
    assert!(rows("back")[1]["expires_ns"].is_u64());

    let long = shell.tree("long", 9);
    shell.done("--store store import tree");
    shell.done("--store store export URL/a --force");
    shell.done("--store back import URL/a");
    assert!(shell.done("--store back get long").bytes == long);
}

#[test]
fn a_store_comes_back_whole_from_a_directory_of_objects() {
    let shell = Shell::new();
    let path = |name| shell.both.sandbox.path(name);
    crate::transfer::copy::fill(&path("source"));
    shell.done("copy source URL");
    shell.ends("copy URL URL/ --force", 2, "it is the source");
    shell.done("--store URL bench --rows 9 --time 1ms");
    shell.done("copy URL back");
    crate::transfer::copy::assert_equal(&path("source"), &path("back"));
}

#[test]
fn reading_and_refused_verbs_leave_the_writer_alone() {
    let shell = Shell::new();
    let writer = ObjectBackend::open(&shell.url).unwrap();
    writer.put_batch(&[("k".into(), "v".into())]).unwrap();
    assert_eq!(shell.done("--store URL get k").text(), "v");
    assert_eq!(shell.done("--store URL stats --json").json()[0]["keys"], 1);
    shell.ends("--store store export URL", 2, "--force");
    shell.ends("--store store backup URL", 2, "contains other objects");
    shell.ends("copy store URL", 2, "--force");
    shell.ends("--store URL get k --at 1", 2, "--at");
    shell.ends("--store URL scan --resume AAAAAAAA", 2, "token");
    shell.ends("--store URL repair new", 2, "must name a directory");
    shell.ends("--store URL prune --keep-bytes 1", 2, "not available");
    shell.ends("--store memory:/// put k v", 2, "would lose");
    shell.ends("--store new import URL --format csv", 2, "format options");
    shell.ends("--store new import URL-typo", 3, "there is no store");
    assert!(!shell.both.sandbox.path("new").exists());
    assert_eq!(writer.put_batch(&[]), Ok(2));
}

/// A `put` shut out the running writer, which then read its old value.
#[test]
fn f47_a_writing_verb_shuts_out_a_writer_only_on_request() {
    let shell = Shell::new();
    let writer = ObjectBackend::open(&shell.url).unwrap();
    for verb in ["put k refused", "compact"] {
        shell.ends(&format!("--store URL --wait 0 {verb}"), 3, "another program or handle writes");
    }
    writer.put_batch(&[("k".into(), "old".into())]).unwrap();
    shell.ends("--store store --take-over put k v", 2, "is for a store in a bucket");
    shell.ends("serve --store URL --take-over --insecure --listen 127.0.0.1:0", 2, "no option to take over");
    shell.done("--store URL --take-over put k new");
    pentad_testkit::until("the old writer stops reading", || writer.get(b"k").is_err());
    assert_eq!(shell.done("--store URL get k").text(), "new");
}

/// `log` showed such a commit as "0 changes".
#[test]
fn f47_the_log_marks_a_commit_in_another_namespace_in_every_place() {
    let shell = Shell::new();
    for store in ["d", "URL/d", "pentad://NODE"] {
        let done = |line: &str| shell.done(&format!("--store {store} {line}"));
        done("put k v --namespace n");
        assert!(done("log").text().ends_with("\tin another namespace, or without keys\n"), "{store}");
        assert_eq!(done("log --json").json().last().unwrap()["elsewhere"], true, "{store}");
        assert!(done("log --namespace n").text().ends_with("\t1 change\t+k\n"), "{store}");
    }
}
