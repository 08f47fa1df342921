//! Runs the `cargo add` lines of each page in two new projects: with our crates by path, and by a git URL.
//!
//! The projects lie beside a clone of the working tree, as the pages assume. Cargo resolves them and compiles nothing.

use std::path::Path;

use crate::error::{Error, Result};
use crate::files::{self, text};
use crate::run::Task;
use crate::tidy::Tree;
use crate::workspace::Workspace;
use crate::workspaces;

/// Stands for the URL in the pages.
const PLACEHOLDER: &str = "URL-OF-THIS-REPOSITORY";
/// Each project begins with this line, so that an adapter of `interop/` meets a crate of the main workspace.
const FIRST_LINE: &str = "pentad-client";

/// One of our crates, with its path from a project.
struct Crate {
    name: String,
    path: String,
}

/// Fails if cargo refuses a line.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    let directory = files::temporary()?;
    let url = clone_working_tree(workspace, directory.path())?;
    let crates = crates(workspace)?;
    let project = directory.path().join("project");
    let mut count = 0;
    for page in Tree::of_git(workspace.root())?.files().filter(|file| file.is_markdown()) {
        let lines = lines_of(&page.text);
        if lines.is_empty() {
            continue;
        }
        println!("{}", page.path);
        count += lines.len();
        for source in ["--path", "--git"] {
            files::remove(&project)?;
            Task::cargo(&["new", "--vcs=none", "project"]).directory(directory.path()).answer()?;
            for command in [FIRST_LINE].iter().chain(&lines).flat_map(|line| commands(line, source, &crates))
            {
                let words = command.split(' ').map(|word| if word == PLACEHOLDER { &url } else { word });
                let arguments = Vec::from_iter(["add", "--quiet"].into_iter().chain(words));
                Task::cargo(&arguments).directory(&project).run()?;
            }
            Task::cargo(&["generate-lockfile", "--quiet"]).directory(&project).run()?;
        }
    }
    if count == 0 {
        return Err(Error::NoTest { command: "cargo add".to_owned() });
    }
    Ok(format!("{count} lines"))
}

/// Commits the working tree to another repository, and clones that into `directory`. Returns its URL, which stays
/// the same, so that cargo keeps one copy.
fn clone_working_tree(workspace: &Workspace, directory: &Path) -> Result<String> {
    let repository = workspace.target().join("pentad.git");
    let repository = text(&repository)?;
    Task::program("git", &["init", "--bare", repository]).answer()?;
    let options = ["--git-dir", repository, "--work-tree=.", "-c", "user.name=xtask", "-c", "user.email="];
    let git = |line: &[&str]| Task::program("git", &[&options, line].concat()).directory(workspace.root());
    git(&["add", "--all"]).answer()?;
    git(&["commit", "--allow-empty", "--no-gpg-sign", "--message=Copy the working tree"]).answer()?;
    Task::program("git", &["clone", repository, "pentad"]).directory(directory).answer()?;
    Ok(format!("file://{repository}"))
}

fn crates(workspace: &Workspace) -> Result<Vec<Crate>> {
    let mut crates = Vec::new();
    for manifest in workspaces::manifests() {
        for package in workspace.members_of(&manifest)?.packages {
            let manifest = workspace.relative(package.manifest_path.as_ref())?;
            let path = format!("../pentad/{}", manifest.trim_end_matches("/Cargo.toml"));
            crates.push(Crate { name: package.name.to_string(), path });
        }
    }
    Ok(crates)
}

/// The arguments of each `cargo add`, in a block or within a sentence.
fn lines_of(page: &str) -> Vec<&str> {
    page.split(['\n', '`']).filter_map(|line| line.trim().strip_prefix("cargo add ")).collect()
}

/// The line itself if it has this source. Otherwise its crates come from that source first, and the line follows
/// without its own.
fn commands(line: &str, source: &str, crates: &[Crate]) -> Vec<String> {
    let mut words = Vec::from_iter(line.split(' '));
    if words.contains(&source) {
        return vec![line.to_owned()];
    }
    let named = crates.iter().filter(|it| words.contains(&&*it.name) || words.contains(&&*it.path));
    let mut commands = Vec::from_iter(named.map(|Crate { name, path }| {
        format!("{name} {source} {}", if source == "--git" { PLACEHOLDER } else { path })
    }));
    if let Some(at) = words.iter().position(|word| ["--git", "--path"].contains(word)) {
        words.drain(at..words.len().min(at + 2));
    }
    if !words.is_empty() {
        commands.push(words.join(" "));
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::{Crate, PLACEHOLDER, commands, lines_of};

    #[test]
    fn each_line_runs_as_written_and_with_the_other_source() {
        let lines =
            lines_of("    cargo add a -F b --git URL\nOr `cargo add --path ../a`. Use `cargo add` once.");
        assert_eq!(lines, ["a -F b --git URL", "--path ../a"]);
        let crates = [Crate { name: "a".to_owned(), path: "../a".to_owned() }];
        assert_eq!(commands(lines[0], "--git", &crates), [lines[0]]);
        assert_eq!(commands(lines[0], "--path", &crates), ["a --path ../a", "a -F b"]);
        assert_eq!(commands(lines[1], "--git", &crates), [format!("a --git {PLACEHOLDER}")]);
        assert_eq!(commands("tokio", "--git", &crates), ["tokio"]);
    }
}
