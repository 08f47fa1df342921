//! Tests the order of the checks, and which results `ci` remembers.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;

use super::{Arguments, Step, all, attempt, duration, skipped_on, walk};
use crate::error::{Error, Result};
use crate::passed::Passed;
use crate::run::{Task, Tests};
use crate::workspace::Workspace;
use crate::workspaces;

const GOOD: Step = Step { name: "one", remedy: "", check: |_| Ok("7 tests".to_owned()) };
const BAD: Step = Step { check: |_| Err(Error::Findings { check: "one", count: 2 }), ..GOOD };
const NEVER: Step = Step { check: |_| panic!("a check was run that should not have been"), ..GOOD };
const SKIPS: Step = Step {
    check: |_| Ok(Tests { passed: 6, ignored: 0, skipped: vec!["disk: not root".to_owned()] }.note()),
    ..GOOD
};

const PLAIN: &Arguments = &Arguments { all: false, slow: false, again: false, only: None };
const AGAIN: &Arguments = &Arguments { all: false, slow: false, again: true, only: None };
const ALL: &Arguments = &Arguments { all: true, slow: false, again: false, only: None };

/// A repository with one file, and a target directory.
struct Repository {
    root: TempDir,
    target: TempDir,
}

impl Repository {
    fn new() -> Self {
        let repository = Self { root: tempfile::tempdir().unwrap(), target: tempfile::tempdir().unwrap() };
        Task::program("git", &["init", "--quiet"]).directory(repository.root.path()).answer().unwrap();
        repository.write("first");
        repository
    }

    fn write(&self, text: &str) {
        fs::write(self.root.path().join("file"), text).unwrap();
    }

    fn passed(&self) -> Passed {
        Passed::at(self.root.path(), self.target.path())
    }

    /// Runs `steps`, two in each stage.
    fn ci(&self, steps: &[Step], arguments: &Arguments) -> Result<String> {
        let (workspace, stages) = (Workspace::locate().unwrap(), Vec::from_iter(steps.chunks(2)));
        walk(&stages, |step, _| (step.check)(&workspace), &self.passed(), arguments)
    }
}

#[test]
fn the_summary_names_every_check_and_its_note() {
    let summary = Repository::new().ci(&[GOOD, Step { name: "two", ..GOOD }], PLAIN).unwrap();
    assert!(summary.contains("ok      one") && summary.contains("ok      two"), "{summary}");
    assert!(summary.contains("7 tests\n") && summary.contains("All 2 checks passed in"), "{summary}");
}

#[test]
fn only_other_systems_skip_the_checks_that_need_linux() {
    let skipped = |system| Vec::from_iter(all().filter_map(|step| skipped_on(system, step)));
    assert_eq!((skipped("linux").len(), skipped("macos").len()), (0, super::NEED_LINUX.len()));
    assert!(skipped("macos").contains(&"skipped: chaos needs Linux".to_owned()));
}

#[test]
fn the_first_failure_ends_the_run() {
    let steps = [GOOD, Step { name: "bad", ..BAD }, Step { name: "never", ..NEVER }];
    let error = Repository::new().ci(&steps, PLAIN).unwrap_err();
    assert_eq!(error.to_string(), "the check `bad` failed, 1 check(s) after it were not run");
}

#[test]
fn a_check_that_passed_is_repeated_only_when_files_changed_or_it_is_asked_for() {
    let repository = Repository::new();
    repository.ci(&[GOOD], PLAIN).unwrap();
    let summary = repository.ci(&[NEVER], PLAIN).unwrap();
    assert!(summary.contains("before  7 tests") && summary.contains("1 of them had passed"), "{summary}");
    repository.ci(&[Step { name: "two", ..BAD }], PLAIN).unwrap_err();
    assert!(!repository.ci(&[GOOD], AGAIN).unwrap().contains("before"));
    repository.write("second");
    repository.ci(&[BAD], PLAIN).unwrap_err();
}

#[test]
fn without_git_nothing_is_remembered() {
    let repository = Repository::new();
    // A file in its place also keeps git from looking in the parent directories.
    fs::remove_dir_all(repository.root.path().join(".git")).unwrap();
    fs::write(repository.root.path().join(".git"), "").unwrap();
    repository.ci(&[GOOD], PLAIN).unwrap();
    repository.ci(&[BAD], PLAIN).unwrap_err();
}

/// A check passed, then failed under `--again`. The next `ci` found the old record and reported a pass.
#[test]
fn a_failure_ends_the_memory_of_a_pass() {
    let repository = Repository::new();
    repository.ci(&[GOOD], PLAIN).unwrap();
    repository.ci(&[BAD], AGAIN).unwrap_err();
    repository.ci(&[BAD], PLAIN).unwrap_err();
}

/// A check that hung and was interrupted kept the record of its earlier pass.
#[test]
fn a_running_check_has_no_record() {
    let repository = Repository::new();
    repository.ci(&[GOOD], PLAIN).unwrap();
    let look = || Ok(format!("{:?}", repository.passed().note("one")));
    assert_eq!(attempt(&GOOD, look, &repository.passed(), PLAIN).unwrap(), "None");
}

/// A run without Redis skipped its test. After Redis was installed, `ci` still did not run the test.
#[test]
fn a_pass_with_a_skipped_test_is_not_remembered() {
    let repository = Repository::new();
    assert!(repository.ci(&[SKIPS], PLAIN).unwrap().contains("6 tests, 1 skipped: disk: not root"));
    repository.ci(&[BAD], PLAIN).unwrap_err();
}

/// `.ci/run` accepted changes on machines that skipped the comparisons with Redis and etcd.
#[test]
fn a_skipped_test_fails_a_run_of_all_checks() {
    let repository = Repository::new();
    repository.ci(&[SKIPS], PLAIN).unwrap();
    repository.ci(&[SKIPS], ALL).unwrap_err();
    repository.ci(&[GOOD], ALL).unwrap();
}

/// A defect was fixed during a run, and the pass was recorded for the files with the defect.
#[test]
fn a_pass_is_not_remembered_if_a_file_changed_meanwhile() {
    let repository = Repository::new();
    let edit = || {
        repository.write("mended");
        Ok(String::new())
    };
    attempt(&GOOD, edit, &repository.passed(), PLAIN).unwrap();
    repository.write("first");
    repository.ci(&[BAD], PLAIN).unwrap_err();
}

#[test]
fn every_workspace_has_a_check_that_the_script_runs() {
    for check in workspaces::checks() {
        assert!(all().any(|step| step.name == check), "{check}");
    }
    assert!(include_str!("../../../../.ci/run").contains(r#" xtask ci "${1:---all}""#));
}

#[test]
fn every_step_says_how_to_fix() {
    assert!(all().all(|step| !step.remedy.is_empty()));
}

#[test]
fn times_are_readable() {
    assert_eq!(duration(Duration::from_millis(1_240)), "1.2 s");
    assert_eq!(duration(Duration::from_secs(605)), "10 min 05 s");
}
