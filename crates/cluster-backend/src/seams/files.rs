//! Operations on whole files and trees, made of the calls of the engine's [`Disk`].
//!
//! None of them syncs.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use pentad_engine::seams::{Access, Disk, File, PathKind};

/// The disk of the machine.
pub(crate) fn disk() -> Arc<dyn Disk> {
    super::environment().disk
}

pub(crate) fn is_dir(path: &Path) -> bool {
    matches!(disk().kind(path), Ok(Some(PathKind::Directory)))
}

/// The length of a file in bytes.
pub(crate) fn length(path: &Path) -> io::Result<u64> {
    disk().open(path, Access::Read)?.length()
}

/// The contents of a small file.
pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = disk().open(path, Access::Read)?;
    let mut bytes = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
    let read = file.read_full_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Opens a file for writing. Creates it if it is missing.
pub(crate) fn open_or_create(path: &Path) -> io::Result<Box<dyn File>> {
    match disk().open(path, Access::CreateNew) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => disk().open(path, Access::Write),
        opened => opened,
    }
}

/// Creates a file, or empties an existing one.
pub(crate) fn create(path: &Path) -> io::Result<Box<dyn File>> {
    let file = open_or_create(path)?;
    if file.length()? > 0 {
        file.set_length(0)?;
    }
    Ok(file)
}

/// Creates a directory and its missing parents.
pub(crate) fn create_dir_all(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || is_dir(path) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), create_dir_all)?;
    disk().create_dir(path).or_else(|error| if is_dir(path) { Ok(()) } else { Err(error) })
}

/// Removes a directory with its contents. Follows no symbolic link.
pub(crate) fn remove_dir_all(path: &Path) -> io::Result<()> {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return crate::simulation::remove_tree(path);
    }
    std::fs::remove_dir_all(path)
}

/// Moves a directory into another one.
pub(crate) fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    #[cfg(test)]
    if crate::simulation::is_running() {
        return crate::simulation::move_tree(from, to);
    }
    disk().rename(from, to)
}
