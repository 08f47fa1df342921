//! Removes the objects that an archive no longer needs.
//!
//! Each chunk carries the generation that uploaded it. There are three kinds of cleanup:
//!
//! - `remove_unused` deletes old indexes, and the chunks of removed files.
//! - `remove_leftovers` deletes the chunks that failed attempts have uploaded for the next generation.
//! - `publish_removal` deletes chunks early, if a full disk has no space for the index that drops them.
//!
//! Invariant: an encrypted archive deletes only objects that its own data key opens. Any other object may be
//! intact, and become readable again when the key object of its data key is put back.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::{Objects, PROBE};
use crate::archive::index::Index;
use crate::encryption::stored_length;
use crate::error::{self, ErrorKind, Result};

/// Most file systems allocate space in blocks of this size.
const BLOCK_BYTES: u64 = 4 << 10;

impl Objects {
    /// Removes the objects that no index has needed during the last `age`.
    ///
    /// The *oldest needed* index is the newest one that was published at least `age` before the current
    /// index. A chunk up to that generation is unused if that index does not name it, because no later index
    /// names it either.
    pub(in crate::archive) fn remove_unused(&mut self, age: Duration) -> Result<()> {
        self.remove_temporary_files()?;
        if self.generation == 0 {
            return Ok(());
        }
        let listing = self.list()?;
        let Some(oldest_needed) = listing.newest_before(self.generation, age) else { return Ok(()) };
        let path = self.index_path(oldest_needed);
        let index =
            Index::decode(&self.get(&path)?).ok_or_else(|| self.damaged(&path, "fails its checksum"))?;

        let mut unused_chunks = listing.chunks;
        unused_chunks.retain(|_, listed| listed.generation <= oldest_needed);
        for chunk in index.files.iter().flatten() {
            unused_chunks.remove(&chunk.name);
        }

        // The predecessor of the oldest needed index stays, because `publish_unlisted` looks for the
        // predecessor of the index that it has just created.
        let old_indexes =
            listing.indexes.range(..oldest_needed - 1).map(|(generation, _)| self.index_path(*generation));
        let unused = old_indexes.chain(unused_chunks.keys().map(|name| self.chunk_path(name))).collect();
        self.delete_own(unused)
    }

    /// Removes the chunks of failed attempts. It first publishes the unchanged `index` again. That uses up
    /// their generation, so no other writer can still publish an index that names them.
    pub(in crate::archive) fn remove_leftovers(&mut self, index: &Index) -> Result<()> {
        let leftovers = self.attempt.leftovers.keys().map(|name| self.chunk_path(name)).collect();
        self.publish(index)?;
        self.delete_own(leftovers)
    }

    /// Publishes an `index` that differs from the current index only by removed files. If the disk is full,
    /// this deletes older indexes and chunks of the removed files, and then tries again.
    ///
    /// A crash between the deletion and the second try leaves the removed files damaged, and all others
    /// whole.
    pub(in crate::archive) fn publish_removal(&mut self, index: &Index) -> Result<()> {
        let disk_full = match self.publish(index) {
            Err(error) if self.location.directory.is_some() && error::is_full_disk(&error) => error,
            published => return published,
        };
        let listing = self.list()?;
        if listing.newest() != self.generation {
            return Err(self.lost_race());
        }

        let needed = BTreeSet::from_iter(index.chunks().map(|chunk| &chunk.name));
        let mut deletable = Vec::from_iter(&listing.chunks);
        // The chunks of a later generation belong to a writer that can still win.
        deletable.retain(|(name, listed)| listed.generation <= self.generation && !needed.contains(name));
        // `pop` takes the longest chunks first. So the short files that describe the backups stay readable.
        deletable.sort_by_key(|(_, listed)| listed.length);

        // All older indexes go. Each frees at least one block.
        let older_indexes = listing.indexes.range(..self.generation);
        let mut paths = Vec::from_iter(older_indexes.map(|(generation, _)| self.index_path(*generation)));
        let mut freed_blocks = paths.len() as u64;

        // The new index is at most as long as the current index. Try to free that much, with a margin.
        let index_blocks = stored_length(self.index_bytes).div_ceil(BLOCK_BYTES);
        let wanted_blocks = 2 * index_blocks + 2;
        while freed_blocks < wanted_blocks
            && let Some((name, listed)) = deletable.pop()
        {
            freed_blocks += listed.length.div_ceil(BLOCK_BYTES);
            paths.push(self.chunk_path(name));
        }
        if freed_blocks < index_blocks {
            let text = format!(
                "{disk_full}; these backups free too little to record their removal, so remove more at once"
            );
            return Err(error::reworded(&disk_full, text));
        }
        self.delete_own(paths)?;
        self.publish(index)
    }

    /// If the archive is in a local directory, removes the temporary files that killed programs have left
    /// there.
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
            // An object that is not known to belong to the data key needs a read to find that out.
            let is_known_own = self.own_objects.remove(&path);
            if is_known_own || self.has_own_key(&path)? {
                own.push(path);
            }
        }
        self.delete(own.into_iter())
    }

    /// Whether the data key opens the beginning of an object. Every object of a plain archive counts as its
    /// own, and so does the probe, which only tests conditional puts.
    fn has_own_key(&self, path: &Path) -> Result<bool> {
        if self.location.encrypted.is_none() || *path == self.chunk_path(PROBE) {
            return Ok(true);
        }
        // Reading one byte authenticates the first segment of the object.
        match self.threads.background.wait(self.location.objects.get_range(path, 0..1)) {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(cause) => {
                let error = self.failed("read", &cause);
                if error.kind() == ErrorKind::Damaged { Ok(false) } else { Err(error) }
            }
        }
    }
}
