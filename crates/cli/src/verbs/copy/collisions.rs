//! Restores the write order among keys that share a hash.
//!
//! A read by hash returns the newest entry, but a copy writes in key order. So it writes such entries once more,
//! oldest first. A source without them costs only a sort of its hashes.

use std::collections::{BTreeMap, HashSet};

use pentad_keyspace::{Aged, Blocking, Bytes, ErrorKind, KeyRange, Lookup, Values, key_hash, wait};

use super::content;
use crate::error::Result;
use crate::interrupt;
use crate::loader::Loader;
use crate::output::warn;
use crate::place::Place;
use crate::progress::Progress;

/// The keys that a copy has passed in one keyspace.
#[derive(Debug, Default)]
pub(super) struct Collisions {
    copied_hashes: Vec<u64>,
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
        for (hash, keys) in self.into_groups(from)? {
            // The oldest entry can stay where it is.
            for [key, older_key] in keys.array_windows().rev() {
                let mut batch = loader.new_batch();
                if let Some(key) = key {
                    let value = content(view, Lookup::Key(key), None, loader.target(), progress)?;
                    let deadline = wait(view.info(Lookup::Key(key)))?.and_then(|info| info.deadline);
                    batch.put_content(key, value, deadline);
                } else if let Some(older_key) = older_key {
                    // The entry without a key answers for every older key.
                    let value = content(view, Lookup::KeyOrHash(older_key), None, loader.target(), progress)?;
                    batch.put_hashed(hash, value);
                }
                loader.rewrite(batch)?;
            }
        }
        Ok(())
    }

    /// The copied keys of each shared hash, newest first. `None` stands for the entry without a key.
    fn into_groups(mut self, from: &Place) -> Result<BTreeMap<u64, Vec<Option<Bytes>>>> {
        self.copied_hashes.sort_unstable();
        let mut groups = BTreeMap::new();
        for [hash, next] in self.copied_hashes.array_windows() {
            if hash == next {
                groups.insert(*hash, Vec::new());
            }
        }
        if groups.is_empty() {
            return Ok(groups);
        }
        for entry in Blocking(from.held()?.newest_first(Values::None, usize::MAX)) {
            interrupt::check()?;
            let Aged { key, hash, .. } = match entry {
                // A token for a prefix cannot list by age.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    warn(&format!(
                        "some keys share a hash, and a read by that hash may find another one in the copy: {error}"
                    ));
                    break;
                }
                entry => entry?,
            };
            let Some(keys) = groups.get_mut(&hash) else { continue };
            let is_copied = match &key {
                Some(key) => from.range.holds(key) && !self.skipped_keys.contains(key),
                None => from.range == KeyRange::ALL,
            };
            if is_copied {
                keys.push(key);
            }
        }
        Ok(groups)
    }
}
