//! Builds the files of a release for this machine, in `target/dist`: an archive of the command, and the wheel.
//!
//! On Linux, Zig links both against an old glibc, so that they run on other distributions.

use std::env::consts::EXE_SUFFIX;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use crate::commands::python::{self, Environment};
use crate::error::Result;
use crate::files;
use crate::run::Task;
use crate::workspace::Workspace;

const DOCUMENTS: [&str; 4] = ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"];

/// That of manylinux2014, and the oldest that Rust supports.
const GLIBC: &str = "2.17";
const USES_ZIG: bool = cfg!(all(target_os = "linux", target_env = "gnu"));
/// Names the Python that has Zig.
const ZIG_PYTHON: &str = "CARGO_ZIGBUILD_PYTHON_PATH";

/// The options of `dist`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The file to build
    part: Part,
    /// Further features, such as s3,gcs,azure
    #[arg(long)]
    features: Option<String>,
    /// The profile of cargo; `dev` tries this task without the long build
    #[arg(long, default_value = "release", value_parser = ["release", "dev"])]
    profile: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// The command with its licences
    Archive,
    /// The package for Python
    Wheel,
}

/// Builds the file, and tries it outside the checkout.
pub(crate) fn perform(workspace: &Workspace, arguments: &Arguments) -> Result<String> {
    let output = workspace.target().join("dist");
    files::create_directory(&output)?;
    let mut options = vec!["--locked", "--profile", &arguments.profile];
    options.extend(arguments.features.iter().flat_map(|features| ["--features", features]));
    match arguments.part {
        Part::Archive => {
            let target = build_command(workspace, &options)?;
            let folder = if arguments.profile == "dev" { "debug" } else { "release" };
            archive(workspace, &target.join(folder), &output)?;
        }
        Part::Wheel => wheel(workspace, &options, &output)?,
    }
    Ok(format!("written to {}", output.display()))
}

fn install_tools(workspace: &Workspace) -> Result<Environment> {
    let tools = Environment::at(&workspace.target().join("python/release"), python::PYTHON)?;
    tools.install(&workspace.root().join(python::HOME), &["--group", "release"])?;
    Ok(tools)
}

/// Returns the directory that has a folder for each profile.
fn build_command(workspace: &Workspace, options: &[&str]) -> Result<PathBuf> {
    if !USES_ZIG {
        workspace.cargo(&[&["build", "--bin=pentad"], options].concat()).run()?;
        return Ok(workspace.target().to_owned());
    }
    let tools = install_tools(workspace)?;
    let host = workspace.host()?;
    let target = format!("--target={host}.{GLIBC}");
    let line = [&["zigbuild", "--bin=pentad", &target], options].concat();
    let build =
        Task::program(tools.python.with_file_name("cargo-zigbuild"), &line).directory(workspace.root());
    build.for_cargo().variable(ZIG_PYTHON, &python::text(&tools.python)?).run()?;
    Ok(workspace.target().join(host))
}

fn wheel(workspace: &Workspace, options: &[&str], output: &Path) -> Result<()> {
    const TRIAL: &str =
        "import pentad; cache = pentad.Cache('cache'); cache['k'] = {1}; assert cache['k'] == {1}";
    let tools = install_tools(workspace)?;
    let output = python::text(output)?;
    let target = python::text(workspace.target())?;
    let compatibility = format!("--compatibility=manylinux_{}", GLIBC.replace('.', "_"));
    let mut line = [&["-m", "maturin", "build", "--out", &output, "--target-dir", &target], options].concat();
    if USES_ZIG {
        line.extend(["--zig", &compatibility]);
    }
    let build = tools.run(&workspace.root().join(python::HOME), &line);
    build.for_cargo().variable(ZIG_PYTHON, &python::text(&tools.python)?).run()?;

    let directory = files::temporary()?;
    let fresh = Environment::at(&directory.path().join("environment"), python::PYTHON)?;
    fresh.install(directory.path(), &["--no-index", "--find-links", &output, "pentad"])?;
    fresh.run(directory.path(), &["-c", TRIAL]).run()
}

fn archive(workspace: &Workspace, built: &Path, output: &Path) -> Result<()> {
    let name = format!("pentad-{}-{}", env!("CARGO_PKG_VERSION"), workspace.host()?);
    let command = format!("pentad{EXE_SUFFIX}");
    let directory = files::temporary()?;
    let folder = directory.path().join(&name);
    files::create_directory(&folder)?;
    files::copy(&built.join(&command), &folder.join(&command))?;
    for document in DOCUMENTS {
        files::copy(&workspace.root().join(document), &folder.join(document))?;
    }
    // The name is relative, because GNU tar takes the drive of a Windows path for a host.
    let file = format!("{name}.tar.gz");
    Task::program("tar", &["-czf", &file, &name]).directory(directory.path()).run()?;
    files::remove(&folder)?;
    Task::program("tar", &["-xzf", &file]).directory(directory.path()).run()?;
    for verb in [["import", &name], ["info", "README.md"]] {
        let arguments = [["--store", "store"], verb].concat();
        Task::program(folder.join(&command), &arguments).directory(directory.path()).run()?;
    }
    files::copy(&directory.path().join(&file), &output.join(&file))
}
