//! `Step`: builds the next batch of a migration from one view.
//!
//! A swap walks through the keys in their stored order. In a table that keeps its name, the keys before `State::next`
//! are therefore new rows, and the others old ones.
//!
//! A *late* row is one that a writer has put without a check, after the staging began. A swap requires that its
//! interval has none. If that fails, the next attempt converts the old rows of the interval again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use pentad_core::tables::TableDefinition;
use pentad_keyspace::tables::{CATALOG, MIGRATED, MIGRATING, TableId, catalog_key};
use pentad_keyspace::{
    Batch, Bytes, Error, ErrorKind, Expect, KeyRange, Keyspace, Lookup, Result, Row, Scan, Values, View,
};

use super::chunk::{Chunk, Chunks, Interval, NewRow, stored_key};
use super::tables::{Phase, Plan, Position, State};
use super::{Convert, MigratedRow, Stop};
use crate::snapshot::lookups;
use crate::table::catalog::{read_definition, wrong_type};
use crate::table::checks::keys_of;
use crate::table::key_types::agree;
use crate::table::layout::table_named;
use crate::table::listing::{TableInfo, migration_records};

/// A recorded key type, and the commit that has written it.
type Definition = Option<(String, u64)>;

pub(super) struct Step<'s> {
    pub(super) plan: &'s Plan,
    pub(super) keyspace: &'s Arc<dyn Keyspace>,
    pub(super) view: Arc<dyn View>,
    pub(super) position: Position,
    /// How many batches for this position have failed their conditions.
    pub(super) failures: u32,
}

