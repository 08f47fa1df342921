//! F27: another user writes to a store, as an administrator does with `sudo`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use pentad_testkit::skip;

use crate::backup_targets::plain_and_encrypted;
use crate::support::Sandbox;

const ROOT: u32 = 0;
const OWNER: u32 = 65_534;
/// Another member of the owner's group.
const COLLEAGUE: u32 = 65_533;

/// Calls `visit` for `path` and everything below it.
fn walk(path: &Path, visit: &dyn Fn(&Path)) {
    visit(path);
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| walk(&entry.unwrap().path(), visit));
    }
}

/// One `put` by root once left a catalog that only root could read, so the owner's service did not start again.
#[test]
fn f27_the_owner_still_opens_a_store_and_its_backups_after_another_user_has_written() {
    if !rustix::process::geteuid().is_root() {
        return skip("other_user", "only root can act as other users");
    }
    let sandbox = Sandbox::new();
    // The users need not be able to reach the target directory.
    let program = sandbox.path("pentad");
    fs::copy(env!("CARGO_BIN_EXE_pentad"), &program).unwrap();
    fs::set_permissions(sandbox.path(""), Permissions::from_mode(0o755)).unwrap();
    chown(sandbox.path(""), Some(OWNER), Some(OWNER)).unwrap();
    let run = |user: u32, arguments: &[&str]| {
        let mut command = Command::new(&program);
        command.current_dir(sandbox.path("")).uid(user).gid(if user == ROOT { ROOT } else { OWNER });
        let output = command.args(["--store", "store"]).args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?} as user {user}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    run(OWNER, &["put", "first", "1"]);
    run(OWNER, &["backup", "backups"]);
    // As on a volume that a container gets: the directory is root's, and the files are not.
    chown(sandbox.path("store"), Some(ROOT), None).unwrap();
    fs::set_permissions(sandbox.path("store"), Permissions::from_mode(0o770)).unwrap();
    fs::remove_file(sandbox.path("store/lock")).unwrap();

    for arguments in [&["put", "second", "2"][..], &["compact", "--prune"], &["backup", "backups"]] {
        run(ROOT, arguments);
    }
    for dir in ["store", "backups"] {
        let is_owners = |path: &Path| path.is_dir() || path.metadata().unwrap().uid() == OWNER;
        walk(&sandbox.path(dir), &|path| assert!(is_owners(path), "{}", path.display()));
    }
    run(OWNER, &["backup", "backups", "--keep", "1"]);

    walk(&sandbox.path("store"), &|path| {
        let mode = path.metadata().unwrap().mode() | 0o060;
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    });
    run(COLLEAGUE, &["put", "third", "3"]);
    run(OWNER, &["put", "fourth", "4"]);
    assert_eq!(run(OWNER, &["scan"]).lines().count(), 4);
}

/// An encrypted backup tried to read `lost+found`, and one by root left files that the owner could not read.
#[test]
fn f27_the_owner_of_a_volume_of_backups_goes_on_after_root() {
    if !rustix::process::geteuid().is_root() {
        return skip("other_user::volume", "only root can act as other users");
    }
    let sandbox = Sandbox::new();
    let program = sandbox.path("pentad");
    fs::copy(env!("CARGO_BIN_EXE_pentad"), &program).unwrap();
    let keys = plain_and_encrypted(&sandbox);
    walk(&sandbox.path(""), &|path| chown(path, Some(OWNER), Some(OWNER)).unwrap());
    let run = |user: u32, line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("umask 077 && ./pentad {line}")]);
        let output = command.current_dir(sandbox.path("")).uid(user).gid(user).output().unwrap();
        assert!(output.status.success(), "{line} as user {user}: {output:?}");
    };
    for (number, key) in keys.iter().map(|key| key.concat()).enumerate() {
        let volume = sandbox.path(format!("volume-{number}"));
        fs::create_dir_all(volume.join("lost+found")).unwrap();
        fs::set_permissions(volume.join("lost+found"), Permissions::from_mode(0o700)).unwrap();
        chown(&volume, Some(OWNER), Some(OWNER)).unwrap();
        for user in [ROOT, OWNER, ROOT, OWNER] {
            run(OWNER, "--store store put key value");
            run(user, &format!("--store store backup volume-{number} --keep 1 {key}"));
        }
        run(OWNER, &format!("--store restored-{number} restore volume-{number} {key}"));
    }
}
