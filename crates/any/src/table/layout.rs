//! `Layout`: converts the keys and values of an open table to bytes and back. Every `Table` has one.
//!
//! The stored key of a row has this form:
//!
//! ```text
//! name of the table | 0 | fixed parts | encoded key
//! ```
//!
//! Only `Table::within` gives a key *fixed parts*, the first parts of a tuple key. For example, in
//! `table(PRICES).within("tea")` they are the encoded `"tea"`, and `K` is the type of the remaining parts.
//!
//! `TableKey` encodes the keys. A caller passes a key as `K::Given`, which may borrow, and gets it back as
//! the owned `K::Read`. The table's definition encodes the values. It also takes the stored key, to name the
//! row in its errors. Gets and puts encode into *spare* buffers of their thread, which saves allocations.
//!
//! The name of a method tells its direction. `key`, `transient_key`, `row` and `with_row` encode, and the
//! methods that begin with `read_` decode. `key` allocates, while the other three use spare buffers.
//!
//! A stored key has 0.0 for each -0.0. Versions before 0.2.0 kept the sign, so a key with -0.0 may also have an *old row*
//! (`FloatKeys`). A read prefers that row, and a put or a delete removes it.

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::ops::{Bound, Deref, RangeBounds};
use std::task::{Context, Poll};
use std::thread::LocalKey;

use pentad_core::draft::End;
use pentad_core::tables::{INNER_PART, LAST_PART, TableDefinition, TableKey};
use pentad_keyspace::limits::VALUE_BYTES_MAX;
use pentad_keyspace::tables::TableId;
use pentad_keyspace::{Bytes, Error, ErrorKind, KeyRange, Result, escape_key};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::key_types::UNKNOWN;
use crate::{AsyncRange, AsyncTransaction};

/// A thread keeps no spare buffer with a greater capacity.
const SPARE_BYTES_MAX: usize = 4096;

/// A decoded key and its value.
type Row<K, V> = (<K as TableKey>::Read, V);

#[derive(Debug)]
pub(crate) struct Layout<K, V> {
    /// The name of the table, and the name of its whole key type, including the fixed parts.
    pub(super) table: TableId,
    /// The encoded parts that all keys have before `K`.
    fixed_parts: Vec<u8>,
    /// Supplies the codec of the values. Its name is not used, because `table` has the present name.
    pub(super) values: TableDefinition<K, V>,
}

impl<K, V> Clone for Layout<K, V> {
    fn clone(&self) -> Self {
        Self { table: self.table.clone(), fixed_parts: self.fixed_parts.clone(), values: self.values }
    }
}

