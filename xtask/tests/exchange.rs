//! Uses the command on Linux, under Wine and under qemu. Each system must read the files of the others.
//!
//! `cargo xtask platforms exchange` builds the commands, and passes the shell's line for each in a variable.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use pentad_testkit::{Process, copy_tree, read_tree};

const SYSTEMS: [&str; 3] = ["LINUX", "WINDOWS", "ARM"];
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A system, and the current directory of its command.
struct Pentad<'a>(&'a str, &'a Path);

impl Pentad<'_> {
    fn command(&self, arguments: &str) -> Command {
        let program = std::env::var(format!("PENTAD_ON_{}", self.0)).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec env {program} {arguments}")]).current_dir(self.1);
        command
    }

    /// Returns the exit status, the output and the messages.
    fn finish(&self, arguments: &str) -> (ExitStatus, String, String) {
        // Wine's server would keep a pipe open for seconds.
        let [out, err] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        let mut command = self.command(arguments);
        command.stdin(Stdio::null()).stdout(out.reopen().unwrap()).stderr(err.reopen().unwrap());
        let status = command.status().unwrap();
        let [out, err] = [out, err].map(|file| fs::read_to_string(file).unwrap());
        (status, out, err)
    }

    fn run(&self, arguments: &str) -> String {
        let (status, output, message) = self.finish(arguments);
        assert!(status.success(), "{} `{arguments}`: {output}{message}", self.0);
        output
    }

    fn refuses(&self, arguments: &str, reason: &str) {
        let (status, output, message) = self.finish(arguments);
        assert!(!status.success(), "{} `{arguments}`: {output}{message}", self.0);
        assert!(message.contains(reason), "`{arguments}`: {message}");
    }
}

#[test]
#[ignore = "needs `cargo xtask platforms exchange`"]
fn each_system_imports_the_repository_and_reads_the_stores_and_backups_of_all() {
    let root = tempfile::tempdir().unwrap();
    let (root, clone) = (root.path(), root.path().join("clone"));
    assert!(
        Command::new("git").args(["clone", "--quiet", REPOSITORY]).arg(&clone).status().unwrap().success()
    );
    let mut files = read_tree(&clone);
    files.retain(|path, _| !path.starts_with(".git"));
    for writer in SYSTEMS {
        Pentad(writer, &clone).run("--store demo.pentad import .");
        fs::rename(clone.join("demo.pentad"), root.join(writer)).unwrap();
        for verb in ["put gone soon", "del gone", "compact --prune", &format!("backup {writer}.backups")] {
            Pentad(writer, root).run(&format!("--store {writer} {verb}"));
        }
        Pentad(writer, root).run(&format!("--store {writer} export {writer}.files --format dir"));
        assert!(read_tree(&root.join(format!("{writer}.files"))) == files, "{writer} has changed the files");
        for reader in SYSTEMS.into_iter().filter(|reader| *reader != writer) {
            let (pentad, restored) = (Pentad(reader, root), format!("{writer}.{reader}"));
            pentad.run(&format!("--store {restored} restore {writer}.backups"));
            for store in [writer, &restored] {
                for verb in ["put gone soon", "del gone", "verify", "export out --format dir"] {
                    pentad.run(&format!("--store {store} {verb}"));
                }
                assert!(read_tree(&root.join("out")) == files, "{reader} reads other files in {store}");
                fs::remove_dir_all(root.join("out")).unwrap();
            }
        }
    }
}

#[test]
#[ignore = "needs `cargo xtask platforms exchange`"]
fn each_system_serves_the_others_and_recovers_their_killed_stores() {
    for system in SYSTEMS {
        let root = tempfile::tempdir().unwrap();
        let (pentad, root) = (Pentad(system, root.path()), root.path());
        let serve = "--store store serve --standalone --insecure --listen 127.0.0.1:0";
        let (mut server, address) = Process::serve(pentad.command(serve).stderr(Stdio::null()));
        for client in SYSTEMS {
            Pentad(client, root).run(&format!("--endpoints {address} incr count"));
        }
        if system == "WINDOWS" {
            pentad.refuses("--store store incr count", "open in another process");
        } else {
            // The copy below takes only files.
            fs::remove_file(root.join("store/socket")).unwrap();
        }
        server.kill();
        for other in SYSTEMS {
            copy_tree(&root.join("store"), &root.join(other));
            assert_eq!(Pentad(other, root).run(&format!("--store {other} incr count")).trim(), "4");
        }
        assert_eq!(pentad.run("--store store incr count").trim(), "4");
    }
}

#[test]
#[ignore = "needs `cargo xtask platforms exchange`"]
fn the_golden_stores_have_the_same_rows_on_each_system() {
    let mut count = 0;
    for golden in fs::read_dir(Path::new(REPOSITORY).join("crates/engine/tests/golden")).unwrap() {
        let golden = golden.unwrap().path();
        if !golden.join("identity").exists() || golden.ends_with("v1-record-log") {
            continue;
        }
        let [linux, windows, arm] = SYSTEMS.map(|system| {
            let root = tempfile::tempdir().unwrap();
            copy_tree(&golden, &root.path().join("store"));
            for verb in ["put new row", "export rows.jsonl --all-namespaces"] {
                Pentad(system, root.path()).run(&format!("--store store {verb}"));
            }
            fs::read_to_string(root.path().join("rows.jsonl")).unwrap()
        });
        assert!(linux == windows && linux == arm && linux.lines().count() > 1, "{}", golden.display());
        count += 1;
    }
    assert!(count >= 16, "only {count} golden stores");
}

#[test]
#[ignore = "needs `cargo xtask platforms exchange`"]
fn windows_refuses_nodes_and_keys_that_are_no_files_there() {
    let root = tempfile::tempdir().unwrap();
    let pentad = Pentad("WINDOWS", root.path());
    for (store, key, reason) in
        [(1, "a/nul.txt", "device NUL"), (2, r"..\a", "not allow"), (3, "C:a", "not allow")]
    {
        fs::write(root.path().join("rows.jsonl"), format!("{{\"key\": {key:?}, \"value\": \"v\"}}\n"))
            .unwrap();
        pentad.run(&format!("--store {store} import rows.jsonl"));
        pentad.refuses(&format!("--store {store} export out --format dir"), reason);
    }
    for (store, twins) in [(4, ["A", "a"]), (5, ["D/x", "d/y"])] {
        for key in twins {
            pentad.run(&format!("--store {store} put {key} v"));
        }
        pentad.refuses(&format!("--store {store} export twins --format dir --force"), "case-insensitive");
    }
    pentad.refuses("--store node serve --insecure --listen 127.0.0.1:0", "does not run on Windows");
    pentad.refuses("--store 1 cluster init", "does not run on Windows");
    assert!(!root.path().join("out").exists() && !root.path().join("node").exists());
}
