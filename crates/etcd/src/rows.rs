//! Keys as clients of etcd see them: with the revisions that made and changed them, their versions and their leases.

use std::ops::Bound;

use bytes::Bytes;
use pentad_client::wire::Bounds;
use pentad_engine::{EntryInfo, Sequence, Snapshot, Store};
use tonic::Status;

use crate::fault;
use crate::leases;
use crate::session::{revision, sequence};
use crate::wire::KeyValue;

/// The keys that a request is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    start: Bytes,
    /// `None` is no end; a single key has itself and a zero byte.
    end: Option<Bytes>,
    is_one: bool,
}

impl Span {
    /// As etcd means it: no `range_end` is one key, a zero byte everything from the key on.
    pub(crate) fn new(key: &Bytes, range_end: &Bytes) -> Result<Self, Status> {
        if key.is_empty() {
            return Err(fault::no_key());
        }
        let (end, is_one) = match &range_end[..] {
            [] => (Some([&key[..], &[0]].concat().into()), true),
            [0] => (None, false),
            _ => (Some(range_end.clone()), false),
        };
        // A zero byte as the key stands for the first one.
        let start = if !is_one && key[..] == [0] { Bytes::new() } else { key.clone() };
        Ok(Self { start, end, is_one })
    }

    /// The key, if there can only be one.
    pub(crate) fn only(&self) -> Option<&Bytes> {
        self.is_one.then_some(&self.start)
    }

    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && self.end.as_ref().is_none_or(|end| key < &end[..])
    }

    fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end <= &self.start)
    }

    /// The common prefix of all keys in the span.
    pub(crate) fn prefix(&self) -> Bytes {
        let end = self.end.as_deref().unwrap_or_default();
        let alike = self.start.iter().zip(end).take_while(|(start, end)| start == end).count();
        // `a` to `b` is everything that begins with `a`.
        let is_next = |at: usize| {
            end.len() == at + 1
                && self.start.len() == at + 1
                && self.start[at].checked_add(1) == Some(end[at])
        };
        self.start.slice(..if is_next(alike) { alike + 1 } else { alike })
    }

    /// The same for the node.
    pub(crate) fn bounds(&self) -> Bounds {
        if self.is_empty() {
            // Nothing lies between a key and itself.
            return Bounds {
                start: self.start.clone(),
                end: self.start.clone(),
                start_exclusive: true,
                ..Bounds::default()
            };
        }
        Bounds { start: self.start.clone(), end: self.end.clone().unwrap_or_default(), ..Bounds::default() }
    }

    fn range(&self) -> (Bound<Bytes>, Bound<Bytes>) {
        let end = self.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
        (Bound::Included(self.start.clone()), end)
    }
}

/// The keys as they were at one revision.
#[derive(Debug)]
pub(crate) struct View {
    snapshot: Snapshot,
    leases: Option<Snapshot>,
}

impl View {
    /// As they are.
    pub(crate) fn now(store: &Store) -> Result<Self, Status> {
        Self::of(store, store.snapshot().map_err(|error| fault::of_store(&error))?)
    }

    /// As they were; revision 0 is the newest.
    pub(crate) fn at(store: &Store, wanted: i64) -> Result<Self, Status> {
        let present = Self::now(store)?;
        let now = present.revision();
        if wanted <= 0 || wanted == now {
            return Ok(present);
        }
        if wanted > now {
            return Err(fault::future_revision());
        }
        Self::of(store, store.at(Sequence(sequence(wanted))).map_err(|error| fault::of_store(&error))?)
    }

    fn of(store: &Store, snapshot: Snapshot) -> Result<Self, Status> {
        let leases = store.find_namespace(leases::NAMESPACE).map_err(|error| fault::of_store(&error))?;
        // An older view may not be had any more; which lease a key has can be told by the newest as well.
        let leases =
            leases.and_then(|leases| leases.at(snapshot.sequence()).or_else(|_| leases.snapshot()).ok());
        Ok(Self { snapshot, leases })
    }

    /// The revision.
    pub(crate) fn revision(&self) -> i64 {
        revision(self.snapshot.sequence().0)
    }

