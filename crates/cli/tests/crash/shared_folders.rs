//! Folders that a host shares with a container. `bindfs` stands in for them, and `strace` takes single abilities away.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use pentad_engine::{ErrorKind, Options};
use pentad_testkit::skip;

use crate::health;
use crate::support::Sandbox;
use crate::syscalls::strace;

/// The folder `host`, and its mounts `guest` and `other`, which pass no locks.
struct SharedFolder {
    sandbox: Sandbox,
    mounts: Vec<PathBuf>,
}

impl SharedFolder {
    fn mount(test: &str) -> Option<Self> {
        let mut folder = Self { sandbox: Sandbox::new(), mounts: Vec::new() };
        let host = folder.sandbox.path("host");
        fs::create_dir(&host).unwrap();
        for name in ["guest", "other"] {
            let mount = folder.sandbox.path(name);
            fs::create_dir(&mount).unwrap();
            let status = Command::new("bindfs").arg("--no-allow-other").args([&host, &mount]).status();
            if !status.is_ok_and(|status| status.success()) {
                skip(test, "needs bindfs and FUSE");
                return None;
            }
            folder.mounts.push(mount);
        }
        Some(folder)
    }
}

impl Drop for SharedFolder {
    fn drop(&mut self) {
        for mount in &self.mounts {
            Command::new("fusermount").arg("-uz").arg(mount).status().unwrap();
        }
    }
}

fn take_over(first: &Path, second: &Path, is_shared: bool) {
    let options = Options::new().shared(is_shared).on_warning(|_| {});
    let earlier = options.open(first).unwrap();
    earlier.put("earlier", "").unwrap();
    let later = options.open(second).unwrap();
    later.put("later", "").unwrap();
    later.compact().unwrap();

    // This delete finds no key, and so writes nothing.
    let error = if is_shared { earlier.put("refused", "") } else { earlier.delete("later") }.unwrap_err();
    assert!(error.to_string().contains("another writer has opened the store"), "{error}");
    earlier.compact().unwrap_err();
    earlier.close().unwrap_err();
    drop(earlier);
    later.put("last", "").unwrap();
    later.close().unwrap();

    health::verify(second, "after a takeover");
    let keys = health::rows(&options.open(first).unwrap(), "", "after a takeover").into_keys();
    assert_eq!(Vec::from_iter(keys), ["earlier", "last", "later"].map(str::as_bytes));
}

/// Both wrote, an acknowledged put was lost, and after a compaction the store no longer opened.
#[test]
fn f43_a_writer_stops_when_another_one_opens_the_store_from_the_other_side() {
    let Some(folder) = SharedFolder::mount("shared_folders::writers") else { return };
    std::thread::scope(|scope| {
        for sides in [["guest", "host"], ["host", "guest"], ["guest", "other"]] {
            for is_shared in [false, true] {
                let name = format!("{}-{is_shared}", sides.concat());
                let [first, second] = sides.map(|side| folder.sandbox.path(side).join(&name));
                scope.spawn(move || take_over(&first, &second, is_shared));
            }
        }
    });
}

#[test]
fn f43_writers_on_one_side_share_a_store_and_get_a_warning() {
    static WARNINGS: AtomicU32 = AtomicU32::new(0);
    let Some(folder) = SharedFolder::mount("shared_folders::members") else { return };
    let options = Options::new().shared(true).on_warning(|text| {
        assert!(text.contains("named volume"), "{text}");
        WARNINGS.fetch_add(1, Ordering::Relaxed);
    });
    for (side, warnings) in [("host", 0), ("guest", 1)] {
        let path = folder.sandbox.path(side).join("store");
        let leader = options.open(&path).unwrap();
        let member = options.open(&path).unwrap();
        assert_eq!(WARNINGS.load(Ordering::Relaxed), warnings);
        leader.put(side, "1").unwrap();
        assert!(member.contains_key(side).unwrap());
        leader.close().unwrap();
        member.put(side, "2").unwrap();
        member.close().unwrap();
    }
}

/// Runs `command` while every such call fails, or only those on `path`. An error has the messages.
pub(crate) fn without(call: &str, error: &str, path: Option<&Path>, command: &Command) -> Result<(), String> {
    let mut traced = Command::new("strace");
    traced.args([
        "-f",
        "-qq",
        "-o/dev/null",
        &format!("-etrace={call}"),
        &format!("-einject={call}:error={error}"),
    ]);
    traced.args(path.map(|path| format!("-P{}", path.display())));
    traced.arg(command.get_program()).args(command.get_args());
    let output = traced.current_dir(command.get_current_dir().unwrap_or(Path::new("/"))).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn f43_the_store_works_without_an_ability_or_names_it() {
    if let Some(why) = strace::unavailable() {
        return skip("shared_folders::abilities", &why);
    }
    let sandbox = Sandbox::new();
    let put = sandbox.pentad(&["put", "key", "value"]);
    without("fallocate", "EINVAL", None, &put).unwrap();

    let segment = sandbox.path("store/0000000000000001.log");
    let refusal = without("mmap", "ENODEV", Some(&segment), &put).unwrap_err();
    assert!(refusal.contains("shared memory maps") && refusal.contains("named volume"), "{refusal}");
    let refusal =
        without("fsync", "EINVAL", None, &sandbox.pentad_on("new", &["put", "key", "value"])).unwrap_err();
    assert!(refusal.contains("sync of a directory") && refusal.contains("named volume"), "{refusal}");

    let mut inner = Command::new(std::env::current_exe().unwrap());
    inner.args(["shared_folders::share_without_a_socket", "--exact", "--ignored", "--nocapture"]);
    without("bind", "EOPNOTSUPP", None, &inner).unwrap();
    without("fchmodat", "EINVAL", None, &inner).unwrap();
}

#[test]
#[ignore = "started under strace"]
fn share_without_a_socket() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().shared(true);
    let first = options.open(dir.path()).unwrap();
    let error = options.open(dir.path()).unwrap_err();
    assert!(error.kind() == ErrorKind::Locked && error.to_string().contains("socket"), "{error}");
    first.put("key", "value").unwrap();
    first.close().unwrap();
    assert!(options.open(dir.path()).unwrap().contains_key("key").unwrap());
}
