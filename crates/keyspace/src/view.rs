//! `View`: one state of a keyspace, and the reads on it.
//!
//! `Keyspace::view` returns a view, and each backend implements the trait. The file first declares the
//! requests and the results of reads, and then the trait. Many methods have defaults that build on `get`,
//! `info` and `scan`. A backend overrides a default if it has a faster way.
//!
//! Scans by key do not list hash-only entries. Times and deadlines are nanoseconds since 1970-01-01 UTC.
//!
//! Invariant: all reads of a view see the same commit, and evaluate deadlines at the same time.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};

use crate::budget::yielding;
use crate::error::Result;
use crate::range::KeyRange;

/// A listing with [`Values::Short`] always includes the values of up to this many bytes.
pub const SHORT_BYTES_MAX: u64 = 1 << 20;

/// The most reads that one call has in flight.
pub(crate) const READS_AT_ONCE: usize = 32;

/// A stream of results, which keeps its view alive.
///
/// An error need not end the stream. The stream may go on after a damaged entry, or when a cluster answers
/// again. If the stream cannot go on, an error is its last item.
pub type Items<T> = BoxStream<'static, Result<T>>;

/// How a read finds its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup<'k> {
    /// The entry of a key.
    Key(&'k [u8]),
    /// The entry of a key, or the prehashed entry under the hash of that key, whichever is newer.
    KeyOrHash(&'k [u8]),
    /// The newest entry with this hash, with or without a key.
    Hash(u64),
}

/// The metadata of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Info {
    /// The commit that wrote the entry.
    pub sequence: u64,
    /// The commit that created the key; `None` if an older version of Pentad did not record that commit.
    pub created: Option<u64>,
    /// The number of versions since the key was created, including this version; `None` if an older version
    /// of Pentad did not record that number.
    pub versions: Option<u32>,
    /// The length of the value.
    pub length: u64,
    /// The CRC-32 of the value.
    pub checksum: u32,
    /// When the entry expires, in nanoseconds since 1970-01-01 UTC; `None` if it never expires.
    pub deadline: Option<u64>,
    /// The log offset before the entry.
    pub offset: u64,
}

impl Info {
    /// When the entry expires. The field `deadline` has the same time in nanoseconds since 1970-01-01 UTC.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.deadline.map(|deadline| SystemTime::UNIX_EPOCH + Duration::from_nanos(deadline))
    }
}

/// Which values a listing has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Values {
    /// Every value.
    #[default]
    All,
    /// At least the values of up to [`SHORT_BYTES_MAX`]. [`View::pieces`] reads longer values in bounded
    /// memory.
    Short,
    /// No values.
    None,
}

/// A request for rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The keys to list.
    pub range: KeyRange,
    /// Whether the highest key comes first.
    pub reverse: bool,
    /// Which values the rows have.
    pub values: Values,
    /// Whether the rows have their deadlines.
    pub deadlines: bool,
    /// The most rows to list.
    pub limit: usize,
}

impl Scan {
    /// All rows of `range` with their values, ascending.
    pub fn new(range: KeyRange) -> Self {
        Self { range, reverse: false, values: Values::All, deadlines: false, limit: usize::MAX }
    }

    /// All keys of `range`, ascending.
    pub fn keys(range: KeyRange) -> Self {
        Self { values: Values::None, ..Self::new(range) }
    }
}

/// A row of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// The value; `None` if [`Scan::values`] left it out.
    pub value: Option<Bytes>,
    /// When the entry expires, if [`Scan::deadlines`] asked for it.
    pub deadline: Option<u64>,
}

impl Row {
    /// The key and the value. A value that was left out is empty.
    pub fn into_pair(self) -> (Bytes, Bytes) {
        (self.key, self.value.unwrap_or_default())
    }
}

/// An entry in the listing of [`View::newest_first`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aged {
    /// The key; `None` for a prehashed entry, which was stored by hash only.
    pub key: Option<Bytes>,
    /// The hash of the key.
    pub hash: u64,
    /// The value; `None` if the listing left it out.
    pub value: Option<Bytes>,
    /// The commit that wrote the entry.
    pub sequence: u64,
}

/// The approximate size of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of these keys and their values on disk.
    pub bytes: u64,
}

