//! Runs every check, the cheapest first.
//!
//! Invariant: no tracked file is changed, including the lock file. Build results go to the target directory.
//! A failure ends the run after its stage, and names the failed command and the remedy.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::commands::{chaos, clippy, crash, examples, format, loom, packages, tell, test};
use crate::error::{Error, Result};
use crate::passed::Passed;
use crate::run::Task;
use crate::workspace::Workspace;
use crate::{faults, layers, tidy};

/// Printed before the first check. Measured on two idle processors.
const DURATION: &str =
    "11 to 16 minutes from a fresh clone, most of them to build; seconds where nothing has changed";

/// The options of `ci`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Repeat checks that have already passed on exactly these files
    #[arg(long)]
    again: bool,
    /// Run only this check
    #[arg(long, value_name = "CHECK", value_parser = PossibleValuesParser::new(all().map(|step| step.name)))]
    only: Option<String>,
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
    Step { name: "build", mend: "the compiler says how above", check: test::build },
];

/// These checks run at the same time, because each of them leaves processors idle.
const SIDE_BY_SIDE: &[Step] = &[
    Step {
        name: "test",
        mend: "run the failing test alone: `cargo test --workspace NAME`; a failing crash test prints its seed for \
               `cargo xtask sim --seed S`; a planted bug that is not caught means that the crash tests have become \
               weaker; `INSTA_UPDATE=always` takes over a changed snapshot",
        check: test::check,
    },
    Step {
        name: "crash",
        mend: "the seed stands above, and `cargo xtask crash --quick --seed S PART` does the same work again",
        check: crash::check,
    },
    Step {
        name: "chaos",
        mend: "the seed stands above, and `cargo xtask chaos --quick --seed S` repeats the faults",
        check: chaos::check,
    },
    Step { name: "loom", mend: "docs/testing.md, `Loom`, says how to replay a model", check: loom::check },
    Step {
        name: "examples",
        mend: "run it by hand: `cargo run --package CRATE --example NAME`; one that needs input is named in its crate's \
               [package.metadata.examples]",
        check: examples::check,
    },
    Step {
        name: "packages",
        mend: "a missing file lies outside of its crate; dead code is used by tests alone; `cargo xtask doc` repeats \
               the warnings of rustdoc, and `cargo xtask packages` the whole check",
        check: packages::check,
    },
];

fn all() -> impl Iterator<Item = &'static Step> {
    STEPS.iter().chain(SIDE_BY_SIDE)
}

/// Runs all checks, or the selected one.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    if let Some(step) = all().find(|step| arguments.only.as_deref() == Some(step.name)) {
        return tell((step.check)(workspace));
    }
    println!("{} checks: {DURATION}.", all().count());
    let stages: Vec<&[Step]> = STEPS.chunks(1).chain([SIDE_BY_SIDE]).collect();
    let run = |step: &Step, is_alone| if is_alone { (step.check)(workspace) } else { run_apart(step) };
    println!("\n{}", walk(&stages, run, &Passed::of(workspace), arguments.again)?);
    Ok(())
}

/// Runs a check in a process of its own, and prints its output in one piece.
fn run_apart(step: &Step) -> Result<String> {
    let program = std::env::args_os().next().ok_or(Error::MetadataLacks("path of xtask"))?;
    let output = Task::program(program, &["ci", "--only", step.name]).run_apart()?;
    Ok(output.lines().last().and_then(|line| line.strip_prefix("passed: ")).unwrap_or_default().to_owned())
}

/// Runs one stage after the other, and the steps of a stage at once, up to the first stage with a failure.
/// Returns the summary. Skips steps that `passed` knows, unless `again` is set.
fn walk(
    stages: &[&[Step]],
    run: impl Fn(&Step, bool) -> Result<String> + Sync,
    passed: &Passed,
    again: bool,
) -> Result<String> {
    let (begun, count) = (Instant::now(), stages.iter().map(|stage| stage.len()).sum::<usize>());
    let before = |step: &Step| passed.note(step.name).filter(|_| !again);
    let known = stages.iter().copied().flatten().filter_map(before).count();
    let (mut summary, mut done) = (String::new(), 0);
    for stage in stages {
        let names: Vec<&str> = stage.iter().map(|step| step.name).collect();
        println!("\n[{}/{count}] {}", done + 1, names.join(", "));
        let check = |step: &Step| {
            let (before, started) = (before(step), Instant::now());
            let outcome = before.clone().map_or_else(|| run(step, stage.len() == 1), Ok);
            let took = before.map_or_else(|| duration(started.elapsed()), |_| "before".to_owned());
            let outcome = outcome.inspect(|note| passed.record(step.name, note));
            let line = match &outcome {
                Ok(note) => format!("ok      {:<10} {took:>12}  {note}", step.name),
                Err(error) => {
                    format!("FAILED  {:<10} {took:>12}  {error}\nto mend: {}", step.name, step.mend)
                }
            };
            println!("{}", line.trim_end());
            (line, outcome.is_err().then_some(step.name))
        };
        let results: Vec<_> = thread::scope(|scope| {
            let running: Vec<_> = stage.iter().map(|step| scope.spawn(|| check(step))).collect();
            running.into_iter().map(|thread| thread.join().expect("a check does not panic")).collect()
        });
        summary.extend(results.iter().flat_map(|(line, _)| [line.trim_end(), "\n"]));
        done += stage.len();
        if let Some(step) = results.iter().find_map(|(_, failed)| *failed) {
            println!("\n{summary}");
            return Err(Error::Step { step, left: count - done });
        }
    }
    summary.push_str(&format!("All {count} checks passed in {}.", duration(begun.elapsed())));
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

    use super::{Step, all, duration, walk};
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
        let (workspace, stages) = (Workspace::locate().unwrap(), Vec::from_iter(steps.chunks(2)));
        walk(&stages, |step, _| (step.check)(&workspace), &Passed::at(folder.path(), "now"), false)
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
            walk(&[&steps], |step, _| (step.check)(&workspace), &Passed::at(folder.path(), state), again)
        };
        run("files", GOOD.check, false).unwrap();
        let summary = run("files", NEVER.check, false).unwrap();
        assert!(summary.contains("before  7 tests") && summary.contains("1 of them had passed"), "{summary}");
        run("files", BAD.check, true).unwrap_err();
        run("other files", BAD.check, false).unwrap_err();
    }

    #[test]
    fn every_step_says_how_to_mend() {
        assert!(all().all(|step| !step.mend.is_empty()));
    }

    #[test]
    fn times_are_readable() {
        assert_eq!(duration(Duration::from_millis(1_240)), "1.2 s");
        assert_eq!(duration(Duration::from_secs(605)), "10 min 05 s");
    }
}
