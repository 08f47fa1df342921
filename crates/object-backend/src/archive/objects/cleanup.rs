//! Removes the objects that an archive no longer needs.
//!
//! Invariant: an encrypted archive deletes only objects of its own data key. Any other object may be intact, and wait
//! for its key object to come back.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::{Objects, PROBE};
use crate::archive::index::Index;
use crate::encryption::stored_length;
use crate::error::{Error, ErrorKind, Result};

/// Most file systems give a file its space in such blocks.
const BLOCK_BYTES: u64 = 4 << 10;

impl Objects {
    /// Removes the objects that no index has needed during the last `age`.
    ///
    /// It finds the index that was the newest at the time `age` before the published index. It then removes the chunks
    /// that neither this index nor a later index names, and the indexes before its predecessor.
    pub(in crate::archive) fn remove_unused(&mut self, age: Duration) -> Result<()> {
        self.remove_temporary_files()?;
        if self.generation == 0 {
            return Ok(());
        }
        let listing = self.list()?;
        let Some(oldest) = listing.newest_before(self.generation, age) else { return Ok(()) };
        let path = self.index_path(oldest);
        let index =
            Index::decode(&self.get(&path)?).ok_or_else(|| self.damaged(&path, "fails its checksum"))?;
        let mut chunks = listing.chunks;
        chunks.retain(|_, listed| listed.generation <= oldest);
        for chunk in index.files.iter().flatten() {
            chunks.remove(&chunk.name);
        }
        let old_indexes =
            listing.indexes.range(..oldest - 1).map(|(generation, _)| self.index_path(*generation));
        let unused = old_indexes.chain(chunks.keys().map(|name| self.chunk_path(name))).collect();
        self.delete_own(unused)
    }

    /// Publishes the unchanged `index` again, so that no writer can use the leftovers. Then removes them.
    pub(in crate::archive) fn remove_leftovers(&mut self, index: &Index) -> Result<()> {
        let leftovers = self.attempt.leftovers.keys().map(|name| self.chunk_path(name)).collect();
        self.publish(index)?;
        self.delete_own(leftovers)
    }

    /// Publishes an `index` that only lacks some files. A full disk first gets the space for it from these files.
    ///
    /// A crash between the two steps leaves the removed files damaged, and all others whole.
    pub(in crate::archive) fn publish_removal(&mut self, index: &Index) -> Result<()> {
        let full = match self.publish(index) {
            Err(error) if self.location.directory.is_some() && error.is_full_disk() => error,
            published => return published,
        };
        let listing = self.list()?;
        if listing.newest() != self.generation {
            return Err(self.fenced());
        }
        let needed = BTreeSet::from_iter(index.chunks().map(|chunk| &chunk.name));
        let mut removed = Vec::from_iter(&listing.chunks);
        // The chunks of a later generation belong to a writer that can still win.
        removed.retain(|(name, listed)| listed.generation <= self.generation && !needed.contains(name));
        // The longest chunks go first, so that the records of the backups stay readable.
        removed.sort_by_key(|(_, listed)| listed.length);
        let older_indexes = listing.indexes.range(..self.generation);
        let mut paths = Vec::from_iter(older_indexes.map(|(generation, _)| self.index_path(*generation)));
        let index_blocks = stored_length(self.index_bytes).div_ceil(BLOCK_BYTES);
        let mut freed_blocks = paths.len() as u64;
        while freed_blocks < 2 * index_blocks + 2
            && let Some((name, listed)) = removed.pop()
        {
            freed_blocks += listed.length.div_ceil(BLOCK_BYTES);
            paths.push(self.chunk_path(name));
        }
        if freed_blocks < index_blocks {
            let text = format!(
                "{full}; these backups free too little to record their removal, so remove more at once"
            );
            return Err(Error::new(full.kind(), text));
        }
        self.delete_own(paths)?;
        self.publish(index)
    }

    /// Removes the files that killed programs have left in a directory.
    pub(super) fn remove_temporary_files(&self) -> Result<()> {
        let Some(directory) = &self.location.directory else { return Ok(()) };
        for folder in ["chunks", "index", "keys"] {
            directory.remove_temporary_files(folder).map_err(|error| self.failed("write to", &error))?;
        }
        Ok(())
    }

    /// Deletes those of `paths` that belong to the data key of this archive.
    fn delete_own(&mut self, paths: Vec<Path>) -> Result<()> {
        let mut own = Vec::new();
        for path in paths {
            let is_known = self.own_objects.remove(&path);
            if is_known || self.has_own_key(&path)? {
                own.push(path);
            }
        }
        self.delete(own.into_iter())
    }

    /// Whether the data key opens the beginning of an object. A plain archive has only objects of its own.
    fn has_own_key(&self, path: &Path) -> Result<bool> {
        if self.location.encrypted.is_none() || *path == self.chunk_path(PROBE) {
            return Ok(true);
        }
        match self.threads.background.wait(self.location.objects.get_range(path, 0..1)) {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => match self.failed("read", &error) {
                error if error.kind() == ErrorKind::Damaged => Ok(false),
                error => Err(error),
            },
        }
    }
}
