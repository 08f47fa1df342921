//! The verbs beside a program that has the store open.

use std::io::{BufRead as _, BufReader};

use pentad_engine::{Options, Store};

use crate::support::Sandbox;

#[test]
fn f29_reading_verbs_work_beside_a_writer() {
    let sandbox = Sandbox::new();
    let store = Store::open(sandbox.path("store")).unwrap();
    store.put("a", "1").unwrap();
    let mut watch = sandbox.pentad(&["watch", "--limit", "2"]).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "1\tput\ta\t1");
    store.put("a", "2").unwrap();
    assert_eq!(lines.collect::<Vec<_>>(), ["2\tput\ta\t2"]);
    assert!(watch.wait().unwrap().success());

    assert_eq!(sandbox.done(&["scan"]).text(), "a\t2\n");
    assert_eq!(sandbox.done(&["scan", "--at", "1"]).text(), "a\t1\n");
    for verb in ["get a", "info a", "stats", "log", "verify", "export all.jsonl", "backup backups"] {
        sandbox.done(&Vec::from_iter(verb.split(' ')));
    }
    let refused = sandbox.run(&["put", "a", "3", "--wait", "0"]);
    assert!(refused.code == 3 && refused.errors.contains("`shared`"), "{refused:?}");
}

#[test]
fn f29_writing_verbs_work_beside_a_program_that_shares_its_store() {
    let sandbox = Sandbox::new();
    let store = Options::new().shared(true).open(sandbox.path("store")).unwrap();
    std::fs::write(sandbox.path("rows.tsv"), "b\t1\nc\t2\n").unwrap();
    for verb in [
        "put a 1",
        "incr a",
        "import rows.tsv",
        "del b",
        "--namespace n put d 3",
        "prune --keep 0",
        "compact",
    ] {
        sandbox.done(&Vec::from_iter(verb.split(' ')));
    }
    assert_eq!(sandbox.done(&["scan"]).text(), "a\t2\nc\t2\n");
    assert_eq!((store.len(), store.namespace("n").unwrap().len(), store.oldest_batch()), (2, 1, None));
    assert!(store.stats().compactions > 0);
}
