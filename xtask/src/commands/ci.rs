//! Runs every check, the cheapest first.
//!
//! Invariant: no tracked file is changed, including the lock file. Build results go to the target directory.
//! The first failure ends the run, and names the failed command and the remedy.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::commands::{chaos, clippy, crash, doc, examples, format, loom, packages, test};
use crate::error::{Error, Result};
use crate::passed::Passed;
use crate::workspace::Workspace;
use crate::{faults, layers, tidy};

/// Printed before the first check. An estimate for two idle processors.
const DURATION: &str =
    "about 20 minutes from a fresh clone, most of them to build; seconds where nothing has changed";

/// The options of `ci`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Repeat checks that have already passed on exactly these files
    #[arg(long)]
    again: bool,
}

/// A check: its name, the remedy for a failure, and the function, which returns a note for the summary.
struct Step {
    name: &'static str,
    mend: &'static str,
    check: fn(&Workspace) -> Result<String>,
}

const STEPS: &[Step] = &[
    Step { name: "format", mend: "`cargo xtask fix` formats every file", check: format::check },
    Step {
        name: "tidy",
        mend: "each line above says how; `cargo xtask tidy` repeats this check alone",
        check: tidy::check,
    },
    Step {
        name: "layers",
        mend: "each line above says how; the table is xtask/src/layers.rs, `cargo xtask layers` repeats this check",
        check: layers::check,
    },
    Step {
        name: "faults",
        mend: "each line above says how; `cargo xtask faults` prints every case with its tests",
        check: faults::check,
    },
    Step {
        name: "clippy",
        mend: "`cargo xtask fix` applies what clippy suggests; the rest by hand, or `#[expect(lint, reason = \"…\")]`",
        check: clippy::check,
    },
    Step {
        name: "packages",
        mend: "a file that is missing lies outside of its crate; dead code is used by tests alone; `cargo xtask packages` repeats",
        check: packages::check,
    },
    Step {
        name: "doc",
        mend: "mend the comment that is named above; `cargo xtask doc` repeats",
        check: doc::check,
    },
    Step {
        name: "test",
        mend: "run the failing test alone: `cargo test --package CRATE NAME`; a failing crash test prints its seed for \
               `cargo xtask sim --seed S`; a planted bug that is not caught means that the crash tests have become \
               weaker; a changed snapshot is looked at and taken over by hand",
        check: test::check,
    },
    Step {
        name: "crash+loom",
        mend: "the seed stands above, and `cargo xtask crash --quick --seed S PART` or `cargo xtask chaos --quick --seed S` \
               does the same work again; docs/testing.md, `Loom`, says how to replay a model",
        check: crash_and_loom,
    },
    Step {
        name: "examples",
        mend: "run it by hand: `cargo run --package CRATE --example NAME`; one that needs input is named in its crate's \
               [package.metadata.examples]",
        check: examples::check,
    },
];

/// The crash and chaos tests mostly wait for processes and disks, so the models of Loom are checked beside them.
fn crash_and_loom(workspace: &Workspace) -> Result<String> {
    thread::scope(|scope| {
        let models = scope.spawn(|| loom::check_apart(workspace));
        let crashes = crash::check(workspace)
            .and_then(|note| Ok(format!("{note}; chaos: {}", chaos::check(workspace)?)));
        let (output, models) = models.join().expect("a thread that runs a command does not panic");
        println!("{output}");
        Ok(format!("{}; loom: {}", crashes?, models?))
    })
}

/// Runs all checks.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    println!("{} checks: {DURATION}.", STEPS.len());
    let summary = walk(STEPS, workspace, &Passed::of(workspace), arguments.again)?;
    println!("\n{summary}");
    Ok(())
}

