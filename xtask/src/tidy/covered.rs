//! Finds code that no check covers: a crate or Rust file outside the known workspaces, and Python that the
//! linters or pytest would not see. Such code breaks without notice.

use crate::finding::Finding;
use crate::tidy::tree::{File, Tree};

/// The only directory in which pytest collects tests.
const PYTHON_TESTS: &str = "bindings/python/tests/";

/// The uncovered files. `manifests` has the manifests of all known workspaces and of their members.
pub(crate) fn findings(tree: &Tree, manifests: &Manifests) -> Vec<Finding> {
    let finding = |file: &File| {
        let (problem, remedy) = defect(file, manifests)?;
        Some(Finding::new("covered", &file.path, 1, problem, remedy))
    };
    tree.files().filter_map(finding).collect()
}

/// Paths of manifests from the root of the repository.
#[derive(Debug, Default)]
pub(crate) struct Manifests {
    pub(crate) workspaces: Vec<String>,
    pub(crate) packages: Vec<String>,
}

fn defect(
    file: &File,
    Manifests { workspaces, packages }: &Manifests,
) -> Option<(&'static str, &'static str)> {
    let is_inside = |manifest: &String| file.path.starts_with(manifest.trim_end_matches("Cargo.toml"));
    let is_script =
        file.text.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("python"));
    let is_test = file.is_python() && (file.name().starts_with("test_") || file.name().ends_with("_test.py"));
    if file.name() == "Cargo.toml" && !workspaces.contains(&file.path) && !packages.contains(&file.path) {
        Some((
            "no check builds this crate",
            "make it a member of a workspace, or add it to xtask/src/workspaces.rs and to a check",
        ))
    } else if file.source.is_some() && !packages.iter().any(is_inside) {
        Some(("no check builds this file", "move it into a crate of a known workspace"))
    } else if is_script && !file.is_python() {
        Some(("ruff and mypy do not see this script", "let its name end in `.py`"))
    } else if is_test && !file.path.starts_with(PYTHON_TESTS) {
        Some((
            "pytest does not run this file",
            "move it to bindings/python/tests, or rename it if it is no test",
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{Manifests, findings};
    use crate::tidy::tree::Tree;

    /// Six workspaces and all Python files were outside the checks, and nothing said so.
    #[test]
    fn code_that_no_check_covers_is_found() {
        let covered = [
            ("Cargo.toml", ""),
            ("crates/a/Cargo.toml", ""),
            ("crates/a/src/lib.rs", ""),
            ("deploy/tool.py", "#!/usr/bin/env python3"),
            ("deploy/tool", "#!/bin/sh"),
            ("bindings/python/tests/test_a.py", ""),
        ];
        let uncovered = [
            ("crates/a/nested/Cargo.toml", ""),
            ("crates/ab/lib.rs", ""),
            ("new/Cargo.toml", ""),
            ("deploy/script", "#!/usr/bin/env python3\n"),
            ("deploy/test_tool.py", ""),
        ];
        let manifests = Manifests {
            workspaces: vec!["Cargo.toml".to_owned()],
            packages: vec!["crates/a/Cargo.toml".to_owned()],
        };
        let found = findings(&Tree::of(&[&covered[..], &uncovered].concat()), &manifests);
        assert_eq!(
            Vec::from_iter(found.iter().map(|finding| &finding.path)),
            uncovered.map(|(path, _)| path)
        );
    }
}
