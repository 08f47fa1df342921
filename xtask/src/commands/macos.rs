//! Checks that the engine, the traits and the local backend compile for macOS on Apple silicon.
//!
//! Nothing is linked or run, so the check needs neither a Mac nor Apple's SDK. It needs only the standard
//! library for the target. If the installed toolchain lacks it, micromamba installs a second toolchain.

use std::fs;
use std::path::Path;

use clap::Args;

use crate::error::{Error, Result};
use crate::run::Task;
use crate::workspace::Workspace;

const TARGET: &str = "aarch64-apple-darwin";
/// The version of the second toolchain. It is fixed, so that new warnings do not fail an unchanged tree.
const RUST_VERSION: &str = "1.96";
const SELECTION: &[&str] = &[
    "--package=pentad-engine",
    "--package=pentad-traits",
    "--package=pentad-local-backend",
    "--features=pentad-engine/tables",
];

/// The options of `macos`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Only install a toolchain for macOS, if there is none
    #[arg(long)]
    install: bool,
}

/// Compiles the crates and treats warnings as errors.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { install: false })
}

/// Finds or installs a toolchain, and compiles the crates with it.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let build = workspace.target().join("macos/build");
    let line =
        [&["check", "--locked", "--target", TARGET, "--target-dir", text(&build)?], SELECTION].concat();
    let cargo = if has_target(workspace, Path::new("rustc")) {
        workspace.cargo(&line)
    } else {
        let prefix = workspace.target().join(format!("macos/rust-{RUST_VERSION}"));
        let rustc = prefix.join("bin/rustc");
        if !has_target(workspace, &rustc) {
            install(&prefix)?;
        }
        workspace.cargo(&line).variable("RUSTC", text(&rustc)?)
    };
    if arguments.install {
        return Ok(format!("a toolchain for {TARGET} is installed"));
    }
    cargo.variable("RUSTFLAGS", "--deny=warnings").run()?;
    Ok(format!("compiled for {TARGET}, not run"))
}

/// Whether `rustc` runs and has the standard library for the target.
fn has_target(workspace: &Workspace, rustc: &Path) -> bool {
    let query = Task::program(rustc, &["--print", "target-libdir", "--target", TARGET]);
    query.directory(workspace.root()).answer().is_ok_and(|directory| Path::new(directory.trim()).is_dir())
}

/// Installs the second toolchain at `prefix`, in place of an incomplete one.
fn install(prefix: &Path) -> Result<()> {
    Task::program("micromamba", &["--version"]).answer().map_err(|_| Error::Missing {
        requirement: format!("the standard library for {TARGET}"),
        remedy: format!("run `rustup target add {TARGET}`, or install micromamba"),
    })?;
    if prefix.exists() {
        fs::remove_dir_all(prefix).map_err(|source| Error::File { path: prefix.to_owned(), source })?;
    }
    let (rust, library) = (format!("rust={RUST_VERSION}"), format!("rust-std-{TARGET}={RUST_VERSION}"));
    let create = ["create", "--quiet", "--yes", "--prefix", text(prefix)?];
    let packages = ["--override-channels", "--channel", "conda-forge", &rust, &library];
    Task::program("micromamba", &[create, packages].concat()).run()
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().ok_or(Error::MissingMetadata("target directory that is UTF-8"))
}