/// Runs `steps` up to the first failure. Returns the summary or the error. Skips steps that `passed` knows,
/// unless `again` is set.
fn walk(steps: &[Step], workspace: &Workspace, passed: &Passed, again: bool) -> Result<String> {
    let begun = Instant::now();
    let (mut summary, mut known) = (String::new(), 0);
    for (at, step) in steps.iter().enumerate() {
        println!("\n[{}/{}] {}", at + 1, steps.len(), step.name);
        let before = if again { None } else { passed.note(step.name) };
        known += usize::from(before.is_some());
        let started = Instant::now();
        let outcome = before.clone().map_or_else(|| (step.check)(workspace), Ok);
        let took = duration(started.elapsed());
        match outcome {
            Ok(note) => {
                let took = if before.is_some() { "before" } else { &took };
                let line = format!("ok      {:<10} {took:>12}  {note}", step.name);
                println!("{}", line.trim_end());
                summary.push_str(line.trim_end());
                summary.push('\n');
                passed.record(step.name, &note);
            }
            Err(error) => {
                println!("\n{summary}FAILED  {:<10} {took:>12}  {error}", step.name);
                println!("to mend: {}\n", step.mend);
                return Err(Error::Step { step: step.name, left: steps.len() - at - 1 });
            }
        }
    }
    summary.push_str(&format!("All {} checks passed in {}.", steps.len(), duration(begun.elapsed())));
    if known > 0 {
        summary.push_str(&format!(
            "\n{known} of them had passed on the same files before; `cargo xtask ci --again` repeats them."
        ));
    }
    Ok(summary)
}

/// Formats a duration for people.
fn duration(time: Duration) -> String {
    let seconds = time.as_secs();
    if seconds < 60 {
        format!("{:.1} s", time.as_secs_f64())
    } else {
        format!("{} min {:02} s", seconds / 60, seconds % 60)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{STEPS, Step, duration, walk};
    use crate::error::{Error, Result};
    use crate::passed::Passed;
    use crate::workspace::Workspace;

    const GOOD: Step = Step { name: "good", mend: "", check: |_| Ok("7 tests".to_owned()) };
    const BAD: Step =
        Step { name: "bad", mend: "mend it", check: |_| Err(Error::Findings { check: "bad", count: 2 }) };
    const NEVER: Step =
        Step { name: "never", mend: "", check: |_| panic!("a check was run that should not have been") };

    fn first_run(steps: &[Step]) -> Result<String> {
        let folder = tempfile::tempdir().unwrap();
        walk(steps, &Workspace::locate().unwrap(), &Passed::at(folder.path(), "now"), false)
    }

    #[test]
    fn the_summary_names_every_check_and_its_note() {
        let summary = first_run(&[GOOD, Step { name: "better", ..GOOD }]).unwrap();
        assert!(summary.contains("ok      good") && summary.contains("ok      better"), "{summary}");
        assert!(summary.contains("7 tests\n") && summary.contains("All 2 checks passed in"), "{summary}");
    }

    #[test]
    fn the_first_failure_ends_the_run() {
        let error = first_run(&[GOOD, BAD, NEVER]).unwrap_err();
        assert_eq!(error.to_string(), "the check `bad` failed, 1 check(s) after it were not run");
    }

    #[test]
    fn a_check_that_passed_is_repeated_only_when_files_changed_or_it_is_asked_for() {
        let (folder, workspace) = (tempfile::tempdir().unwrap(), Workspace::locate().unwrap());
        let run = |state, check: fn(&Workspace) -> Result<String>, again| {
            let steps = [Step { name: "one", mend: "", check }];
            walk(&steps, &workspace, &Passed::at(folder.path(), state), again)
        };
        run("files", GOOD.check, false).unwrap();
        let summary = run("files", NEVER.check, false).unwrap();
        assert!(summary.contains("before  7 tests") && summary.contains("1 of them had passed"), "{summary}");
        run("files", BAD.check, true).unwrap_err();
        run("other files", BAD.check, false).unwrap_err();
    }

    #[test]
    fn every_step_says_how_to_mend() {
        assert!(STEPS.iter().all(|step| !step.mend.is_empty()));
    }

    #[test]
    fn times_are_readable() {
        assert_eq!(duration(Duration::from_millis(1_240)), "1.2 s");
        assert_eq!(duration(Duration::from_secs(605)), "10 min 05 s");
    }
}
