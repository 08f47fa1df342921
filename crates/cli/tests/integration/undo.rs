//! The command that a range delete names really undoes it, when a shell runs it.

#[cfg(target_os = "linux")]
use std::time::Duration;

use pentad_engine::{Options, Retention};

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;
use crate::tables::without_bytes;

/// Runs the commands in the `messages` of a delete.
pub(crate) fn paste(sandbox: &Sandbox, messages: &str) {
    let (_, commands) = messages.split_once("run:\n").unwrap_or_else(|| panic!("{messages}"));
    let ran = Ran::from(sandbox.program("bash").args(["-ec", commands]).output().unwrap());
    assert_eq!(ran.code, 0, "{commands}: {}", ran.errors);
}

#[test]
fn the_undo_restores_the_deleted_keys_and_no_others() {
    let both = Both::new();
    both.sandbox.write("txn", "{\"delete_prefix\":\"a\"}\n{\"delete_prefix\":\"t\"}\n");
    for store in ["it's a\t$store".to_owned(), format!("pentad://{}", both.address)] {
        let run = |line: &str| {
            let ran =
                Ran::from(both.sandbox.pentad_on(&store, &Vec::from_iter(line.split(' '))).output().unwrap());
            assert_eq!(ran.code, 0, "{line}: {}", ran.errors);
            ran
        };
        for line in [
            "put a 1 --ttl 1d",
            r"put \x2d'$\\\xff 1",
            "put a 1 --namespace=-n",
            "put --table t --key-type i8 5 1",
        ] {
            run(line);
        }
        // Each delete, and a key that changes before the undo.
        for (delete, other) in [
            ("del --prefix= --yes", "a --namespace=-n"),
            (r"del --raw --prefix=-'$\", "z"),
            ("del --to b", "z"),
            ("del --from b", "0"),
            ("del --table t --from 3", "z"),
            ("del --prefix a --namespace=-n", "aa"),
            ("namespaces --drop=-n", "z"),
            ("txn txn", "z"),
        ] {
            run(&format!("put {other} new"));
            let expected = run("export - --format jsonl --all-namespaces").json();
            run(&format!("put {other} old"));
            let deleted = run(delete);
            run(&format!("put {other} new"));
            paste(&both.sandbox, &deleted.errors);
            assert_eq!(run("export - --format jsonl --all-namespaces").json(), expected, "{delete}");
        }
        assert_eq!(run("del --prefix none").errors, "");
    }
}

#[test]
fn no_command_is_named_if_the_commit_before_is_gone() {
    let sandbox = Sandbox::new();
    let options = Options::new().retention(Retention::Commits(0));
    options.open(sandbox.path("store")).unwrap().put("a", "1").unwrap();
    assert!(sandbox.done(&["del", "--prefix", "a"]).errors.contains("only a backup can undo"));
    assert!(sandbox.run(&["undo", "2"]).errors.contains("cannot undo commit 2"));
}

#[test]
fn f41_an_undo_leaves_later_writes_alone_and_can_be_repeated() {
    let both = Both::new();
    for store in ["store".to_owned(), format!("pentad://{}", both.address)] {
        let run = |line: &str| {
            Ran::from(both.sandbox.pentad_on(&store, &Vec::from_iter(line.split(' '))).output().unwrap())
        };
        let script = |lines: &str| {
            for line in lines.split("; ") {
                let ran = run(&format!("{line} --namespace n"));
                assert_eq!(ran.code, 0, "{line}: {}", ran.errors);
            }
        };
        script(
            "put a 1; put b 1; put c 1; put d 1; prune --keep 0; del --prefix= --yes; put b 2; put c 2; del c",
        );
        assert_eq!(run("undo 6").text(), "restored 2 entries that commit 6 deleted\n");
        script("del d; undo 6");
        assert_eq!(run("scan --namespace n").text(), "a\t1\nb\t2\n");
        assert_eq!(run("undo 7").code, 1, "it has deleted nothing");

        // The line that version 0.1.1 printed.
        let ran = both
            .sandbox
            .program(env!("CARGO_BIN_EXE_pentad"))
            .args(["--namespace", "n", "copy", &store, &store, "--at", "5", "--prefix", "", "--force"])
            .output();
        assert_eq!(Ran::from(ran.unwrap()).code, 0);
        assert_eq!(run("scan --namespace n").text(), "a\t1\nb\t1\nc\t1\nd\t1\n");
    }
}

#[test]
fn f41_an_undo_brings_back_a_namespace_and_the_type_of_its_table() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "--namespace=n", "--table=t", "--key-type=i8", "5", "1"]);
    let tables = sandbox.done(&["tables", "--namespace=n"]);
    let dropped = sandbox.done(&["namespaces", "--drop=n"]).errors;
    // An import forgets the types of tables without rows.
    sandbox.write("rows.tsv", "a\t1\n");
    sandbox.done(&["import", "rows.tsv"]);
    sandbox.done(&["undo", dropped.split_whitespace().last().unwrap()]);
    assert_eq!(without_bytes(&sandbox.done(&["tables", "--namespace=n"])), without_bytes(&tables));
}