thread_local! {
    static SPARE_KEY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static SPARE_VALUE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A stored key for the time of one call. Its drop returns the buffer to the thread, for the next key.
pub(super) struct TransientKey(pub(super) Vec<u8>);

impl TransientKey {
    /// Returns the buffer to the thread, as a drop does. Hot paths call this, because the compiler inlines
    /// it, but not the drop.
    #[inline(always)]
    pub(super) fn release(self) {
        // The drop must not run as well, because it would replace the spare buffer with an empty one.
        let mut key = ManuallyDrop::new(self);
        keep_spare(&SPARE_KEY, std::mem::take(&mut key.0));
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
    if buffer.capacity() <= SPARE_BYTES_MAX {
        // A thread that is ending needs no buffer.
        spare.try_with(|spare| spare.set(buffer)).ok();
    }
}

fn key_range((start, end): (Bound<Vec<u8>>, Bound<Vec<u8>>)) -> KeyRange {
    KeyRange { start: start.map(Bytes::from), end: end.map(Bytes::from) }
}

/// The table `name`, with keys of any type: its type is `UNKNOWN`, which passes every check.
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

    /// The layout of the rows whose keys begin with the part `first`. That part moves from the key into the
    /// fixed parts, and `Rest` is the type of the remaining parts.
    pub(super) fn within<A: TableKey, Rest>(self, first: &A::Given<'_>) -> Layout<Rest, V> {
        let Self { table, mut fixed_parts, values } = self;
        A::write(first, INNER_PART, &mut fixed_parts);
        // `values` learns the type of the whole key, which it needs to show a stored key in an error.
        Layout { values: values.with_keys().within(table.key_type), table, fixed_parts }
    }

    /// This layout for calls that take only stored keys. Unlike `K`, its key type borrows nothing.
    pub(super) fn with_stored_keys(&self) -> Layout<Vec<u8>, V> {
        let values = self.values.with_keys().within(self.table.key_type);
        Layout { table: self.table.clone(), fixed_parts: self.fixed_parts.clone(), values }
    }

    /// The common prefix of all keys, in which a -0.0 still has its sign.
    fn literal_start(&self) -> Vec<u8> {
        let mut start = self.table.start();
        start.extend_from_slice(&self.fixed_parts);
        start
    }
}

impl<K: TableKey, V> Layout<K, V> {
    #[inline]
    pub(super) fn new(definition: TableDefinition<K, V>) -> Self {
        let table = TableId { name: definition.name().into(), key_type: const { K::KEY_TYPE.name() } };
        Self { table, fixed_parts: Vec::new(), values: definition }
    }

    /// The common prefix of all keys.
    pub(super) fn start(&self) -> Vec<u8> {
        self.values.floats().unified(self.literal_start())
    }

    /// The stored form of `key`: the name of the table, a zero, the fixed parts, and the encoded key.
    pub(super) fn key(&self, key: &K::Given<'_>) -> Vec<u8> {
        self.values.floats().unified(self.literal_key(key))
    }

    /// Like [`Self::key`], but a -0.0 keeps its sign.
    pub(super) fn literal_key(&self, key: &K::Given<'_>) -> Vec<u8> {
        let mut bytes = self.literal_start();
        K::write(key, LAST_PART, &mut bytes);
        bytes
    }

    /// The stored key of an old row; `None` unless `key` has a -0.0.
    #[inline]
    pub(super) fn old_key(&self, key: &K::Given<'_>) -> Option<Vec<u8>> {
        self.values.floats().old_key(|| self.literal_key(key))
    }

    /// The stored key of the old row, if `transaction` sees one, or else the usual key.
    pub(super) async fn key_of_row(
        &self,
        transaction: &mut AsyncTransaction,
        literal_key: Vec<u8>,
    ) -> Result<Vec<u8>> {
        let floats = self.values.floats();
        if let Some(old_key) = floats.old_key(|| literal_key.clone())
            && transaction.contains_key(&old_key).await?
        {
            return Ok(old_key);
        }
        Ok(floats.unified(literal_key))
    }

    /// The least stored key that stands for `key`.
    pub(super) fn lower_bound(&self, key: &K::Given<'_>) -> Vec<u8> {
        self.values.floats().lower_bound(self.literal_key(key))
    }

    /// The stored form of `key`, in the spare buffer of this thread.
    #[inline]
    pub(super) fn transient_key(&self, key: &K::Given<'_>) -> TransientKey {
        let mut bytes = SPARE_KEY.try_with(Cell::take).unwrap_or_default();
        bytes.clear();
        bytes.extend_from_slice(self.table.name.as_bytes());
        bytes.push(0);
        if !self.fixed_parts.is_empty() {
            bytes.extend_from_slice(&self.fixed_parts);
        }
        K::write(key, LAST_PART, &mut bytes);
        TransientKey(self.values.floats().unified(bytes))
    }

    /// The common prefix of the stored keys that begin with `key_start`: the first part of a tuple, or the
    /// beginning of a text.
    pub(super) fn prefix(&self, key_start: &K::Head<'_>) -> Vec<u8> {
        self.values.floats().unified(self.literal_prefix(key_start))
    }

    fn literal_prefix(&self, key_start: &K::Head<'_>) -> Vec<u8> {
        let mut bytes = self.literal_start();
        K::write_head(key_start, &mut bytes);
        bytes
    }

    /// The range of the stored keys that begin with `key_start`.
    pub(super) fn prefix_range(&self, key_start: &K::Head<'_>) -> KeyRange {
        key_range(self.values.floats().prefix(self.literal_prefix(key_start)))
    }

    /// The range of stored keys for `bounds`. An unbounded side ends at the edge of the table.
    pub(super) fn range<'k>(&self, bounds: &impl RangeBounds<K::Given<'k>>) -> KeyRange {
        let floats = self.values.floats();
        let encode = |bound: Bound<&K::Given<'k>>| bound.map(|key| self.literal_key(key));
        key_range(match floats.range((encode(bounds.start_bound()), encode(bounds.end_bound()))) {
            (Bound::Unbounded, Bound::Unbounded) => floats.prefix(self.literal_start()),
            (Bound::Unbounded, end) => (Bound::Included(self.start()), end),
            (start, Bound::Unbounded) => (start, floats.prefix(self.literal_start()).1),
            bounds => bounds,
        })
    }

    /// The table and the key type that the commit checks for a delete of `bounds`. A delete of all rows does not
    /// depend on the key type, so it gets `UNKNOWN`, which passes every check. With fixed parts, the delete covers
    /// only the rows under their bytes, so the type matters.
    pub(super) fn deleting<B>(&self, bounds: &impl RangeBounds<B>) -> TableId {
        let is_unbounded =
            matches!((bounds.start_bound(), bounds.end_bound()), (Bound::Unbounded, Bound::Unbounded));
        if is_unbounded && self.fixed_parts.is_empty() {
            TableId { key_type: UNKNOWN, ..self.table.clone() }
        } else {
            self.table.clone()
        }
    }

    /// Decodes a stored key. It fails unless `K` uses up all bytes after the fixed parts.
    #[inline]
    pub(super) fn read_key(&self, key: &[u8]) -> Result<K::Read> {
        // Skip the name of the table, its zero byte, and the fixed parts.
        let prefix_length = self.table.name.len() + 1 + self.fixed_parts.len();
        let mut unread = key.get(prefix_length..).unwrap_or_default();
        match K::read(&mut unread, LAST_PART) {
            Some(typed_key) if unread.is_empty() => Ok(typed_key),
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
    /// Encodes a row. Returns its stored key and its value.
    pub(super) fn row(&self, key: &K::Given<'_>, value: &V) -> Result<(TransientKey, Vec<u8>)> {
        let key = self.transient_key(key);
        let value = self.values.write_value(&key.0, value);
        Ok((key, value.map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?))
    }

    /// Converts a borrowed value to a `V`. Text or bytes beyond the limit are refused before that copy.
    pub(super) fn owned_value(&self, key: &K::Given<'_>, value: &V::Target) -> Result<V>
    where
        V: Deref<Target: ToOwned<Owned: Into<V>>>,
    {
        // No codec shortens text or bytes, whereas wider numbers may shrink.
        let is_bytes = align_of_val(value) == 1;
        if is_bytes && size_of_val(value) > VALUE_BYTES_MAX {
            let checked = self.values.check_value_length(&self.key(key), size_of_val(value));
            checked.map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?;
        }
        Ok(value.to_owned().into())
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
    /// Decodes the value of the row with the stored key `key`.
    #[inline]
    pub(super) fn read_value(&self, key: &[u8], value: Bytes) -> Result<V> {
        self.values.take_value(key, value).map_err(|error| Error::wrap(ErrorKind::WrongType, error))
    }

    /// Decodes the result of a get. An error for damage gets the typed key as its context.
    #[inline(always)]
    pub(super) fn read_found(&self, key: &[u8], found: Result<Option<Bytes>>) -> Result<Option<V>> {
        match found {
            Err(error) if error.kind() == ErrorKind::Damaged => {
                std::hint::cold_path();
                Err(error.context(format!("cannot read {}", self.values.describe(key))))
            }
            found => self.read_optional(key, found?),
        }
    }

    #[inline]
    pub(super) fn read_optional(&self, key: &[u8], value: Option<Bytes>) -> Result<Option<V>> {
        value.map(|value| self.read_value(key, value)).transpose()
    }

    /// Decodes the next row from one end of `rows`.
    pub(super) fn poll_row(
        &self,
        rows: &mut AsyncRange,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Row<K, V>>>> {
        // A raw value is the stored bytes themselves, so take them without a copy. Any other codec only needs
        // to borrow them.
        if self.values.is_raw() {
            return rows.poll_with_value(end, context, |key, value| {
                Ok((self.read_key(key)?, self.read_value(key, value)?))
            });
        }
        rows.poll_with(end, context, |key, value| {
            let typed_key = self.read_key(key)?;
            let decoded = self.values.read_value(key, value);
            Ok((typed_key, decoded.map_err(|error| Error::wrap(ErrorKind::WrongType, error))?))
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

    /// Decodes an owned row.
    pub(super) fn read_row(&self, (key, value): (Bytes, Bytes)) -> Result<(K::Read, V)> {
        Ok((self.read_key(&key)?, self.read_value(&key, value)?))
    }
}
