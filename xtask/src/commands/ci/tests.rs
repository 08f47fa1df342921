//! Tests the order of the checks, and the summary of `ci`.

use std::time::Duration;

use super::{Arguments, Step, all, duration, skipped_on, walk};
use crate::error::{Error, Result};
use crate::run::Tests;
use crate::workspace::Workspace;
use crate::workspaces;

const GOOD: Step = Step { name: "one", remedy: "", check: |_| Ok("7 tests".to_owned()) };
const BAD: Step = Step { check: |_| Err(Error::Findings { check: "one", count: 2 }), ..GOOD };
const NEVER: Step = Step { check: |_| panic!("a check was run that should not have been"), ..GOOD };
const SKIPS: Step = Step {
    check: |_| Ok(Tests { passed: 6, ignored: 0, skipped: vec!["disk: not root".to_owned()] }.note()),
    ..GOOD
};

const PLAIN: &Arguments = &Arguments { all: false, slow: false, only: None };
const ALL: &Arguments = &Arguments { all: true, slow: false, only: None };

/// Runs `steps`, two in each stage.
fn ci(steps: &[Step], arguments: &Arguments) -> Result<String> {
    let workspace = Workspace::locate().unwrap();
    let stages = Vec::from_iter(steps.chunks(2));
    walk(&stages, |step, _| (step.check)(&workspace), arguments)
}

#[test]
fn the_summary_names_every_check_and_its_note() {
    let summary = ci(&[GOOD, Step { name: "two", ..GOOD }], PLAIN).unwrap();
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
    let error = ci(&steps, PLAIN).unwrap_err();
    assert_eq!(error.to_string(), "the check `bad` failed, 1 check(s) after it were not run");
}

#[cfg(unix)]
#[test]
fn the_end_of_a_failed_check_is_repeated() {
    use super::{Checked, ends_of_failures};
    use crate::run::Task;

    let check = |name, script| {
        let failure = Task::program("sh", &["-c", script]).run_apart().err();
        Checked { name, line: String::new(), failure }
    };
    let results = [check("soak", "seq 100; echo 'threads grew' >&2; exit 1"), check("compat", "echo fine")];
    let ends = ends_of_failures(&results);
    assert!(ends.starts_with("\nThe output of `soak` ends with:\n72\n73\n"), "{ends}");
    assert!(ends.ends_with("\n100\nthreads grew\n"), "{ends}");
}

/// `.ci/run` accepted changes on machines that skipped the comparisons with Redis and etcd.
#[test]
fn a_skipped_test_fails_a_run_of_all_checks() {
    ci(&[SKIPS], PLAIN).unwrap();
    ci(&[SKIPS], ALL).unwrap_err();
    ci(&[GOOD], ALL).unwrap();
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
