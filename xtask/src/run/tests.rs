//! Tests running programs: failures are errors, nothing waits for input, and a run without tests does not
//! count.

use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use super::{Task, Tests, pass_on, quoted};
use crate::error::Error;

#[test]
fn a_failing_command_is_an_error_that_names_it() {
    // Asking git for a missing key fails without any output.
    let error = Task::program("git", &["config", "--get", "pentad.unset"]).run().unwrap_err();
    std::assert_matches!(error, Error::Failed { .. });
    assert!(error.to_string().starts_with("`git config --get pentad.unset` ended with"), "{error}");
}

#[test]
fn a_missing_program_is_an_error_that_names_it() {
    let error = Task::program("no-such-program-anywhere", &[]).run().unwrap_err();
    assert!(error.to_string().starts_with("`no-such-program-anywhere` could not be started"), "{error}");
}

#[test]
fn the_output_of_a_program_is_returned() {
    assert!(Task::cargo(&["--version"]).answer().unwrap().starts_with("cargo "));
    let error = Task::cargo(&["no-such-subcommand-of-cargo"]).answer().unwrap_err();
    assert!(error.to_string().contains("no such command"), "{error}");
}

#[test]
fn variables_and_quotes_are_shown_as_one_would_type_them() {
    let task = Task::program("cargo", &["test", "--", "a b"]).variable("RUSTFLAGS", "--cfg loom");
    assert_eq!(task.shown, "RUSTFLAGS='--cfg loom' cargo test -- 'a b'");
    assert_eq!(quoted("it's"), r"'it'\''s'");
    assert_eq!(quoted(""), "''");
}

#[test]
fn the_lines_of_all_test_binaries_are_added_up_and_passed_on() {
    let output = "running 2 tests\ntest a ... ok\n\n\
        test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s\n\
        test result: ok. 40 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1.00s\n";
    let (mut seen, mut lines) = (Vec::new(), 0);
    let counted = pass_on(output.as_bytes(), &mut seen, &mut |_| lines += 1).unwrap();
    assert_eq!(counted, Tests { passed: 42, ignored: 1, skipped: Vec::new() });
    assert_eq!(seen, output.as_bytes());
    assert_eq!(lines, output.lines().count());
}

#[test]
fn ignored_tests_are_mentioned() {
    assert_eq!(Tests { passed: 1, ..Tests::default() }.note(), "1 test");
    assert_eq!(Tests { passed: 2, ignored: 3, ..Tests::default() }.note(), "2 tests, 3 ignored");
}

#[test]
fn a_run_without_a_test_is_an_error() {
    let error = Task::program("git", &["rev-parse"]).run_tests().unwrap_err();
    std::assert_matches!(error, Error::NoTest { .. });
}

#[cfg(unix)]
#[test]
fn a_program_that_does_not_end_is_stopped() {
    let error = Task::program("sleep", &["600"]).run_with_timeout(Duration::from_millis(50)).unwrap_err();
    std::assert_matches!(error, Error::Timeout { .. });
}

#[cfg(unix)]
#[test]
fn a_program_that_reads_its_input_finds_the_end_of_it() {
    const AGAIN: &str = "PENTAD_INPUT_IS_OPEN";
    if env::var_os(AGAIN).is_some() {
        Task::program("cat", &[]).run_with_timeout(Duration::from_secs(5)).unwrap();
        return;
    }
    // The test runner's own standard input may be closed already. So this test runs itself again with an open
    // one, for which a program that inherited it would wait for ever.
    let name = "run::tests::a_program_that_reads_its_input_finds_the_end_of_it";
    let mut again = Command::new(env::current_exe().unwrap());
    again
        .args(["--exact", name])
        .env(AGAIN, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut again = again.spawn().unwrap();
    let held_open = again.stdin.take();
    assert!(again.wait().unwrap().success());
    drop(held_open);
}

#[test]
fn a_test_that_could_not_run_is_not_counted_as_passed() {
    let output = "test full ... \nskipped: full: no namespaces\nok\ntest result: ok. 3 passed; 0 failed\n\
                  test result: ok. 1 passed; 0 failed\n";
    let tests = pass_on(output.as_bytes(), &mut Vec::new(), &mut |_| {}).unwrap();
    assert_eq!(tests, Tests { passed: 3, ignored: 0, skipped: vec!["full: no namespaces".to_owned()] });
}

#[test]
fn the_summary_of_pytest_is_read_with_its_skips() {
    let output = "tests/test_a.py ..sx\n=== short test summary info ===\nSKIPPED [1] tests/test_a.py:9: no fork\n\
                  XFAIL tests/test_a.py::test_d\n=== 2 passed, 1 skipped, 1 xfailed in 0.01s ===\n";
    let tests = pass_on(output.as_bytes(), &mut Vec::new(), &mut |_| {}).unwrap();
    assert_eq!(tests.note(), "2 tests, 2 skipped: [1] tests/test_a.py:9: no fork; tests/test_a.py::test_d");
}

#[test]
fn a_skip_reaches_the_note_although_the_runner_hides_the_output_of_tests() {
    const INNER: &str = "XTASK_TEST_SKIPS";
    if env::var_os(INNER).is_some() {
        return pentad_testkit::skip("a test", "no disk\nat all\n");
    }
    let name = "run::tests::a_skip_reaches_the_note_although_the_runner_hides_the_output_of_tests";
    let inner = Task::program(env::current_exe().unwrap(), &["--exact", name]).variable(INNER, "1");
    let note = inner.run_tests_apart().1.unwrap().note();
    assert_eq!(note, "0 tests, 1 skipped: a test: no disk; at all");
    assert!(Tests::has_skips(&note) && !Tests::has_skips("2 tests, 3 ignored"));
}

/// Clippy does not document the variables, so a new version could ignore them and let every lint pass.
#[test]
fn a_build_with_clippy_fails_on_a_lint() {
    let place = tempfile::tempdir().unwrap();
    let manifest = "[workspace]\n[package]\nname = 'a'\nedition = '2024'\n[lib]\npath = 'a.rs'\n";
    fs::write(place.path().join("Cargo.toml"), manifest).unwrap();
    fs::write(place.path().join("a.rs"), "pub fn one() -> u8 { return 1; }").unwrap();
    let build = || Task::cargo(&["build", "--offline", "--target-dir=target"]).directory(place.path());
    build().answer().unwrap();
    let error = build().with_clippy().answer().unwrap_err().to_string();
    assert!(error.contains("needless_return"), "{error}");
}
