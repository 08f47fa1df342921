//! Short-lived processes, like those of cron: each opens a store, replaces one value, and ends.

use std::env;
use std::ffi::OsStr;
use std::process::Command;

use pentad_any::{Client, Database, LocalOptions, Options};
use pentad_engine::Retention;
use pentad_testkit::{PATIENCE, Random};

use crate::workload::WINDOW_BYTES;

const ADDRESS: &str = "PENTAD_SOAK_ADDRESS";

/// Opens a shared directory with small sizes, or a client.
pub(crate) fn open(address: impl AsRef<OsStr>) -> Database {
    let engine = pentad_engine::Options::new()
        .shared(true)
        .lock_timeout(PATIENCE)
        .segment_bytes(WINDOW_BYTES)
        .checkpoint_bytes(WINDOW_BYTES)
        .history_bytes(WINDOW_BYTES)
        .retention(Retention::Bytes(WINDOW_BYTES));
    let options = Options::new().directory(LocalOptions::new().engine(engine));
    // A second attempt would change the cost of a call.
    options.cluster(Client::builder().deadline(PATIENCE).attempt(PATIENCE)).open(address).unwrap()
}

pub(crate) fn write_and_close(store: &Database) {
    store.put("report", Random::new(0).bytes(60_000)).unwrap();
    store.close().unwrap();
}

/// Runs a job in another process.
pub(crate) fn run(address: impl AsRef<OsStr>) {
    let mut command = Command::new(env::current_exe().unwrap());
    let output = command.args(["--ignored", "jobs::child"]).env(ADDRESS, address).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}

#[test]
#[ignore = "the soak starts it"]
fn child() {
    write_and_close(&open(env::var_os(ADDRESS).unwrap()));
}
