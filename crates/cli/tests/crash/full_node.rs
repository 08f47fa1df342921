//! A node on a full disk: first the node itself fills it, then other files take the last blocks.

use std::env;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use pentad_testkit::{Process, until};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use crate::disk::{ELSEWHERE, free_bytes, import_without_end, on_a_small_disk, write_back};
use crate::support::Sandbox;

/// openraft stops a node after any error of its log. Such a node ended, and did not start again.
#[test]
fn f09_a_node_on_a_full_disk_goes_on_and_starts_again() {
    on_a_small_disk("full_node::full", "full_node::fill_a_node");
}

/// The snapshot that would have freed the log needed space for a copy of a segment, so such a node stayed
/// full.
#[test]
fn f09_a_node_without_a_free_block_purges_its_log() {
    on_a_small_disk("full_node::purge", "full_node::purge_on_a_full_disk");
}

/// Takes the last blocks of the disk. Returns the file that has them.
pub(crate) fn fill_up(sandbox: &Sandbox) -> PathBuf {
    let filler = sandbox.path("filler");
    let mut file = match File::options().create(true).append(true).open(&filler) {
        // XFS creates no file in its last blocks, so a file of `mount.sh` takes them.
        Err(e) if e.kind() == ErrorKind::StorageFull => {
            File::options().append(true).open(sandbox.path("../surplus")).unwrap()
        }
        file => file.unwrap(),
    };
    // The first writeback frees blocks that the file system has set aside.
    for _ in 0..2 {
        while file.write_all(&[7; 4096]).is_ok() {}
        write_back(&sandbox.path(""));
    }
    filler
}

/// As [`fill_up`], while `node` is paused. The file could otherwise take the reserves that the node releases.
fn fill_up_beside(node: &Process, sandbox: &Sandbox) {
    let pid = Pid::from_child(node);
    kill_process(pid, Signal::STOP).unwrap();
    waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
    fill_up(sandbox);
    kill_process(pid, Signal::CONT).unwrap();
}

/// Starts a node on the disk. Returns its process and its address.
fn start(sandbox: &Sandbox) -> (Process, String) {
    let mut serve = sandbox.pentad_on("node", &["serve", "--listen", "127.0.0.1:0", "--insecure"]);
    Process::serve(serve.stderr(Stdio::inherit()))
}

/// The command with the node at `address` as its endpoint.
fn asking(address: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["--endpoints", address]).args(arguments).stdin(Stdio::null());
    command
}

/// Not a test by itself, but the part of [`f09_a_node_on_a_full_disk_goes_on_and_starts_again`] that runs on
/// the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn fill_a_node() {
    if env::var_os(ELSEWHERE).is_none() {
        return;
    }
    let sandbox = Sandbox::new();
    let (mut node, address) = start(&sandbox);
    let import = asking(&address, &["import", "--no-header", "--batch", "10", "--format", "tsv", "-"]);
    let refused = import_without_end(import, 0);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(3), "{said}");
    assert!(said.contains("is nearly full"), "{said}");
    let ask = |address: &str, arguments: &[&str]| {
        let output = asking(address, arguments).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(ask(&address, &["get", "round0/000000"]).0, "reads go on");

    fill_up_beside(&node, &sandbox);
    thread::sleep(Duration::from_millis(100));
    assert!(node.try_wait().unwrap().is_none(), "it runs on");
    node.kill();
    // The node may have freed some blocks meanwhile.
    let filler = fill_up(&sandbox);
    assert!(free_bytes(&sandbox.path("")) < 64 << 10, "XFS keeps only a few blocks from the filler");
    let (mut node, address) = start(&sandbox);
    assert!(ask(&address, &["get", "round0/000000"]).0, "it has started again");

    fs::remove_file(filler).unwrap();
    let (is_done, said) = ask(&address, &["del", "--prefix", "round0/"]);
    assert!(is_done, "{said}");
    until("puts are taken again", || {
        assert!(node.try_wait().unwrap().is_none(), "it runs on");
        let (is_done, said) = ask(&address, &["put", "after", "it"]);
        is_done.ok_or(said)
    });
    println!("\nfinished: a node of a full disk took puts again");
}

/// The part of [`f09_a_node_without_a_free_block_purges_its_log`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn purge_on_a_full_disk() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let sandbox = Sandbox::new();
    let (node, address) = start(&sandbox);
    // The last segment of the store becomes longer than the ballast. A segment has 1 MiB for each 32 MiB of the disk.
    let disk = rustix::fs::statvfs(sandbox.path("")).unwrap();
    let count = 900 * (disk.f_blocks * disk.f_frsize / (32 << 20));
    let rows = PathBuf::from(elsewhere).join("rows.tsv");
    fs::write(&rows, (0..count).map(|row| format!("{row}\t{row:01000}\n")).collect::<String>()).unwrap();
    assert!(asking(&address, &["import", "--batch", "100"]).arg(rows).status().unwrap().success());
    let is_purged = || {
        let status = asking(&address, &["--json", "cluster", "status"]).output().unwrap().stdout;
        serde_json::from_slice::<serde_json::Value>(&status).unwrap()["purged"].as_u64() > Some(10)
    };
    assert!(!is_purged(), "there was free space so far");
    fill_up_beside(&node, &sandbox);
    until("the log is purged", is_purged);
    println!("\nfinished: a node purged its log on a full disk");
}