    /// Whether there is a lease with this id.
    pub(crate) fn has_lease(&self, id: i64) -> Result<bool, Status> {
        let Some(leases) = &self.leases else { return Ok(false) };
        let found = leases.entry_info(leases::record(id)).map_err(|error| fault::of_store(&error))?;
        // The leases are read at the time of the commit, which may be long before the time of this view.
        Ok(found.is_some_and(|lease| lease.deadline.is_none_or(|deadline| deadline > self.snapshot.time())))
    }

    /// One key.
    pub(crate) fn entry(&self, key: &Bytes) -> Result<Option<KeyValue>, Status> {
        let failed = |error: pentad_engine::Error| fault::of_store(&error);
        let Some(info) = self.snapshot.entry_info(key).map_err(failed)? else { return Ok(None) };
        let value = self.snapshot.get(key).map_err(failed)?;
        Ok(Some(self.row(key.clone(), value.map(Bytes::from).unwrap_or_default(), &info)?))
    }

    /// The keys in a span in their order, as many as `rows_max`; without values if they are not wanted.
    pub(crate) fn rows(
        &self,
        span: &Span,
        rows_max: usize,
        with_values: bool,
    ) -> Result<Vec<KeyValue>, Status> {
        if let Some(key) = span.only() {
            return Ok(self.entry(key)?.into_iter().take(rows_max).collect());
        }
        if span.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |error: pentad_engine::Error| fault::of_store(&error);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for row in self.snapshot.range(span.range()).take(rows_max) {
            let (key, value) = row.map_err(failed)?;
            let Some(info) = self.snapshot.entry_info(&key).map_err(failed)? else { continue };
            let value = if with_values { Bytes::from(value) } else { Bytes::new() };
            bytes += key.len() + value.len();
            if bytes > pentad_client::VALUE_BYTES_MAX {
                return Err(Status::resource_exhausted(
                    "etcdserver: the answer is too large; ask with a limit",
                ));
            }
            rows.push(self.row(key, value, &info)?);
        }
        Ok(rows)
    }

    /// How many keys there are in a span.
    pub(crate) fn count(&self, span: &Span) -> Result<u64, Status> {
        if span.is_empty() {
            return Ok(0);
        }
        self.snapshot.count(span.range()).map_err(|error| fault::of_store(&error))
    }

    fn row(&self, key: Bytes, value: Bytes, info: &EntryInfo) -> Result<KeyValue, Status> {
        Ok(KeyValue {
            create_revision: revision(info.created.unwrap_or(info.sequence).0),
            mod_revision: revision(info.sequence.0),
            // Of a key that was last written by an early version of Pentad it is not known.
            version: info.versions.map_or(1, i64::from),
            lease: self.lease(&key, info.sequence)?,
            key,
            value,
        })
    }

    /// The lease of a key. A later write without one leaves the note behind, which is then of another commit.
    fn lease(&self, key: &[u8], written: Sequence) -> Result<i64, Status> {
        let Some(leases) = &self.leases else { return Ok(0) };
        let note = leases::note(key);
        let failed = |error: pentad_engine::Error| fault::of_store(&error);
        match leases.entry_info(&note).map_err(failed)? {
            Some(info) if info.sequence == written => {
                Ok(leases.get(&note).map_err(failed)?.and_then(|id| leases::id(&id)).unwrap_or(0))
            }
            _ => Ok(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_those_of_etcd() {
        let span = |key: &'static [u8], end: &'static [u8]| {
            Span::new(&Bytes::from_static(key), &Bytes::from_static(end)).unwrap()
        };
        let one = span(b"a", b"");
        assert!(one.holds(b"a") && !one.holds(b"a\0") && !one.holds(b"b") && one.only().is_some());
        let from = span(b"b", b"\0");
        assert!(from.holds(b"b") && from.holds(b"\xff") && !from.holds(b"a"));
        assert!(span(b"\0", b"\0").holds(b""));
        let prefix = span(b"user:", b"user;");
        assert!(prefix.holds(b"user:1") && !prefix.holds(b"user;"));
        assert_eq!(prefix.prefix(), "user:");
        assert_eq!(span(b"user:1", b"user:7").prefix(), "user:");
        assert!(span(b"b", b"a").is_empty());
        assert!(Span::new(&Bytes::new(), &Bytes::new()).is_err());
    }
}
