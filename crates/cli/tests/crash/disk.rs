//! The real program fills a disk of 64 MiB in a mount namespace to the last block.
//!
//! The visible test mounts the disk and starts this binary again, with its temporary files on the disk. An
//! ignored test then does the work and prints `finished` at its end.

use std::env;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;

use pentad_engine::{Batch, Options};
use pentad_testkit::skip;
use rustix::fs::statvfs;

use crate::health::{self, Rows};
use crate::support::Sandbox;
use crate::syscalls::strace;

/// Set in the test on the small disk: a directory on another disk.
pub(crate) const ELSEWHERE: &str = "PENTAD_CRASH_ELSEWHERE";
const DISK_BYTES: u64 = 64 << 20;
const VALUE_BYTES: usize = 16 << 10;

const MOUNT: &str = include_str!("mount.sh");

/// The file system of the small disks.
pub(crate) fn file_system() -> String {
    env::var("PENTAD_CRASH_FILE_SYSTEM").unwrap_or_else(|_| "tmpfs".to_owned())
}

/// Ways to a shell that may mount and has its own mounts: without privileges, or as root where that is not
/// allowed.
const NAMESPACES: &[&[&str]] = &[&["--user", "--map-root-user", "--mount"], &["--mount"]];

fn shell(namespace: &[&str], file_system: &str, directory: &Path, command: &[&str]) -> Command {
    let mut shell = Command::new("unshare");
    shell.args(namespace).args(["sh", "-c", MOUNT, "sh", file_system, "small"]).arg(directory).args(command);
    shell
}

/// The first way that works on this machine, or why none does.
fn namespace(file_system: &str, directory: &Path) -> Result<&'static [&'static str], String> {
    let mut why = String::new();
    // Only root can mount a loop device.
    for namespace in &NAMESPACES[usize::from(file_system != "tmpfs")..] {
        match shell(namespace, file_system, directory, &["true"]).output() {
            Ok(output) if output.status.success() => return Ok(namespace),
            Ok(output) => why.push_str(&String::from_utf8_lossy(&output.stderr)),
            Err(error) => return Err(format!("unshare cannot be started: {error}")),
        }
    }
    Err(format!("no {file_system} can be mounted in a namespace here: {why}"))
}

/// Runs the ignored test `inner` on a disk of its own, or reports why that is impossible.
pub(crate) fn on_a_small_disk(name: &str, inner: &str) {
    on_a_small_disk_with(&file_system(), name, inner);
}

/// The same on a certain file system.
pub(crate) fn on_a_small_disk_with(file_system: &str, name: &str, inner: &str) {
    let directory = tempfile::tempdir().unwrap();
    let namespace = match namespace(file_system, directory.path()) {
        Ok(namespace) => namespace,
        Err(why) => return skip(name, &why),
    };
    let elsewhere = tempfile::tempdir().unwrap();
    let this = env::current_exe().unwrap();
    let command = [this.to_str().unwrap(), inner, "--exact", "--ignored", "--nocapture", "--test-threads=1"];
    let output = shell(namespace, file_system, directory.path(), &command)
        .env("TMPDIR", directory.path())
        .env(ELSEWHERE, elsewhere.path())
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{name}: {}: {said}", output.status);
    let finished = said.lines().find_map(|line| line.strip_prefix("finished: "));
    println!("\n{name}: {}", finished.unwrap_or_else(|| panic!("{name} did not come to its end: {said}")));
}

#[test]
fn f09_a_disk_filled_by_the_program_is_emptied_compacted_and_filled_again() {
    on_a_small_disk("disk::full", "disk::fill_empty_and_fill_again");
}

#[test]
fn f08_f09_a_disk_that_reserves_nothing_is_full_amid_a_write_and_loses_nothing() {
    if let Some(why) = strace::unavailable() {
        return skip("disk::unreserved", &why);
    }
    on_a_small_disk("disk::unreserved", "disk::fill_without_reserving");
}

/// Writes all changed pages of the disk. Btrfs counts its free blocks only then.
pub(crate) fn write_back(path: &Path) {
    assert!(Command::new("sync").arg("--file-system").arg(path).status().unwrap().success());
}

pub(crate) fn free_bytes(path: &Path) -> u64 {
    write_back(path);
    let disk = statvfs(path).unwrap();
    disk.f_bavail * disk.f_frsize
}

fn value(row: usize) -> String {
    format!("{row:07} ").repeat(VALUE_BYTES / 8)
}

fn key(round: usize, row: usize) -> String {
    format!("round{round}/{row:06}")
}

/// Imports rows until the program ends by itself.
pub(crate) fn import_without_end(mut import: Command, round: usize) -> Output {
    let mut child =
        import.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let feeder = thread::spawn(move || {
        (0_usize..)
            .try_for_each(|row| writeln!(input, "{}\t{}", key(round, row), value(row)))
            .unwrap_err()
            .kind()
    });
    let output = child.wait_with_output().unwrap();
    assert_eq!(feeder.join().unwrap(), std::io::ErrorKind::BrokenPipe);
    output
}

/// Checks that the import reported a full disk. Returns the number of imported rows from its message.
fn refused(output: &Output) -> usize {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.starts_with("pentad: ") && said.contains("No space left on device"), "{said}");
    assert!(said.contains("are imported and durable") || said.contains("nothing was imported"), "{said}");
    let reported = String::from_utf8_lossy(&output.stdout);
    let committed = |line: &str| serde_json::from_str::<serde_json::Value>(line).ok()?["committed"].as_u64();
    usize::try_from(reported.lines().filter_map(committed).max().unwrap_or(0)).unwrap()
}

