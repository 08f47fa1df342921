//! Runs the quick checks, with `--all` those that decide about a change, or with `--slow` the rest.
//!
//! These rules keep the checks short:
//!
//! - Clippy is the compiler of the tests, so one build serves both. `xtask/src/commands/build.rs` selects its
//!   packages and features for all tasks, because cargo compiles again for any other selection. `cargo xtask
//!   test --all NAME` uses that build, and `cargo test` makes another.
//! - Every crate has one integration test program. A test gets a program of its own only if it changes the
//!   whole process, for example its limit of file descriptors.
//! - `SLOW` in `xtask/src/commands/test.rs` names the tests that plain `ci` leaves out of the programs that
//!   it builds, and `LONG` those that `ci --all` leaves to `ci --slow`.
//! - After the build, three checks run at a time. Their compilers have a low priority, and use the time in
//!   which tests wait.
//! - All workspaces share the target directory and the profiles of the main one. No check compiles RocksDB.
//!
//! Invariant: no tracked file is changed, including the lock file. Build results go to the target directory.
//! A failure ends the run after its stage, and names the failed command and the remedy.

use std::collections::BTreeSet;
use std::env::consts::OS;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::commands::build::{BUILT, Scope};
use crate::commands::stress::{chaos, crash, file_systems, soak};
use crate::commands::{
    bench, cargo_add, deny, etcd, examples, fetch, format, fuzz, interop, loom, packages, platforms,
    print_passed, protobuf, python, redis, test,
};
use crate::error::{Error, Result};
use crate::run::{Task, Tests, side_by_side};
use crate::workspace::Workspace;
use crate::{compat, faults, layers, tidy};

/// The options of `ci`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Run the tests and linters of the workspace and of Python, and on Linux fail if a test is skipped
    #[arg(long)]
    all: bool,
    /// Run the long tests, and the checks with other people's programs and for other systems; allow no skipped test either
    #[arg(long, conflicts_with = "all")]
    slow: bool,
    /// Run only this check
    #[arg(long, value_name = "CHECK", value_parser = PossibleValuesParser::new(all().map(|step| step.name)))]
    only: Option<String>,
}

/// A check: its name, the remedy for a failure, and the function, which returns a note for the summary.
struct Step {
    name: &'static str,
    remedy: &'static str,
    check: fn(&Workspace) -> Result<String>,
}

/// The checks that compile nothing.
const FIRST: &[Step] = &[
    Step { name: "format", remedy: "`cargo xtask fix` formats every file", check: format::check },
    Step {
        name: "tidy",
        remedy: "each line above names its remedy; `cargo xtask tidy` repeats this check alone",
        check: tidy::check,
    },
    Step {
        name: "layers",
        remedy: "each line above names its remedy; the tables are in xtask/src/layers, `cargo xtask layers` repeats this check",
        check: layers::check,
    },
    Step {
        name: "faults",
        remedy: "each line above names its remedy; `cargo xtask faults` prints every case with its tests",
        check: faults::check,
    },
];

const LINTS: &str = "see the errors above; `cargo xtask fix` applies clippy's suggestions, and \
                     `#[expect(lint, reason = \"…\")]` silences a lint";
const TESTS: &str = "`cargo xtask test [--all] NAME` runs one test; a failing crash test prints its seed for \
                     `cargo xtask stress sim --seed S`; a planted bug that is not caught means that the crash tests have \
                     become weaker; `INSTA_UPDATE=always` accepts a changed snapshot";
/// The remedy for the checks that need programs and libraries of the system.
const INSTALL: &str = "see above; .ci/install installs missing programs and libraries";

const BUILD: Step = Step { name: "build", remedy: LINTS, check: |workspace| Scope::Quick.check(workspace) };
const BUILD_ALL: Step =
    Step { name: "build-all", remedy: LINTS, check: |workspace| Scope::All.check(workspace) };
const LOOM: Step = Step {
    name: "loom",
    remedy: "docs/internals/fault-injection.md#loom explains how to replay a model",
    check: loom::check,
};
const LOOM_QUICK: Step = Step { name: "loom-quick", check: loom::check_quickly, ..LOOM };

const CARGO_ADD: Step = Step {
    name: "cargo-add",
    remedy: "correct the page that is named above, or the manifests",
    check: cargo_add::check,
};

const FETCH: Step =
    Step { name: "fetch", remedy: "`cargo xtask fix` updates every lock file", check: fetch::check };

const DENY: Step = Step {
    name: "deny",
    remedy: "replace the dependency that is named above, or allow it in deny.toml with a reason",
    check: deny::check,
};

