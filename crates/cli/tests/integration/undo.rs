//! The command that a range delete names really undoes it, when a shell runs it.

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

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
            ("del --prefix=", "a --namespace=-n"),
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
    sandbox.done(&["put", "a", "1"]);
    sandbox.done(&["compact", "--prune"]);
    assert!(sandbox.done(&["del", "--prefix", "a"]).errors.contains("only a backup can undo"));
    assert!(sandbox.run(&["get", "a", "--at", "1"]).errors.contains("not kept"));
}