const IMPORT: &[&str] = &["--json", "import", "--no-header", "--batch", "10", "--format", "tsv", "-"];

/// Verifies the store. It must contain `kept` and the first rows of the round, at least the acknowledged
/// ones. Returns how many these are.
fn check(store: &Path, kept: &Rows, round: usize, acknowledged: usize) -> usize {
    let context = &format!("round {round}");
    health::verify(store, context);
    let store = Options::new().open_read_only(store).unwrap();
    let mut found = health::rows(&store, "", context);
    for (key, value) in kept {
        assert!(found.remove(key).as_ref() == Some(value), "{context}: {} is gone", key.escape_ascii());
    }
    assert!(found.len() >= acknowledged, "{context}: {acknowledged} acknowledged, {} there", found.len());
    for (row, (found_key, found_value)) in found.iter().enumerate() {
        let whole = *found_key == key(round, row).into_bytes() && *found_value == value(row).into_bytes();
        assert!(whole, "{context}: row {row} is not what was put");
    }
    found.len()
}

fn done(sandbox: &Sandbox, arguments: &[&str]) {
    let output = sandbox.pentad(arguments).output().unwrap();
    assert!(
        output.status.success(),
        "{} {}…: {}",
        arguments[0],
        arguments.len(),
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Not a test by itself, but the part of
/// [`f09_a_disk_filled_by_the_program_is_emptied_compacted_and_filled_again`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn fill_empty_and_fill_again() {
    if env::var_os(ELSEWHERE).is_none() {
        return;
    }
    let sandbox = Sandbox::new();
    let store = sandbox.path("store");
    let mut kept = Rows::new();
    let mut counts = Vec::new();
    for round in 0..3 {
        let acknowledged = refused(&import_without_end(sandbox.pentad(IMPORT), round));
        let count = check(&store, &kept, round, acknowledged);
        assert!(count * VALUE_BYTES > 40 << 20, "round {round}: only {count} rows fit");
        counts.push(count);
        // A few rows of each round stay.
        let keys: Vec<String> = (0..count).map(|row| key(round, row)).collect();
        let (gone, stay) = keys.split_at(count - 5);
        for some in gone.chunks(500) {
            let keys: Vec<&str> = some.iter().map(String::as_str).collect();
            done(&sandbox, &[&["del"], &keys[..]].concat());
        }
        kept.extend((count - 5..count).zip(stay).map(|(row, key)| (key.clone().into(), value(row).into())));
        done(&sandbox, &["compact", "--prune"]);
        assert_eq!(check(&store, &kept, round + 1, 0), 0);
        let free = free_bytes(&store);
        assert!(free > 50 << 20, "round {round}: {free} bytes are free after all but five rows went");
    }
    println!(
        "\nfinished: {DISK_BYTES} bytes filled with {counts:?} rows of {VALUE_BYTES} bytes, and emptied each time"
    );
}

/// Not a test by itself, but the part of
/// [`f08_f09_a_disk_that_reserves_nothing_is_full_amid_a_write_and_loses_nothing`] that runs on the disk.
#[test]
#[ignore = "started on a disk of its own"]
fn fill_without_reserving() {
    if env::var_os(ELSEWHERE).is_none() {
        return;
    }
    let sandbox = Sandbox::new();
    let store = sandbox.path("store");
    let mut import = Command::new("strace");
    let plain = sandbox.pentad(IMPORT);
    // Where the file system cannot reserve blocks, the store writes zeros instead. The disk fills up during
    // these, and the store frees them again.
    import.args(["-f", "-qq", "-o"]).arg("/dev/null").args(["-e", "trace=fallocate"]);
    import.args(["-e", "inject=fallocate:error=EOPNOTSUPP"]).arg(plain.get_program()).args(plain.get_args());
    import.current_dir(sandbox.path(""));
    let acknowledged = refused(&import_without_end(import, 0));
    let free = free_bytes(&store);
    assert!(free < 1 << 20, "{free} bytes were left");
    // The copy is checked on another disk. A full tmpfs has no page left even for reading a hole, so the
    // reader would get SIGBUS. That happens only in this test, because a real tmpfs can reserve blocks.
    let elsewhere = PathBuf::from(env::var_os(ELSEWHERE).unwrap());
    for entry in fs::read_dir(&store).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), elsewhere.join(entry.file_name())).unwrap();
    }
    let store = elsewhere;
    let count = check(&store, &Rows::new(), 0, acknowledged);
    assert!(count * VALUE_BYTES > 40 << 20, "only {count} rows fit");
    let opened = health::open(&store, &Options::new().segment_bytes(1 << 20), "with free space again");
    health::no_orphans(&opened, "with free space again");
    let mut batch = Batch::new();
    for row in count..count + 100 {
        batch.put(key(0, row), value(row));
    }
    opened.commit(batch).unwrap();
    opened.close().unwrap();
    assert_eq!(check(&store, &Rows::new(), 0, count + 100), count + 100);
    println!("\nfinished: {DISK_BYTES} bytes filled with {count} rows of {VALUE_BYTES} bytes, none reserved");
}
