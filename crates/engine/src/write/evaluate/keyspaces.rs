//! Selects the keyspace of the operations in a batch, counts the keys that are added to it, and drops
//! namespaces.
//!
//! A batch begins in the keyspace of the handle that commits it, and may switch to others. The evaluation
//! calls [`Evaluation::enter`] at the beginning, at each switch and for each condition.
//!
//! The store learns of a dropped namespace only when the whole group of commits is published. Until then, two
//! lists record the drop: `Plan::dropped` for the current batch, and `Evaluation::dropped` for the group.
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
    /// Switches to the keyspace `place`, or to the keyspace of the committing handle if `place` is `None`.
    /// Fails if the keyspace belongs to another store, or is a namespace that was dropped.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn enter(
        &mut self,
        batch: &Batch,
        place: Option<StoreKeyspace>,
        dropped_by_batch: &[(Keyspace, Vec<u8>)],
    ) -> Result<()> {
        let is_of_another_store =
            place.is_some_and(|place| place.incarnation != self.state.log.identity.incarnation);
        if is_of_another_store {
            let text = format!(
                "the batch is about a namespace of another store than {}; nothing was written",
                self.state.dir.display()
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        self.keyspace = place.map_or(batch.keyspace, |place| place.keyspace);
        self.check_not_dropped(dropped_by_batch)?;
        if self.keyspace.is_own() {
            return Ok(());
        }
        if self.state.namespaces.exists(self.keyspace) && !self.dropped.contains(&self.keyspace) {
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

    /// Adds `delta` to the count of [`Self::added_to`]. The group keeps such counts only if one of its
    /// commits limits the number of keys.
    pub(super) fn count_added(&mut self, keyspace: Keyspace, delta: i64) {
        match self.added.iter_mut().find(|(counted, _)| *counted == keyspace) {
            Some((_, added)) => *added += delta,
            None if self.counts_keys => self.added.push((keyspace, delta)),
            None => {}
        }
    }

    /// Drops the namespace with this name, if it exists.
    pub(super) fn drop_namespace(&mut self, plan: &mut Plan<'g>, name: &[u8]) -> Result<()> {
        let Ok(name) = std::str::from_utf8(name) else { return Ok(()) };
        let Some(keyspace) = self.state.namespaces.find(name)? else { return Ok(()) };
        if self.dropped.contains(&keyspace) {
            return Ok(());
        }
        self.dropped.push(keyspace);
        plan.dropped.push((keyspace, name_entry(name)));
        plan.deleted += 1;

        // The drop can be undone for a while, so the plan estimates the bytes of log for that. The entry with
        // the name of the namespace counts too, so that the drop of an empty namespace can be undone.
        let key_count = self.state.len_at(keyspace, self.time);
        let size = self.state.index.with_sizes(|sizes| sizes.of(keyspace));
        plan.undo_bytes += log_bytes(key_count + 1, size);
        Ok(())
    }

    /// Fails if the batch itself has dropped the current keyspace. Otherwise the store would accept writes
    /// that no reader could ever see.
    pub(super) fn check_not_dropped(&self, dropped_by_batch: &[(Keyspace, Vec<u8>)]) -> Result<()> {
        let is_dropped = dropped_by_batch.iter().any(|(keyspace, _)| *keyspace == self.keyspace);
        if !is_dropped {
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
