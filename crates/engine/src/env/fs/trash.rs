//! Removes files under the rules of Windows, which may refuse or delay the removal of a file in use.
//!
//! Windows does rename such a file. So a file first gets a name that nothing else uses, and its old name is free
//! at once. Any process may delete it later, without the lock of the store. The simulated disk runs this code too.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::disk::REMOVED;

/// The renamed files that still exist.
#[derive(Debug, Default)]
pub(in crate::env) struct Trash(Mutex<BTreeSet<PathBuf>>);

impl Trash {
    fn files(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renames and deletes a file. Returns `false` if it waits for [`Self::empty`].
    pub(in crate::env) fn remove(
        &self,
        path: &Path,
        unique: u64,
        rename: impl FnOnce(&Path) -> io::Result<()>,
        delete: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<bool> {
        let renamed = path.with_file_name(format!("{REMOVED}{unique:016x}"));
        rename(&renamed)?;
        let is_deleted = delete(&renamed).is_ok();
        if !is_deleted {
            self.files().insert(renamed);
        }
        Ok(is_deleted)
    }

    /// Hides the renamed files in a listing of `dir`, and adopts those of earlier processes.
    pub(in crate::env) fn hide(&self, dir: &Path, mut names: Vec<OsString>) -> Vec<OsString> {
        let renamed = names.extract_if(.., |name| name.as_encoded_bytes().starts_with(REMOVED.as_bytes()));
        self.files().extend(renamed.map(|name| dir.join(name)));
        names
    }

    /// Tries to delete the files below `dir`. Returns whether all are gone.
    pub(in crate::env) fn empty(&self, dir: &Path, mut delete: impl FnMut(&Path) -> io::Result<()>) -> bool {
        let mut is_empty = true;
        // The lock is not held meanwhile, because the deletion of a large file is slow.
        let files = Vec::from_iter(self.files().iter().filter(|path| path.starts_with(dir)).cloned());
        for path in files {
            match delete(&path) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => is_empty = false,
                _ => drop(self.files().remove(&path)),
            }
        }
        is_empty
    }
}
