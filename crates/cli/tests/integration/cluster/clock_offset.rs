//! Clusters from a store that was once written under a clock that ran ahead.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_any::{Expiry, Store};
use pentad_cluster_backend::{Backups, Error, Node};
use pentad_engine::{Batch, Timestamp};
use pentad_keyspace::{At, wait};
use pentad_testkit::{PATIENCE, Process, free_address, until};

use super::secure::certs::Certs;
use crate::run::Ran;
use crate::support::Sandbox;

const HOUR: Duration = Duration::from_secs(3_600);

fn ns_after(time: Duration) -> u64 {
    (SystemTime::now() + time).duration_since(UNIX_EPOCH).unwrap().as_nanos().try_into().unwrap()
}

/// Creates a store whose time is a day ahead. Returns the deadline of its key `old`.
fn create_store(sandbox: &Sandbox) -> u64 {
    let mut batch = Batch::new();
    batch.put("other", "1").at(Timestamp(ns_after(24 * HOUR)));
    pentad_engine::Store::open(sandbox.path("store")).unwrap().commit(batch).unwrap();
    let deadline = ns_after(HOUR);
    open(&sandbox.path("store")).put_expiring("old", "", Expiry::At(deadline)).unwrap();
    deadline
}

fn open(path: &Path) -> Store {
    Store::open(path.to_str().unwrap()).unwrap()
}

fn start(path: &Path) -> Node {
    let node = Node::builder(path).listen(free_address()).threads(1).start().unwrap();
    wait(node.ready(PATIENCE)).unwrap();
    node
}

fn assert_on_wall_clock(store: &Store, deadline: u64) {
    let deadline_of =
        |key| until("the store answers", || store.entry_info(key)).and_then(|info| info.deadline);
    until("the store writes", || store.put_expiring("new", "", Expiry::At(deadline)));
    assert_eq!(["old", "new"].map(deadline_of), [Some(deadline); 2]);
    until("the store writes", || store.put_expiring("lease", "", HOUR));
    assert!((ns_after(HOUR / 2)..ns_after(2 * HOUR)).contains(&deadline_of("lease").unwrap()));
}

/// A node ignored the offset of its store, so a key that should expire in an hour was gone at once.
#[test]
fn f17_every_leader_of_a_grown_store_keeps_deadlines_on_the_wall_clock() {
    let sandbox = Sandbox::new();
    let deadline = create_store(&sandbox);
    sandbox.done(&["cluster", "init"]);
    let first = start(&sandbox.path("store"));
    assert_on_wall_clock(&Store::new(first.keyspace()), deadline);

    let second = Node::builder(sandbox.path("second")).listen(free_address()).threads(1);
    let second = second.join(first.address().unwrap().to_string()).start().unwrap();
    wait(second.ready(PATIENCE)).unwrap();
    let id = second.status().node.unwrap().node_id;
    until("the second node leads", || wait(first.transfer_leadership(Some(id))));
    for node in [&first, &second] {
        assert_on_wall_clock(&Store::new(node.keyspace()), deadline);
    }
}

/// The time of such a cluster also stood still while no node ran.
#[test]
fn f17_restores_and_copies_keep_deadlines_on_the_wall_clock() {
    let sandbox = Sandbox::new();
    let deadline = create_store(&sandbox);
    let restore = |backups, to: &Path| Backups::open(sandbox.path(backups))?.restore(None, to, &mut |_| ());
    sandbox.done(&["backup", "of-store"]);
    Node::restore(sandbox.path("node"), |to| restore("of-store", to).map_err(Error::from)).unwrap();
    let started_ns = ns_after(Duration::ZERO);
    let node = start(&sandbox.path("node"));
    let time_ns = node.server().owner().time().unwrap();
    assert!((started_ns..deadline).contains(&time_ns), "{time_ns}");
    assert_on_wall_clock(&Store::new(node.keyspace()), deadline);
    assert!(wait(node.keyspace().view(At::NOW)).unwrap().time() < deadline);

    let address = format!("pentad://{}", node.address().unwrap());
    assert!(sandbox.pentad_on(&address, &["backup", "of-node"]).status().unwrap().success());
    let mut copy = Command::new(env!("CARGO_BIN_EXE_pentad"));
    assert!(copy.args(["copy", &address]).arg(sandbox.path("copied")).status().unwrap().success());
    restore("of-node", &sandbox.path("restored")).unwrap();
    for name in ["restored", "copied"] {
        assert_on_wall_clock(&open(&sandbox.path(name)), deadline);
    }
    Node::restore(sandbox.path("next"), |to| restore("of-node", to).map_err(Error::from)).unwrap();
    assert_on_wall_clock(&Store::new(start(&sandbox.path("next")).keyspace()), deadline);
}

/// A new token had expired already.
#[test]
fn f17_tokens_of_a_grown_store_expire_on_the_wall_clock() {
    let sandbox = Sandbox::new();
    create_store(&sandbox);
    sandbox.done(&["cluster", "init"]);
    let certs = Certs::new();
    let certs = certs.path("node").display().to_string();
    let (_node, address) =
        Process::serve(&mut sandbox.pentad(&["serve", "--listen", &free_address(), "--certs", &certs]));
    for line in ["token create --scope read --ttl 12h --out token", "--token-file token get other"] {
        let mut command = sandbox.pentad_on(&format!("pentad://{address}"), &["--certs", &certs]);
        let ran = Ran::from(command.args(line.split(' ')).output().unwrap());
        assert_eq!(ran.code, 0, "{ran:?}");
    }
}

/// A write that exceeds one message reaches the nodes in parts, whose deadlines the leader does not convert.
#[test]
fn f17_a_staged_write_keeps_its_deadlines_on_the_wall_clock() {
    let sandbox = Sandbox::new();
    let deadline = create_store(&sandbox);
    sandbox.done(&["cluster", "init"]);
    let node = start(&sandbox.path("store"));
    let store = Store::new(node.keyspace());
    let mut batch = pentad_any::Batch::new();
    for key in 0..65 {
        batch.put_expiring([key], vec![key; 1 << 20], Expiry::At(deadline));
    }
    store.commit(batch).unwrap();
    assert_eq!(store.entry_info([0]).unwrap().and_then(|info| info.deadline), Some(deadline));
}
