//! Finds the files of a directory tree, in the order of their names, for the import of the format `dir`.
//!
//! `Tree` wraps a walk of the crate `ignore`, which applies the `.gitignore` files. It classifies each thing
//! that the walk finds as a `TreeEntry`, and the import opens the files among them with `open_file`. The walk
//! does not report what it has ignored, so `count_ignored` compares walks with different rules.
//!
//! Invariant: links to files and directories are never followed. Only `.gitignore` files inside the tree
//! count. The store is always left out. Everything that is neither a file nor a directory is reported, and so
//! is every unreadable file or directory; the walk then continues.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use ignore::{DirEntry, Walk, WalkBuilder};

use crate::error::{Failure, Result};
use crate::formats::dir::paths::key_of;

pub(crate) struct Tree {
    root: PathBuf,
    walk: Walk,
}

/// One result of the walk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TreeEntry {
    File {
        /// Its path inside the tree.
        key: Vec<u8>,
        /// Its path on this machine.
        path: PathBuf,
    },
    /// A symbolic link, which is not followed.
    Link(PathBuf),
    /// A device, pipe or socket, which has no contents to import.
    Special(PathBuf),
    /// A `.gitignore` file has invalid lines, which were skipped.
    BadIgnoreFile(String),
    /// A directory or one of its entries cannot be read.
    Unreadable(String),
}

/// Ignored files are counted only up to this number; a build directory can have millions.
const IGNORED_MAX: u64 = 100_000;

impl Tree {
    /// Walks the tree at `root`, but not the directory `store`. Unless `all` is set, also skips `.git` and
    /// ignored files.
    ///
    /// Both paths must be canonical, so that the store is recognized whatever name the user gave it.
    pub(crate) fn new(root: PathBuf, store: Option<PathBuf>, all: bool) -> Self {
        let skip = if all { Skip::Nothing } else { Skip::GitAndIgnored };
        let walk = walk_of(&root, store, skip).sort_by_file_name(|left, right| left.cmp(right)).build();
        Self { root, walk }
    }

    /// Counts the files that only `.gitignore` excludes, up to [`IGNORED_MAX`]. It walks the tree again
    /// without these rules, and subtracts `first_walk_count`: the number of files, links and special files
    /// that the walk of the import has found.
    pub(crate) fn count_ignored(root: &Path, store: Option<PathBuf>, first_walk_count: u64) -> u64 {
        // `flatten` drops the errors, because the first walk has reported the unreadable files.
        let entries = walk_of(root, store, Skip::Git).build().flatten();
        let files = entries.filter(|entry| entry.file_type().is_some_and(|kind| !kind.is_dir()));
        let limit = usize::try_from(first_walk_count.saturating_add(IGNORED_MAX)).unwrap_or(usize::MAX);
        let file_count = files.take(limit).count() as u64;
        file_count.saturating_sub(first_walk_count)
    }

    /// Converts an error of the walk. An error below the root is only reported, and any other is a failure.
    fn classify_error(&self, error: ignore::Error) -> Result<TreeEntry> {
        let text = error.to_string();
        let is_below_root = error.depth().is_some_and(|depth| depth > 0);
        if is_below_root {
            return Ok(TreeEntry::Unreadable(text));
        }
        let doing = format!("cannot walk {}", self.root.display());
        let error = error.into_io_error().unwrap_or_else(|| io::Error::other(text));
        Err(Failure::Io { doing, error })
    }

    /// Converts an entry of the walk; `None` if there is nothing to report, as for a plain directory.
    fn classify(&self, entry: &DirEntry) -> Result<Option<TreeEntry>> {
        let path = entry.path().to_owned();
        let Some(kind) = entry.file_type() else {
            return Ok(None);
        };
        if kind.is_dir() {
            // The walk attaches the problems of a `.gitignore` file to the entry of its directory.
            return Ok(entry.error().map(|problem| TreeEntry::BadIgnoreFile(problem.to_string())));
        }
        if kind.is_symlink() {
            return Ok(Some(TreeEntry::Link(path)));
        }
        if !kind.is_file() {
            return Ok(Some(TreeEntry::Special(path)));
        }
        match path.strip_prefix(&self.root).ok().and_then(key_of) {
            Some(key) => Ok(Some(TreeEntry::File { key, path })),
            None => Err(Failure::Input(format!("{} is not inside {}", path.display(), self.root.display()))),
        }
    }
}

/// The files that a walk skips, apart from the store.
#[derive(Clone, Copy, PartialEq)]
enum Skip {
    Nothing,
    /// Everything in `.git`.
    Git,
    /// Everything in `.git`, and the files that a `.gitignore` excludes.
    GitAndIgnored,
}

/// Configures a walk that skips the directory `store`, and the files that `skip` names.
fn walk_of(root: &Path, store: Option<PathBuf>, skip: Skip) -> WalkBuilder {
    let mut walk = WalkBuilder::new(root);
    // Hidden files count as ordinary files, and `.gitignore` applies even outside a Git repository.
    walk.standard_filters(false)
        .git_ignore(skip == Skip::GitAndIgnored)
        .require_git(false)
        .follow_links(false);
    walk.filter_entry(move |entry| {
        let is_store = Some(entry.path()) == store.as_deref();
        let is_skipped_git = skip != Skip::Nothing && entry.file_name() == ".git";
        let is_root = entry.depth() == 0;
        is_root || !(is_store || is_skipped_git)
    });
    walk
}

impl Iterator for Tree {
    type Item = Result<TreeEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let entry = match self.walk.next()? {
                Ok(entry) => entry,
                Err(error) => return Some(self.classify_error(error)),
            };
            if let Some(item) = self.classify(&entry).transpose() {
                return Some(item);
            }
        }
    }
}

