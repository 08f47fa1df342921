//! Checks that members inherit their version, edition, licence, lints and dependencies from the root manifest.
//! Every dependency there is used, and `docs/dependencies.md` explains exactly those of third parties.
//!
//! Cargo lists the dependencies of each member. So a spelling that this file does not know is a finding.

use crate::finding::Finding;
use crate::tidy::tree::Tree;

const PAGE: &str = "docs/dependencies.md";
const ROOT: &str = "Cargo.toml";
const INHERITED: &[&str] = &["version.", "edition.", "rust-version.", "license.", "[lints]\n"];

/// `members` has the manifest of each member, with its dependencies of every kind and platform.
pub(crate) fn findings(tree: &Tree, members: &[(String, Vec<&str>)]) -> Vec<Finding> {
    let text = |path: &str| tree.file(path).map_or("", |file| &file.text);
    let mut found = Vec::new();
    let mut add = |path: &str, line, problem: String, remedy: &str| {
        found.push(Finding::new("manifests", path, line, problem, remedy));
    };
    let table = (1..).zip(text(ROOT).lines()).skip_while(|(_, line)| *line != "[workspace.dependencies]");
    let table = table.skip(1).take_while(|(_, line)| !line.starts_with('['));
    let entries = table.filter(|(_, line)| line.starts_with(char::is_alphabetic));
    let declared =
        Vec::from_iter(entries.filter_map(|(at, line)| Some((at, line.split_once([' ', '.', '='])?))));
    let rows = (1..).zip(text(PAGE).lines());
    let explained = Vec::from_iter(
        rows.filter_map(|(at, row)| Some((at, row.strip_prefix("| `")?.split_once("` |")?.0))),
    );

    for file in tree.files().filter(|file| file.path.starts_with("crates/") && file.name() == ROOT) {
        if !members.iter().any(|(path, _)| *path == file.path) {
            add(&file.path, 1, "escapes these rules".to_owned(), "make it a member of the main workspace");
        }
    }
    for (path, names) in members {
        let inherits = |start: &str| text(path).matches(&format!("\n{start}workspace = true")).count();
        for key in INHERITED.iter().filter(|key| inherits(key) == 0) {
            add(
                path,
                1,
                format!("does not inherit {}", key.trim_end_matches(['.', '\n'])),
                "write `workspace = true`",
            );
        }
        for name in names {
            let inherited = inherits(&format!("{name}.")) + inherits(&format!("{name} = {{ "));
            let is_declared = declared.iter().any(|(_, (other, _))| other == name);
            if !is_declared || inherited < names.iter().filter(|other| *other == name).count() {
                let remedy =
                    "put it in [workspace.dependencies], and begin its entry here with `workspace = true`";
                add(path, 1, format!("does not inherit {name}"), remedy);
            }
        }
    }
    for &(line, (name, value)) in &declared {
        if !members.iter().any(|(_, names)| names.contains(&name)) {
            add(ROOT, line, format!("no crate uses {name}"), "remove it here and from the page");
        }
        if !value.contains("path = ") && !explained.iter().any(|(_, other)| *other == name) {
            let remedy = format!("add a row to {PAGE}: its purpose, and the rejected alternatives");
            add(ROOT, line, format!("{name} is not explained"), &remedy);
        }
    }
    for (line, name) in explained {
        if !declared.iter().any(|(_, (other, value))| *other == name && !value.contains("path = ")) {
            add(PAGE, line, format!("{name} is explained but not declared"), "remove the row");
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: &str = "crates/b/Cargo.toml";

    /// The findings after one replacement in a correct tree.
    fn found(from: &str, to: &str) -> String {
        let root = "[workspace.dependencies]\na = { path = \"a\" }\nbytes = \"1\"\n# End\n[profile]\nb = 1";
        let member = "[package]\nversion.workspace = true\nedition.workspace = true\n\
            rust-version.workspace = true\nlicense.workspace = true\n[lints]\nworkspace = true\n[dependencies]\n\
            a.workspace = true\nbytes.workspace = true\n[dev-dependencies]\na = { workspace = true }";
        let [root, member, page] = [root, member, "| `bytes` | `Vec` |"].map(|text| text.replace(from, to));
        let tree = Tree::of(&[(ROOT, &root), (MEMBER, &member), (PAGE, &page)]);
        let mut found = findings(&tree, &[(MEMBER.to_owned(), vec!["a", "bytes", "a"])]);
        found.dedup();
        Vec::from_iter(found.iter().map(|it| format!("{}: {}", it.line, it.problem))).join(", ")
    }

    #[test]
    fn everything_is_inherited_used_and_explained() {
        assert_eq!(found("", ""), "");
        for key in ["version", "edition", "rust-version", "license", "bytes", "a"] {
            let found = found(&format!("\n{key}.workspace = true"), &format!("\n{key} = \"1\""));
            assert_eq!(found, format!("1: does not inherit {key}"));
        }
        assert_eq!(found("{ workspace = true }", "{ path = \"../a\" }"), "1: does not inherit a");
        assert_eq!(found("[lints]\nworkspace = true", ""), "1: does not inherit [lints]");
        assert_eq!(found("# End", "sled = \"1\""), "4: no crate uses sled, 4: sled is not explained");
        assert_eq!(found("`bytes`", "`c`"), "3: bytes is not explained, 1: c is explained but not declared");
        assert_eq!(findings(&Tree::of(&[(MEMBER, "[workspace]")]), &[])[0].problem, "escapes these rules");
    }
}
