//! Lists and compares the files of a folder. Nothing here uses Pentad.

use std::fmt::Display;
use std::fs::{self, DirEntry, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A regular file, as it was during the listing.
pub(crate) struct SourceFile {
    pub(crate) path: PathBuf,
    /// The path inside the folder, with slashes. It need not be UTF-8.
    pub(crate) name: Vec<u8>,
    pub(crate) length: u64,
    modified: SystemTime,
}

impl SourceFile {
    /// Compares the file piece by piece, because it may not fit into memory.
    pub(crate) fn has_contents(&self, mut expected: &[u8]) -> io::Result<bool> {
        let mut reader = BufReader::new(File::open(&self.path)?);
        loop {
            let piece = reader.fill_buf()?;
            if piece.is_empty() {
                return Ok(expected.is_empty());
            }
            let Some(rest) = expected.strip_prefix(piece) else { return Ok(false) };
            reader.consume(expected.len() - rest.len());
            expected = rest;
        }
    }

    /// Whether the file was written or removed after the listing.
    pub(crate) fn has_changed(&self) -> bool {
        let Ok(metadata) = fs::metadata(&self.path) else { return true };
        metadata.len() != self.length || metadata.modified().ok() != Some(self.modified)
    }
}

/// The regular files below `folder`, without links, stores, and the folders `.git` and `target`.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<SourceFile>> {
    if is_store(folder) {
        return Err(io::Error::other("it is a store"));
    }
    let mut files = Vec::new();
    add_folder(folder, b"", &mut files)?;
    Ok(files)
}

pub(crate) fn report_skipped(path: &Path, reason: impl Display) {
    eprintln!("tour: skipped {path:?}: {reason}");
}

fn add_folder(folder: &Path, prefix: &[u8], files: &mut Vec<SourceFile>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Err(error) = add_entry(&entry, prefix, files) {
            report_skipped(&entry.path(), error);
        }
    }
    Ok(())
}

fn add_entry(entry: &DirEntry, prefix: &[u8], files: &mut Vec<SourceFile>) -> io::Result<()> {
    let path = entry.path();
    let mut name = [prefix, entry.file_name().as_encoded_bytes()].concat();
    // This call follows no link, so the walk stays inside the folder.
    let metadata = entry.metadata()?;
    let is_generated = path.ends_with(".git") || path.ends_with("target") || is_store(&path);
    if metadata.is_file() {
        files.push(SourceFile { path, name, length: metadata.len(), modified: metadata.modified()? });
    } else if metadata.is_dir() && !is_generated {
        name.push(b'/');
        add_folder(&path, &name, files)?;
    }
    Ok(())
}

fn is_store(folder: &Path) -> bool {
    folder.extension().is_some_and(|extension| extension == "pentad")
}
