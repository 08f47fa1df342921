//! Tests `feeds`, and feeds in a copy.

use std::ffi::OsStr;

use pentad_any::Store;
use serde_json::Value;

use crate::both::Both;

/// Leaves a feed two commits behind.
fn fill(address: impl AsRef<OsStr>) -> Store {
    let store = Store::open(address).unwrap();
    store.put("row/1", "one").unwrap();
    let batch = store.feed("index", "row/").unwrap().next_batch().unwrap();
    store.acknowledge(&batch).unwrap();
    store.put("row/2", "two").unwrap();
    store.put("row/3", "three").unwrap();
    store
}

#[test]
fn feeds_are_listed_and_dropped() {
    let both = Both::new();
    fill(both.sandbox.path("store")).close().unwrap();
    fill(format!("pentad://{}", both.address));
    for run in [Both::local, Both::remote] {
        let listed: Value = serde_json::from_str(run(&both, &["feeds", "--json"], b"").text()).unwrap();
        let feed = &listed["feeds"][0];
        assert!(
            feed["name"] == "index" && feed["lag"] == 2 && feed["held_bytes"].as_u64() > Some(0),
            "{listed}"
        );
        assert_eq!(run(&both, &["compact", "--prune"], b"").code, 0);
    }
    assert_eq!(both.same(&["feeds"]).text(), "index\t2\tlost\n");
    assert_eq!(both.same(&["feeds", "--drop", "index"]).text(), "dropped the feed \"index\"\n");
    assert_eq!(both.same(&["feeds", "--drop", "index"]).code, 1);
    assert_eq!(both.same(&["feeds"]).text(), "");
}

/// A saved sequence used to resume in the copy, whose commits have other numbers.
#[test]
fn a_feed_begins_anew_in_a_copy() {
    let sandbox = crate::support::Sandbox::new();
    let store = fill(sandbox.path("store"));
    let history = store.history_id().unwrap();
    store.close().unwrap();
    let path = sandbox.path("copy");
    let copied = sandbox
        .program(env!("CARGO_BIN_EXE_pentad"))
        .arg("copy")
        .arg(sandbox.path("store"))
        .arg(&path)
        .output()
        .unwrap();
    assert!(copied.status.success(), "{copied:?}");

    let copy = Store::open(path).unwrap();
    assert_ne!(copy.history_id().unwrap(), history);
    let batch = copy.feed("index", "row/").unwrap().next_batch().unwrap();
    assert!(batch.is_first && batch.changes.len() == 3, "{batch:?}");
}

#[test]
fn a_feed_is_listed_as_lost_after_a_restore() {
    let sandbox = crate::support::Sandbox::new();
    fill(sandbox.path("original")).backup(sandbox.path("backups")).unwrap();
    Store::restore(sandbox.path("backups"), sandbox.path("store")).unwrap().close().unwrap();
    assert_eq!(sandbox.done(&["feeds"]).text(), "index\t2\tlost\n");
}
