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
    /// The lookups without a complete entry.
    lookups: VecDeque<ViewLookup>,
    pub(super) hold: Hold,
    /// The hold of the view, if that was taken before this read.
    view: Option<Arc<Hold>>,
    entries: std::vec::IntoIter<ViewEntry>,
    has_more: bool,
    /// The pieces so far of a long value. They outlast a failed call.
    partial: Vec<u8>,
}

impl PagedRead {
    /// A read of the present state.
    pub(super) fn new(client: &Client, name: &str, consistency: Consistency, kind: Kind) -> Self {
        let hold = Hold::new(client);
        let request =
            ViewRequest { id: hold.id, namespace: name.to_owned(), kind: Some(kind), ..Default::default() };
        let (lookups, view, entries, partial) = Default::default();
        Self {
            client: client.clone(),
            consistency,
            request,
            lookups,
            hold,
            view,
            entries,
            has_more: true,
            partial,
        }
    }

    /// The same read of a held view.
    pub(super) fn in_view(mut self, sequence: u64, time: u64, hold: &Arc<Hold>) -> Self {
        self.request.view = Some(ViewName { sequence, time_ns: Some(time), holder: hold.id });
        Self { view: Some(Arc::clone(hold)), ..self }
    }

    /// Sets the lookups of a read whose kind is [`lookups`].
    pub(super) fn of(self, lookups: &[Lookup<'_>]) -> Self {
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
            let (count, mut bytes) = (if request.skip_bytes > 0 { 1 } else { LOOKUPS_MAX }, 0);
            let fits = |lookup: &&ViewLookup| {
                bytes += lookup.encoded_len();
                bytes - lookup.encoded_len() < PAGE_BYTES_MAX
            };
            lookups.extend(self.lookups.iter().take(count).take_while(fits).cloned());
            request.hold = lookups.len() < self.lookups.len();
        }
        let (consistency, stays) = (crate::Consistency::from(self.consistency).into(), request.hold);
        let kind = call::Kind::View(ViewCall { consistency, request: Some(request) });
        let holds = Vec::from_iter(std::iter::once(&self.hold).chain(self.view.as_deref()));
        let reply::Kind::View(mut page) = self.client.call_holding(kind, &holds).await? else {
            return Err(Failure::wrong_reply(false).into());
        };
        if !page.has_more && !stays {
            self.hold.ended();
        }
        self.client.see(page.sequence);
        self.advance(&page)?;
        self.entries = std::mem::take(&mut page.entries).into_iter();
        Ok(page)
    }

    /// Removes the entries of `page` from the request.
    fn advance(&mut self, page: &ViewResponse) -> Result<()> {
        let whole = page.entries.iter().take_while(|entry| entry.missing_bytes == 0).count();
        let request = &mut self.request;
        request.page += 1;
        request.view.get_or_insert(ViewName {
            sequence: page.sequence,
            time_ns: Some(page.time_ns),
            holder: 0,
        });
        let piece = page.entries.get(whole).and_then(|entry| entry.value.as_ref()).map_or(0, Bytes::len);
        request.skip_bytes = if whole == 0 { request.skip_bytes } else { 0 } + piece as u64;
        match &mut request.kind {
            Some(Kind::Lookups(_)) => drop(self.lookups.drain(..whole.min(self.lookups.len()))),
            Some(Kind::Scan(scan)) if whole > 0 => {
                scan.after.clone_from(&page.entries[whole - 1].key);
                scan.limit = scan.limit.saturating_sub(whole as u64);
            }
            Some(Kind::NewestFirst(ages)) => ages.skip += whole as u64,
            _ => {}
        }
        self.has_more = match request.kind {
            Some(Kind::Lookups(_)) => !self.lookups.is_empty(),
            Some(Kind::LastValue(_)) => piece > 0,
            _ => page.has_more,
        };
        if self.has_more && whole == 0 && piece == 0 {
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
        self.into_stream(false)
    }

    /// The same, with long entries in pieces.
    pub(super) fn pieces(self) -> Items<ViewEntry> {
        self.into_stream(true)
    }

    fn into_stream(self, in_pieces: bool) -> Items<ViewEntry> {
        let items = stream::unfold(Some((self, 0)), move |state| async move {
            let (mut reading, failures) = state?;
            let item = if in_pieces { reading.piece().await } else { reading.entry().await }.transpose()?;
            let failures = match &item {
                Ok(_) => 0,
                Err(error) if error.kind() == ErrorKind::Unavailable => failures + 1,
                Err(_) => FAILURES_MAX,
            };
            Some((item, (failures < FAILURES_MAX).then_some((reading, failures))))
        });
        items.fuse().boxed()
    }
}

/// The kind of a read of entries; [`PagedRead::of`] names them.
pub(super) fn lookups(values: bool, infos: bool) -> Kind {
    Kind::Lookups(ViewLookups { lookups: Vec::new(), values, infos })
}

fn malformed(text: &str) -> Error {
    Failure::malformed(text).into()
}
