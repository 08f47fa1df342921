//! `DirectoryView`: implements the keyspace's `View` for a snapshot of the engine.
//!
//! `Directory::view` creates it. Each read calls the snapshot, and converts the result. Values stay in the
//! store's memory map, and are not copied. The engine keeps times on its own clock, which never runs
//! backwards, so deadlines and the time of the view are converted to the wall clock.
//!
//! A `Lookup` names a key, a hash, or both. The engine has a method for each kind: `get`, `get_hashed` and
//! `get_with_hashed`.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_engine::{Entry, Snapshot, Timestamp, Value};
use pentad_keyspace::{
    Aged, Bytes, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan, Values, View, async_trait,
    skip_bytes,
};

use crate::errors::keyspace_error;

/// A snapshot of the engine as a [`View`]. Its values are read in place.
#[derive(Clone, Debug)]
pub struct DirectoryView(pub Snapshot);

impl DirectoryView {
    #[inline]
    fn snapshot(&self) -> &Snapshot {
        &self.0
    }

    /// Applies the direction and the limit of `scan` to `rows`, and adds their deadlines if it asks for them.
    fn rows(
        &self,
        scan: &Scan,
        rows: impl DoubleEndedIterator<Item = pentad_engine::Result<Row>> + Send + 'static,
    ) -> Items<Row> {
        // The rows of the engine have no deadlines, so each deadline costs a lookup.
        let deadline_source = scan.deadlines.then(|| self.snapshot().clone());
        let finish_row = move |row: pentad_engine::Result<Row>| {
            let mut row = row.map_err(keyspace_error)?;
            if let Some(snapshot) = &deadline_source {
                let info = snapshot.entry_info(&row.key).map_err(keyspace_error)?;
                row.deadline = on_the_wall_clock(snapshot, info.and_then(|info| info.deadline));
            }
            Ok(row)
        };
        if scan.reverse {
            stream::iter(rows.rev().take(scan.limit).map(finish_row)).boxed()
        } else {
            stream::iter(rows.take(scan.limit).map(finish_row)).boxed()
        }
    }
}

#[async_trait]
impl View for DirectoryView {
    fn sequence(&self) -> u64 {
        self.snapshot().sequence().0
    }

    fn time(&self) -> u64 {
        self.snapshot().to_wall_time(self.snapshot().time()).0
    }

    fn alignment_bytes(&self) -> usize {
        self.snapshot().alignment_bytes()
    }

    fn may_have_tables(&self) -> bool {
        self.snapshot().may_have_tables()
    }

    fn restored_at(&self) -> Option<u64> {
        self.snapshot().restored_at().map(|time| time.0)
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let value = match lookup {
            Lookup::Key(key) => self.snapshot().get(key),
            Lookup::KeyOrHash(key) => self.snapshot().get_with_hashed(key),
            Lookup::Hash(hash) => self.snapshot().get_hashed(hash),
        };
        Ok(value.map_err(keyspace_error)?.map(Bytes::from))
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        // A batched lookup is much faster than single lookups, but serves only one kind of lookup. The batch
        // takes the `KeyOrHash` lookups if there are any, and otherwise the `Key` lookups.
        let has_hashed = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        let batched = |lookup| batched_key(lookup, has_hashed);
        let keys: Vec<&[u8]> = lookups.iter().filter_map(batched).collect();
        let found = if has_hashed {
            self.snapshot().get_many_with_hashed(&keys)
        } else {
            self.snapshot().get_many(&keys)
        };
        let mut found = found.map_err(keyspace_error)?.into_iter();
        // Restore the order of `lookups`. Each lookup outside of the batch is read alone.
        let mut values = Vec::with_capacity(lookups.len());
        for lookup in lookups {
            values.push(match batched(lookup) {
                Some(_) => found.next().flatten().map(Bytes::from),
                None => self.get(*lookup).await?,
            });
        }
        Ok(values)
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let info = match lookup {
            Lookup::Key(key) => self.snapshot().entry_info(key),
            Lookup::KeyOrHash(key) => self.snapshot().entry_info_with_hashed(key),
            Lookup::Hash(hash) => self.snapshot().entry_info_hashed(hash),
        };
        Ok(info.map_err(keyspace_error)?.map(|info| Info {
            sequence: info.sequence.0,
            created: info.created.map(u64::from),
            versions: info.versions,
            length: info.length,
            checksum: u32::from_le_bytes(info.checksum),
            deadline: on_the_wall_clock(self.snapshot(), info.deadline),
            offset: info.log_offset.0,
        }))
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.pieces_from(lookup, 0).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        // The engine reads in pieces only by key. That serves `KeyOrHash` too if both lookups find the same
        // entry. Otherwise the whole value becomes one piece.
        let key = match lookup {
            Lookup::Key(key) => key,
            Lookup::KeyOrHash(key) if self.info(Lookup::Key(key)).await? == self.info(lookup).await? => key,
            Lookup::KeyOrHash(_) | Lookup::Hash(_) => {
                let value = self.get(lookup).await?;
                return Ok(value.map(|value| skip_bytes(stream::iter([Ok(value)]).boxed(), start)));
            }
        };
        // The engine's reader verifies piece by piece, so the first byte does not wait for the checksum of
        // the whole value.
        let Some(reader) = self.snapshot().reader(key).map_err(keyspace_error)? else { return Ok(None) };
        super::pieces::read_from(reader, start).map(Some)
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let range = self.snapshot().range(scan.range.clone());
        let to_row = |key, value: Option<Value>| Row { key, value: value.map(Bytes::from), deadline: None };
        match scan.values {
            Values::None => self.rows(&scan, range.keys().map(move |key| Ok(to_row(key?, None)))),
            // `Short` gets long values too, because a value in the memory map takes no memory.
            Values::All | Values::Short => {
                let rows = range.map(move |pair| pair.map(|(key, value)| to_row(key, Some(value))));
                self.rows(&scan, rows)
            }
        }
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        self.snapshot().count(range).map_err(keyspace_error)
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let estimate = self.snapshot().estimate(range).map_err(keyspace_error)?;
        Ok(Estimate { keys: estimate.keys, bytes: estimate.bytes })
    }

