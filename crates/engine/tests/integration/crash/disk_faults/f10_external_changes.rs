//! F10: another process truncates or replaces files of an open store, or they become unreadable. A read
//! returns the stored value or an error, or ends the process. `verify` reads the files again and reports the
//! damage.
#![expect(clippy::disallowed_methods, reason = "the files are changed behind the engine's back")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use pentad_engine::env::sim::{Fault, Op};
use pentad_engine::{Durability, ErrorKind, Options, Store, VerifyReads, verify};

use crate::harness::request::Request;
use crate::harness::world::{STORE, World};

/// Enough values for several pages on any machine.
const COUNT: usize = 2000;

fn value(number: usize) -> String {
    format!("<{number:05} {}>", "v".repeat(100))
}

/// A closed store on the real disk, and its only log segment.
fn closed_store(root: &Path) -> (PathBuf, PathBuf) {
    let dir = root.join("store");
    let store = Options::new().durability(Durability::Os).open(&dir).unwrap();
    for number in 0..COUNT {
        store.put(number.to_be_bytes(), value(number)).unwrap();
    }
    store.close().unwrap();
    let logs: Vec<PathBuf> = fs::read_dir(&dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    let [log] = &*logs else { panic!("one segment holds it all: {logs:?}") };
    (dir, log.clone())
}

fn cut(file: &Path, length: u64) {
    fs::OpenOptions::new().write(true).open(file).unwrap().set_len(length).unwrap();
}

/// The result of reading a key: the stored value, an error about damage, or something else.
fn read(store: &Store, number: usize) -> &'static str {
    match store.get(number.to_be_bytes()) {
        Ok(Some(read)) if read == value(number).as_bytes() => "sound",
        Ok(_) => "ALTERED",
        Err(error) if error.kind() == ErrorKind::Damaged => "damaged",
        Err(error) => panic!("value {number}: {error}"),
    }
}

fn verify_finds_damage_in(dir: &Path, file: &Path) {
    let report = verify(dir, &Options::new(), &mut |_| {}).unwrap();
    assert!(report.damage.iter().any(|damage| damage.file == *file), "{report:?}");
}

const CHILD_DIR: &str = "PENTAD_F10_CHILD_DIR";

/// Not a test by itself, but the process whose file
/// [`f10_reading_a_file_that_was_cut_is_right_refused_or_the_end`] truncates. Does nothing without its
/// variable.
#[test]
fn child_process_that_reads() {
    let Some(dir) = std::env::var_os(CHILD_DIR).map(PathBuf::from) else { return };
    let store = Store::open_read_only(&dir).unwrap();
    println!("\nready");
    std::io::stdin().read_line(&mut String::new()).unwrap();
    for number in 0..COUNT {
        println!("read {number} {}", read(&store, number));
    }
    println!("read all");
}

/// A lookup can also read entries of other keys with similar hashes, which depend on the store's secret. So
/// the process sometimes ends at such an entry before any read beyond the cut was refused. Then the test
/// tries another store.
#[test]
fn f10_reading_a_file_that_was_cut_is_right_refused_or_the_end() {
    assert!((0..50).any(|_| both_sides_of_a_cut_are_read()), "nothing behind the cut was ever read");
}

