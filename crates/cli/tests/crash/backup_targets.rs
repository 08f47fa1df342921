//! Directories of backups on a full disk, without hard links, and after kills. Each test runs with and without a key.

use std::env;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use pentad_engine::{Options, Store};
use pentad_testkit::{Process, Random, files_below, skip, until};

use crate::disk::{ELSEWHERE, free_bytes, on_a_small_disk};
use crate::shared_folders::without;
use crate::support::Sandbox;
use crate::syscalls::strace;

/// The options of the verbs for a plain directory, and for an encrypted one if this build has buckets.
pub(crate) fn plain_and_encrypted(sandbox: &Sandbox) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new()];
    if cfg!(feature = "object") {
        assert!(sandbox.pentad(&["key", "new", "key"]).output().unwrap().status.success());
        all.push(vec![format!("--encryption-key-file={}", sandbox.path("key").display())]);
    }
    all
}

/// A store and the directory of its backups.
struct Case<'a> {
    sandbox: &'a Sandbox,
    store: PathBuf,
    backups: String,
    key: Vec<String>,
}

impl<'a> Case<'a> {
    /// The stores lie in the directory `stores`.
    fn each(sandbox: &'a Sandbox, stores: &Path) -> Vec<Self> {
        let case = |key: Vec<String>| {
            let store = stores.join(format!("store-{}", key.len()));
            Self { sandbox, store, backups: format!("backups-{}", key.len()), key }
        };
        plain_and_encrypted(sandbox).into_iter().map(case).collect()
    }

    fn command(&self, verb: &str, more: &[&str]) -> Command {
        let mut command = self.sandbox.pentad_on(self.store.to_str().unwrap(), &[verb, &self.backups]);
        command.args(more).args(&self.key);
        command
    }

    fn run(&self, verb: &str, more: &[&str]) -> Output {
        self.command(verb, more).output().unwrap()
    }

    fn done(&self, verb: &str, more: &[&str]) -> String {
        let output = self.run(verb, more);
        assert!(output.status.success(), "{verb} {more:?} {:?}: {output:?}", self.key);
        String::from_utf8(output.stdout).unwrap()
    }

    /// Gives all rows new values, so that the next backup shares no file with the earlier ones.
    fn rewrite(&self, seed: u64, megabytes: u64) {
        let store = Options::new().open(&self.store).unwrap();
        let mut random = Random::new(seed);
        for row in 0..megabytes {
            store.put(row.to_string(), random.bytes(1 << 20)).unwrap();
        }
        store.prune(store.sequence().next()).unwrap();
        store.compact().unwrap();
        store.close().unwrap();
    }

    fn assert_restores(&self) {
        let new = self.store.with_extension("restored");
        let mut restore = self.sandbox.pentad_on(new.to_str().unwrap(), &["restore", &self.backups]);
        let output = restore.args(&self.key).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let rows = |path: &Path| {
            let store = Store::open(path).unwrap();
            Vec::from_iter(store.prefix("").map(|row| row.unwrap().1.to_vec()))
        };
        assert!(rows(&new) == rows(&self.store));
        fs::remove_dir_all(new).unwrap();
    }

    fn stored_bytes(&self) -> u64 {
        let files = files_below(&self.sandbox.path(&self.backups));
        // A running backup renames its files.
        files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }
}

/// An encrypted backup created its index with a link, which exFAT and many network shares refuse.
#[test]
fn f43_a_backup_needs_no_hard_links() {
    if let Some(why) = strace::unavailable() {
        return skip("backup_targets::links", &why);
    }
    let sandbox = Sandbox::new();
    for case in Case::each(&sandbox, &sandbox.path("")) {
        for (seed, error) in [(1, "EPERM"), (2, "EOPNOTSUPP")] {
            case.rewrite(seed, 1);
            without("linkat", error, None, &case.command("backup", &["--keep", "1"])).unwrap();
            case.assert_restores();
        }
    }
}

/// Each killed encrypted backup left a temporary file for ever.
#[test]
fn f25_killed_backups_leave_nothing_behind_the_next_one() {
    const MEGABYTES: u64 = 20;
    let sandbox = Sandbox::new();
    for case in Case::each(&sandbox, &sandbox.path("")) {
        case.rewrite(0, 1);
        case.done("backup", &[]);
        for seed in 1..4 {
            case.rewrite(seed, MEGABYTES);
            let before = case.stored_bytes();
            let mut backup = Process::spawn(&mut case.command("backup", &[])).unwrap();
            until("the backup writes", || {
                case.stored_bytes() > before + (seed << 20) || backup.try_wait().unwrap().is_some()
            });
            backup.kill();
            case.done("backups", &["--verify"]);
        }
        case.done("backup", &["--keep", "1"]);
        assert!(case.stored_bytes() < (MEGABYTES + 1) << 20, "{:?}: {} bytes", case.key, case.stored_bytes());
        case.assert_restores();
    }
}

/// The removal of an encrypted backup first wrote a new index.
#[test]
fn f38_a_removal_frees_a_disk_without_a_free_block() {
    on_a_small_disk("backup_targets::full", "backup_targets::remove_from_a_full_disk");
}

/// Not a test by itself, but the part of [`f38_a_removal_frees_a_disk_without_a_free_block`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn remove_from_a_full_disk() {
    let Some(elsewhere) = env::var_os(ELSEWHERE) else { return };
    let sandbox = Sandbox::new();
    let fill = || {
        let mut filler = File::options().create(true).append(true).open(sandbox.path("filler")).unwrap();
        let error = io::copy(&mut io::repeat(1).take(u64::MAX), &mut filler).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    };
    for case in Case::each(&sandbox, elsewhere.as_ref()) {
        for seed in 0..4 {
            case.rewrite(seed, 4);
            case.done("backup", &[]);
        }
        // The fifth backup shares all its data with the fourth.
        case.done("backup", &[]);
        fill();
        case.done("backups", &["--remove", "5"]);
        case.rewrite(4, 4);
        fill();
        let refused = case.run("backup", &[]);
        assert!(String::from_utf8_lossy(&refused.stderr).contains("No space left"), "{refused:?}");
        case.done("backups", &["--remove", "1"]);
        assert!(free_bytes(&sandbox.path("")) > 3 << 20);

        fill();
        case.done("backup", &["--keep", "1"]);
        assert_eq!(case.done("backups", &["--verify"]).lines().count(), 1);
        case.assert_restores();
        fs::remove_file(sandbox.path("filler")).unwrap();
    }
    println!("\nfinished: backups were removed from a full disk");
}