    async fn estimate_keys(&self, range: KeyRange) -> Result<u64> {
        self.snapshot().estimate_keys(range).map_err(keyspace_error)
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let snapshot = self.snapshot().clone();
        // The engine sorts all entries first, and may have to wait for a compaction. So another thread does
        // that, from the first poll of the stream on.
        let sorted = async move {
            let entries =
                pentad_keyspace::on_thread("pentad-list", move |_| snapshot.newest_first())?.await?;
            let aged = entries.map_err(keyspace_error)?.take(limit).map(move |entry| {
                let Entry { key, key_hash, value, sequence, .. } = entry.map_err(keyspace_error)?;
                let value = (values != Values::None).then(|| value.into());
                Ok(Aged { key, hash: key_hash, value, sequence: sequence.0 })
            });
            Ok::<_, pentad_keyspace::Error>(stream::iter(aged))
        };
        stream::once(sorted).try_flatten().boxed()
    }

    fn later(&self, time: u64) -> Option<Arc<dyn View>> {
        // `time` is on the wall clock. Advance the time of the snapshot by the same amount.
        let advance = time.saturating_sub(self.time());
        let store_time = self.snapshot().time().0.saturating_add(advance);
        Some(Arc::new(Self(self.snapshot().later(Timestamp(store_time)))))
    }

    fn direct(&self) -> Option<&dyn pentad_keyspace::direct::DirectView> {
        Some(self)
    }

    fn implementation(&self) -> Option<&dyn std::any::Any> {
        Some(self)
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        let found = self.snapshot().in_namespace(name).map_err(keyspace_error)?;
        Ok(found.map(|snapshot| Arc::new(Self(snapshot)) as _))
    }
}

/// The key of `lookup`, if the batched read of `get_many` serves it. That read serves the `KeyOrHash` lookups
/// if `with_hashed` is set, and otherwise the `Key` lookups.
fn batched_key<'k>(lookup: &Lookup<'k>, with_hashed: bool) -> Option<&'k [u8]> {
    match lookup {
        Lookup::Key(key) if !with_hashed => Some(key),
        Lookup::KeyOrHash(key) if with_hashed => Some(key),
        Lookup::Key(_) | Lookup::KeyOrHash(_) | Lookup::Hash(_) => None,
    }
}

/// Converts a deadline from the clock of the store to the wall clock.
fn on_the_wall_clock(snapshot: &Snapshot, deadline: Option<Timestamp>) -> Option<u64> {
    deadline.map(|deadline| snapshot.to_wall_time(deadline).0)
}
