//! Keeps the folder `generated` of a crate in step with its folder `proto`.
//!
//! The generated code is committed, so that no user's build compiles a generator.

use std::path::Path;

use crate::error::Result;
use crate::files::{self, text};
use crate::run::Task;
use crate::workspace::Workspace;

/// Fails if a generated file is outdated, missing or left over.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let folders = crates_with_protocols(workspace);
    for folder in &folders {
        let current = files::temporary()?;
        generate(workspace, folder, current.path())?;
        let committed = folder.join("generated");
        let compare =
            ["--no-pager", "diff", "--no-index", "--stat", text(&committed)?, text(current.path())?];
        Task::program("git", &compare).run()?;
    }
    Ok(format!("{} crates", folders.len()))
}

/// Writes all generated files again.
pub(crate) fn perform(workspace: &Workspace) -> Result<()> {
    for folder in crates_with_protocols(workspace) {
        // A mistake in a `.proto` file must not cost the old code.
        generate(workspace, folder, files::temporary()?.path())?;
        let out = folder.join("generated");
        files::remove(&out)?;
        files::create_directory(&out)?;
        generate(workspace, folder, &out)?;
    }
    Ok(())
}

fn crates_with_protocols(workspace: &Workspace) -> Vec<&Path> {
    let manifests = workspace.members().packages.iter().map(|package| package.manifest_path.as_std_path());
    manifests.filter_map(Path::parent).filter(|folder| folder.join("proto").exists()).collect()
}

fn generate(workspace: &Workspace, folder: &Path, out: &Path) -> Result<()> {
    let mut run =
        vec!["run", "--quiet", "--locked", "--package=xtask", "--features=protobuf", "--bin=protobuf"];
    run.extend([text(folder)?, text(out)?]);
    workspace.cargo(&run).with_clippy().run()
}
