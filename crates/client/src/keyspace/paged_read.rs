//! `PagedRead`: one read on a view, page by page.
//!
//! Invariants: all pages come from one view. Each request describes all the work that remains, so the read can
//! continue at another node, also in the middle of a value.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{Consistency, Error, ErrorKind, Items, Lookup, Result};
use pentad_protocol::wire::complete::view_request::Kind;
use pentad_protocol::wire::complete::{
    ViewCall, ViewEntry, ViewLookup, ViewLookups, ViewName, ViewRequest, ViewResponse, call, reply,
    view_lookup::By,
};
use prost::Message as _;

use crate::client::Hold;
use crate::{Client, Failure, PAGE_BYTES_MAX};

/// The most lookups in one request.
const LOOKUPS_MAX: usize = 4_096;
/// A stream ends after this many calls in a row without an answer.
const FAILURES_MAX: u8 = 3;

pub(super) struct PagedRead {
    client: Client,
    consistency: Consistency,
    pub(super) request: ViewRequest,
    /// The lookups whose entries have not arrived completely.
    lookups: VecDeque<ViewLookup>,
    /// The id under which a node holds the state of this read between its pages.
    pub(super) hold: Hold,
    /// The hold of the view, if the view was opened before this read.
    view_hold: Option<Arc<Hold>>,
    /// The entries of the last page that have not been returned yet.
    entries: std::vec::IntoIter<ViewEntry>,
    has_more: bool,
    /// The pieces of a long value that have arrived so far. They outlast a failed call.
    partial: Vec<u8>,
}

impl PagedRead {
    /// A read of the present state.
    pub(super) fn new(client: &Client, name: &str, consistency: Consistency, kind: Kind) -> Self {
        let hold = Hold::new(client);
        let request =
            ViewRequest { id: hold.id, namespace: name.to_owned(), kind: Some(kind), ..Default::default() };
        Self {
            client: client.clone(),
            consistency,
            request,
            lookups: VecDeque::new(),
            hold,
            view_hold: None,
            entries: std::vec::IntoIter::default(),
            has_more: true,
            partial: Vec::new(),
        }
    }

    /// Directs the read to the view that nodes keep under `hold`, instead of the present state.
    pub(super) fn in_view(mut self, sequence: u64, time: u64, hold: &Arc<Hold>) -> Self {
        self.request.view = Some(ViewName { sequence, time_ns: Some(time), holder: hold.id });
        Self { view_hold: Some(Arc::clone(hold)), ..self }
    }

    /// Sets the lookups of a read whose kind is [`lookups`].
    pub(super) fn with_lookups(self, lookups: &[Lookup<'_>]) -> Self {
        let by = |lookup: &Lookup<'_>| match *lookup {
            Lookup::Key(key) => By::Key(Bytes::copy_from_slice(key)),
            Lookup::KeyOrHash(key) => By::KeyOrHash(Bytes::copy_from_slice(key)),
            Lookup::Hash(hash) => By::Hash(hash),
        };
        Self { lookups: lookups.iter().map(|lookup| ViewLookup { by: Some(by(lookup)) }).collect(), ..self }
    }

    /// Fetches the next page, and keeps its entries for [`PagedRead::entry`].
    pub(super) async fn fetch(&mut self) -> Result<ViewResponse> {
        let mut request = self.request.clone();
        if let Some(Kind::Lookups(ViewLookups { lookups, .. })) = &mut request.kind {
            // `skip_bytes` continues the value of the first lookup, which is then requested alone.
            let count_max = if request.skip_bytes > 0 { 1 } else { LOOKUPS_MAX };
            let mut bytes = 0;
            for lookup in self.lookups.iter().take(count_max) {
                if bytes >= PAGE_BYTES_MAX {
                    break;
                }
                bytes += lookup.encoded_len();
                lookups.push(lookup.clone());
            }
            request.hold = lookups.len() < self.lookups.len();
        }
        let consistency = crate::Consistency::from(self.consistency).into();
        let keeps_hold = request.hold;
        let kind = call::Kind::View(ViewCall { consistency, request: Some(request) });
        let holds = Vec::from_iter(std::iter::once(&self.hold).chain(self.view_hold.as_deref()));
        let reply::Kind::View(mut page) = self.client.call_holding(kind, &holds).await? else {
            return Err(Failure::wrong_reply(false).into());
        };
        if !page.has_more && !keeps_hold {
            self.hold.record_end();
        }
        self.client.see(page.sequence);
        self.advance(&page)?;
        self.entries = std::mem::take(&mut page.entries).into_iter();
        Ok(page)
    }

