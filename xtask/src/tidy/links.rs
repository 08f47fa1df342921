//! Lets lychee check that references resolve: relative links and anchors in Markdown, and the paths of manual
//! pages that other files mention.
//!
//! Invariant: lychee uses no network. It sees a copy of the tree, so an ignored file satisfies no link.

use std::fs;

use crate::error::{Error, Result};
use crate::run::Task;
use crate::tidy::tree::{File, Tree};
use crate::workspace::Workspace;

/// Fails if a reference is broken. The report names a file that is no page with `.md` added.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let tree = Tree::of_git(workspace.root())?;
    let copy = crate::files::temporary()?;
    let write = |path: &str, text: &str| {
        let path = copy.path().join(path);
        let written = fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(&path, text));
        written.map_err(|source| Error::File { path, source })
    };
    tree.binaries().iter().try_for_each(|path| write(path, ""))?;
    let mut pages = Vec::new();
    for file in tree.files() {
        write(&file.path, &file.text)?;
        if file.is_markdown() {
            pages.push(file.path.clone());
        } else if file.text.contains("docs/") {
            let page = format!("{}.md", file.path);
            write(&page, &mentions(file))?;
            pages.push(page);
        }
    }
    let program = workspace.tool("lychee");
    let lychee = |pages: &[&str]| {
        let arguments = [&["--offline", "--include-fragments", "--no-progress"], pages].concat();
        Task::program(&program, &arguments).directory(copy.path())
    };
    // A version of lychee that overlooks these would prove nothing. It reports broken links with status 2.
    for link in ["[a](missing.md)", "![a](missing)", "[a](README.md#missing)", "[a](#missing)"] {
        write("planted.md", link)?;
        match lychee(&["planted.md"]).answer() {
            Err(Error::Answer { status, .. }) if status.code() == Some(2) => {}
            Ok(_) | Err(Error::Start { .. }) => {
                let requirement = "a lychee that finds broken links".to_owned();
                return Err(Error::Missing { requirement, remedy: "run .ci/install".to_owned() });
            }
            Err(error) => return Err(error),
        }
    }
    write("pages.txt", &pages.join("\n"))?;
    lychee(&["--files-from", "pages.txt"]).run()?;
    Ok(format!("{} files", pages.len()))
}

/// A link to each page of the manual that `file` mentions.
fn mentions(file: &File) -> String {
    let up = "../".repeat(file.path.matches('/').count());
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
        (is_ours && path.split('#').next()?.ends_with(".md")).then(|| format!("[a]({up}{path})\n"))
    };
    text.match_indices("docs/").filter_map(mention).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mentions_of_our_pages_become_links() {
        let text =
            "// See docs/a.md. Not example.org/docs/b.md, nor docs/.\n// `docs/b.md`\n\"../docs/a.md#two\"";
        let links = mentions(&File::new("src/b.rs", text.to_owned()));
        assert_eq!(links, "[a](../docs/a.md)\n[a](../docs/b.md)\n[a](../docs/a.md#two)\n");
    }
}
