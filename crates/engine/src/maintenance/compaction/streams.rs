//! Counts replaced, deleted and expired streams against the retention and the history, and then as garbage.
//!
//! The index knows only the short entry of a stream. So this module lists those entries, in the segments that are
//! shorter than their streams. Ordinary compactions free the streams of other segments. A live stream counts
//! against no limit, because it stays anyway.
//!
//! Invariant: the counts only move limits and start compactions. A compaction decides by itself which files to keep.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use crate::error::{Error, Result};
use crate::format::entry::Place;
use crate::format::segment_header;
use crate::index::{CommitPosition, IndexKey, KeyBuffer, View};
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::log::segment_table::STREAM_BYTES_MIN;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::{SegmentId, Sequence};
use crate::state::log_entries::any_head;
use crate::state::store_state::StoreState;

/// While there is a watch, a replaced stream stays for this long. One stream can exceed every limit, and the watch
/// needs time to report it.
const WATCHED_NS: u64 = 10_000_000_000;

/// The entries of streams, by segment.
#[derive(Debug, Default)]
pub(crate) struct StreamEntries(BTreeMap<SegmentId, Listing>);

#[derive(Debug, Default)]
struct Listing {
    /// The end of the frames that have been read.
    end: u64,
    entries: Vec<StreamEntry>,
}

#[derive(Debug)]
struct StreamEntry {
    offset: u64,
    stream: SegmentId,
    /// Zero in a compacted segment.
    commit: Sequence,
    /// The monotonic time at which the entry was first found replaced.
    replaced_ns: Option<u64>,
}

/// The segments with frames, divided by whether this module lists the entries of their streams.
pub(in crate::maintenance) struct StreamSplit {
    pub(in crate::maintenance) listed: Vec<Arc<Segment>>,
    others: Vec<Arc<Segment>>,
}

/// A stream that the present state does not need. A rename gives it several entries.
struct OldStream<'a> {
    bytes: u64,
    entries: Vec<(&'a Segment, &'a StreamEntry)>,
}

impl OldStream<'_> {
    fn last_commit(&self) -> Sequence {
        self.entries.iter().map(|(_, entry)| entry.commit).max().unwrap_or_default()
    }

    fn is_needed_from(&self, state: &StoreState, view: View) -> bool {
        self.entries.iter().any(|(segment, entry)| is_needed_from(state, segment, entry, view))
    }
}

/// Whether this view or a later one may see the entry.
fn is_needed_from(state: &StoreState, segment: &Segment, entry: &StreamEntry, view: View) -> bool {
    let address = segment.address(entry.offset);
    let mut buffer = KeyBuffer::default();
    let Some((head, _)) = any_head(segment, address, state.log.identity.alignment.bytes()) else {
        return true;
    };
    let IndexKey { space, key, hash } = IndexKey::of(head.subject, &mut buffer);
    if !space.is_versioned() {
        return state.index.is_newest(space, key, hash, address);
    }
    let commit = head.moved.map_or(entry.commit, |moved| moved.sequence);
    if !view.includes(CommitPosition::Sequence(commit)) {
        return true;
    }
    state.namespaces.is_visible(space.keyspace(key), view)
        && state.index.find(space, key, hash, view).is_some_and(|found| found.address == address)
}

impl Listing {
    /// Reads the new frames of the segment.
    fn extend(&mut self, state: &StoreState, segment: &Segment) -> Result<()> {
        let map = segment.map()?;
        let end = segment.end();
        let io = |e| Error::io("read", &segment.path, &e);
        let mut frames = FrameReader::up_to(segment, &map, state.log.identity.alignment.bytes(), end);
        self.end = self.end.max(segment_header::LENGTH);
        while self.end < end && !state.lifecycle.closing.load(Ordering::Acquire) {
            let damaged = || Error::damaged(&segment.path, self.end, "the header of a frame is unreadable");
            let (header, _) = frames.header(self.end).map_err(io)?.ok_or_else(damaged)?;
            let mut found = Vec::new();
            if header.kind.has_entries() {
                frames
                    .entries(self.end, &header, &mut |head, layout| {
                        if let Place::External { segment: stream, .. } = head.place {
                            found.push(StreamEntry {
                                offset: layout.start,
                                stream,
                                commit: header.sequence,
                                replaced_ns: None,
                            });
                        }
                    })
                    .map_err(io)?;
            }
            self.entries.append(&mut found);
            self.end += header.frame_length();
        }
        Ok(())
    }
}

impl Maintenance {
    /// Lists the segments that are shorter than their streams. A store that waits for space must know all its
    /// garbage, so it lists every segment with a stream.
    pub(in crate::maintenance) fn split_by_streams(&self) -> StreamSplit {
        let table = self.state.log.segments.held();
        let framed = table.all().filter(|segment| segment.kind.has_frames()).cloned();
        let lists_all = self.state.waits_for_space();
        let (listed, others) = framed.partition(|segment| {
            let listed_from = if lists_all { 1 } else { segment.end().max(STREAM_BYTES_MIN) };
            table.stream_bytes(segment) >= listed_from
        });
        StreamSplit { listed, others }
    }