/// Opens a file that the walk has found. Fails if it has been replaced since by a link or by something that
/// blocks.
pub(crate) fn open_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt as _;
        // `NOFOLLOW` refuses a link. Without `NONBLOCK`, opening a pipe would wait for its writer.
        let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK;
        options.custom_flags(flags.bits().cast_signed());
    }
    let file = options.open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is no longer a file")) }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A tree of 13 files. One belongs to the store, and one is in `.git`. The two `.gitignore` files exclude
    /// three: `noise.log`, `target/out` and `sub/private`. The file `.ignore` must have no effect.
    fn tree() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for (path, contents) in [
            (".gitignore", "*.log\n/target\n"),
            (".hidden", "h"),
            (".git/HEAD", "ref"),
            (".ignore", "a.txt\n"),
            ("a.txt", "a"),
            ("noise.log", "n"),
            ("target/out", "o"),
            ("sub/.gitignore", "!kept.log\nprivate\n"),
            ("sub/kept.log", "k"),
            ("sub/private", "p"),
            ("sub/target/in", "i"),
            ("store/identity", "s"),
            ("empty", ""),
        ] {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, contents).unwrap();
        }
        directory
    }

    /// The keys of the files below `root`, whose folder `store` is the store. `all` stands for `--all`.
    fn keys(root: &Path, all: bool) -> Vec<String> {
        let root = root.canonicalize().unwrap();
        Tree::new(root.clone(), Some(root.join("store")), all)
            .filter_map(|found| match found.unwrap() {
                TreeEntry::File { key, .. } => Some(String::from_utf8(key).unwrap()),
                TreeEntry::Link(_) | TreeEntry::Special(_) => None,
                TreeEntry::BadIgnoreFile(problem) | TreeEntry::Unreadable(problem) => panic!("{problem}"),
            })
            .collect()
    }

    #[test]
    fn ignored_files_git_and_the_store_stay_out() {
        let kept = [
            ".gitignore",
            ".hidden",
            ".ignore",
            "a.txt",
            "empty",
            "sub/.gitignore",
            "sub/kept.log",
            "sub/target/in",
        ];
        assert_eq!(keys(tree().path(), false), kept);
    }

    #[test]
    fn all_takes_everything_but_the_store() {
        let keys = keys(tree().path(), true);
        assert_eq!(keys.len(), 12, "{keys:?}");
        assert!(keys.contains(&".git/HEAD".to_owned()) && !keys.iter().any(|key| key.starts_with("store")));
    }

    #[test]
    fn ignored_files_are_counted_and_git_and_the_store_are_not() {
        let tree = tree();
        let root = tree.path().canonicalize().unwrap();
        let kept = keys(tree.path(), false).len() as u64;
        assert_eq!(Tree::count_ignored(&root, Some(root.join("store")), kept), 3);
    }

    #[test]
    fn a_pattern_that_means_nothing_is_reported_and_costs_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::write(root.join(".gitignore"), "[z-a]\n*.log\n").unwrap();
        fs::write(root.join("kept"), "").unwrap();
        fs::write(root.join("noise.log"), "").unwrap();
        let found: Vec<_> =
            Tree::new(root.clone(), Some(root.join("store")), false).map(|found| found.unwrap()).collect();
        // The walk reports the invalid pattern `[z-a]`, and then finds `.gitignore` and `kept`.
        std::assert_matches!(&found[0], TreeEntry::BadIgnoreFile(problem) if problem.contains("[z-a]"), "{found:?}");
        assert_eq!(found.len(), 3, "{found:?}");
        std::assert_matches!(&found[2], TreeEntry::File { key, .. } if key == b"kept");
    }

    #[test]
    fn ignore_files_above_the_tree_do_not_count() {
        let outer = tree();
        fs::write(outer.path().join("sub/noise.log"), "n").unwrap();
        fs::remove_file(outer.path().join("sub/.gitignore")).unwrap();
        assert_eq!(keys(&outer.path().join("sub"), false), ["kept.log", "noise.log", "private", "target/in"]);
    }

    #[cfg(unix)]
    #[test]
    fn f25_links_and_special_files_are_found_and_not_followed() {
        use std::os::unix::fs::symlink;
        use std::os::unix::net::UnixListener;
        let inside = tempfile::tempdir().unwrap();
        let outside = tree();
        let root = inside.path().canonicalize().unwrap();
        symlink(outside.path(), root.join("out")).unwrap();
        symlink(outside.path().join("a.txt"), root.join("file")).unwrap();
        let _socket = UnixListener::bind(root.join("socket")).unwrap();
        let found: Vec<_> =
            Tree::new(root.clone(), Some(root.join("store")), true).map(|found| found.unwrap()).collect();
        let path = |name| root.join(name);
        assert_eq!(
            found,
            [TreeEntry::Link(path("file")), TreeEntry::Link(path("out")), TreeEntry::Special(path("socket"))]
        );
        assert!(open_file(&path("file")).is_err());
    }

    #[cfg(unix)]
    #[test]
    fn names_that_are_not_utf8_are_kept_byte_for_byte() {
        use std::os::unix::ffi::OsStrExt as _;
        pentad_testkit::needs_linux!("file names that are not UTF-8");
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::write(root.join(std::ffi::OsStr::from_bytes(b"n\xff")), "").unwrap();
        let found = Tree::new(root.clone(), Some(root.join("store")), false).next().unwrap().unwrap();
        std::assert_matches!(found, TreeEntry::File { key, .. } if key == b"n\xff");
    }
}
