//! Checks that every third-party dependency is declared in the root manifest, used by a crate, and explained
//! in `docs/dependencies.md`: what it does here, and which alternatives were rejected. Explanations of
//! removed dependencies are findings too.
//!
//! A crate that is a workspace of its own declares its dependencies itself. The page explains them too.

use std::collections::BTreeSet;

use crate::error::Result;
use crate::finding::Finding;
use crate::tidy::manifest::Manifest;
use crate::tidy::tree::Tree;

const PAGE: &str = "docs/dependencies.md";
const ROOT: &str = "Cargo.toml";

/// Compares the root manifest, the members and the page.
pub(crate) fn findings(tree: &Tree) -> Result<Vec<Finding>> {
    let Some(root) = tree.file(ROOT) else {
        return Ok(vec![Finding::new(
            "dependencies",
            ROOT,
            1,
            "is not there",
            "run the task in the workspace",
        )]);
    };
    let mut used = BTreeSet::new();
    let mut declared = Vec::new();
    for file in std::iter::once(root).chain(tree.member_manifests()) {
        let manifest = Manifest::of(file)?;
        used.extend(manifest.all_dependencies().into_iter().map(|dependency| dependency.name));
        let of_workspace = manifest.dependencies(&["workspace", "dependencies"]);
        declared.extend(of_workspace.into_iter().map(|dependency| (file.path.as_str(), dependency)));
    }
    let explained = tree.file(PAGE).map(|page| explained(&page.text)).unwrap_or_default();
    let outside: Vec<_> = declared.iter().filter(|(_, dependency)| dependency.path.is_none()).collect();

    let mut found = Vec::new();
    for (path, dependency) in &declared {
        if !used.contains(&dependency.name) {
            let problem = format!("no crate uses {}", dependency.name);
            found.push(Finding::new(
                "dependencies",
                path,
                dependency.line,
                problem,
                "remove it here and from the page",
            ));
        }
    }
    for (path, dependency) in &outside {
        if !explained.iter().any(|(_, name)| *name == dependency.name) {
            let problem = format!("{} is not explained", dependency.name);
            let remedy = format!("add a row to {PAGE}: its purpose, and the rejected alternatives");
            found.push(Finding::new("dependencies", path, dependency.line, problem, remedy));
        }
    }
    for (line, name) in explained {
        if !outside.iter().any(|(_, dependency)| dependency.name == name) {
            let problem = format!("{name} is explained but not declared in a workspace");
            found.push(Finding::new("dependencies", PAGE, line, problem, "remove the row"));
        }
    }
    Ok(found)
}

/// The names in the first column of the page's tables, each in backquotes, with their lines.
fn explained(page: &str) -> Vec<(usize, &str)> {
    let name = |line: &'_ str| -> Option<(usize, usize)> {
        let start = "| `".len();
        let end = line.strip_prefix("| `")?.find("` |")?;
        Some((start, start + end))
    };
    let rows = page.lines().enumerate();
    rows.filter_map(|(at, line)| name(line).map(|(start, end)| (at + 1, &line[start..end]))).collect()
}

#[cfg(test)]
mod tests {
    use super::findings;
    use crate::tidy::tree::Tree;

    const ROOT: &str = "[workspace.dependencies]\npentad-a = { path = \"crates/a\" }\nbytes = \"1\"\n";
    const MEMBER: &str = "[dependencies]\nbytes.workspace = true\npentad-a.workspace = true\n";
    const PAGE: &str = "# D\n\n| crate | here | rejected |\n| --- | --- | --- |\n| `bytes` | x | `Vec` |\n";

    fn found(root: &str, member: &str, page: &str) -> Vec<String> {
        let tree = Tree::of(&[
            ("Cargo.toml", root),
            ("crates/b/Cargo.toml", member),
            ("docs/dependencies.md", page),
        ]);
        findings(&tree)
            .unwrap()
            .into_iter()
            .map(|f| format!("{}:{}: {}", f.path, f.line, f.problem))
            .collect()
    }

    #[test]
    fn a_declared_used_and_explained_dependency_passes() {
        assert_eq!(found(ROOT, MEMBER, PAGE), [""; 0]);
    }

    #[test]
    fn an_unexplained_dependency_is_found() {
        assert_eq!(found(ROOT, MEMBER, "# D\n"), ["Cargo.toml:3: bytes is not explained"]);
    }

    #[test]
    fn an_unused_dependency_is_found() {
        let member = "[dependencies]\npentad-a.workspace = true\n";
        assert_eq!(found(ROOT, member, PAGE), ["Cargo.toml:3: no crate uses bytes"]);
    }

    #[test]
    fn a_crate_with_a_workspace_of_its_own_is_held_to_the_same() {
        let member = format!("{MEMBER}[workspace.dependencies]\nbytes = \"1\"\nslatedb = \"1\"\n");
        let here = "crates/b/Cargo.toml:6";
        let expected =
            [format!("{here}: no crate uses slatedb"), format!("{here}: slatedb is not explained")];
        assert_eq!(found(ROOT, &member, PAGE), expected);
    }

    #[test]
    fn an_explanation_of_nothing_is_found() {
        let page = format!("{PAGE}| `sled` | x | y |\n");
        assert_eq!(
            found(ROOT, MEMBER, &page),
            ["docs/dependencies.md:6: sled is explained but not declared in a workspace"]
        );
    }
}
