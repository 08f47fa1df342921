//! Restores the write order among keys that share a hash, at the end of the copy of one keyspace.
//!
//! A store can be read by the hash of a key, and then returns the newest entry with that hash. A copy writes
//! in key order, so it could make another of those entries the newest. Therefore:
//!
//! 1. The copy tells [`Collisions`] each key that it copies or skips.
//! 2. [`Collisions::restore_order`] sorts the copied hashes to find duplicates. Usually there are none, and
//!    it is done.
//! 3. Otherwise it lists the source by age, to learn the order of the entries with each such hash.
//! 4. It writes these entries once more, from old to new.
//!
//! One of the entries may be prehashed.

use std::collections::{BTreeMap, HashSet};

use pentad_keyspace::{Aged, Blocking, Bytes, ErrorKind, KeyRange, Lookup, Values, key_hash, wait};

use super::content;
use crate::error::Result;
use crate::place::Place;
use crate::place::loader::Loader;
use crate::terminal::interrupt;
use crate::terminal::output::warn;
use crate::terminal::progress::Progress;

/// The keys that a copy has seen in one keyspace.
#[derive(Debug, Default)]
pub(super) struct Collisions {
    /// One hash for each copied key.
    copied_hashes: Vec<u64>,
    /// The keys that the copy has left out. They must not be written here either.
    skipped_keys: HashSet<Bytes>,
}

impl Collisions {
    pub(super) fn add_copied(&mut self, key: &[u8]) {
        self.copied_hashes.push(key_hash(key));
    }

    pub(super) fn add_skipped(&mut self, key: &[u8]) {
        self.skipped_keys.insert(Bytes::copy_from_slice(key));
    }

    /// Repeats the writes of all entries whose hash belongs to several keys.
    pub(super) fn restore_order(
        self,
        from: &Place,
        loader: &mut Loader<'_>,
        progress: &Progress,
    ) -> Result<()> {
        let view = from.held()?;
        for (hash, keys_newest_first) in self.into_groups(from)? {
            // This visits every entry but the oldest, from old to new. The oldest can stay where it is.
            for [key, older_key] in keys_newest_first.array_windows().rev() {
                let mut batch = loader.new_batch();
                if let Some(key) = key {
                    let value = content(view, Lookup::Key(key), None, loader.target(), progress)?;
                    let deadline = wait(view.info(Lookup::Key(key)))?.and_then(|info| info.deadline);
                    batch.put_content(key, value, deadline);
                } else if let Some(older_key) = older_key {
                    // This entry is prehashed, and a lookup by its hash may find a newer entry. `KeyOrHash`
                    // finds it, because it chooses the newer of the prehashed entry and the older key.
                    let value = content(view, Lookup::KeyOrHash(older_key), None, loader.target(), progress)?;
                    batch.put_hashed(hash, value);
                }
                loader.rewrite(batch)?;
            }
        }
        Ok(())
    }

    /// The copied keys of each shared hash, newest first. `None` stands for the prehashed entry.
    fn into_groups(mut self, from: &Place) -> Result<BTreeMap<u64, Vec<Option<Bytes>>>> {
        self.copied_hashes.sort_unstable();
        let mut groups = BTreeMap::new();
        for [hash, next_hash] in self.copied_hashes.array_windows() {
            if hash == next_hash {
                groups.insert(*hash, Vec::new());
            }
        }
        if groups.is_empty() {
            return Ok(groups);
        }

        for entry in Blocking(from.held()?.newest_first(Values::None, usize::MAX)) {
            interrupt::check()?;
            let Aged { key, hash, .. } = match entry {
                // A token that is limited to a prefix may not list entries by age.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    warn(&format!(
                        "some keys share a hash, and a read by that hash may find another one in the copy: \
                         {error}"
                    ));
                    break;
                }
                entry => entry?,
            };
            let Some(keys) = groups.get_mut(&hash) else { continue };
            let is_copied = match &key {
                Some(key) => from.range.holds(key) && !self.skipped_keys.contains(key),
                // Only a copy of all keys takes prehashed entries.
                None => from.range == KeyRange::ALL,
            };
            if is_copied {
                keys.push(key);
            }
        }
        Ok(groups)
    }
}
