//! Runs the engine's tests of threads and unsafe code under a sanitizer or under Miri.
//!
//! Invariant: a run without findings counts only after the same binary has reported a planted defect, such as
//! a race or an overflow.
//!
//! Sanitizers are an unstable option of rustc, but the stable toolchain has their run-time libraries, so
//! `RUSTC_BOOTSTRAP=1` is enough. ThreadSanitizer cannot follow the locks and fences of an uninstrumented standard
//! library, so its build includes that library.

use clap::{Args, ValueEnum};

use crate::error::{Error, Result};
use crate::run::{Task, Tests};
use crate::workspace::Workspace;

/// The only target for which this was tested, and whose run-time libraries exist.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// The tool and the length of the run.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The tool to use
    #[arg(value_enum)]
    tool: Tool,
    /// The short form: without the crash tests, and with seconds of stress instead of a minute
    #[arg(long)]
    quick: bool,
}

/// A tool that observes the tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Tool {
    /// Data races: the stress test of the whole store, cancellation, the commit queue
    Thread,
    /// Invalid memory accesses and leaks: the memory maps and everything that reads through them
    Address,
    /// Undefined behaviour in the unsafe module, without files; needs a nightly toolchain with Miri
    Miri,
}

/// One sanitizer of rustc.
struct Sanitizer {
    /// The name in rustc.
    name: &'static str,
    /// A part of the name of its run-time library.
    library: &'static str,
    /// The environment variable with its options.
    options: &'static str,
    /// The planted test, and the expected text of the report.
    planted: (&'static str, &'static str),
    /// The modules of the engine's integration tests to run, besides the unit tests.
    tests: &'static [&'static str],
    /// Further modules in the long form.
    long: &'static [&'static str],
    /// Tests that cannot run under this sanitizer.
    skip: &'static [&'static str],
    /// The unit tests to run; empty for all.
    unit: &'static [&'static str],
}

const THREAD: Sanitizer = Sanitizer {
    name: "thread",
    library: "tsan",
    options: "TSAN_OPTIONS",
    planted: ("planted_race", "ThreadSanitizer: data race"),
    tests: &["concurrency::", "cancellation::"],
    long: &[],
    skip: &[],
    unit: &["write::", "env::threads::lender", "env::threads::boxed_call"],
};

const ADDRESS: Sanitizer = Sanitizer {
    name: "address",
    library: "asan",
    options: "ASAN_OPTIONS",
    planted: ("planted_overflow", "AddressSanitizer: heap-buffer-overflow"),
    tests: &["concurrency::", "cancellation::", "basics::", "golden::", "regressions::"],
    long: &["crash::"],
    // The test waits until its child process dies by SIGBUS, which the sanitizer intercepts.
    skip: &["f10_reading_a_file_that_was_cut"],
    unit: &[],
};

/// Runs the tests under the selected tool.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    match arguments.tool {
        Tool::Thread => THREAD.run(workspace, arguments.quick),
        Tool::Address => ADDRESS.run(workspace, arguments.quick),
        Tool::Miri => miri(workspace),
    }
}

impl Sanitizer {
    fn run(&self, workspace: &Workspace, quick: bool) -> Result<String> {
        self.check_machine(workspace)?;
        self.prove(workspace)?;
        let mut integration: Vec<&str> = self.tests.to_vec();
        if !quick {
            integration.extend(self.long);
        }
        let mut line = vec!["--test", "integration", "--"];
        line.extend(integration);
        line.extend(self.skip.iter().flat_map(|test| ["--skip", test]));
        let seconds = if quick { "4" } else { "60" };
        let whole = self.cargo(workspace, &line)?.variable("PENTAD_STRESS_SECONDS", seconds).run_tests()?;
        line.clear();
        line.extend(["--lib", "--", "--skip", "planted_"]);
        line.extend(self.unit);
        let unit = self.cargo(workspace, &line)?.run_tests()?;
        let skipped = [whole.skipped, unit.skipped].concat();
        let (passed, ignored) = (whole.passed + unit.passed, whole.ignored + unit.ignored);
        let tests = Tests { passed, ignored, skipped };
        Ok(format!("{}, no finding but the planted one", tests.note()))
    }