/// How many steps of a stage run at once. In the lists below, checks that wait alternate with checks that compile,
/// so that no processor is idle.
const STEPS_AT_ONCE: usize = 3;

/// The checks of one run, after [`FIRST`].
struct Suite {
    /// The steps of one stage run side by side.
    stages: &'static [&'static [Step]],
    /// From a fresh clone, on two processors.
    duration: &'static str,
}

const QUICK: Suite = Suite {
    stages: &[&[BUILD], &[Step { name: "test", remedy: TESTS, check: test::check_quickly }, LOOM_QUICK]],
    duration: "10 to 15 minutes",
};

const ALL: Suite = Suite {
    stages: &[
        &[
            FETCH,
            Step { name: "links", remedy: INSTALL, check: tidy::check_links },
            Step { name: "workflows", remedy: INSTALL, check: check_workflows },
        ],
        // Loom needs no program of the build, and uses the processor that it leaves idle.
        &[BUILD_ALL, LOOM_QUICK],
        OWN_PROGRAMS,
    ],
    duration: "30 to 70 minutes",
};

const SLOW: Suite = Suite {
    stages: &[&[FETCH], &[DENY], &[BUILD_ALL, LOOM, CARGO_ADD], LONG_CHECKS, OTHER_PROGRAMS],
    duration: "one to two hours",
};

const TEST_ALL: Step = Step { name: "test-all", remedy: TESTS, check: test::check };
const SOAK: Step = Step {
    name: "soak",
    remedy: "the output names each measure that grew; `cargo xtask stress soak --place P` repeats one place",
    check: soak::check,
};

/// `python` comes first, because it is long and uses one processor. `test-all` comes last, because its many threads
/// would leave too little time to the nodes of `chaos`.
const OWN_PROGRAMS: &[Step] = &[
    Step {
        name: "python",
        remedy: "`cargo xtask python -- -k NAME` repeats a test; ruff and mypy are in target/python/environment/bin",
        check: python::check,
    },
    Step {
        name: "chaos",
        remedy: "the seed is printed above, and `cargo xtask stress chaos --quick --seed S` repeats the faults",
        check: chaos::check,
    },
    Step {
        name: "compat",
        remedy: "keep the released item, or see \"Compatibility\" in CONTRIBUTING.md; `cargo xtask compat` repeats this check",
        check: compat::check,
    },
    Step {
        name: "crash",
        remedy: "the seed is printed above, and `cargo xtask stress crash --quick --seed S PART` repeats the run",
        check: crash::check,
    },
    Step {
        name: "examples",
        remedy: "run it by hand: `cargo run --package CRATE --example NAME`",
        check: examples::check,
    },
    SOAK,
    TEST_ALL,
];

const LONG_CHECKS: &[Step] = &[
    Step { name: "test-long", check: test::check_long, ..TEST_ALL },
    Step {
        name: "packages",
        remedy: "a file is outside its crate, only tests use some code, or a new release of a dependency needs a pin",
        check: packages::check,
    },
    Step { name: "soak-all", check: soak::check_all, ..SOAK },
    Step {
        name: "protobuf",
        remedy: "`cargo xtask protobuf` generates the code again",
        check: protobuf::check,
    },
];

const OTHER_PROGRAMS: &[Step] = &[
    Step { name: "interop", remedy: INSTALL, check: interop::check },
    Step { name: "redis", remedy: "see above; `cargo xtask redis` repeats this check", check: redis::check },
    Step { name: "etcd", remedy: "see above; `cargo xtask etcd PART` repeats a part", check: etcd::check },
    Step { name: "bench", remedy: INSTALL, check: bench::check },
    Step {
        name: "platforms",
        remedy: "see above; `cargo xtask platforms compile rules` repeats this check",
        check: platforms::check,
    },
    Step {
        name: "file-systems",
        remedy: "see above; `cargo xtask stress file-systems NAME` repeats one file system",
        check: file_systems::check,
    },
    Step { name: "fuzz", remedy: INSTALL, check: fuzz::check },
    Step { name: "adapters", remedy: INSTALL, check: interop::lint_adapters },
];

fn check_workflows(workspace: &Workspace) -> Result<String> {
    Task::program(workspace.tool("actionlint"), &[]).directory(workspace.root()).run()?;
    Ok(String::new())
}

/// The checks that need `/proc`, namespaces, or other tools of Linux.
const NEED_LINUX: [&str; 9] =
    ["crash", "chaos", "soak", "soak-all", "bench", "interop", "fuzz", "platforms", "file-systems"];

/// The note of a check that cannot run on `system`.
fn skipped_on(system: &str, step: &Step) -> Option<String> {
    (system != "linux" && NEED_LINUX.contains(&step.name))
        .then(|| format!("skipped: {} needs Linux", step.name))
}