    /// Removes the entries of `page` from the request, so that the request describes the work that remains.
    ///
    /// A page has some complete entries, and may end with a piece of a long value.
    fn advance(&mut self, page: &ViewResponse) -> Result<()> {
        let complete = page.entries.iter().take_while(|entry| entry.missing_bytes == 0).count();
        let piece = page.entries.get(complete).and_then(|entry| entry.value.as_ref());
        let piece_bytes = piece.map_or(0, Bytes::len);

        let request = &mut self.request;
        request.page += 1;
        request.view.get_or_insert(ViewName {
            sequence: page.sequence,
            time_ns: Some(page.time_ns),
            holder: 0,
        });
        if complete > 0 {
            request.skip_bytes = 0;
        }
        request.skip_bytes += piece_bytes as u64;
        match &mut request.kind {
            Some(Kind::Lookups(_)) => drop(self.lookups.drain(..complete.min(self.lookups.len()))),
            Some(Kind::Scan(scan)) if complete > 0 => {
                scan.after.clone_from(&page.entries[complete - 1].key);
                scan.limit = scan.limit.saturating_sub(complete as u64);
            }
            Some(Kind::NewestFirst(ages)) => ages.skip += complete as u64,
            _ => {}
        }

        self.has_more = match request.kind {
            Some(Kind::Lookups(_)) => !self.lookups.is_empty(),
            Some(Kind::LastValue(_)) => piece_bytes > 0,
            _ => page.has_more,
        };
        if self.has_more && complete == 0 && piece_bytes == 0 {
            return Err(malformed("a page has no entry, and is not the last one"));
        }
        Ok(())
    }

    /// The next entry, or the next piece of a long one.
    pub(super) async fn piece(&mut self) -> Result<Option<ViewEntry>> {
        if self.entries.len() == 0 && self.has_more {
            self.fetch().await?;
        }
        Ok(self.entries.next())
    }

    /// The next entry with its whole value.
    pub(super) async fn entry(&mut self) -> Result<Option<ViewEntry>> {
        while let Some(entry) = self.piece().await? {
            if entry.missing_bytes == 0 && self.partial.is_empty() {
                return Ok(Some(entry));
            }
            self.partial.extend_from_slice(entry.value.as_deref().unwrap_or_default());
            if entry.missing_bytes == 0 {
                return Ok(Some(ViewEntry {
                    value: Some(std::mem::take(&mut self.partial).into()),
                    ..entry
                }));
            }
            let missing = usize::try_from(entry.missing_bytes).unwrap_or(usize::MAX);
            self.partial.try_reserve_exact(missing).map_err(|error| {
                let length = missing.saturating_add(self.partial.len());
                let text = format!("cannot read a value of {length} bytes at once: {error}");
                Error::new(ErrorKind::LimitExceeded, text)
            })?;
        }
        if self.partial.is_empty() { Ok(None) } else { Err(malformed("a value ends before its length")) }
    }

    /// The values of all entries.
    pub(super) async fn values(mut self) -> Result<Vec<Option<Bytes>>> {
        let mut values = Vec::with_capacity(self.lookups.len());
        while let Some(entry) = self.entry().await? {
            values.push(entry.value);
        }
        Ok(values)
    }

    /// The remaining entries. The stream tries again after a call without an answer, and ends after other errors.
    pub(super) fn entries(self) -> Items<ViewEntry> {
        self.into_stream(LongValues::Whole)
    }

    /// Like [`PagedRead::entries`], but a long value arrives as several entries, one for each piece.
    pub(super) fn pieces(self) -> Items<ViewEntry> {
        self.into_stream(LongValues::InPieces)
    }

    fn into_stream(self, long_values: LongValues) -> Items<ViewEntry> {
        let items = stream::unfold(Some((self, 0)), move |state| async move {
            let (mut read, failures) = state?;
            let next = match long_values {
                LongValues::Whole => read.entry().await,
                LongValues::InPieces => read.piece().await,
            };
            let item = next.transpose()?;
            let failures = match &item {
                Ok(_) => 0,
                Err(error) if error.kind() == ErrorKind::Unavailable => failures + 1,
                Err(_) => FAILURES_MAX,
            };
            let next_state = (failures < FAILURES_MAX).then_some((read, failures));
            Some((item, next_state))
        });
        items.fuse().boxed()
    }
}

/// How a stream returns a value that spans several pages.
#[derive(Clone, Copy)]
enum LongValues {
    Whole,
    InPieces,
}

/// The parts of an entry that a lookup returns.
#[derive(Clone, Copy)]
pub(super) enum Fetch {
    ValueOnly,
    InfoOnly,
    ValueAndInfo,
}

/// The request for single entries. [`PagedRead::with_lookups`] names the entries.
pub(super) fn lookups(fetch: Fetch) -> Kind {
    let values = matches!(fetch, Fetch::ValueOnly | Fetch::ValueAndInfo);
    let infos = matches!(fetch, Fetch::InfoOnly | Fetch::ValueAndInfo);
    Kind::Lookups(ViewLookups { lookups: Vec::new(), values, infos })
}

fn malformed(text: &str) -> Error {
    Failure::malformed(text).into()
}
