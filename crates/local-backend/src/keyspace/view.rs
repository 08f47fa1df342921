//! `DirectoryView`: a snapshot of the engine as a view.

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
    /// Applies the direction and the limit of `scan` to `rows`, and adds their deadlines if it asks for them.
    fn rows(
        &self,
        scan: &Scan,
        rows: impl DoubleEndedIterator<Item = pentad_engine::Result<Row>> + Send + 'static,
    ) -> Items<Row> {
        let snapshot = scan.deadlines.then(|| self.0.clone());
        let row = move |row: pentad_engine::Result<Row>| {
            let mut row = row.map_err(keyspace_error)?;
            if let Some(snapshot) = &snapshot {
                let info = snapshot.entry_info(&row.key).map_err(keyspace_error)?;
                row.deadline = on_the_wall_clock(snapshot, info.and_then(|info| info.deadline));
            }
            Ok(row)
        };
        if scan.reverse {
            stream::iter(rows.rev().take(scan.limit).map(row)).boxed()
        } else {
            stream::iter(rows.take(scan.limit).map(row)).boxed()
        }
    }
}

#[async_trait]
impl View for DirectoryView {
    fn sequence(&self) -> u64 {
        self.0.sequence().0
    }

    fn time(&self) -> u64 {
        self.0.to_wall_time(self.0.time()).0
    }

    fn alignment_bytes(&self) -> usize {
        self.0.alignment_bytes()
    }

    fn restored_at(&self) -> Option<u64> {
        self.0.restored_at().map(|time| time.0)
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let value = match lookup {
            Lookup::Key(key) => self.0.get(key),
            Lookup::KeyOrHash(key) => self.0.get_with_hashed(key),
            Lookup::Hash(hash) => self.0.get_hashed(hash),
        };
        Ok(value.map_err(keyspace_error)?.map(Bytes::from))
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        // A batched lookup of keys is much faster than single lookups. It serves one kind of lookup: `KeyOrHash` if
        // there is any, and otherwise `Key`.
        let has_hashed = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        let batched = |lookup| batched_key(lookup, has_hashed);
        let keys: Vec<&[u8]> = lookups.iter().filter_map(batched).collect();
        let found = if has_hashed { self.0.get_many_with_hashed(&keys) } else { self.0.get_many(&keys) };
        let mut found = found.map_err(keyspace_error)?.into_iter();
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
            Lookup::Key(key) => self.0.entry_info(key),
            Lookup::KeyOrHash(key) => self.0.entry_info_with_hashed(key),
            Lookup::Hash(hash) => self.0.entry_info_hashed(hash),
        };
        Ok(info.map_err(keyspace_error)?.map(|info| Info {
            sequence: info.sequence.0,
            created: info.created.map(u64::from),
            versions: info.versions,
            length: info.length,
            checksum: u32::from_le_bytes(info.checksum),
            deadline: on_the_wall_clock(&self.0, info.deadline),
            offset: info.log_offset.0,
        }))
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.pieces_from(lookup, 0).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let key = match lookup {
            Lookup::Key(key) => key,
            Lookup::KeyOrHash(key) if self.info(Lookup::Key(key)).await? == self.info(lookup).await? => key,
            Lookup::KeyOrHash(_) | Lookup::Hash(_) => {
                let value = self.get(lookup).await?;
                return Ok(value.map(|value| skip_bytes(stream::iter([Ok(value)]).boxed(), start)));
            }
        };
        // A reader verifies piece by piece, so the first byte does not wait for the checksum of the last.
        let Some(reader) = self.0.reader(key).map_err(keyspace_error)? else { return Ok(None) };
        super::pieces::read_from(reader, start).map(Some)
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let range = self.0.range(scan.range.clone());
        let row = |key, value: Option<Value>| Row { key, value: value.map(Bytes::from), deadline: None };
        match scan.values {
            Values::None => self.rows(&scan, range.keys().map(move |key| Ok(row(key?, None)))),
            // A value in place takes no memory, however long it is.
            Values::All | Values::Short => {
                self.rows(&scan, range.map(move |pair| pair.map(|(key, value)| row(key, Some(value)))))
            }
        }
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        self.0.count(range).map_err(keyspace_error)
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let estimate = self.0.estimate(range).map_err(keyspace_error)?;
        Ok(Estimate { keys: estimate.keys, bytes: estimate.bytes })
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let snapshot = self.0.clone();
        // The engine sorts all entries first, and may have to wait for a compaction.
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
        let store_time = self.0.time().0.saturating_add(time.saturating_sub(self.time()));
        Some(Arc::new(Self(self.0.later(Timestamp(store_time)))))
    }

    fn direct(&self) -> Option<&dyn pentad_keyspace::direct::DirectView> {
        Some(self)
    }

    fn implementation(&self) -> Option<&dyn std::any::Any> {
        Some(self)
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        Ok(self.0.in_namespace(name).map_err(keyspace_error)?.map(|snapshot| Arc::new(Self(snapshot)) as _))
    }
}

/// The key of `lookup`, if it has the kind of the batch: `KeyOrHash` in a batch `with_hashed`, and otherwise `Key`.
fn batched_key<'k>(lookup: &Lookup<'k>, with_hashed: bool) -> Option<&'k [u8]> {
    match lookup {
        Lookup::Key(key) if !with_hashed => Some(key),
        Lookup::KeyOrHash(key) if with_hashed => Some(key),
        Lookup::Key(_) | Lookup::KeyOrHash(_) | Lookup::Hash(_) => None,
    }
}

fn on_the_wall_clock(snapshot: &Snapshot, deadline: Option<Timestamp>) -> Option<u64> {
    deadline.map(|deadline| snapshot.to_wall_time(deadline).0)
}
