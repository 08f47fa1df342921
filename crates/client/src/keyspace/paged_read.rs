//! `PagedRead`: one read on a view, page by page. `Remote` and `SnapshotView` read through it.
//!
//! A *page* is one reply of a node. It has some complete entries, and may end with a piece of a value that is too
//! long for it. The read has three layers:
//!
//! 1. `fetch` sends the request and receives a page. It then changes the request to ask only for what
//!    remains.
//! 2. `next_piece` returns the entries of the pages as they are, and fetches when a page is used up.
//! 3. `next_entry` joins the pieces of a long value.
//!
//! Some kinds of read, such as a count, have no entries. Their callers use only `fetch`, and find the result
//! in the page.
//!
//! Between two pages, the node keeps the view under a [`Hold`]. Three things bear that name:
//!
//! - `hold` is the id of this read. The node frees it after the last page.
//! - `request.hold` is a flag that asks the node to keep that id after the last page too.
//! - `view_hold` is the id of the `SnapshotView` that this read belongs to, if any. It outlasts the read.
//!
//! Invariants: all pages come from one view. Each request describes all the work that remains, so the read
//! can continue at another node, also in the middle of a value.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_keyspace::limits::{KEY_BYTES_MAX, clip_key};
use pentad_keyspace::{Consistency, Error, ErrorKind, Items, Lookup, Result};
use pentad_protocol::wire::view_request::Kind;
use pentad_protocol::wire::{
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
/// The value of `ViewName::holder` for a view that has no hold of its own.
pub(super) const NO_HOLDER: u64 = 0;

pub(super) struct PagedRead {
    client: Client,
    consistency: Consistency,
    /// The request for the next page. `fetch` adds the lookups to a copy of it.
    pub(super) request: ViewRequest,
    /// The lookups whose entries have not arrived completely.
    lookups: VecDeque<ViewLookup>,
    /// The id under which a node holds the state of this read between its pages.
    pub(super) hold: Hold,
    /// The hold of the view, if the view was opened before this read.
    view_hold: Option<Arc<Hold>>,
    /// The entries of the last page that have not been returned yet.
    unread_entries: std::vec::IntoIter<ViewEntry>,
    /// Whether another page has to be fetched.
    has_more: bool,
    /// The pieces of a long value that have arrived so far. They outlast a failed call.
    partial_value: Vec<u8>,
}

impl PagedRead {
    /// A read of the present state of `namespace`. Nothing is sent yet.
    pub(super) fn new(client: &Client, namespace: &str, consistency: Consistency, kind: Kind) -> Self {
        let hold = Hold::new(client);
        let request = ViewRequest {
            id: hold.id,
            namespace: namespace.to_owned(),
            kind: Some(kind),
            ..Default::default()
        };
        Self {
            client: client.clone(),
            consistency,
            request,
            lookups: VecDeque::new(),
            hold,
            view_hold: None,
            unread_entries: std::vec::IntoIter::default(),
            has_more: true,
            partial_value: Vec::new(),
        }
    }

    /// Directs the read to the view that nodes keep under `hold`, instead of the present state.
    pub(super) fn in_view(mut self, sequence: u64, time: u64, hold: &Arc<Hold>) -> Self {
        self.request.view = Some(ViewName { sequence, time_ns: Some(time), holder: hold.id });
        Self { view_hold: Some(Arc::clone(hold)), ..self }
    }

    /// Names the entries to read. The kind of the read must come from [`lookups_request`].
    pub(super) fn with_lookups(self, lookups: &[Lookup<'_>]) -> Self {
        Self { lookups: lookups.iter().map(wire_lookup).collect(), ..self }
    }

    /// Fetches the next page, and returns it without its entries. They are kept for
    /// [`PagedRead::next_piece`].
    pub(super) async fn fetch(&mut self) -> Result<ViewResponse> {
        let request = self.next_request();
        let keeps_hold = request.hold;
        let consistency = crate::Consistency::from(self.consistency).into();
        let kind = call::Kind::View(ViewCall { consistency, request: Some(request) });
        let holds = Vec::from_iter(std::iter::once(&self.hold).chain(self.view_hold.as_deref()));
        let reply::Kind::View(mut page) = self.client.call_holding(kind, &holds).await? else {
            return Err(Failure::wrong_reply().into());
        };

        // The node frees the hold by itself after the last page of a request, unless it was asked to keep the
        // hold.
        if !page.has_more && !keeps_hold {
            self.hold.record_end();
        }
        self.client.see(page.sequence);
        self.advance(&page)?;
        self.unread_entries = std::mem::take(&mut page.entries).into_iter();
        Ok(page)
    }

    /// The request for the next page, with as many of the remaining lookups as one request may carry.
    fn next_request(&self) -> ViewRequest {
        let mut request = self.request.clone();
        if let Some(Kind::Lookups(ViewLookups { lookups, .. })) = &mut request.kind {
            // In the middle of a long value, `skip_bytes` applies to the first lookup, which is then
            // requested alone.
            let count_max = if request.skip_bytes > 0 { 1 } else { LOOKUPS_MAX };
            let mut bytes = 0;
            for lookup in self.lookups.iter().take(count_max) {
                if bytes >= PAGE_BYTES_MAX {
                    break;
                }
                bytes += lookup.encoded_len();
                lookups.push(lookup.clone());
            }
            // The node does not know of the lookups that were left out, so it must be told to keep the view.
            request.hold = lookups.len() < self.lookups.len();
        }
        request
    }

    /// Removes the entries of `page` from the request, so that the request describes the work that remains.
    fn advance(&mut self, page: &ViewResponse) -> Result<()> {
        let complete_count = page.entries.iter().take_while(|entry| entry.missing_bytes == 0).count();
        let trailing_piece = page.entries.get(complete_count).and_then(|entry| entry.value.as_ref());
        let piece_bytes = trailing_piece.map_or(0, Bytes::len);

        let request = &mut self.request;
        request.page += 1;
        // In a read of the present state, the first page fixes the view for all later pages.
        request.view.get_or_insert(ViewName {
            sequence: page.sequence,
            time_ns: Some(page.time_ns),
            holder: NO_HOLDER,
        });
        // `skip_bytes` counts the received bytes of the first value that is still incomplete. If one page
        // ends with 100 bytes of a value, and the next has 50 more, it is 100 and then 150. If the third page
        // completes that value and has 30 bytes of the next one, it is 30.
        if complete_count > 0 {
            request.skip_bytes = 0;
        }
        request.skip_bytes += piece_bytes as u64;
        match &mut request.kind {
            Some(Kind::Lookups(_)) => {
                let answered_count = complete_count.min(self.lookups.len());
                self.lookups.drain(..answered_count);
            }
            Some(Kind::Scan(scan)) if complete_count > 0 => {
                scan.after.clone_from(&page.entries[complete_count - 1].key);
                scan.limit = scan.limit.saturating_sub(complete_count as u64);
            }
            Some(Kind::NewestFirst(listing)) => listing.skip += complete_count as u64,
            _ => {}
        }

        // `page.has_more` covers only the lookups that were sent, so the remaining lookups decide instead. A
        // read of the last value has one entry, and goes on while that entry is incomplete.
        self.has_more = match request.kind {
            Some(Kind::Lookups(_)) => !self.lookups.is_empty(),
            Some(Kind::LastValue(_)) => piece_bytes > 0,
            _ => page.has_more,
        };
        // Without progress, the read would request the same page forever.
        let has_progressed = complete_count > 0 || piece_bytes > 0;
        if self.has_more && !has_progressed {
            return Err(malformed("a page has no entry, and is not the last one"));
        }
        Ok(())
    }

    /// The next entry, or the next piece of a long one.
    pub(super) async fn next_piece(&mut self) -> Result<Option<ViewEntry>> {
        if self.unread_entries.len() == 0 && self.has_more {
            self.fetch().await?;
        }
        Ok(self.unread_entries.next())
    }

    /// The next entry with its whole value.
    pub(super) async fn next_entry(&mut self) -> Result<Option<ViewEntry>> {
        while let Some(entry) = self.next_piece().await? {
            let ends_value = entry.missing_bytes == 0;
            if ends_value && self.partial_value.is_empty() {
                return Ok(Some(entry));
            }
            self.partial_value.extend_from_slice(entry.value.as_deref().unwrap_or_default());
            if ends_value {
                let whole_value = Bytes::from(std::mem::take(&mut self.partial_value));
                return Ok(Some(ViewEntry { value: Some(whole_value), ..entry }));
            }
            self.reserve_rest_of_value(entry.missing_bytes)?;
        }
        if self.partial_value.is_empty() {
            Ok(None)
        } else {
            Err(malformed("a value ends before its length"))
        }
    }

    /// Allocates the memory for the missing bytes of a long value. If there is too little, the read fails,
    /// where an ordinary allocation would abort the process.
    fn reserve_rest_of_value(&mut self, missing_bytes: u64) -> Result<()> {
        let missing = usize::try_from(missing_bytes).unwrap_or(usize::MAX);
        self.partial_value.try_reserve_exact(missing).map_err(|error| {
            let length = missing.saturating_add(self.partial_value.len());
            let text = format!("cannot read a value of {length} bytes at once: {error}");
            Error::new(ErrorKind::LimitExceeded, text)
        })
    }

    /// The values of all entries.
    pub(super) async fn values(mut self) -> Result<Vec<Option<Bytes>>> {
        let mut values = Vec::with_capacity(self.lookups.len());
        while let Some(entry) = self.next_entry().await? {
            values.push(entry.value);
        }
        Ok(values)
    }

    /// The remaining entries, with whole values. After the error `Unavailable` the caller may poll the stream
    /// again, which repeats the call. `FAILURES_MAX` such errors in a row end the stream, and so does any
    /// other error.
    pub(super) fn entries(self) -> Items<ViewEntry> {
        self.into_stream(LongValues::Whole)
    }

    /// The remaining entries, where a long value arrives as several entries, one for each piece.
    pub(super) fn pieces(self) -> Items<ViewEntry> {
        self.into_stream(LongValues::InPieces)
    }

    fn into_stream(self, long_values: LongValues) -> Items<ViewEntry> {
        // The state is the read and its number of failures in a row. It is `None` after the last error.
        let items = stream::unfold(Some((self, 0)), move |state| async move {
            let (mut read, failures) = state?;
            let next = match long_values {
                LongValues::Whole => read.next_entry().await,
                LongValues::InPieces => read.next_piece().await,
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

/// The kind of a read that looks up single entries. [`PagedRead::with_lookups`] names the entries.
pub(super) fn lookups_request(fetch: Fetch) -> Kind {
    let values = matches!(fetch, Fetch::ValueOnly | Fetch::ValueAndInfo);
    let infos = matches!(fetch, Fetch::InfoOnly | Fetch::ValueAndInfo);
    Kind::Lookups(ViewLookups { lookups: Vec::new(), values, infos })
}

fn wire_lookup(lookup: &Lookup<'_>) -> ViewLookup {
    let by = match *lookup {
        Lookup::Key(key) => By::Key(Bytes::copy_from_slice(clip_key(key))),
        // No entry has such a key, but an entry may be stored under its hash.
        Lookup::KeyOrHash(key) if key.len() > KEY_BYTES_MAX => By::Hash(pentad_keyspace::key_hash(key)),
        Lookup::KeyOrHash(key) => By::KeyOrHash(Bytes::copy_from_slice(key)),
        Lookup::Hash(hash) => By::Hash(hash),
    };
    ViewLookup { by: Some(by) }
}

fn malformed(text: &str) -> Error {
    Failure::malformed(text).into()
}