    /// Applies the limits to old streams, and records the dead ones in their segments. The caller must hold the
    /// compaction lock.
    pub(super) fn release_old_streams(&self) -> Result<()> {
        let state = &*self.state;
        let split = self.split_by_streams();
        let listed = &split.listed;
        let StreamEntries(listings) =
            &mut *self.stream_entries.lock().unwrap_or_else(PoisonError::into_inner);
        listings.retain(|id, _| listed.binary_search_by_key(id, |segment| segment.id).is_ok());
        if listed.is_empty() {
            return Ok(());
        }
        let now_ns = state.environment.clock.monotonic_ns();
        for segment in listed {
            let listing = listings.entry(segment.id).or_default();
            listing.extend(state, segment)?;
            for entry in &mut listing.entries {
                let is_live = is_needed_from(state, segment, entry, state.view());
                entry.replaced_ns = if is_live { None } else { entry.replaced_ns.or(Some(now_ns)) };
            }
        }
        let mut old = old_streams(state, &split, listings, now_ns);
        limit_batch_log(state, &old);
        old.retain(|stream| stream.last_commit() < state.batches.oldest_or_next());
        limit_history(state, &old)?;
        record_dead_bytes(state, &old, listed);
        Ok(())
    }
}

/// The streams whose entries have all been replaced, in the order of their last commits. `listings` has one
/// element for each listed segment.
fn old_streams<'a>(
    state: &StoreState,
    split: &'a StreamSplit,
    listings: &'a BTreeMap<SegmentId, Listing>,
    now_ns: u64,
) -> Vec<OldStream<'a>> {
    let mut entries_by_stream = BTreeMap::<_, Vec<_>>::new();
    for (segment, listing) in split.listed.iter().zip(listings.values()) {
        for entry in &listing.entries {
            entries_by_stream.entry(entry.stream).or_default().push((&**segment, entry));
        }
    }
    // An entry in a segment without a listing may be live.
    for id in split.others.iter().flat_map(|segment| segment.streams()) {
        entries_by_stream.remove(&id);
    }
    let delay_ns = if state.wakeups.has_watches() { WATCHED_NS } else { 0 };
    let mut old = Vec::new();
    for (id, entries) in entries_by_stream {
        let is_old =
            entries.iter().all(|(_, entry)| entry.replaced_ns.is_some_and(|at| at + delay_ns <= now_ns));
        if let Some(stream) = state.log.segments.get(id)
            && is_old
            && !stream.is_leased()
        {
            old.push(OldStream { bytes: stream.end(), entries });
        }
    }
    old.sort_by_key(OldStream::last_commit);
    old
}

/// Tells each listed segment its share of the old streams that no view in use needs.
fn record_dead_bytes(state: &StoreState, old: &[OldStream<'_>], listed: &[Arc<Segment>]) {
    let oldest = state.oldest_snapshot();
    let mut dead = BTreeMap::new();
    for stream in old.iter().filter(|stream| !stream.is_needed_from(state, oldest)) {
        for (segment, _) in &stream.entries {
            *dead.entry(segment.id).or_default() += stream.bytes / stream.entries.len() as u64;
        }
    }
    for segment in listed {
        segment.dead_stream_bytes.store(dead.remove(&segment.id).unwrap_or(0), Ordering::Relaxed);
    }
}

/// Drops the commits whose old streams exceed a retention in bytes.
fn limit_batch_log(state: &StoreState, old: &[OldStream<'_>]) {
    let Some(window) = state.retention_bytes() else { return };
    let mut bytes = 0;
    for stream in old.iter().rev() {
        bytes += stream.bytes;
        if bytes > window {
            state.batches.prune(stream.last_commit().next());
            return;
        }
    }
}

/// Begins the history with the first commit from which its old streams fit into its limit. A binary search finds
/// that commit.
fn limit_history(state: &StoreState, old: &[OldStream<'_>]) -> Result<()> {
    let limit = state.history_bytes_max();
    let fits = |view| {
        old.iter().filter(|stream| stream.is_needed_from(state, view)).map(|stream| stream.bytes).sum::<u64>()
            <= limit
    };
    let mut first = state.batches.oldest_or_next().max(state.pins.history_begin()).0;
    let mut last = if fits(state.oldest_snapshot()) { first } else { state.published.sequence().next().0 };
    while first < last {
        let middle = first.midpoint(last);
        if state.view_before(Sequence(middle))?.is_some_and(fits) {
            last = middle
        } else {
            first = middle + 1
        }
    }
    state.trim_history(Sequence(first))
}