    /// Checks the requirements before a build of half an hour.
    fn check_machine(&self, workspace: &Workspace) -> Result<()> {
        let sysroot =
            Task::program("rustc", &["--print", "target-libdir"]).directory(workspace.root()).answer()?;
        let found = std::fs::read_dir(sysroot.trim())
            .map_err(|source| Error::File { path: sysroot.trim().into(), source })?
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .any(|name| name.contains(&format!("_rt.{}", self.library)));
        if !found {
            return Err(Error::Missing {
                requirement: format!(
                    "the run-time library of the {} sanitizer in {}",
                    self.name,
                    sysroot.trim()
                ),
                remedy: format!("use a toolchain from rustup for {TARGET}, which includes it"),
            });
        }
        // Without symbols, no report is readable.
        Task::program("llvm-symbolizer", &["--version"]).answer().map(drop).map_err(|_| Error::Missing {
            requirement: "llvm-symbolizer on the path".to_owned(),
            remedy: "install LLVM's tools (Debian: `apt-get install llvm`)".to_owned(),
        })
    }

    /// Checks that the planted defect is reported.
    fn prove(&self, workspace: &Workspace) -> Result<()> {
        let (test, report) = self.planted;
        let task = self.cargo(workspace, &["--lib", test])?;
        println!("+ {}", task.shown());
        match task.answer() {
            Err(Error::Answer { output, .. }) if output.contains(report) => {
                println!("reported as expected: {report}");
                Ok(())
            }
            Err(error) => Err(error),
            Ok(_) => Err(Error::Unnoticed { test, tool: self.name }),
        }
    }

    fn cargo(&self, workspace: &Workspace, arguments: &[&str]) -> Result<Task> {
        let target = workspace.target().join(self.library);
        let target = target.to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))?;
        let mut line = vec!["test", "--package", "pentad-engine", "--release", "--locked"];
        line.extend(["--target", TARGET, "--target-dir", target]);
        line.extend(arguments);
        let flags = format!(
            "-Zsanitizer={} -Cunsafe-allow-abi-mismatch=sanitizer --cfg watched -Cforce-frame-pointers=yes",
            self.name
        );
        let mut options = "detect_leaks=1";
        if self.library == "tsan" {
            line.insert(1, "-Zbuild-std=std,test");
            options = "";
        }
        Ok(workspace
            .cargo(&line)
            .variable("RUSTC_BOOTSTRAP", "1")
            .variable("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "8")
            // Reports need the names of functions.
            .variable("CARGO_PROFILE_RELEASE_STRIP", "false")
            .variable("RUSTFLAGS", &flags)
            .variable(self.options, options))
    }
}

/// Runs the unsafe module under Miri, which cannot map files, so only with the memory regions of the
/// simulated disk.
fn miri(workspace: &Workspace) -> Result<String> {
    let line = ["+nightly", "miri", "--version"];
    Task::program("cargo", &line).directory(workspace.root()).answer().map_err(|_| Error::Missing {
        requirement: "Miri".to_owned(),
        remedy: "`rustup toolchain install nightly --component miri,rust-src`".to_owned(),
    })?;
    let target = workspace.target().join("miri");
    let target = target.to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))?;
    let line = [
        "+nightly",
        "miri",
        "test",
        "--package",
        "pentad-engine",
        "--lib",
        "--target-dir",
        target,
        "env::sim",
    ];
    let tests = Task::program("cargo", &line)
        .directory(workspace.root())
        .variable("MIRIFLAGS", "-Zmiri-disable-isolation")
        .run_tests()?;
    Ok(tests.note())
}

#[cfg(test)]
mod tests {
    use super::{ADDRESS, THREAD};

    #[test]
    fn the_planted_tests_are_where_the_sanitizers_look_for_them() {
        let module = include_str!("../../../crates/engine/src/env/memory/mapping.rs");
        for sanitizer in [THREAD, ADDRESS] {
            let (test, _) = sanitizer.planted;
            assert!(module.contains(&format!("fn {test}_")), "{test} was renamed or removed");
        }
    }
}
