//! Builds the files of a release for this machine, in `target/dist`: an archive of the command, and the wheel.

use std::env::consts::EXE_SUFFIX;
use std::path::Path;

use clap::{Args, ValueEnum};

use crate::commands::python;
use crate::error::Result;
use crate::files;
use crate::run::Task;
use crate::workspace::Workspace;

const DOCUMENTS: [&str; 4] = ["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"];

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
            workspace.cargo(&[&["build", "--bin=pentad"], &options[..]].concat()).run()?;
            let folder = if arguments.profile == "dev" { "debug" } else { "release" };
            archive(workspace, &workspace.target().join(folder), &output)?;
        }
        Part::Wheel => python::release_wheel(workspace, &options, &output)?,
    }
    Ok(format!("written to {}", output.display()))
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