impl Suite {
    fn all_stages(&self) -> Vec<&'static [Step]> {
        FIRST.chunks(1).chain(self.stages.iter().copied()).collect()
    }
}

/// Each check once.
fn all() -> impl Iterator<Item = &'static Step> {
    let mut names = BTreeSet::new();
    let steps = [QUICK, ALL, SLOW].into_iter().flat_map(|suite| suite.all_stages()).flatten();
    steps.filter(move |step| names.insert(step.name))
}

/// Runs all checks, or the selected one.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    if let Some(step) = all().find(|step| arguments.only.as_deref() == Some(step.name)) {
        return print_passed(attempt(step, || (step.check)(workspace), arguments));
    }
    let suite = match arguments {
        Arguments { all: true, .. } => ALL,
        Arguments { slow: true, .. } => SLOW,
        _ => QUICK,
    };
    let stages = suite.all_stages();
    println!("{} checks: {} from a fresh clone.", stages.iter().copied().flatten().count(), suite.duration);
    let run = |step: &Step, is_alone| {
        if is_alone || step.name == BUILD_ALL.name { (step.check)(workspace) } else { run_apart(step) }
    };
    println!("\n{}", walk(&stages, run, arguments)?);
    Ok(())
}

/// Runs one check, unless this system cannot. With `--all` or `--slow` on Linux, a skipped test fails it.
fn attempt(step: &Step, run: impl FnOnce() -> Result<String>, arguments: &Arguments) -> Result<String> {
    let note = match skipped_on(OS, step) {
        Some(note) => note,
        None => run()?,
    };
    if (arguments.all || arguments.slow) && OS == "linux" && Tests::has_skips(&note) {
        Err(Error::Skipped { note })
    } else {
        Ok(note)
    }
}

/// Runs a check in a process of its own, and prints its output in one piece.
fn run_apart(step: &Step) -> Result<String> {
    let program = std::env::args_os().next().ok_or(Error::MissingMetadata("path of xtask"))?;
    let output = Task::program(program, &["ci", "--only", step.name]).variable(BUILT, "1").run_apart()?;
    // The note names the skipped tests, so an output without its last line must not pass.
    let note = output
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("passed: ").or((line == "passed").then_some("")));
    note.map(str::to_owned).ok_or(Error::NoTest { command: format!("cargo xtask ci --only {}", step.name) })
}

/// Runs one stage after the other, and the steps of a stage side by side, up to the first stage with a failure.
/// Returns the summary.
fn walk(
    stages: &[&[Step]],
    run: impl Fn(&Step, bool) -> Result<String> + Sync,
    arguments: &Arguments,
) -> Result<String> {
    let begun = Instant::now();
    let count: usize = stages.iter().map(|stage| stage.len()).sum();
    let mut summary = String::new();
    let mut done = 0;
    for stage in stages {
        let names: Vec<&str> = stage.iter().map(|step| step.name).collect();
        println!("\n[{}/{count}] {}", done + 1, names.join(", "));
        let check = |step: &Step| {
            let started = Instant::now();
            let outcome = attempt(step, || run(step, stage.len() == 1), arguments);
            let took = duration(started.elapsed());
            let line = match &outcome {
                Ok(note) => format!("ok      {:<10} {took:>12}  {note}", step.name),
                Err(error) => {
                    format!("FAILED  {:<10} {took:>12}  {error}\nto fix: {}", step.name, step.remedy)
                }
            };
            println!("{}", line.trim_end());
            Checked { name: step.name, line, failure: outcome.err() }
        };
        let results = side_by_side(STEPS_AT_ONCE, stage.iter().collect(), check);
        summary.extend(results.iter().flat_map(|result| [result.line.trim_end(), "\n"]));
        done += stage.len();
        if let Some(failed) = results.iter().find(|result| result.failure.is_some()) {
            println!("\n{summary}{}", ends_of_failures(&results));
            return Err(Error::Step { step: failed.name, left: count - done });
        }
    }
    summary.push_str(&format!("All {count} checks passed in {}.", duration(begun.elapsed())));
    Ok(summary)
}

/// The outcome of one check.
struct Checked {
    name: &'static str,
    /// Its row in the summary.
    line: String,
    failure: Option<Error>,
}

/// Repeats the last lines of the checks that failed beside others, so that the end of a log shows the cause.
fn ends_of_failures(results: &[Checked]) -> String {
    let mut text = String::new();
    for result in results {
        if let Some(Error::FailedApart { last_lines, .. }) = &result.failure {
            text += &format!("\nThe output of `{}` ends with:\n{last_lines}\n", result.name);
        }
    }
    text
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
mod tests;
