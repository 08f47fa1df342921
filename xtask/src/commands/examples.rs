//! Builds every example, because newcomers copy them, and runs it.
//!
//! Each runs in an empty directory without standard input.

use std::time::Duration;

use cargo_metadata::{Package, TargetKind};

use crate::commands::build::Scope;
use crate::error::{Error, Result};
use crate::programs::Kind;
use crate::run::Task;
use crate::workspace::Workspace;

/// An example that takes longer hangs, because examples do not measure anything.
const LIMIT: Duration = Duration::from_secs(120);

/// Builds and runs the examples.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let built = Scope::All.targets(workspace, &[&["--examples"]])?;
    let mut ran = 0;
    for package in workspace.members().workspace_packages() {
        for name in examples_of(package) {
            let program = built.iter().find(|program| program.kind == Kind::Example && program.name == name);
            let program = program.ok_or(Error::MissingMetadata("program for an example"))?;
            let place = tempfile::tempdir().map_err(|source| Error::File {
                path: std::env::temp_dir().join("(a new directory)"),
                source,
            })?;
            Task::program(&program.path, &[]).directory(place.path()).run_with_timeout(LIMIT)?;
            ran += 1;
        }
    }
    Ok(format!("{ran} run"))
}

fn examples_of(package: &Package) -> impl Iterator<Item = &str> {
    let examples = package.targets.iter().filter(|target| target.is_kind(TargetKind::Example));
    examples.map(|target| target.name.as_str())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_code_of_the_readme_is_an_example() {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let example = words(concat!(
            include_str!("../../../crates/any/examples/readme.rs"),
            include_str!("../../../crates/any/examples/anywhere.rs"),
            include_str!("../../../crates/local-backend/examples/two_traits.rs"),
        ));
        let blocks: Vec<_> = include_str!("../../../README.md").split("```rust").skip(1).collect();
        assert!(!blocks.is_empty());
        for block in blocks {
            let (code, _) = block.split_once("```").unwrap();
            assert!(example.contains(&words(code)), "{code}");
        }
    }
}