/// Truncates the file of a store while another process has it open and then reads it. Returns whether the
/// process has read on both sides of the cut.
fn both_sides_of_a_cut_are_read() -> bool {
    let root = tempfile::tempdir().unwrap();
    let (dir, log) = closed_store(root.path());
    let length = fs::metadata(&log).unwrap().len();
    // Not at a page boundary: the rest of that page reads as zeros, and later pages cannot be read at all.
    let kept = length / 2 / 65_536 * 65_536 + 100;
    let mut child = pentad_testkit::this_program()
        .args([
            "--exact",
            "crash::disk_faults::f10_external_changes::child_process_that_reads",
            "--nocapture",
        ])
        .env(CHILD_DIR, root.path().join("store"))
        // The process may leave a core dump here.
        .current_dir(root.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    while line != "ready\n" {
        line.clear();
        assert_ne!(lines.read_line(&mut line).unwrap(), 0, "the child opened the store");
    }
    cut(&log, kept);
    child.stdin.take().unwrap().write_all(b"go\n").unwrap();
    let mut output = String::new();
    lines.read_to_string(&mut output).unwrap();
    let status = child.wait().unwrap();

    let count = |what: &str| output.lines().filter(|line| line.ends_with(what)).count();
    assert_eq!(count("ALTERED"), 0, "{output}");
    assert!(!output.contains("read all"), "values that are gone were read: {output}");
    // The number of SIGBUS is 7 or 10, depending on the system.
    std::assert_matches!(status.signal(), Some(7 | 10), "it ended by itself, by SIGBUS: {status:?}");

    verify_finds_damage_in(&dir, &log);
    assert_eq!(Store::open(&dir).unwrap_err().kind(), ErrorKind::Damaged);
    count("sound") > 0 && count("damaged") > 0
}

/// With [`VerifyReads::Always`], an earlier verification does not count. The cut goes through a value whose
/// head remains, so only the checksum detects it, because the rest of the page reads as zeros.
#[test]
fn f10_a_value_that_was_verified_before_the_cut_is_verified_again_when_asked_for() {
    let root = tempfile::tempdir().unwrap();
    let (dir, log) = closed_store(root.path());
    let store = Options::new().verify_reads(VerifyReads::Always).open_read_only(&dir).unwrap();
    assert!((0..COUNT).all(|number| read(&store, number) == "sound"));
    let bytes = fs::read(&log).unwrap();
    let place = |number: usize| {
        let value = value(number);
        let at = bytes.windows(value.len()).position(|window| window == value.as_bytes()).unwrap();
        at..at + value.len()
    };
    // Pages have at least 4 KiB, so a value inside 4 KiB stays readable wherever its page is cut.
    let within_a_page = |number: &usize| place(*number).start / 4096 == (place(*number).end - 1) / 4096;
    let hit = (COUNT / 2..COUNT).find(within_a_page).unwrap();
    cut(&log, (place(hit).start + 50) as u64);
    // A lookup may also read a later entry with a similar hash. Beyond the end of the file, that would be a SIGBUS.
    cut(&log, bytes.len() as u64);
    assert_eq!(read(&store, hit), "damaged");
    assert_eq!(read(&store, hit - 1), "sound", "what lies before the cut");
}

#[test]
fn f10_a_replaced_file_is_read_as_it_was_and_reported() {
    let root = tempfile::tempdir().unwrap();
    let (dir, log) = closed_store(root.path());
    let store = Store::open_read_only(&dir).unwrap();
    let other = root.path().join("other");
    let mut bytes = fs::read(&log).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..].fill(b'?');
    fs::write(&other, bytes).unwrap();
    fs::rename(&other, &log).unwrap();
    assert!(
        (0..COUNT).all(|number| read(&store, number) == "sound"),
        "the map is of the file that was opened"
    );
    verify_finds_damage_in(&dir, &log);
    drop(store);
    let store = Store::open_read_only(&dir).unwrap();
    let reads: Vec<_> = (0..COUNT).map(|number| read(&store, number)).collect();
    assert!(reads.contains(&"sound") && reads.contains(&"damaged"), "a checkpoint covers all of it");
    assert!(reads.iter().all(|read| ["sound", "damaged"].contains(read)));
    drop(store);
    for entry in fs::read_dir(&dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "checkpoint") {
            fs::remove_file(path).unwrap();
        }
    }
    assert_eq!(
        Store::open(&dir).unwrap_err().kind(),
        ErrorKind::Damaged,
        "and without one the log has to be read"
    );
}

/// Whichever read fails, verification either names the unreadable file or lists it as damaged.
#[test]
fn f10_a_read_error_of_verification_is_never_passed_over() {
    let mut world = World::opened(1);
    for number in 0..20 {
        world.commit(&Request::put(Durability::Disk, format!("{number}"), &[b'v'; 1000])).unwrap();
    }
    world.close().unwrap();
    let options = world.options_on(&world.disk);
    for nth in 1.. {
        world.disk.inject(Fault::error(Op::Read, nth, std::io::ErrorKind::InvalidInput));
        let result = verify(Path::new(STORE), &options, &mut |_| {});
        if !world.disk.take_faults().is_empty() {
            assert!(nth > 10, "only {nth} reads");
            assert!(result.unwrap().damage.is_empty(), "without a failure nothing is wrong");
            break;
        }
        match result {
            Ok(report) => assert!(!report.damage.is_empty(), "read {nth} failed and the report is clean"),
            Err(error) => assert!(error.to_string().contains(STORE), "read {nth}: {error}"),
        }
    }
}
