//! The events of the newest commits that this node has made for Redis clients.
//!
//! The log has only the last value of each key in a commit. The journal adds the commands behind it, in memory.
//!
//! The journal holds 16 MiB of event names. The notifying node asks for them by sequence. Without
//! subscribers, a write therefore costs no further byte on a disk or on the network.
//!
//! Invariant: a lookup first waits for the running commits, because a replica can apply a commit before its
//! writer learns the sequence.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tokio::sync::watch;

use crate::peers::Answer;

/// The memory for records.
const BYTES_MAX: usize = 16 << 20;

/// The events of one commit in one namespace.
#[derive(Clone, prost::Message)]
pub(crate) struct Record {
    #[prost(uint64, tag = "1")]
    pub(super) sequence: u64,
    /// The name and the key of each event, each after its length as four bytes, most significant first.
    #[prost(bytes = "bytes", tag = "2")]
    events: Bytes,
}

impl Record {
    /// The name and the key of each event.
    pub(super) fn events(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.events[..];
        let mut part = move || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            rest.split_off(..usize::try_from(u32::from_be_bytes(*length)).ok()?)
        };
        std::iter::from_fn(move || Some((part()?, part()?)))
    }
}

/// A request for the events of some commits in one namespace.
#[derive(Clone, prost::Message)]
pub(crate) struct EventsQuery {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(uint64, repeated, tag = "2")]
    pub(super) sequences: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Journal(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The encoded events, by sequence and namespace.
    records: BTreeMap<(u64, String), Bytes>,
    bytes: usize,
    /// The newest commit whose record was evicted.
    evicted: u64,
    /// The numbers of the running commits.
    running: BTreeSet<u64>,
    /// The number that the next commit gets.
    next: u64,
}

/// A running commit. Dropping it ends the wait of lookups.
pub(crate) struct Running<'j> {
    journal: &'j Journal,
    number: u64,
}

impl Journal {
    /// Registers a running commit, for which later lookups wait.
    pub(crate) fn begin(&self) -> Running<'_> {
        let mut number = 0;
        self.0.send_if_modified(|state| {
            number = state.next;
            state.next += 1;
            state.running.insert(number);
            false
        });
        Running { journal: self, number }
    }

    /// Waits for the commits that are running now, and then looks up the records of `query`.
    pub(crate) async fn find(&self, query: &EventsQuery) -> Answer {
        let mut changes = self.0.subscribe();
        let next = changes.borrow().next;
        let ended = changes.wait_for(|state| state.running.first().is_none_or(|first| *first >= next));
        let state = ended.await.expect("the journal owns the sender");
        let mut answer = Answer::default();
        for &sequence in &query.sequences {
            match state.records.get(&(sequence, query.namespace.clone())) {
                Some(events) => answer.records.push(Record { sequence, events: events.clone() }),
                None => answer.is_partial |= sequence <= state.evicted,
            }
        }
        answer
    }
}

/// The events of a commit in one namespace, encoded as in a [`Record`].
pub(crate) struct Events(Bytes);

impl Events {
    /// Encodes the name and the key of each event.
    pub(crate) fn of<'e>(events: impl Iterator<Item = (&'static str, &'e Bytes)> + Clone) -> Self {
        let mut encoded =
            Vec::with_capacity(events.clone().map(|(name, key)| 8 + name.len() + key.len()).sum());
        for part in events.flat_map(|(name, key)| [name.as_bytes(), key]) {
            encoded.extend(u32::try_from(part.len()).expect("a key is shorter than 4 GiB").to_be_bytes());
            encoded.extend_from_slice(part);
        }
        Self(encoded.into())
    }
}

impl Running<'_> {
    /// Records the events of the commit in one namespace.
    pub(crate) fn record(&self, sequence: u64, namespace: &str, Events(encoded): Events) {
        // A node of the tree is about half full.
        let cost = |namespace: &str, events: &[u8]| {
            2 * size_of::<(u64, String, Bytes)>() + namespace.len() + events.len()
        };
        self.journal.0.send_if_modified(|state| {
            while state.bytes > BYTES_MAX
                && let Some(((sequence, namespace), events)) = state.records.pop_first()
            {
                state.bytes -= cost(&namespace, &events);
                state.evicted = state.evicted.max(sequence);
            }
            state.bytes += cost(namespace, &encoded);
            state.records.insert((sequence, namespace.to_owned()), encoded);
            false
        });
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.journal.0.send_if_modified(|state| state.running.remove(&self.number));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_lookup_waits_for_running_commits_and_reports_evictions() {
        let journal = Journal::default();
        let query = EventsQuery { namespace: String::new(), sequences: vec![1] };
        let running = journal.begin();
        let mut lookup = Box::pin(journal.find(&query));
        assert!(lookup.as_mut().now_or_never().is_none());
        running.record(1, "", Events::of([("incrby", &"k".into())].into_iter()));
        let later = journal.begin();
        drop(running);
        let answer = lookup.now_or_never().unwrap();
        assert_eq!(Vec::from_iter(answer.records[0].events()), [(&b"incrby"[..], &b"k"[..])]);
        later.record(2, "", Events::of([("set", &vec![0; BYTES_MAX].into())].into_iter()));
        later.record(3, "", Events::of(std::iter::empty()));
        drop(later);
        assert!(journal.find(&query).now_or_never().unwrap().is_partial);
    }
}