/// One such table made the whole undo fail.
#[test]
fn f41_an_undo_leaves_out_a_table_that_has_another_key_type_now() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "--table=t", "--key-type=i8", "5", "1"]);
    sandbox.done(&["put", "z", "1"]);
    let store = pentad_any::Store::open(sandbox.path("store")).unwrap();
    let mut batch = pentad_any::Batch::new();
    batch.delete_prefix("t\0").delete("z");
    let deleted = store.commit(batch).unwrap().sequence.unwrap();
    store.close().unwrap();
    sandbox.done(&["put", "--table=t", "--key-type=str", "five", "1"]);
    let undone = sandbox.done(&["undo", &deleted.to_string()]);
    assert!(undone.errors.contains("left out 1 key of tables"), "{}", undone.errors);
    assert_eq!(sandbox.done(&["get", "z"]).text(), "1");
    assert_eq!(sandbox.done(&["scan", "--table=t"]).text(), "five\t1\n");
}

/// The undo restored all keys, and then failed to search the next namespace.
#[test]
fn f41_an_undo_succeeds_although_it_pushes_its_commit_out_of_the_log() {
    let sandbox = Sandbox::new();
    Options::new().retention(Retention::Commits(2)).open(sandbox.path("store")).unwrap();
    sandbox.done(&["put", "a", "1", "--namespace=n"]);
    sandbox.done(&["put", "a", "1"]);
    paste(&sandbox, &sandbox.done(&["del", "--prefix=a"]).errors);
    assert_eq!(sandbox.done(&["get", "a"]).text(), "1");
}

/// The second run saw the namespace that the first had created, and reported that nothing was deleted.
#[test]
fn f41_the_drop_of_an_empty_namespace_can_be_undone_twice() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a", "1", "--namespace=n"]);
    sandbox.done(&["del", "a", "--namespace=n"]);
    let dropped = sandbox.done(&["namespaces", "--drop=n"]).errors;
    paste(&sandbox, &dropped);
    paste(&sandbox, &dropped);
}

/// Each delete promised a day, also in a store that retained its commits for minutes.
#[cfg(target_os = "linux")]
#[test]
fn f44_a_delete_promises_a_day_only_if_the_retention_allows_it() {
    use crate::follow::{done, serve};

    for (retention, is_promised) in [
        (Retention::Automatic, true),
        (Retention::All, true),
        (Retention::Age(Duration::from_secs(86_400)), true),
        (Retention::Age(Duration::from_secs(86_399)), false),
        (Retention::Commits(2), false),
        (Retention::Bytes(1 << 20), true),
        (Retention::Bytes(10_000), false),
    ] {
        let sandbox = Sandbox::new();
        let check = |store: &str| {
            done(&sandbox, store, "put a 1");
            let messages = done(&sandbox, store, "del --prefix=a").errors;
            assert_eq!(messages.contains("for a day"), is_promised, "{retention:?}: {messages}");
            assert_eq!(messages.contains("retains only"), !is_promised, "{retention:?}: {messages}");
            paste(&sandbox, &messages);
            assert_eq!(done(&sandbox, store, "get a").text(), "1");
        };
        Options::new().retention(retention).open(sandbox.path("store")).unwrap();
        check("store");
        let (_server, url) = serve(&sandbox, "store", &["--standalone"]);
        check(&url);
    }
}

/// A small bound shortens the automatic retention, and the delete still promised a day.
#[test]
fn f44_a_delete_promises_no_day_under_a_small_size_bound() {
    for (bound, is_promised) in [("4MiB", true), ("200kB", false)] {
        let sandbox = Sandbox::new();
        sandbox.done(&["put", "a", "1"]);
        sandbox.done(&["bound", bound]);
        let messages = sandbox.done(&["del", "--prefix=a"]).errors;
        assert_eq!(messages.contains("for a day"), is_promised, "{bound}: {messages}");
    }
}
