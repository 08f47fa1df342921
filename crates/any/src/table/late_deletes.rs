//! `Deletes`: notices a delete that a migration has overtaken.
//!
//! A commit passes its check of the key types before it is sent. A migration waits for the commits that have just
//! passed, but one may be delayed for longer. The migration then keeps a late put, and cannot see a late delete. So after
//! a slow commit, the writer reads the definitions of the tables from which it has deleted.
//!
//! Invariant: a delete that reports success has reached its table before any migration has read that table.

use std::collections::BTreeSet;

use pentad_keyspace::tables::{CATALOG, MIGRATING, TableWrite, catalog_key};
use pentad_keyspace::{At, Error, ErrorKind, Keyspace, Lookup, Outcome, Result};

use super::catalog::Moment;
use super::stream_check::replaces_after;

/// The deletes, increments and new deadlines of a commit that is about to be checked and sent.
pub(crate) struct Deletes {
    writes: Vec<TableWrite>,
    began: Moment,
    /// The newest commit that the handle had seen then.
    seen: u64,
}

impl Deletes {
    /// `None` if the commit only puts rows.
    #[inline]
    pub(crate) fn among(writes: &BTreeSet<TableWrite>, keyspace: &dyn Keyspace) -> Option<Self> {
        let writes = Vec::from_iter(writes.iter().filter(|write| !write.is_put).cloned());
        (!writes.is_empty()).then(|| Self {
            writes,
            began: Moment::default(),
            seen: keyspace.sequence_seen(),
        })
    }

    /// Whether the commit has taken so long that it needs [`Self::confirm`].
    pub(crate) fn are_late(&self) -> bool {
        !self.began.is_very_recent()
    }

    /// Fails if a migration may have overtaken the commit. `own_namespace` applies to writes that name none.
    pub(crate) async fn confirm(
        self,
        keyspace: &dyn Keyspace,
        own_namespace: &str,
        outcome: &Outcome,
    ) -> Result<()> {
        if !outcome.applied {
            return Ok(());
        }
        match self.check_definitions(keyspace, own_namespace, outcome).await {
            // The check before the commit passes in these cases too.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Damaged) => Ok(()),
            result => result.map_err(|error| error.with_unknown_outcome(true)),
        }
    }

    async fn check_definitions(
        &self,
        keyspace: &dyn Keyspace,
        own_namespace: &str,
        outcome: &Outcome,
    ) -> Result<()> {
        let view = keyspace.view(At::NOW).await?;
        let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(()) };
        for TableWrite { namespace, table, .. } in &self.writes {
            let key = catalog_key(namespace.as_deref().unwrap_or(own_namespace), &table.start());
            let Some((key_type, info)) = catalog.entry(Lookup::Key(&key)).await? else { continue };
            let is_own = outcome.sequence == Some(info.sequence);
            if key_type == MIGRATING || (replaces_after(&info, self.seen) && !is_own) {
                let text = format!(
                    "a migration of the table {:?} has begun during this commit, so its deletes, increments and new deadlines may be \
                     lost; repeat them on the new table",
                    table.name
                );
                return Err(Error::new(ErrorKind::WrongType, text));
            }
        }
        Ok(())
    }
}
