//! Adds up the bytes of the live streams.
//!
//! For a stream, the index knows only the short entry that refers to the file. So this module keeps a list of
//! the keys that may have a stream. Each call of `stream_bytes` first adds the keys from the frames that it
//! has not read before. Then it looks up every listed key, and forgets those that certainly have no stream.
//!
//! Invariant: every key whose value is a stream is listed, once the segments have been read to their ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use crate::format::entry::Place;
use crate::format::segment_header::SegmentKind;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, View};
use crate::log::segment::Segment;
use crate::log::segment_table::Table;
use crate::numbers::SegmentId;
use crate::state::store_state::StoreState;

/// The keys whose values may be streams.
#[derive(Debug, Default)]
pub(super) struct StreamKeys {
    /// Each key as the index has it, with its kind.
    keys: BTreeSet<(Space, Vec<u8>)>,
    /// How far the segments with streams have been read.
    ends: BTreeMap<SegmentId, u64>,
}

/// The current value of a listed key.
enum ListedValue {
    Stream(u64),
    /// The key is absent, or its value is not a stream.
    NoStream,
    /// The entry is damaged, or compaction has just moved it.
    Unknown,
    /// The key is a system key, or its namespace was dropped.
    NeverCounts,
}

impl StoreState {
    /// The bytes of the live streams whose keys `is_wanted` accepts. It gets each key as the index has it.
    pub(crate) fn stream_bytes(&self, is_wanted: impl Fn(Space, &[u8]) -> bool) -> u64 {
        let mut stream_keys = self.size.streams.lock().unwrap_or_else(PoisonError::into_inner);
        let table = self.log.segments.held();
        if table.all().all(|segment| segment.kind != SegmentKind::Stream) {
            *stream_keys = StreamKeys::default();
            return 0;
        }
        self.list_stream_keys(&table, &mut stream_keys);

        let view = self.view();
        let has_unpublished_commit = table.logs().iter().any(|log| log.last_sequence() > view.sequence.0);
        let mut bytes = 0;
        stream_keys.keys.retain(|(space, key)| match self.listed_value(*space, key, view) {
            ListedValue::Stream(length) => {
                if is_wanted(*space, key) {
                    bytes += length;
                }
                true
            }
            // A commit that the view does not see may have put a stream, and its frame will not be read
            // again.
            ListedValue::NoStream => has_unpublished_commit,
            ListedValue::Unknown => true,
            ListedValue::NeverCounts => false,
        });
        bytes
    }

    /// Looks up a listed key at `view`.
    fn listed_value(&self, space: Space, key: &[u8], view: View) -> ListedValue {
        let keyspace = space.keyspace(key);
        if !space.is_versioned() || !self.namespaces.is_visible(keyspace, view) {
            return ListedValue::NeverCounts;
        }
        let Some(version) = self.index.find(space, key, space.hash(key), view) else {
            return ListedValue::NoStream;
        };
        match self.place_at(version.address) {
            Some(Place::External { length, .. }) => ListedValue::Stream(length),
            Some(_) => ListedValue::NoStream,
            None => ListedValue::Unknown,
        }
    }

    /// Adds the keys of the streams in the frames that have not been read yet.
    fn list_stream_keys(&self, table: &Table, stream_keys: &mut StreamKeys) {
        let StreamKeys { keys, ends } = stream_keys;
        // `ends` is built anew, so that it forgets the segments that compaction has removed.
        let former_ends = std::mem::take(ends);
        let has_streams = |segment: &Segment| segment.kind.has_frames() && !segment.streams().is_empty();
        for segment in table.all().filter(|segment| has_streams(segment)) {
            let from = former_ends.get(&segment.id).copied().unwrap_or(0);
            let end =
                self.each_header("measuring the streams", segment, from, u64::MAX, &mut |_, header, _| {
                    if let Place::External { .. } = header.place {
                        let mut buffer = KeyBuffer::default();
                        let (space, key) = IndexKey::encode(header.subject, &mut buffer);
                        keys.insert((space, key.to_vec()));
                    }
                });
            ends.insert(segment.id, end);
        }
    }
}
