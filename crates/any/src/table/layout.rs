//! `Layout`: converts the keys and values of an open table to bytes and back.

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::ops::{Bound, RangeBounds};
use std::task::{Context, Poll};
use std::thread::LocalKey;

use pentad_engine::{TableDefinition, TableKey};
use pentad_keyspace::tables::TableId;
use pentad_keyspace::{Bytes, Error, ErrorKind, KeyRange, Result, escape_key};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::key_types::UNKNOWN;
use crate::AsyncRange;

type Row<K, V> = (<K as TableKey>::Read, V);

#[derive(Debug)]
pub(super) struct Layout<K, V> {
    pub(super) table: TableId,
    /// The parts that all keys have before `K`.
    head: Vec<u8>,
    /// Supplies the codec of the values. Its name is not used, because `table` has the present name.
    pub(super) values: TableDefinition<K, V>,
}

impl<K, V> Clone for Layout<K, V> {
    fn clone(&self) -> Self {
        Self { table: self.table.clone(), head: self.head.clone(), values: self.values }
    }
}

thread_local! {
    static SPARE_KEY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static SPARE_VALUE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The stored key for one call. The next call takes over its memory.
pub(super) struct TransientKey(pub(super) Vec<u8>);

impl TransientKey {
    /// Gives the memory back, like a drop. Unlike the drop, the compiler inlines this call.
    #[inline(always)]
    pub(super) fn release(self) {
        keep_spare(&SPARE_KEY, std::mem::take(&mut ManuallyDrop::new(self).0));
    }
}

impl Drop for TransientKey {
    fn drop(&mut self) {
        keep_spare(&SPARE_KEY, std::mem::take(&mut self.0));
    }
}

/// Keeps a small `buffer` for the next call of this thread.
#[inline(always)]
fn keep_spare(spare: &'static LocalKey<Cell<Vec<u8>>>, buffer: Vec<u8>) {
    if buffer.capacity() <= 4096 {
        // A thread that is ending needs no buffer.
        spare.try_with(|spare| spare.set(buffer)).ok();
    }
}

/// The table `name`, with keys of any type.
pub(super) fn table_named(name: &str) -> Result<TableId> {
    if name.is_empty() || name.contains('\0') {
        let text = format!("the name of a table must not be empty or have a NUL, but it is {name:?}");
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(TableId { name: name.to_owned().into(), key_type: UNKNOWN })
}

impl<K, V> Layout<K, V> {
    pub(super) fn rename(&mut self, name: &str) -> Result<()> {
        self.table.name = table_named(name)?.name;
        Ok(())
    }

    pub(super) fn within<A: TableKey, Rest>(self, first: &A::Given<'_>) -> Layout<Rest, V> {
        let Self { table, mut head, values } = self;
        A::write(first, false, &mut head);
        Layout { values: values.with_keys().within(table.key_type), table, head }
    }

    /// The common prefix of all keys.
    pub(super) fn start(&self) -> Vec<u8> {
        let mut start = self.table.start();
        start.extend_from_slice(&self.head);
        start
    }
}

impl<K: TableKey, V> Layout<K, V> {
    #[inline]
    pub(super) fn new(definition: TableDefinition<K, V>) -> Self {
        let table = TableId { name: definition.name().into(), key_type: const { K::KEY_TYPE.name() } };
        Self { table, head: Vec::new(), values: definition }
    }

    /// The stored form of `key`: the name of the table, a zero, the head, and the encoded key.
    pub(super) fn key(&self, key: &K::Given<'_>) -> Vec<u8> {
        let mut bytes = self.start();
        K::write(key, true, &mut bytes);
        bytes
    }

    /// The stored form of `key`, in the spare buffer of this thread.
    #[inline]
    pub(super) fn transient_key(&self, key: &K::Given<'_>) -> TransientKey {
        let mut bytes = SPARE_KEY.try_with(Cell::take).unwrap_or_default();
        bytes.clear();
        bytes.extend_from_slice(self.table.name.as_bytes());
        bytes.push(0);
        if !self.head.is_empty() {
            bytes.extend_from_slice(&self.head);
        }
        K::write(key, true, &mut bytes);
        TransientKey(bytes)
    }

    pub(super) fn prefix(&self, head: &K::Head<'_>) -> Vec<u8> {
        let mut bytes = self.start();
        K::write_head(head, &mut bytes);
        bytes
    }

    pub(super) fn range<'k>(&self, bounds: &impl RangeBounds<K::Given<'k>>) -> KeyRange {
        let all = KeyRange::prefix(self.start());
        let bound = |bound: Bound<&K::Given<'k>>, open| match bound {
            Bound::Unbounded => open,
            bound => bound.map(|key| self.key(key).into()),
        };
        KeyRange { start: bound(bounds.start_bound(), all.start), end: bound(bounds.end_bound(), all.end) }
    }

    /// The table as a delete of `bounds` uses it. A delete of all rows does not depend on the key type.
    pub(super) fn deleting<B>(&self, bounds: &impl RangeBounds<B>) -> TableId {
        match (&self.head[..], bounds.start_bound(), bounds.end_bound()) {
            ([], Bound::Unbounded, Bound::Unbounded) => TableId { key_type: UNKNOWN, ..self.table.clone() },
            _ => self.table.clone(),
        }
    }

    #[inline]
    pub(super) fn read_key(&self, key: &[u8]) -> Result<K::Read> {
        let mut rest = key.get(self.table.name.len() + 1 + self.head.len()..).unwrap_or_default();
        match K::read(&mut rest, true) {
            Some(read) if rest.is_empty() => Ok(read),
            _ => Err(self.wrong_key(key)),
        }
    }

    #[cold]
    fn wrong_key(&self, key: &[u8]) -> Error {
        let text = format!("{} is not a key of the table {:?}", escape_key(key), self.table.name);
        Error::new(ErrorKind::WrongType, text)
    }
}

