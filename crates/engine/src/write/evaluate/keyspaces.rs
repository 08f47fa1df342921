//! Selects the keyspace of the operations in a batch, and drops namespaces.
//!
//! Invariant: nothing is written to a namespace after the operation that drops it, neither in the same batch
//! nor in the same group.

use super::{Evaluation, Plan};
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::keyspace::Keyspace;
use crate::state::namespaces::name_entry;
use crate::state::undo::log_bytes;
use crate::write::batch::{Batch, StoreKeyspace};

impl<'g> Evaluation<'g> {
    /// Switches to the keyspace `place`, or to that of the committing handle if `place` is `None`. `dropped`
    /// has the namespaces that the batch has dropped.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn enter(
        &mut self,
        batch: &Batch,
        place: Option<StoreKeyspace>,
        dropped: &[(Keyspace, Vec<u8>)],
    ) -> Result<()> {
        if place.is_some_and(|place| place.incarnation != self.state.log.identity.incarnation) {
            let text = format!(
                "the batch is about a namespace of another store than {}; nothing was written",
                self.state.dir.display()
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        self.keyspace = place.map_or(batch.keyspace, |place| place.keyspace);
        self.check_not_dropped(dropped)?;
        if self.keyspace.is_own()
            || (self.state.namespaces.exists(self.keyspace) && !self.dropped.contains(&self.keyspace))
        {
            return Ok(());
        }
        let text =
            format!("the namespace was dropped from {}; nothing was written", self.state.dir.display());
        Err(Error::new(ErrorKind::KeyNotFound, text))
    }

    /// How many keys the group has added to `keyspace` so far, minus the deleted ones.
    pub(super) fn added_to(&self, keyspace: Keyspace) -> i64 {
        self.added.iter().find(|(counted, _)| *counted == keyspace).map_or(0, |(_, keys)| *keys)
    }

    pub(super) fn count_added(&mut self, keyspace: Keyspace, keys: i64) {
        match self.added.iter_mut().find(|(counted, _)| *counted == keyspace) {
            Some((_, added)) => *added += keys,
            None if self.counts_keys => self.added.push((keyspace, keys)),
            None => {}
        }
    }

    /// Drops the namespace with this name, if it exists.
    pub(super) fn drop_namespace(&mut self, plan: &mut Plan<'g>, name: &[u8]) -> Result<()> {
        let Ok(name) = std::str::from_utf8(name) else { return Ok(()) };
        let Some(keyspace) = self.state.namespaces.find(name)? else { return Ok(()) };
        if !self.dropped.contains(&keyspace) {
            self.dropped.push(keyspace);
            plan.dropped.push((keyspace, name_entry(name)));
            plan.deleted += 1;
            let entries = self.state.len_at(keyspace, self.time);
            let size = self.state.index.with_sizes(|sizes| sizes.of(keyspace));
            // The name counts too, so that an empty namespace can come back.
            plan.undo_bytes += log_bytes(entries + 1, size);
        }
        Ok(())
    }

    /// Refuses operations in a namespace that the same batch has dropped. They would be accepted, and nobody
    /// would ever see them.
    pub(super) fn check_not_dropped(&self, dropped: &[(Keyspace, Vec<u8>)]) -> Result<()> {
        if !dropped.iter().any(|(keyspace, _)| *keyspace == self.keyspace) {
            return Ok(());
        }
        let name = self.state.namespaces.name_of(self.keyspace).unwrap_or_default();
        let text = format!(
            "the batch drops the namespace {} and then goes on in it; put what is to be in a new one of that name into a later batch. Nothing was written",
            escape_key(name.as_bytes())
        );
        Err(Error::new(ErrorKind::KeyNotFound, text))
    }
}
