//! The files to check: those that git tracks, and new ones that it does not ignore, so that files are checked
//! before they are committed.

use std::fs;
use std::io;
use std::path::Path;

use crate::error::{Error, Result};
use crate::run::Task;
use crate::tidy::source::Source;

/// All text files, sorted by path.
#[derive(Debug)]
pub(crate) struct Tree {
    files: Vec<File>,
    binaries: Vec<String>,
}

/// A text file.
#[derive(Debug)]
pub(crate) struct File {
    /// The path from the root, with `/`.
    pub(crate) path: String,
    pub(crate) text: String,
    /// The code, if this is a Rust file that is not generated.
    pub(crate) source: Option<Source>,
}

impl Tree {
    /// Reads the files under `root`. Of a file that is not UTF-8, only the path is kept.
    pub(crate) fn of_git(root: &Path) -> Result<Self> {
        let (mut files, mut binaries) = (Vec::new(), Vec::new());
        for path in git_paths(root, &["ls-files", "--cached", "--others", "--exclude-standard", "-z"])? {
            let full = root.join(&path);
            match fs::symlink_metadata(&full) {
                // Links are not followed. The rule on committed files handles them.
                Ok(metadata) if !metadata.is_file() => continue,
                Ok(_) => {}
                // The file was deleted, but the deletion is not committed yet.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(source) => return Err(Error::File { path: full, source }),
            }
            let bytes = fs::read(&full).map_err(|source| Error::File { path: full, source })?;
            match String::from_utf8(bytes) {
                Ok(text) => files.push(File::new(&path, text)),
                Err(_) => binaries.push(path),
            }
        }
        // During a merge, git lists a path several times.
        files.sort_by(|a, b| a.path.cmp(&b.path));
        files.dedup_by(|a, b| a.path == b.path);
        Ok(Self { files, binaries })
    }

    /// A tree with these files, for tests.
    #[cfg(test)]
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        Self {
            files: files.iter().map(|(path, text)| File::new(path, (*text).to_owned())).collect(),
            binaries: Vec::new(),
        }
    }

    pub(crate) fn file(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }

    /// The paths of the files that are not UTF-8.
    pub(crate) fn binaries(&self) -> &[String] {
        &self.binaries
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        self.files.iter()
    }

    pub(crate) fn rust(&self) -> impl Iterator<Item = &File> {
        self.files.iter().filter(|file| file.source.is_some())
    }
}

impl File {
    pub(crate) fn new(path: &str, text: String) -> Self {
        let is_source = path.ends_with(".rs") && !path.contains("/generated/");
        let source = is_source.then(|| Source::of(&text));
        Self { path: path.to_owned(), text, source }
    }

    /// Whether this is a Markdown page.
    pub(crate) fn is_markdown(&self) -> bool {
        self.path.ends_with(".md")
    }

    /// Whether this is Python, or a stub with its types.
    pub(crate) fn is_python(&self) -> bool {
        self.path.ends_with(".py") || self.path.ends_with(".pyi")
    }

    /// The last component of the path.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }
}

/// The paths in the output of a git command that ends each with NUL.
pub(crate) fn git_paths(root: &Path, arguments: &[&str]) -> Result<Vec<String>> {
    let answer = Task::program("git", arguments).directory(root).answer()?;
    Ok(answer.split('\0').filter(|path| !path.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::Tree;
    use crate::run::Task;

    #[test]
    fn new_files_are_under_check_and_ignored_or_deleted_ones_are_not() {
        let place = tempfile::tempdir().unwrap();
        let git =
            |arguments: &[&str]| Task::program("git", arguments).directory(place.path()).answer().unwrap();
        git(&["init", "--quiet"]);
        for (name, text) in
            [(".gitignore", "/target.rs\n"), ("old.rs", "//! a"), ("gone.rs", ""), ("target.rs", "")]
        {
            fs::write(place.path().join(name), text).unwrap();
        }
        git(&["add", "old.rs", "gone.rs"]);
        fs::remove_file(place.path().join("gone.rs")).unwrap();
        fs::write(place.path().join("new.rs"), "//! b").unwrap();
        fs::write(place.path().join("image.bin"), [0xff, 0xfe]).unwrap();
        let tree = Tree::of_git(place.path()).unwrap();
        let paths: Vec<&str> = tree.files.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(paths, [".gitignore", "new.rs", "old.rs"]);
        assert_eq!(tree.rust().count(), 2);
        assert_eq!(tree.binaries(), ["image.bin"]);
    }
}
