//! Adds up the live streams. The index knows only their short entries.
//!
//! Invariant: every key whose value is a stream is listed, once the segments have been read to their ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use crate::format::entry::Place;
use crate::format::keyspace::Keyspace;
use crate::format::segment_header::SegmentKind;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer};
use crate::log::segment::Segment;
use crate::log::segment_table::Table;
use crate::numbers::SegmentId;
use crate::state::store_state::StoreState;

/// The keys whose values may be streams.
#[derive(Debug, Default)]
pub(super) struct StreamKeys {
    keys: BTreeSet<(Space, Vec<u8>)>,
    /// How far the segments with streams have been read.
    ends: BTreeMap<SegmentId, u64>,
}

impl StoreState {
    /// The bytes of the live streams in the keyspaces that `is_wanted` accepts.
    pub(crate) fn stream_bytes(&self, is_wanted: impl Fn(Keyspace) -> bool) -> u64 {
        let mut listed = self.size.streams.lock().unwrap_or_else(PoisonError::into_inner);
        let table = self.log.segments.held();
        if table.all().all(|segment| segment.kind != SegmentKind::Stream) {
            *listed = StreamKeys::default();
            return 0;
        }
        self.list_stream_keys(&table, &mut listed);
        let view = self.view();
        // A commit that is not published yet may have put one of the keys.
        let is_published = table.logs().iter().all(|log| log.last_sequence() <= view.sequence.0);
        // Adds up the live streams, and forgets the keys that certainly have none.
        let mut bytes = 0;
        listed.keys.retain(|(space, key)| {
            let keyspace = space.keyspace(key);
            if !space.is_versioned() || !self.namespaces.is_visible(keyspace, view) {
                return false;
            }
            let Some(version) = self.index.find(*space, key, space.hash(key), view) else {
                return !is_published;
            };
            match self.place_at(version.address) {
                Some(Place::External { length, .. }) if is_wanted(keyspace) => bytes += length,
                Some(Place::External { .. }) | None => {}
                Some(_) => return !is_published,
            }
            true
        });
        bytes
    }

    /// Adds the keys of the streams in the frames that have not been read yet.
    fn list_stream_keys(&self, table: &Table, StreamKeys { keys, ends }: &mut StreamKeys) {
        let former_ends = std::mem::take(ends);
        let has_streams = |segment: &Segment| segment.kind.has_frames() && !segment.streams().is_empty();
        for segment in table.all().filter(|segment| has_streams(segment)) {
            let from = former_ends.get(&segment.id).copied().unwrap_or(0);
            let end = self.each_head("measuring the streams", segment, from, u64::MAX, &mut |_, head, _| {
                if let Place::External { .. } = head.place {
                    let mut buffer = KeyBuffer::default();
                    let (space, key) = IndexKey::encode(head.subject, &mut buffer);
                    keys.insert((space, key.to_vec()));
                }
            });
            ends.insert(segment.id, end);
        }
    }
}
