//! Reads a typed table page by page, in a store or a snapshot. The file also has `first` and `last`, which
//! read a page of one row, and `entry_info`.
//!
//! A `Table` has two fields: `place` is the store or the snapshot, and `layout` converts typed keys and
//! values to bytes and back. A call for a page takes these steps:
//!
//! 1. It converts its bounds to a range of stored keys, and decodes the request's token from base64.
//! 2. It checks that the table has the caller's key type. `check_read` returns that check, unless its result
//!    is cached, and `passed` awaits it.
//! 3. The place reads a page of bytes. The call decodes the rows, and encodes the next token as base64.

use std::ops::RangeBounds;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use pentad_core::tables::TableKey;
use pentad_keyspace::{Error, ErrorKind, Info, KeyRange, Result, Scan};

use super::checks::passed;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{AsyncSnapshot, AsyncStore, Snapshot, Store};

/// The size, the position and the direction of a page of a table.
#[derive(Clone, Debug)]
#[must_use]
pub struct PageRequest {
    /// The largest number of rows in the page.
    limit: usize,
    /// The token of the previous page, in base64; `None` for the first page.
    token: Option<String>,
    is_reverse: bool,
}

impl PageRequest {
    /// The first page, with up to `limit` rows in ascending order.
    pub fn new(limit: usize) -> Self {
        Self { limit, token: None, is_reverse: false }
    }

    /// Continues after the page whose [`TablePage::next`] is `token`. `None` means the first page.
    pub fn after(self, token: impl Into<Option<String>>) -> Self {
        Self { token: token.into(), ..self }
    }

    /// The opposite order.
    pub fn rev(self) -> Self {
        Self { is_reverse: !self.is_reverse, ..self }
    }

    /// Validates the request. Returns the scan of `range` for this page, and the bytes of the token.
    fn into_scan_and_token(self, range: KeyRange) -> Result<(Scan, Option<Vec<u8>>)> {
        if self.limit == 0 {
            return Err(Error::new(ErrorKind::InvalidInput, "the limit of a page must be at least 1"));
        }
        let token = self.token.as_deref().map(decode_token).transpose()?;
        let scan = Scan { limit: self.limit, reverse: self.is_reverse, ..Scan::new(range) };
        Ok((scan, token))
    }
}

fn decode_token(token: &str) -> Result<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD
        .decode(token)
        .map_err(|_| Error::new(ErrorKind::InvalidInput, "the page token is malformed; restart the listing"))
}

/// One page of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TablePage<K, V> {
    /// The keys and values.
    pub rows: Vec<(K, V)>,
    /// The token for the next page; `None` on the last one. It needs no escaping in a URL. It reveals the
    /// last key, and cannot lead out of its listing.
    pub next: Option<String>,
}

/// Implements the calls for the tables of an asynchronous handle. `with_blocking!` derives the same calls for
/// the blocking form of that handle.
macro_rules! pages {
    ($asynchronous:ty, $blocking:ty) => {
        with_blocking!(
            #[blocking(Table<&$blocking, K, V>, dropped = "no effect")]
            impl<K: TableKey, V: TableValue> Table<&$asynchronous, K, V> {
                /// One page of the rows with keys in `bounds`. A row that exists during the whole listing
                /// appears in exactly one page. A limit of 0, or the token of another listing, is
                /// [`ErrorKind::InvalidInput`].
                pub async fn page<'k>(
                    &self,
                    bounds: impl RangeBounds<K::Given<'k>>,
                    request: PageRequest,
                ) -> Result<TablePage<K::Read, V>> {
                    self.read_page(self.layout.range(&bounds), request).await
                }

                /// One page of the rows whose keys begin with `prefix`. The rules of `page` apply.
                pub async fn page_prefix(
                    &self,
                    prefix: K::Head<'_>,
                    request: PageRequest,
                ) -> Result<TablePage<K::Read, V>> {
                    self.read_page(self.layout.prefix_range(&prefix), request).await
                }

                /// The row with the lowest key.
                pub async fn first(&self) -> Result<Option<(K::Read, V)>> {
                    let mut page = self.page(.., PageRequest::new(1)).await?;
                    Ok(page.rows.pop())
                }

                /// The row with the highest key.
                pub async fn last(&self) -> Result<Option<(K::Read, V)>> {
                    let mut page = self.page(.., PageRequest::new(1).rev()).await?;
                    Ok(page.rows.pop())
                }

                /// The version, the stored length and the deadline of a row.
                pub async fn entry_info(&self, key: K::Given<'_>) -> Result<Option<Info>> {
                    let (old_key, key) = (self.layout.old_key(&key), self.layout.key(&key));
                    passed(self.place.check_read(&self.layout.table)).await?;
                    if let Some(old_key) = old_key
                        && let Some(info) = self.place.entry_info(old_key).await?
                    {
                        return Ok(Some(info));
                    }
                    self.place.entry_info(key).await
                }
            }
        );

        impl<K: TableKey, V: TableValue> Table<&$asynchronous, K, V> {
            /// Reads one page of `range`, a range of stored keys. If a row does not decode, the page fails.
            async fn read_page(
                &self,
                range: KeyRange,
                request: PageRequest,
            ) -> Result<TablePage<K::Read, V>> {
                let (scan, token) = request.into_scan_and_token(range)?;
                passed(self.place.check_read(&self.layout.table)).await?;
                let page = self.place.page(scan, token.as_deref()).await?;
                let rows = page.rows.into_iter().map(|row| self.layout.read_row(row.into_pair()));
                let next = page.next.map(|token| BASE64_URL_SAFE_NO_PAD.encode(token));
                Ok(TablePage { rows: rows.collect::<Result<_>>()?, next })
            }
        }
    };
}

pages!(AsyncStore, Store);
pages!(AsyncSnapshot, Snapshot);
