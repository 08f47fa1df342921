//! File operations whose errors name the path.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tempfile::TempDir;

use crate::error::{Error, Result};

fn at<T>(path: &Path, result: io::Result<T>) -> Result<T> {
    result.map_err(|source| Error::File { path: path.to_owned(), source })
}

pub(crate) fn read(path: &Path) -> Result<String> {
    at(path, fs::read_to_string(path))
}

/// Creates or replaces a file, and creates its directories.
pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    at(path, path.parent().map_or(Ok(()), fs::create_dir_all))?;
    at(path, fs::write(path, text))
}

/// Copies a file with its permissions.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    at(from, fs::copy(from, to)).map(drop)
}

/// Creates a directory and its parents, if they are missing.
pub(crate) fn create_directory(path: &Path) -> Result<()> {
    at(path, fs::create_dir_all(path))
}

/// A new directory outside the workspace.
pub(crate) fn temporary() -> Result<TempDir> {
    at(&std::env::temp_dir(), tempfile::tempdir())
}

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove(directory: &Path) -> Result<()> {
    if directory.exists() { at(directory, fs::remove_dir_all(directory)) } else { Ok(()) }
}

/// The files of `directory` that have this extension.
pub(crate) fn with_extension(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let paths = at(directory, fs::read_dir(directory))?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<_> = at(directory, paths.collect())?;
    paths.retain(|path| path.extension().is_some_and(|own| own == extension));
    Ok(paths)
}

/// A path as an argument.
pub(crate) fn text(path: &Path) -> Result<&str> {
    path.to_str().ok_or(Error::MissingMetadata("path that is UTF-8"))
}
