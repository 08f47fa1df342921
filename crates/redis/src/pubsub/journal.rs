//! The journal: the events of the newest commits that this node has made for Redis clients.
//!
//! A keyspace notification names its *event*, such as `incrby` or `expire`. The log cannot supply that name,
//! because it has only the last value of each key in a commit. So the writing node keeps the events in
//! memory:
//!
//! 1. A writer calls `Journal::begin` before it commits.
//! 2. Once it knows the sequence of its commit, it calls `Running::record` and drops the guard.
//! 3. The notifier of any node sees the commit, and asks for its events by sequence: `Journal::find`.
//!
//! The journal holds about 16 MiB, and evicts the oldest commits first. Without subscribers nobody asks, so
//! the events cost no byte on a disk or on the network.
//!
//! Invariant: a lookup first waits for the running commits, because a replica can apply a commit before its
//! writer learns the sequence.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tokio::sync::watch;

use crate::peers::Answer;

/// The memory for events.
const BYTES_MAX: usize = 16 << 20;
/// The size of the length that precedes each name and each key in `CommitEvents`.
const LENGTH_BYTES: usize = size_of::<u32>();

/// The events of one commit in one namespace.
#[derive(Clone, prost::Message)]
pub(crate) struct CommitEvents {
    #[prost(uint64, tag = "1")]
    pub(super) sequence: u64,
    /// The name and then the key of each event. Each of the two follows its length, a big-endian `u32`.
    #[prost(bytes = "bytes", tag = "2")]
    events: Bytes,
}

impl CommitEvents {
    /// The name and the key of each event.
    pub(super) fn events(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut unread = &self.events[..];
        std::iter::from_fn(move || {
            let name = take_part(&mut unread)?;
            let key = take_part(&mut unread)?;
            Some((name, key))
        })
    }
}

/// Takes a length and that many bytes from the start of `unread`, and returns the bytes.
fn take_part<'e>(unread: &mut &'e [u8]) -> Option<&'e [u8]> {
    let bytes: &'e [u8] = unread;
    let (length, after_length) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    *unread = after_length;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    unread.split_off(..length)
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
pub(crate) struct Journal {
    /// The channel serves as a lock on the state, and lets lookups wait. A change runs in a closure of
    /// `send_if_modified`, which returns whether to wake the lookups. Only the end of a commit wakes them.
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The encoded events, by sequence and namespace.
    commits: BTreeMap<(u64, String), Bytes>,
    /// The memory of `commits`.
    bytes: usize,
    /// The newest commit whose events were evicted.
    last_evicted_sequence: u64,
    /// The numbers of the running commits. The journal numbers them itself, because they have no sequence
    /// yet.
    running: BTreeSet<u64>,
    /// The number that the next commit gets.
    next_number: u64,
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
        self.state.send_if_modified(|state| {
            number = state.next_number;
            state.next_number += 1;
            state.running.insert(number);
            false
        });
        Running { journal: self, number }
    }

    /// Waits for the commits that are running now, and then looks up the events of `query`.
    pub(crate) async fn find(&self, query: &EventsQuery) -> Answer {
        let mut changes = self.state.subscribe();
        // Commits that begin during the wait get this number or a higher one, and do not prolong the wait.
        let next_number = changes.borrow().next_number;
        let have_ended = |state: &State| state.running.first().is_none_or(|oldest| *oldest >= next_number);
        let state = changes.wait_for(have_ended).await.expect("the journal owns the sender");
        let mut answer = Answer::default();
        for &sequence in &query.sequences {
            match state.commits.get(&(sequence, query.namespace.clone())) {
                Some(events) => answer.commits.push(CommitEvents { sequence, events: events.clone() }),
                // Either its events were evicted, or the commit was not made here for a Redis client.
                None => answer.is_partial |= sequence <= state.last_evicted_sequence,
            }
        }
        answer
    }
}

/// The events of a commit in one namespace, encoded as in a [`CommitEvents`].
pub(crate) struct Events(Bytes);

impl Events {
    /// Encodes the name and the key of each event.
    pub(crate) fn of<'e>(events: impl Iterator<Item = (&'static str, &'e Bytes)> + Clone) -> Self {
        let encoded_bytes = events.clone().map(|(name, key)| 2 * LENGTH_BYTES + name.len() + key.len()).sum();
        let mut encoded = Vec::with_capacity(encoded_bytes);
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
        // The memory of a commit. Its slot counts twice, because a node of the B-tree is about half full.
        let cost = |namespace: &str, events: &[u8]| {
            2 * size_of::<(u64, String, Bytes)>() + namespace.len() + events.len()
        };
        self.journal.state.send_if_modified(|state| {
            while state.bytes > BYTES_MAX
                && let Some(((old_sequence, old_namespace), old_events)) = state.commits.pop_first()
            {
                state.bytes -= cost(&old_namespace, &old_events);
                state.last_evicted_sequence = state.last_evicted_sequence.max(old_sequence);
            }
            state.bytes += cost(namespace, &encoded);
            state.commits.insert((sequence, namespace.to_owned()), encoded);
            false
        });
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.journal.state.send_if_modified(|state| state.running.remove(&self.number));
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

        // The lookup of commit 1 waits while that commit runs.
        let running = journal.begin();
        let mut lookup = Box::pin(journal.find(&query));
        assert!(lookup.as_mut().now_or_never().is_none());

        // The lookup ends with that commit, although a later commit is running by then.
        running.record(1, "", Events::of([("incrby", &"k".into())].into_iter()));
        let later = journal.begin();
        drop(running);
        let answer = lookup.now_or_never().unwrap();
        assert_eq!(Vec::from_iter(answer.commits[0].events()), [(&b"incrby"[..], &b"k"[..])]);

        // Commit 2 overfills the journal, so commit 3 evicts the older commits.
        later.record(2, "", Events::of([("set", &vec![0; BYTES_MAX].into())].into_iter()));
        later.record(3, "", Events::of(std::iter::empty()));
        drop(later);
        assert!(journal.find(&query).now_or_never().unwrap().is_partial);
    }
}
