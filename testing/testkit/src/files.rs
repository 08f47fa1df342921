//! Lists, reads and copies trees of files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The paths of all files below a directory. A link to a directory counts as a file.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let expand = |entry: fs::DirEntry| match entry.file_type().unwrap().is_dir() {
        true => files_below(&entry.path()),
        false => vec![entry.path()],
    };
    fs::read_dir(directory).unwrap().map(Result::unwrap).flat_map(expand).collect()
}

/// The contents of all files below a directory, by their relative paths.
pub fn read_tree(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.strip_prefix(directory).unwrap().to_owned(), fs::read(path).unwrap());
    files_below(directory).into_iter().map(read).collect()
}

/// Copies a directory with everything in it.
pub fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => copy_tree(&entry.path(), &to.join(entry.file_name())),
            false => _ = fs::copy(entry.path(), to.join(entry.file_name())).unwrap(),
        }
    }
}
