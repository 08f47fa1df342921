//! `StreamCheck`: whether a watch or a feed may still decode the changes of its table.
//!
//! The key type alone does not tell: a migration may change only the values, or the old keys may decode as new ones. So
//! the check also looks for a migration that has finished after the stream's position.
//!
//! Invariant: a migration changes its first row more than `TRUSTED` after it has marked the table. So an answer holds for
//! that long.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryStreamExt as _};
use pentad_keyspace::tables::{CATALOG, MIGRATING, TableId, catalog_key};
use pentad_keyspace::{At, Error, ErrorKind, KeyRange, Keyspace, Lookup, Result, Scan, View};

use super::catalog::{Catalog, Moment, wrong_type};
use super::checks::{Check, check_present, passed};
use super::migration::start_of_records;

#[derive(Debug)]
pub(super) struct StreamCheck {
    catalog: Arc<Catalog>,
    table: TableId,
    /// When the last check that has passed began.
    passed_at: Option<Moment>,
    /// When the running check began.
    began_at: Option<Moment>,
}

impl StreamCheck {
    pub(super) fn new(catalog: &Arc<Catalog>, table: &TableId) -> Self {
        Self { catalog: Arc::clone(catalog), table: table.clone(), passed_at: None, began_at: None }
    }

    /// The check for the changes after the commit `since`; `None` if a recent one covers them. Call [`Self::note_pass`]
    /// once it has passed.
    pub(super) fn begin(&mut self, keyspace: &Arc<dyn Keyspace>, since: u64) -> Option<Check> {
        if self.passed_at.is_some_and(Moment::is_recent) {
            return None;
        }
        self.began_at = Some(Moment::default());
        let of_key_type = check_present(&self.catalog, keyspace, &self.table);
        let keyspace = Arc::clone(keyspace);
        let table = self.table.clone();
        let check = async move {
            passed(of_key_type).await?;
            match check_not_migrated(&*keyspace, &table, since).await {
                // The check of the key type passes in these cases too.
                Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Damaged) => {
                    Ok(())
                }
                result => result,
            }
        };
        Some(check.boxed())
    }

    pub(super) fn note_pass(&mut self) {
        self.passed_at = self.began_at;
    }
}

async fn check_not_migrated(keyspace: &dyn Keyspace, table: &TableId, since: u64) -> Result<()> {
    let view = keyspace.view(At::NOW).await?;
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(()) };
    let key = catalog_key(keyspace.name(), &table.start());
    let Some((key_type, info)) = catalog.entry(Lookup::Key(&key)).await? else { return Ok(()) };
    if key_type == MIGRATING {
        return Err(wrong_type(table, MIGRATING));
    }
    if !replaces_after(&info, since) {
        return Ok(());
    }
    // An import, an undo or a cancelled migration replaces a definition too, but records no migration.
    let records = KeyRange::prefix(catalog_key(keyspace.name(), start_of_records(&table.name).as_bytes()));
    match has_key_after(&*catalog, records, since).await {
        Ok(false) => Ok(()),
        Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error),
        // A token that cannot read the records must assume a migration.
        Ok(true) | Err(_) => {
            let text = format!(
                "the table {:?} was migrated after commit {since}, so its rows have new types",
                table.name
            );
            Err(Error::new(ErrorKind::WrongType, text))
        }
    }
}

/// Whether a commit after `since` has replaced a definition. A migration ends by replacing its mark, while a table's first
/// definition replaces nothing.
pub(super) fn replaces_after(definition: &pentad_keyspace::Info, since: u64) -> bool {
    definition.sequence > since && definition.created != Some(definition.sequence)
}

/// Whether a commit after `since` has written a key of `range`.
async fn has_key_after(view: &dyn View, range: KeyRange, since: u64) -> Result<bool> {
    let mut rows = view.scan(Scan::keys(range));
    while let Some(row) = rows.try_next().await? {
        if view.info(Lookup::Key(&row.key)).await?.is_some_and(|info| info.sequence > since) {
            return Ok(true);
        }
    }
    Ok(false)
}
