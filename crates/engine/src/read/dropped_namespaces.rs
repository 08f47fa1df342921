//! Finds the namespace that a name meant at an older commit.
//!
//! An older view resolves a name to the first namespace of that name that was dropped after the view. The
//! store keeps such names in memory. After an open, it reads them from the commits of the drops.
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
        for (by, keyspace, is_certain) in self.namespaces.drops_after(sequence, name) {
            if is_certain || self.had_name(keyspace, by, name)?.ok_or_else(|| self.not_readable(sequence))? {
                return Ok(Some((keyspace, by)));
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

    /// Whether `keyspace` was called `name` when the commit `by` dropped it; `None` if that commit was pruned.
    fn had_name(&self, keyspace: Keyspace, by: Sequence, name: &str) -> Result<Option<bool>> {
        // The tombstone of the name stands directly before the record of the drop.
        let wanted = [name_entry(name), dropped_entry(keyspace, by).0];
        Ok(self.system_keys_of(by)?.map(|keys| keys.windows(2).any(|pair| *pair == wanted)))
    }

    /// The namespaces that a commit has dropped.
    pub(crate) fn names_dropped_by(&self, commit: Sequence) -> Result<Vec<String>> {
        let keys = self.system_keys_of(commit)?.ok_or_else(|| self.not_readable(commit))?;
        let prefix = name_entry("");
        let names = keys.iter().filter_map(|key| key.strip_prefix(&prefix[..]));
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }

    /// The keys of the system entries of a commit, in order; `None` if it was pruned.
    fn system_keys_of(&self, commit: Sequence) -> Result<Option<Vec<Vec<u8>>>> {
        let Some(place) = self.find_commit(commit, None)? else { return Ok(None) };
        let Some(segment) = self.log.segments.get(place.segment) else { return Ok(None) };
        let map = segment.map()?;
        let alignment = self.log.identity.alignment.bytes();
        place.check(&segment, alignment)?;
        let mut keys = Vec::new();
        FrameReader::up_to(&segment, &map, alignment, segment.end())
            .entries(place.offset, &place.header, &mut |head, _| {
                if let Subject::System(key) = head.subject {
                    keys.push(key.to_vec());
                }
            })
            .map_err(|e| Error::io("read", &segment.path, &e))?;
        Ok(Some(keys))
    }
}
