//! The commit of the sources, and the files that differ from it.
//!
//! Invariant: the published pages are no change, so several runs can publish from one commit.

use std::path::Path;
use std::process::Command;

/// The repository that this program was built from.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The files that `--publish` writes.
pub(crate) const PAGES: [&str; 7] = [
    "README.md",
    "bench/figures.md",
    "docs/benchmarks.md",
    "docs/benchmarks/application.svg",
    "docs/benchmarks/embedded.md",
    "docs/benchmarks/servers.md",
    "docs/benchmarks/store.md",
];

/// The commit of sources that git does not know.
pub(super) const NO_COMMIT: &str = "unknown";

pub(super) struct Sources {
    /// With a `+` if there are changes.
    pub(super) commit: String,
    /// The changed, deleted and new files.
    pub(super) changes: Vec<String>,
}

impl Sources {
    /// Sources without git can still be measured, so a failure is only a warning.
    pub(super) fn look(root: &Path) -> Self {
        Self::ask_git(root).unwrap_or_else(|reason| {
            eprintln!("warning: the commit is unknown: {reason}");
            Self { commit: NO_COMMIT.to_owned(), changes: Vec::new() }
        })
    }

    fn ask_git(root: &Path) -> Result<Self, String> {
        let mut commit = git(root, &["rev-parse", "--short=12", "HEAD"])?.trim().to_owned();
        let status = git(root, &["status", "--porcelain", "--untracked-files=normal"])?;
        // A line has two letters of status, a space and the path.
        let paths = status.lines().map(|line| &line[3..]);
        let changes = Vec::from_iter(paths.filter(|path| !PAGES.contains(path)).map(str::to_owned));
        if !changes.is_empty() {
            commit.push('+');
        }
        Ok(Self { commit, changes })
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("git");
    // Inside a hook of git, these would choose another repository than `root`.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output =
        command.args(arguments).current_dir(root).output().map_err(|error| format!("git: {error}"))?;
    if !output.status.success() {
        return Err(format!("git: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn published_pages_are_no_change_but_other_files_are() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let write = |names: &[&str], text: &str| {
            for path in names.iter().map(|name| root.join(name)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
        };
        write(&PAGES, "old");
        write(&["main.rs"], "old");
        git(root, &["init"]).unwrap();
        assert_eq!(Sources::look(root).commit, NO_COMMIT);
        git(root, &["config", "user.name", "Test"]).unwrap();
        git(root, &["config", "user.email", "test@example.org"]).unwrap();
        git(root, &["add", "."]).unwrap();
        git(root, &["commit", "--no-gpg-sign", "--message=Begin"]).unwrap();
        let commit = Sources::look(root).commit;

        write(&PAGES, "new figures");
        assert_eq!(Sources::look(root).commit, commit);

        write(&["main.rs", "build.rs"], "new code");
        let sources = Sources::look(root);
        assert_eq!(sources.commit, commit + "+");
        assert_eq!(sources.changes, ["main.rs", "build.rs"]);
    }
}