impl<K: TableKey, V: Serialize> Layout<K, V> {
    pub(super) fn row(&self, key: &K::Given<'_>, value: &V) -> Result<(TransientKey, Vec<u8>)> {
        let key = self.transient_key(key);
        let value = self.values.write_value(&key.0, value);
        Ok((key, value.map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?))
    }

    /// Encodes a row in the spare buffers of this thread, and lends it to `copy`.
    #[inline]
    pub(super) fn with_row(
        &self,
        key: &K::Given<'_>,
        value: &V,
        copy: impl FnOnce(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        let key = self.transient_key(key);
        let buffer = SPARE_VALUE.try_with(Cell::take).unwrap_or_default();
        let value = self.values.write_value_with(buffer, &key.0, value);
        let value = value.map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?;
        copy(&key.0, &value)?;
        key.release();
        keep_spare(&SPARE_VALUE, value);
        Ok(())
    }
}

impl<K: TableKey, V: DeserializeOwned> Layout<K, V> {
    #[inline]
    pub(super) fn read_value(&self, key: &[u8], value: Bytes) -> Result<V> {
        self.values.take_value(key, value).map_err(|error| Error::wrap(ErrorKind::WrongType, error))
    }

    /// Decodes the result of a get.
    #[inline]
    pub(super) fn read_found(&self, key: &[u8], found: Result<Option<Bytes>>) -> Result<Option<V>> {
        match found {
            Err(error) if error.kind() == ErrorKind::Damaged => {
                Err(error.context(format!("cannot read {}", self.values.describe(key))))
            }
            found => self.read_optional(key, found?),
        }
    }

    #[inline]
    pub(super) fn read_optional(&self, key: &[u8], value: Option<Bytes>) -> Result<Option<V>> {
        value.map(|value| self.read_value(key, value)).transpose()
    }

    /// The next row from one end. Only a raw value is owned, because it stays in place.
    pub(super) fn poll_row(
        &self,
        rows: &mut AsyncRange,
        is_back: bool,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Row<K, V>>>> {
        if self.values.is_raw() {
            return rows.poll_with_value(is_back, context, |key, value| {
                Ok((self.read_key(key)?, self.read_value(key, value)?))
            });
        }
        rows.poll_with(is_back, context, |key, value| {
            let value = || {
                self.values.read_value(key, value).map_err(|error| Error::wrap(ErrorKind::WrongType, error))
            };
            Ok((self.read_key(key)?, value()?))
        })
    }

    /// Decodes the row that a cursor lends.
    pub(super) fn read_lent_row(&self, row: Option<(&[u8], &[u8])>) -> Result<Option<Row<K, V>>> {
        let Some((key, value)) = row else { return Ok(None) };
        let typed_key = self.read_key(key)?;
        let value = self.values.read_value(key, value);
        let value = value.map_err(|error| Error::wrap(ErrorKind::WrongType, error))?;
        Ok(Some((typed_key, value)))
    }

    pub(super) fn read_row(&self, (key, value): (Bytes, Bytes)) -> Result<(K::Read, V)> {
        Ok((self.read_key(&key)?, self.read_value(&key, value)?))
    }
}
