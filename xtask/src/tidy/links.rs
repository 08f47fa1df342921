//! Checks that references resolve: relative links and anchors in Markdown, and the paths of manual pages
//! that other files mention.
//!
//! Links to other hosts are not checked, because `tidy` uses no network.

use crate::finding::Finding;
use crate::tidy::markdown::Page;
use crate::tidy::source::line_of;
use crate::tidy::tree::{File, Tree};

/// Finds the broken references of all files.
pub(crate) fn findings(tree: &Tree) -> Vec<Finding> {
    let mut found = Vec::new();
    for file in tree.files() {
        let (base, references) = if file.is_markdown() {
            (file.path.as_str(), Page::parse(&file.text).links)
        } else {
            ("", mentions(file))
        };
        for (line, target) in references {
            if let Some(problem) = check(tree, base, &target) {
                let problem = format!("`{target}` {problem}");
                found.push(Finding::new("links", &file.path, line, problem, "correct the reference"));
            }
        }
    }
    found
}

/// The problem of `target`, which is relative to the file `base`.
fn check(tree: &Tree, base: &str, target: &str) -> Option<&'static str> {
    if target.contains(':') {
        return None;
    }
    let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
    let Some(path) = resolve(base, relative).filter(|path| tree.contains(path)) else {
        return Some("does not exist");
    };
    let page = tree.file(&path).filter(|file| file.is_markdown() && !anchor.is_empty())?;
    (!Page::parse(&page.text).anchors.iter().any(|known| known == anchor)).then_some("names no heading")
}

/// The path from the root; `None` if `relative` leaves the repository.
fn resolve(base: &str, relative: &str) -> Option<String> {
    let mut parts: Vec<&str> = base.split('/').collect();
    if !relative.is_empty() {
        parts.pop();
    }
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// The line and the path of each page of the manual that `file` mentions.
fn mentions(file: &File) -> Vec<(usize, String)> {
    let mut text = file.text.as_str();
    if file.path.starts_with("xtask/") {
        // The tests of these checks invent pages.
        text = text.split("\nmod tests {").next().unwrap_or(text);
    }
    let in_path = |c: char| c.is_alphanumeric() || "/.-_#".contains(c);
    let mention = |(start, _): (usize, &str)| {
        let before = &text[..start];
        let path = text[start..].split(|c| !in_path(c)).next()?.trim_end_matches('.');
        let is_ours = before.ends_with("../") || !before.ends_with(in_path);
        (is_ours && path.split('#').next()?.ends_with(".md")).then(|| (line_of(text, start), path.to_owned()))
    };
    text.match_indices("docs/").filter_map(mention).collect()
}

#[cfg(test)]
mod tests {
    use super::findings;
    use crate::tidy::tree::Tree;

    fn problems(path: &str, text: &str) -> Vec<String> {
        let tree = Tree::of(&[("docs/a.md", "# One page\n"), ("src/lib.rs", ""), (path, text)]);
        findings(&tree).into_iter().map(|finding| format!("{}: {}", finding.line, finding.problem)).collect()
    }

    #[test]
    fn links_to_files_folders_headings_and_other_hosts_pass() {
        let text =
            "# B\n[a](../a.md#one-page) [b](#b) [c](../../src/) [d](https://example.org/x.md) `[e](f)`";
        assert_eq!(problems("docs/guide/b.md", text), [""; 0]);
    }

    #[test]
    fn a_missing_file_or_heading_is_found() {
        for target in ["a.md", "sr", "../docs/a.md"] {
            assert_eq!(
                problems("b.md", &format!("\n![a]({target})")),
                [format!("2: `{target}` does not exist")]
            );
        }
        for target in ["docs/a.md#one", "#one-page"] {
            assert_eq!(
                problems("b.md", &format!("[a]({target})")),
                [format!("1: `{target}` names no heading")]
            );
        }
    }

    #[test]
    fn a_missing_page_in_a_source_file_is_found() {
        let text =
            "// See docs/a.md. Not example.org/docs/b.md, nor docs/.\n// `docs/b.md`\n\"../docs/a.md#two\"";
        let expected = ["2: `docs/b.md` does not exist", "3: `docs/a.md#two` names no heading"];
        assert_eq!(problems("src/b.rs", text), expected);
    }
}