impl Step<'_> {
    /// `None` if nothing is left to do.
    pub(super) async fn next_batch<E>(
        &self,
        convert: &mut impl Convert<E>,
    ) -> Result<Option<Batch>, Stop<E>> {
        let batch = match &self.position.state {
            // Any caller removes the remains of an earlier migration.
            Some(state) if state.phase == Phase::Cleaning => self.clean(state).await?,
            None => return Ok(self.begin().await?),
            Some(state) => {
                if let Err(error) = self.plan.check_owns(state) {
                    // A rival may be at a later migration of this table already.
                    return if self.is_recorded().await? { Ok(None) } else { Err(error.into()) };
                }
                match state.phase {
                    Phase::Waiting => self.end_wait(state)?,
                    Phase::Staging => self.stage(state, convert).await?,
                    _ => self.swap(state, convert).await?,
                }
            }
        };
        Ok(Some(batch))
    }

    /// The batch that gives the old table back; `None` unless this migration is staging.
    pub(super) fn cancellation(&self) -> Result<Option<Batch>> {
        let is_cancellable =
            |state: &&State| state.phase == Phase::Staging && self.plan.check_owns(state).is_ok();
        let Some(state) = self.position.state.as_ref().filter(is_cancellable) else { return Ok(None) };
        let mut batch = self.enter(state, Phase::Cleaning, Bytes::new())?;
        batch.in_namespace(CATALOG);
        for (table, old_type) in [&self.plan.source, &self.plan.target].into_iter().zip(&state.old_types) {
            match old_type {
                Some(key_type) => batch.put(self.definition_key(table), key_type),
                None => batch.delete(self.definition_key(table)),
            };
        }
        Ok(Some(batch))
    }

    /// Marks the tables. A source without rows only gets its record, unless it keeps its name and has had rows: its
    /// watches and feeds may have yet to report those, and must end.
    async fn begin(&self) -> Result<Option<Batch>> {
        let Plan { source, target, work, record, .. } = self.plan;
        if self.is_recorded().await? {
            return Ok(None);
        }
        let of_source = self.unmarked_definition(source).await?;
        let mut batch;
        let has_rows = self.has_rows(source).await?;
        if has_rows || (self.plan.keeps_name() && of_source.is_some()) {
            if let Some((recorded, _)) = &of_source
                && has_rows
                && !agree(recorded, source.key_type)
            {
                return Err(wrong_type(source, recorded));
            }
            let of_target = self.unmarked_definition(target).await?;
            let old_types =
                [&of_source, &of_target].map(|it| it.as_ref().map(|(key_type, _)| key_type.clone()));
            batch = self.position.advance(Some(self.plan.first_state(old_types)))?;
            self.require_empty(&mut batch, work).await?;
            if !self.plan.keeps_name() {
                self.require_empty(&mut batch, target).await?;
            }
            self.keep_earlier_state(&mut batch);
            batch.in_namespace(CATALOG);
            self.require_definition(&mut batch, target, &of_target);
            for table in [source, target, work] {
                batch.put(self.definition_key(table), MIGRATING);
            }
        } else if record.is_some() {
            batch = self.position.advance(None)?;
            self.require_empty(&mut batch, source).await?;
            self.put_records(&mut batch, record);
        } else {
            return Ok(None);
        }
        // A rival may run the whole migration before this commit.
        self.require_definition(&mut batch, source, &of_source);
        if let Some(record) = record {
            self.require_definition(&mut batch, record, &None);
        }
        self.keyspace.open_namespace(CATALOG).await?;
        Ok(Some(batch))
    }

    /// Makes the batch a range delete, of a row that it puts itself. A store keeps the state before such a commit for
    /// a day, also across restarts, unless later commits exceed its retention. So `copy --at` can take the migration back.
    fn keep_earlier_state(&self, batch: &mut Batch) {
        let start = self.plan.staged_start();
        batch.put(&start, "");
        batch.delete_range(KeyRange::prefix(start));
    }

    /// Writes the mark of the source again. Its sequence then tells the late rows, also in a copy of the store.
    fn end_wait(&self, state: &State) -> Result<Batch> {
        let mut batch = self.enter(state, Phase::Staging, Bytes::new())?;
        batch.in_namespace(CATALOG).put(self.definition_key(&self.plan.source), MIGRATING);
        Ok(batch)
    }

    async fn stage<E>(&self, state: &State, convert: &mut impl Convert<E>) -> Result<Batch, Stop<E>> {
        let Chunk { rows, end } = self.convert_chunk(state, convert).await?;
        let mut batch = match end {
            Some(next) => self.enter(state, Phase::Staging, next)?,
            None => self.enter(state, Phase::Swapping, Bytes::new())?,
        };
        let rows = Vec::from_iter(rows.into_iter().filter_map(|(_, row)| row));
        self.put_staged(&mut batch, &rows).await?;
        Ok(batch)
    }

    async fn swap<E>(&self, state: &State, convert: &mut impl Convert<E>) -> Result<Batch, Stop<E>> {
        let Plan { source, target, .. } = self.plan;
        let converts_again = self.failures > 0;
        let (old, unchanged_since) = if converts_again {
            (self.convert_chunk(state, convert).await?, self.view.sequence())
        } else {
            let mark = self.definition(source).await?.filter(|(key_type, _)| key_type == MIGRATING);
            (self.chunks(state).keys(&source.start()).await?, mark.map_or(0, |(_, sequence)| sequence))
        };
        let staged = self.staged_chunk(state).await?;
        let end = [old.end, staged.end].into_iter().flatten().min();
        let interval = Interval { first: state.next.clone(), end };
        let (old_keys, converted): (BTreeSet<_>, Vec<_>) =
            old.rows.into_iter().filter(|(key, _)| interval.holds(key)).unzip();
        let converted = Vec::from_iter(converted.into_iter().flatten());

        let mut batch = match &interval.end {
            Some(next) => self.enter(state, Phase::Swapping, next.clone())?,
            None => self.enter(state, Phase::Cleaning, Bytes::new())?,
        };
        batch.when_range(interval.in_table(&source.start()), old_keys.len() as u64, unchanged_since);
        self.put_staged(&mut batch, &converted).await?;

        // A staged row is out of date if its old row is gone, or has just been converted again.
        let is_current = |row: &NewRow| {
            !interval.holds(&row.origin) || (!converts_again && old_keys.contains(&row.origin))
        };
        let new_rows = staged.rows.into_iter().map(|(_, row)| row).filter(is_current).chain(converted);
        let due_rows = new_rows.filter(|row| interval.has_passed(&row.key));
        let mut new_rows = BTreeMap::from_iter(due_rows.map(|row| (row.key.clone(), row)));
        if !self.plan.keeps_name() {
            self.spare_target_rows(&mut batch, &interval, &mut new_rows).await?;
        }
        let source_start = source.start();
        let target_start = target.start();
        for key in old_keys.iter().filter(|key| !(self.plan.keeps_name() && new_rows.contains_key(*key))) {
            batch.delete(stored_key(&source_start, key));
        }
        for NewRow { key, value, deadline, .. } in new_rows.into_values() {
            batch.put_content(stored_key(&target_start, &key), value, deadline);
        }
        if interval.end.is_none() {
            self.finish(&mut batch, state).await?;
        }
        Ok(batch)
    }

    /// Keeps the rows that a writer has put into a target of another name. They are newer than the migrated ones.
    async fn spare_target_rows(
        &self,
        batch: &mut Batch,
        interval: &Interval,
        new_rows: &mut BTreeMap<Bytes, NewRow>,
    ) -> Result<()> {
        let start = self.plan.target.start();
        let range = interval.in_table(&start);
        let mut present = self.view.scan(Scan::keys(range.clone()));
        let mut count = 0;
        while let Some(row) = present.try_next().await? {
            new_rows.remove(&row.key[start.len()..]);
            count += 1;
        }
        batch.when_range(range, count, self.view.sequence());
        Ok(())
    }

    /// Adds the records, and replaces the marks of the source and the target by key types.
    async fn finish(&self, batch: &mut Batch, state: &State) -> Result<()> {
        let Plan { source, target, record, .. } = self.plan;
        match record {
            Some(record) => self.put_records(batch, [record]),
            None => self.put_records(batch, &self.renamed_records().await?),
        }
        // Both keep a definition, because a cached check without one would also serve snapshots of the swap.
        let [of_source, _] = &state.old_types;
        let old_type = of_source.as_deref().unwrap_or(source.key_type);
        let new_type = if record.is_some() { target.key_type } else { old_type };
        if !self.plan.keeps_name() {
            batch.put(self.definition_key(source), old_type);
        }
        batch.put(self.definition_key(target), new_type);
        Ok(())
    }

    /// The records of the source under the name of the target, so that no migration runs again after a rename.
    async fn renamed_records(&self) -> Result<Vec<TableId>> {
        let Plan { source, target, .. } = self.plan;
        let records = migration_records(&*self.view, self.keyspace.name(), &source.name).await?;
        let renamed = |record: &TableInfo| table_named(&record.name.replacen(&*source.name, &target.name, 1));
        records.iter().map(renamed).collect()
    }

    async fn clean(&self, state: &State) -> Result<Batch> {
        let start = self.plan.staged_start();
        let Chunk { rows, end } = self.chunks(state).keys::<()>(&start).await?;
        let is_last = end.is_none();
        let mut batch = self.position.advance(end.map(|next| state.at(Phase::Cleaning, next)))?;
        for (key, ()) in rows {
            batch.delete(stored_key(&start, &key));
        }
        if is_last {
            batch.in_namespace(CATALOG).delete(self.definition_key(&self.plan.work));
        }
        Ok(batch)
    }

    fn enter(&self, state: &State, phase: Phase, next: Bytes) -> Result<Batch> {
        self.position.advance(Some(state.at(phase, next)))
    }

    fn chunks<'c>(&'c self, state: &'c State) -> Chunks<'c> {
        Chunks { view: &*self.view, first: &state.next, failures: self.failures }
    }

    /// The next old rows, each with its new row.
    async fn convert_chunk<E>(
        &self,
        state: &State,
        convert: &mut impl Convert<E>,
    ) -> Result<Chunk<Option<NewRow>>, Stop<E>> {
        let make = |origin, old: Row| {
            let MigratedRow { key, value } = convert(old.key, old.value.unwrap_or_default())?;
            let row = NewRow { key, value, deadline: old.deadline, origin };
            let bytes = row.bytes();
            Ok((Some(row), bytes))
        };
        self.chunks(state).read(&self.plan.source.start(), Values::All, make).await
    }

    async fn staged_chunk(&self, state: &State) -> Result<Chunk<NewRow>> {
        let make =
            |key, row: Row| Ok((NewRow::from_staged(key, row.value.unwrap_or_default(), row.deadline)?, 0));
        self.chunks(state).read(&self.plan.staged_start(), Values::All, make).await
    }

    /// Adds `rows` to the work table. Fails if another old row has one of their keys.
    async fn put_staged(&self, batch: &mut Batch, rows: &[NewRow]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let start = self.plan.staged_start();
        let keys = Vec::from_iter(rows.iter().map(|row| stored_key(&start, &row.key)));
        // Only commits that change the state write staged rows, so these reads need no conditions.
        let earlier_values = self.view.get_many(&lookups(&keys)).await?;
        let mut origins = BTreeMap::new();
        for ((row, key), earlier) in rows.iter().zip(&keys).zip(earlier_values) {
            let earlier =
                earlier.map(|value| NewRow::from_staged(row.key.clone(), value, None)).transpose()?;
            let other = origins.insert(&row.key, row.origin.clone()).or(earlier.map(|it| it.origin));
            if let Some(other) = other.filter(|other| *other != row.origin) {
                return Err(self.collision(&other, row));
            }
            batch.put_content(key, row.staged_value(), row.deadline);
        }
        Ok(())
    }

    fn collision(&self, other_origin: &[u8], row: &NewRow) -> Error {
        let describe = |table: &TableId, key| {
            let any_table = TableDefinition::<u8, ()>::new("any");
            any_table.within(table.key_type).describe(&stored_key(&table.start(), key))
        };
        let Plan { source, target, .. } = self.plan;
        let text = format!(
            "{} and {} would both become {}; give them different keys, or delete one",
            describe(source, other_origin),
            describe(source, &row.origin),
            describe(target, &row.key)
        );
        Error::new(ErrorKind::InvalidInput, text)
    }

    /// Either half of the record suffices: a size bound may evict its row, and a copy may lack its definition.
    async fn is_recorded(&self) -> Result<bool> {
        let Some(record) = &self.plan.record else { return Ok(false) };
        Ok(self.definition(record).await?.is_some()
            || self.view.info(Lookup::Key(&record.start())).await?.is_some())
    }

    /// Adds both halves of each record. It leaves the catalog selected.
    fn put_records<'r>(&self, batch: &mut Batch, records: impl IntoIterator<Item = &'r TableId> + Copy) {
        for record in records {
            batch.put(record.start(), "true");
        }
        batch.in_namespace(CATALOG);
        for record in records {
            batch.put(self.definition_key(record), MIGRATED);
        }
    }

    async fn has_rows(&self, table: &TableId) -> Result<bool> {
        let mut rows = self.view.scan(Scan { limit: 1, ..keys_of(table) });
        Ok(rows.try_next().await?.is_some())
    }

    async fn require_empty(&self, batch: &mut Batch, table: &TableId) -> Result<()> {
        if self.has_rows(table).await? {
            let text =
                format!("it needs the table {:?}, which has rows; drop or rename that table", table.name);
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        batch.when_range(KeyRange::prefix(table.start()), 0, self.view.sequence());
        Ok(())
    }

    fn definition_key(&self, table: &TableId) -> Vec<u8> {
        catalog_key(self.keyspace.name(), &table.start())
    }

    async fn definition(&self, table: &TableId) -> Result<Definition> {
        read_definition(&*self.view, &self.definition_key(table)).await
    }

    /// Fails if the table belongs to the migration of another table.
    async fn unmarked_definition(&self, table: &TableId) -> Result<Definition> {
        match self.definition(table).await? {
            Some((key_type, _)) if key_type == MIGRATING => {
                let text = format!(
                    "another migration of the table {:?} is unfinished; call that one first",
                    table.name
                );
                Err(Error::new(ErrorKind::Conflict, text))
            }
            definition => Ok(definition),
        }
    }

    /// Adds the condition that a definition is as it was read. `batch` must have the catalog selected.
    fn require_definition(&self, batch: &mut Batch, table: &TableId, definition: &Definition) {
        let expect =
            definition.as_ref().map_or(Expect::Absent, |(_, sequence)| Expect::Unmodified(*sequence));
        batch.when(self.definition_key(table), expect);
    }
}