/// A keyspace at one sequence and one time. It keeps old versions from being freed, so drop it soon.
#[async_trait]
pub trait View: Debug + Send + Sync + 'static {
    /// The last commit that the view sees.
    fn sequence(&self) -> u64;

    /// The time at which the view evaluates deadlines.
    fn time(&self) -> u64;

    /// The value of an entry.
    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>>;

    /// The values of several entries, in the order of `lookups`.
    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let mut values = Vec::with_capacity(lookups.len());
        for lookup in lookups {
            values.push(self.get(*lookup).await?);
        }
        Ok(values)
    }

    /// The metadata of an entry. Its value is not read.
    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>>;

    /// [`View::info`] for several entries, in the order of `lookups`. The reads overlap.
    async fn info_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Info>>> {
        let reads = stream::iter(0..lookups.len()).map(|at| self.info(lookups[at]));
        reads.buffered(READS_AT_ONCE).boxed().try_collect().await
    }

    /// The value of an entry, and its metadata.
    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let (value, info) = try_join(self.get(lookup), self.info(lookup)).await?;
        Ok(value.zip(info))
    }

    /// [`View::entry`] for several entries, in the order of `lookups`. The reads overlap.
    async fn entry_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<(Bytes, Info)>>> {
        let reads = stream::iter(0..lookups.len()).map(|at| self.entry(lookups[at]));
        reads.buffered(READS_AT_ONCE).boxed().try_collect().await
    }

    /// The value of an entry piece by piece, in bounded memory.
    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        Ok(self.get(lookup).await?.map(|value| stream::iter([Ok(value)]).boxed()))
    }

    /// [`View::pieces`] from the byte `start` on. `start` may lie after the end of the value. The default
    /// implementation reads the earlier bytes too, and drops them.
    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        Ok(self.pieces(lookup).await?.map(|pieces| crate::skip_bytes(pieces, start)))
    }

    /// Rows in the order of their keys. The backend reads them lazily.
    fn scan(&self, scan: Scan) -> Items<Row>;

    /// The number of keys in `range`.
    async fn count(&self, range: KeyRange) -> Result<u64> {
        // A long count lets other tasks run now and then. The closure says that a row adds no extra work.
        let rows = yielding(self.scan(Scan::keys(range)), |_| 0);
        rows.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await
    }

    /// The approximate size of `range`. The cost does not depend on that size.
    async fn estimate(&self, range: KeyRange) -> Result<Estimate>;

    /// [`Estimate::keys`] alone, which may cost less.
    #[doc(hidden)]
    async fn estimate_keys(&self, range: KeyRange) -> Result<u64> {
        Ok(self.estimate(range).await?.keys)
    }

    /// At most `limit` entries, newest first, prehashed ones included.
    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged>;

    /// Whether the view may have entries without keys. It is false only if the view knows, without a listing,
    /// that every entry has a key.
    fn may_have_prehashed(&self) -> bool {
        true
    }

    /// Whether the store may have typed tables. It is false only if the view knows, without a read, that the store
    /// has no table catalog.
    #[doc(hidden)]
    fn may_have_tables(&self) -> bool {
        true
    }

    /// A view of this commit at a later time; `None` if the backend cannot do that.
    #[doc(hidden)]
    fn later(&self, _time: u64) -> Option<Arc<dyn View>> {
        None
    }

    /// The time of the last restore from a backup, if this process has the files of the store.
    #[doc(hidden)]
    fn restored_at(&self) -> Option<u64> {
        None
    }

    /// The values that the view returns start at multiples of this power of two.
    #[doc(hidden)]
    fn alignment_bytes(&self) -> usize {
        1
    }

    /// The reads without futures that transactions use if the store is in this process. A view that wraps
    /// another view must not forward this call, because those reads would bypass the wrapper.
    #[doc(hidden)]
    fn direct(&self) -> Option<&dyn crate::direct::DirectView> {
        None
    }

    /// The concrete view, for callers that downcast it to take a faster path. A view that wraps another view
    /// must not forward this call, because that path would bypass the wrapper.
    #[doc(hidden)]
    fn implementation(&self) -> Option<&dyn std::any::Any> {
        None
    }

    /// A view of the namespace `name` at the same commit and time. The empty name means the main keyspace.
    /// `None` if there is no such namespace. Dropping the namespace later does not change the result.
    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>>;
}
