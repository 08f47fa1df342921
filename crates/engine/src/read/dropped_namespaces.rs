//! Finds the namespace that a name meant at an older commit. Snapshots and reads of the history need this.
//!
//! A namespace is a name for a numbered keyspace. If a name is dropped and created again, it gets a new
//! keyspace. Suppose commit 10 drops `users`, and commit 12 creates it again. A view of commit 8 must then
//! read the old keyspace. In general, a view resolves a name to the first namespace of that name that was
//! dropped after the view.
//!
//! The store keeps the names of dropped namespaces in memory. For a drop before the open it knows only the
//! keyspace and the commit, so it reads the name from the system entries of that commit.
//!
//! Invariant: an older view never takes a new namespace for the dropped one of the same name.

use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::entry::Subject;
use crate::format::keyspace::Keyspace;
use crate::log::frame_reader::FrameReader;
use crate::numbers::Sequence;
use crate::state::namespaces::{dropped_entry, name_entry};
use crate::state::store_state::StoreState;

impl StoreState {
    /// The first namespace called `name` that was dropped after `sequence`, and the commit that dropped it.
    pub(crate) fn dropped_after(
        &self,
        sequence: Sequence,
        name: &str,
    ) -> Result<Option<(Keyspace, Sequence)>> {
        // The candidates are the drops of `name` and the drops whose name is unknown, oldest first.
        for (drop_commit, keyspace, is_name_known) in self.namespaces.drops_after(sequence, name) {
            if is_name_known {
                return Ok(Some((keyspace, drop_commit)));
            }
            let Some(had_name) = self.had_name(keyspace, drop_commit, name)? else {
                // The commit of the drop was pruned, so nobody can tell what the name meant.
                return Err(self.not_readable(sequence));
            };
            if had_name {
                return Ok(Some((keyspace, drop_commit)));
            }
        }
        Ok(None)
    }

    /// Fails if `keyspace` has taken the name of a namespace that was dropped after `sequence`.
    pub(crate) fn check_not_recreated(&self, keyspace: Keyspace, sequence: Sequence) -> Result<()> {
        let Some(name) = self.namespaces.name_of(keyspace) else { return Ok(()) };
        match self.dropped_after(sequence, &name)? {
            Some((dropped, by)) if dropped != keyspace => {
                let text = format!(
                    "commit {by} dropped the namespace {}; the new one of that name did not exist at commit {sequence}",
                    escape_key(name.as_bytes())
                );
                Err(Error::new(ErrorKind::KeyNotFound, text))
            }
            _ => Ok(()),
        }
    }

    /// Whether `keyspace` was called `name` when `drop_commit` dropped it; `None` if that commit was pruned.
    fn had_name(&self, keyspace: Keyspace, drop_commit: Sequence, name: &str) -> Result<Option<bool>> {
        // A drop writes two system entries in a row: the tombstone of the name, and the entry that records
        // the drop.
        let name_key = name_entry(name);
        let (drop_key, _drop_value) = dropped_entry(keyspace, drop_commit);
        let expected_pair = [name_key, drop_key];
        let Some(keys) = self.system_keys_of(drop_commit)? else { return Ok(None) };
        Ok(Some(keys.windows(2).any(|pair| *pair == expected_pair)))
    }

    pub(crate) fn names_dropped_by(&self, commit: Sequence) -> Result<Vec<String>> {
        let keys = self.system_keys_of(commit)?.ok_or_else(|| self.not_readable(commit))?;
        // The key of the entry that registers a name is this prefix, followed by the name.
        let prefix = name_entry("");
        let names = keys.iter().filter_map(|key| key.strip_prefix(&prefix[..]));
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }

    /// The keys of the system entries of a commit, in order; `None` if it was pruned.
    fn system_keys_of(&self, commit: Sequence) -> Result<Option<Vec<Vec<u8>>>> {
        let Some(location) = self.find_commit(commit, None)? else { return Ok(None) };
        let Some(segment) = self.log.segments.get(location.segment) else { return Ok(None) };
        let map = segment.map()?;
        let alignment = self.log.identity.alignment.bytes();
        location.check(&segment, alignment)?;
        let mut keys = Vec::new();
        FrameReader::up_to(&segment, &map, alignment, segment.end())
            .entries(location.offset, &location.header, &mut |entry_header, _| {
                if let Subject::System(key) = entry_header.subject {
                    keys.push(key.to_vec());
                }
            })
            .map_err(|e| Error::io("read", &segment.path, &e))?;
        Ok(Some(keys))
    }
}
