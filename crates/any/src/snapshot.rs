//! `Snapshot`: blocking reads of one view.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::{Bytes, Estimate, Info, KeyRange, Lookup, Page, Result, Scan, ValueReader, View, wait};

use crate::Range;

/// A store at one sequence and one time. It keeps old versions from being freed, so drop it soon.
#[derive(Clone, Debug)]
pub struct Snapshot(pub(crate) Arc<dyn View>);

impl Snapshot {
    /// The last commit that the snapshot sees.
    pub fn sequence(&self) -> u64 {
        self.0.sequence()
    }

    /// The value of `key`.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        wait(self.0.get(Lookup::Key(key.as_ref())))
    }

    /// The values of `keys`, in their order.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        wait(self.0.get_many(&Vec::from_iter(keys.iter().map(|key| Lookup::Key(key.as_ref())))))
    }

    /// The version, the length and the deadline of `key`.
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<Info>> {
        wait(self.0.info(Lookup::Key(key.as_ref())))
    }

    /// A reader of the value of `key`, in bounded memory.
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        Ok(wait(self.0.pieces(Lookup::Key(key.as_ref())))?.map(ValueReader::new))
    }

    /// The rows with keys in `bounds`, from both ends.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        Range::new(Ok(Arc::clone(&self.0)), KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        self.range(KeyRange::prefix(prefix))
    }

    /// All rows.
    pub fn iter(&self) -> Range {
        self.range(KeyRange::ALL)
    }

    /// The number of keys in `bounds`.
    pub fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        wait(self.0.count(KeyRange::new(bounds)))
    }

    /// The approximate size of a range. The cost does not depend on that size.
    pub fn estimate<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<Estimate> {
        wait(self.0.estimate(KeyRange::new(bounds)))
    }

    /// At most `scan.limit` rows after the page whose token is `token`. A token works in any later snapshot,
    /// in any process, for the same range and direction.
    pub fn page(&self, scan: Scan, token: Option<&[u8]>) -> Result<Page> {
        wait(pentad_keyspace::page(&*self.0, scan, token))
    }

    /// The same view of the namespace `name`, if it exists.
    pub fn namespace(&self, name: &str) -> Result<Option<Self>> {
        Ok(wait(self.0.namespace(name))?.map(Self))
    }
}
