//! Checks Windows, macOS and Arm from a Linux machine.
//!
//! ```text
//! cargo xtask platforms [PART…] [-- TEST…]
//! ```
//!
//! It needs Debian on x86-64 and `rustup`. It adds four targets to your toolchain, and installs, as
//! root, Wine, qemu and two linkers. All parts take about an hour on two processors. `.ci/run --slow` runs the
//! first two.
//!
//! | part | work |
//! | --- | --- |
//! | `compile` | Clippy checks all three targets. It links nothing, and omits the C code of `ring` and Lua. |
//! | `rules` | The crash tests run on a simulated disk with the rules of Windows. The tests of several processes run with POSIX calls. |
//! | `python` | Python's workers run under `spawn` with POSIX calls. |
//! | `windows`, `arm` | The tests of the engine and the local backend run under Wine and qemu, with one seed. The longest ones run only by name. |
//! | `exchange` | Each of the three commands imports this repository, serves a store and is killed. Each opens the others' stores and backups, and the golden stores. |
//!
//! `PENTAD_SIM_WINDOWS=1` selects those rules for any test. In a debug build, `PENTAD_TEST_POSIX=1` selects
//! those calls.

mod toolchain;

use clap::{Args, ValueEnum};

use self::toolchain::{ARM, Emulated, MACOS, Toolchain, WINDOWS, WINDOWS_MSVC};
use crate::commands::build::{self, Scope};
use crate::commands::{python, test};
use crate::error::{Error, Result};
use crate::programs::Kind;
use crate::run::quoted;
use crate::workspace::Workspace;

/// The crates whose tests run under the emulators. The local backend runs the five conformance suites.
const TESTED: [&str; 2] = ["--package=pentad-engine", "--package=pentad-local-backend"];

/// Parts of the names of the exhaustive and the largest tests. An emulator runs them only by name.
const TOO_LONG: &str = "every_operation every_byte every_call:: every_shape planted:: over_time:: replay:: \
                        like_a_length f09_emptying f09_stores_of f09_deletes_leave a_million_rows more_keys_than";
/// Parts of the names of tests that need the kernel's memory management. qemu also crashes at a thread in a forked child.
const NEED_THE_KERNEL: &str =
    "page_cache::a page_cache::eviction page_cache::f longer_than_the_memory f27_a_forked_child";

/// The options of `platforms`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only these parts
    parts: Vec<Part>,
    /// Only install the targets that the part `compile` needs
    #[arg(long, conflicts_with = "parts")]
    install: bool,
    /// Under the emulators, only the tests whose names contain one of these
    #[arg(last = true, value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Let the compiler check the code for all three
    Compile,
    /// On Linux, run the crash tests with the rules of Windows, and several processes with POSIX calls
    Rules,
    /// Run the tests of Python's workers with POSIX calls
    Python,
    /// Run tests under Wine
    Windows,
    /// Run tests under qemu
    Arm,
    /// Use the command on three systems, and open the stores and backups of each on the others
    Exchange,
}

/// The parts that need no emulator.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(
        workspace,
        &Arguments { parts: vec![Part::Compile, Part::Rules], install: false, names: Vec::new() },
    )
}

/// Runs the selected parts, and installs their programs first.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let toolchain = Toolchain::install(workspace)?;
    if arguments.install {
        return Ok("the targets are installed".to_owned());
    }
    let parts = if arguments.parts.is_empty() { Part::value_variants() } else { &arguments.parts };
    let notes = parts.iter().map(|part| {
        let note = match part {
            Part::Compile => compile(workspace, &toolchain),
            Part::Rules => rules(workspace),
            Part::Python => python::with_posix_calls(workspace),
            Part::Windows => emulate(&toolchain.emulated(WINDOWS)?, &arguments.names),
            Part::Arm => emulate(&toolchain.emulated(ARM)?, &arguments.names),
            Part::Exchange => exchange(workspace, &toolchain),
        };
        Ok(format!("{part:?}: {}", note?))
    });
    Ok(notes.collect::<Result<Vec<_>>>()?.join("; "))
}

fn compile(workspace: &Workspace, toolchain: &Toolchain<'_>) -> Result<String> {
    let checks: [(&str, &[&str]); 7] = [
        (WINDOWS_MSVC, &["--package=pentad"]),
        (WINDOWS_MSVC, &[TESTED[0], TESTED[1], "--tests"]),
        (WINDOWS_MSVC, &["--manifest-path=bindings/python/Cargo.toml"]),
        (ARM, &TESTED),
        (MACOS, &["--workspace", "--features=pentad-any/object", "--all-targets"]),
        (MACOS, &["--workspace", "--features=pentad-any/object", "--test=*"]),
        (MACOS, &["--manifest-path=bindings/python/Cargo.toml"]),
    ];
    // A check links nothing, so it can omit the C libraries, which would need the headers of each system.
    let packages = workspace.graph("Cargo.toml")?.packages;
    let with_c = packages.iter().filter(|package| ["ring", "mlua-sys"].contains(&package.name.as_str()));
    let libraries = Vec::from_iter(with_c.filter_map(|package| package.links.as_ref()));
    for (target, selection) in checks {
        let omit = |library| format!("--config=target.{target}.{library}.rustc-link-lib=[]");
        let omitted = Vec::from_iter(libraries.iter().map(omit));
        let mut line = [&["check", "--keep-going"], selection].concat();
        line.extend(omitted.iter().map(String::as_str));
        toolchain.cargo(target, &line)?.with_clippy().variable("PYO3_NO_PYTHON", "1").run()?;
    }
    Ok("three targets".to_owned())
}

fn rules(workspace: &Workspace) -> Result<String> {
    let mut built = Scope::All.targets(workspace, &[&["--test=integration"]])?.into_iter();
    let tests = built.find(|it| it.name == "integration" && it.directory.ends_with("engine"));
    let tests = tests.ok_or(Error::MissingMetadata("tests of the engine"))?;
    test::run(vec![
        tests.test(&["crash::"]).variable("PENTAD_SIM_WINDOWS", "1"),
        tests.test(&["processes::", "--skip=processes::model"]).variable(python::POSIX, "1"),
    ])
}

fn emulate(system: &Emulated<'_>, names: &[String]) -> Result<String> {
    let mut names = Vec::from_iter(names.iter().map(String::as_str));
    if names.is_empty() {
        names.extend(TOO_LONG.split(' ').chain(NEED_THE_KERNEL.split(' ')).flat_map(|name| ["--skip", name]));
    }
    let mut built = system.build()?;
    built.retain(|program| program.kind == Kind::Test);
    test::run(built.iter().map(|program| system.task(program, &names)).collect::<Result<_>>()?)
}

fn exchange(workspace: &Workspace, toolchain: &Toolchain<'_>) -> Result<String> {
    let line = ["test", "--locked", "--package=xtask", "--test=exchange", "--", "--ignored"];
    let mut tests =
        workspace.cargo(&line).variable("PENTAD_ON_LINUX", &quoted(&build::command(workspace, "PENTAD")?));
    for (name, target) in [("PENTAD_ON_WINDOWS", WINDOWS), ("PENTAD_ON_ARM", ARM)] {
        let system = toolchain.emulated(target)?;
        tests = tests.variable(name, system.run(&system.command()?, &[])?.shown());
    }
    toolchain.keep_wine_running()?;
    Ok(tests.run_tests()?.note())
}
