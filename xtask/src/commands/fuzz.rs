//! Runs the fuzz targets of `fuzz/` under libFuzzer.
//!
//! This needs only the project's toolchain and a C++ compiler, because stable rustc can generate the coverage
//! information for libFuzzer. There is no address sanitizer: the targets reach only safe Rust, except for
//! memory maps, which their simulated disk does not use. A counting allocator and the limits below find the
//! remaining kinds of errors. Inputs that reach new code are kept in `fuzz/grown`, failing inputs in
//! `fuzz/artifacts`; git ignores both.
//!
//! | target | input | property |
//! | --- | --- | --- |
//! | `decoders` | bytes for one decoder of the format | The encoder writes accepted input back byte for byte. |
//! | `record_log_image` | changes of a golden record log | A refused open changes no file. Accepted logs hold the appended records. |
//! | `store_image` | changes of a golden store | A refused open, `verify` and `repair` change no file. A repaired store verifies. Errors name the place. |
//! | `operations` | a program of commits, reads, crashes and reopening | The store agrees with the model of the crash tests. |
//! | `command` | a command line, rows of a format, text, a path | Bad lines are refused with a message. Rows do not depend on how the input is split. Paths stay in their directory. |

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;

use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;
use crate::workspaces::{EVERYTHING, Other};

/// Makes rustc count the covered edges and report comparisons to libFuzzer.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
/// An input that takes longer counts as a hang.
const INPUT_SECONDS_MAX: u64 = 20;
/// The memory limit of the whole process, including the fuzzer. Each target has a lower limit per input.
const RESIDENT_MIB_MAX: u64 = 1024;
const INPUT_BYTES_MAX: u64 = 1024;

/// The target and the duration.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only this target: the name of a file in fuzz/fuzz_targets
    #[arg(value_name = "TARGET")]
    target: Option<String>,
    /// How long each target runs, in seconds
    #[arg(long, value_name = "N", default_value_t = 60)]
    seconds: u64,
    /// Run the target once, on this file
    #[arg(long, value_name = "FILE", requires = "target", conflicts_with = "seconds")]
    input: Option<PathBuf>,
}

/// Lints the targets. The tests of the main workspace replay their corpora.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    // Clippy links nothing, so an empty archive saves the build of libFuzzer.
    let archive = workspace.target().join("libempty.a");
    crate::files::write(&archive, "!<arch>\n")?;
    Other::at(workspace, "fuzz")?.variable("CUSTOM_LIBFUZZER_PATH", &text(&archive)?).lint(EVERYTHING)?;
    Ok(String::new())
}

/// Builds and runs the selected targets. Stops at the first failure.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let home = workspace.root().join("fuzz");
    let targets = chosen(&known(&home)?, arguments.target.as_deref())?;
    demand_compiler()?;
    let host = workspace.host()?;
    let built = workspace.target().join("fuzz");
    build(workspace, &host, &built, &targets)?;
    for target in &targets {
        let program = built.join(&host).join("release").join(target);
        match &arguments.input {
            Some(input) => Task::program(&program, &[&text(input)?]).run()?,
            None => run(&home, &program, target, arguments.seconds)?,
        }
    }
    Ok(match &arguments.input {
        Some(input) => format!("{} does not fail on {}", targets.join(", "), input.display()),
        None => format!("{}, {} s each", targets.join(", "), arguments.seconds),
    })
}

