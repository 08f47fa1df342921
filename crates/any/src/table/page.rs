//! The pages, the ends and the metadata of a table in a store or a snapshot.

use std::ops::RangeBounds;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use pentad_engine::TableKey;
use pentad_keyspace::{Error, ErrorKind, Info, KeyRange, Result, Scan};

use super::checks::passed;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{AsyncSnapshot, AsyncStore, Snapshot, Store};

/// The size, the position and the direction of a page of a table.
#[derive(Clone, Debug)]
#[must_use]
pub struct PageRequest {
    limit: usize,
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

    /// The scan of `range` for this page, and the decoded token.
    fn into_parts(self, range: KeyRange) -> Result<(Scan, Option<Vec<u8>>)> {
        let invalid = |text| Error::new(ErrorKind::InvalidInput, text);
        if self.limit == 0 {
            return Err(invalid("the limit of a page must be at least 1"));
        }
        let token = self.token.map(|token| BASE64_URL_SAFE_NO_PAD.decode(token)).transpose();
        let token = token.map_err(|_| invalid("the page token is malformed; restart the listing"))?;
        Ok((Scan { limit: self.limit, reverse: self.is_reverse, ..Scan::new(range) }, token))
    }
}

/// One page of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TablePage<K, V> {
    /// The keys and values.
    pub rows: Vec<(K, V)>,
    /// The token for the next page; `None` on the last one. It needs no escaping in a URL. It reveals the last key,
    /// and cannot lead out of its listing.
    pub next: Option<String>,
}

macro_rules! pages {
    ($asynchronous:ty, $blocking:ty) => {
        with_blocking!(
            #[blocking(Table<&$blocking, K, V>, dropped = "no effect")]
            impl<K: TableKey, V: TableValue> Table<&$asynchronous, K, V> {
                /// One page of the rows with keys in `bounds`. All pages together have every row that existed
                /// throughout, once. A limit of 0, or the token of another listing, is
                /// [`ErrorKind::InvalidInput`].
                pub async fn page<'k>(
                    &self,
                    bounds: impl RangeBounds<K::Given<'k>>,
                    request: PageRequest,
                ) -> Result<TablePage<K::Read, V>> {
                    self.page_of(self.layout.range(&bounds), request).await
                }

                /// One page of the rows whose keys begin with `head`. The rules of `page` apply.
                pub async fn page_prefix(
                    &self,
                    head: K::Head<'_>,
                    request: PageRequest,
                ) -> Result<TablePage<K::Read, V>> {
                    self.page_of(KeyRange::prefix(self.layout.prefix(&head)), request).await
                }

                /// The row with the lowest key.
                pub async fn first(&self) -> Result<Option<(K::Read, V)>> {
                    Ok(self.page(.., PageRequest::new(1)).await?.rows.pop())
                }

                /// The row with the highest key.
                pub async fn last(&self) -> Result<Option<(K::Read, V)>> {
                    Ok(self.page(.., PageRequest::new(1).rev()).await?.rows.pop())
                }

                /// The version, the stored length and the deadline of a row.
                pub async fn entry_info(&self, key: K::Given<'_>) -> Result<Option<Info>> {
                    let key = self.layout.key(&key);
                    passed(self.place.check_read(&self.layout.table)).await?;
                    self.place.entry_info(key).await
                }
            }
        );

        impl<K: TableKey, V: TableValue> Table<&$asynchronous, K, V> {
            async fn page_of(&self, range: KeyRange, request: PageRequest) -> Result<TablePage<K::Read, V>> {
                let (scan, token) = request.into_parts(range)?;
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