/// The names of all targets.
fn known(home: &Path) -> Result<Vec<String>> {
    let folder = home.join("fuzz_targets");
    let unreadable = |source| Error::File { path: folder.clone(), source };
    let mut names = Vec::new();
    for entry in fs::read_dir(&folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if let (Some(stem), Some("rs")) = (path.file_stem(), path.extension().and_then(|end| end.to_str())) {
            names.push(stem.to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// All of `known`, or only the named one.
fn chosen(known: &[String], name: Option<&str>) -> Result<Vec<String>> {
    match name {
        None => Ok(known.to_vec()),
        Some(name) if known.iter().any(|known| known == name) => Ok(vec![name.to_owned()]),
        Some(name) => Err(Error::NoTarget { name: name.to_owned(), known: known.join(", ") }),
    }
}

/// Checks for a C++ compiler, because libFuzzer is C++ source and its build would fail less clearly.
fn demand_compiler() -> Result<()> {
    let missing = |requirement: &str, remedy: &str| Error::Missing {
        requirement: requirement.to_owned(),
        remedy: remedy.to_owned(),
    };
    if cfg!(not(unix)) {
        return Err(missing(
            "a Unix system",
            "libFuzzer runs there; the corpora are replayed everywhere by `cargo test`",
        ));
    }
    let compiler = std::env::var("CXX").unwrap_or_else(|_| "c++".to_owned());
    Task::program(&compiler, &["--version"]).answer().map(drop).map_err(|error| {
        let remedy = format!("libFuzzer is C++; install g++ or clang++, or name one with CXX ({error})");
        missing(&format!("a C++ compiler (`{compiler}`)"), &remedy)
    })
}

fn build(workspace: &Workspace, host: &str, built: &Path, targets: &[String]) -> Result<()> {
    let directory = text(built)?;
    // Without `--locked`, because the lock file of that workspace also lists the crates of this one and must
    // follow them.
    let mut line =
        vec!["build", "--manifest-path", "fuzz/Cargo.toml", "--release", "--target-dir", &directory];
    // Naming the target keeps coverage out of build scripts and macros.
    line.extend(["--target", host]);
    for target in targets {
        line.extend(["--bin", target]);
    }
    workspace.cargo(&line).variable("RUSTFLAGS", COVERAGE).run()
}

fn run(home: &Path, program: &Path, target: &str, seconds: u64) -> Result<()> {
    let (grown, artifacts) = (home.join("grown").join(target), home.join("artifacts").join(target));
    for folder in [&grown, &artifacts] {
        fs::create_dir_all(folder).map_err(|source| Error::File { path: folder.clone(), source })?;
    }
    let before = newest(&artifacts)?;
    let arguments = [
        format!("-max_total_time={seconds}"),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-rss_limit_mb={RESIDENT_MIB_MAX}"),
        format!("-max_len={INPUT_BYTES_MAX}"),
        "-print_final_stats=1".to_owned(),
        format!("-artifact_prefix={}/", text(&artifacts)?),
        text(&grown)?,
        text(&home.join("corpus").join(target))?,
    ];
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = Task::program(program, &arguments).directory(home).run();
    match (outcome, newest(&artifacts)?) {
        (Err(Error::Failed { .. }), Some(found)) if before.is_none_or(|before| before != found) => {
            Err(Error::FuzzFinding { target: target.to_owned(), file: found.1.display().to_string() })
        }
        (outcome, _) => outcome,
    }
}

/// The file that was written last.
fn newest(folder: &Path) -> Result<Option<(SystemTime, PathBuf)>> {
    let unreadable = |source| Error::File { path: folder.to_owned(), source };
    let mut newest = None;
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let written = entry.metadata().and_then(|metadata| metadata.modified()).map_err(unreadable)?;
        newest = newest.max(Some((written, entry.path())));
    }
    Ok(newest)
}

/// Converts a path to an argument.
fn text(path: &Path) -> Result<String> {
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| Error::File {
        path: path.to_owned(),
        source: std::io::Error::other("an argument must be UTF-8, and this path is not"),
    })
}

#[cfg(test)]
mod tests {
    use super::{chosen, known};
    use crate::workspace::Workspace;

    #[test]
    fn every_target_has_a_program_in_the_manifest_and_a_corpus() {
        let home = Workspace::locate().unwrap().root().join("fuzz");
        let manifest = std::fs::read_to_string(home.join("Cargo.toml")).unwrap();
        let targets = known(&home).unwrap();
        assert!(targets.len() >= 4, "{targets:?}");
        for target in targets {
            let program = format!("name = \"{target}\"\npath = \"fuzz_targets/{target}.rs\"");
            assert!(manifest.contains(&program), "{target}");
            assert!(home.join("corpus").join(&target).is_dir(), "{target}");
        }
    }

    #[test]
    fn an_unknown_target_is_refused_with_the_known_ones() {
        let known = ["one", "two"].map(str::to_owned);
        assert_eq!(chosen(&known, None).unwrap(), known);
        assert_eq!(chosen(&known, Some("two")).unwrap(), ["two"]);
        assert_eq!(
            chosen(&known, Some("three")).unwrap_err().to_string(),
            "there is no fuzz target `three`; there are one, two"
        );
    }
}
