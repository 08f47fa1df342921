//! Finds the streams that are no longer needed, so that their size counts as garbage.
//!
//! A long stream has a file of its own. The log has only a short entry that refers to the file, and the index
//! counts only that entry. So a replaced stream of a gigabyte would never start a compaction.
//! `Maintenance::release_old_streams` makes up for that, whenever the store checks its garbage:
//!
//! 1. It lists the entries of streams in each segment that is shorter than its streams. The streams of other
//!    segments are small enough to wait for ordinary compactions, unless the disk is short of space.
//! 2. It finds the *old* streams, whose entries have all been replaced or deleted, or have expired. A live
//!    stream counts against no limit, because it stays anyway.
//! 3. It shortens the batch log if its old streams exceed the retention in bytes.
//! 4. It shortens the history if its old streams exceed its limit.
//! 5. An old stream that no view needs after that is dead. Its size is recorded in the segments of its
//!    entries, where it counts as garbage.
//!
//! Invariant: the counts only move limits and start compactions. A compaction decides by itself which files
//! to keep.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use crate::error::{Error, Result};
use crate::format::entry::{EntryHeader, Layout, Place};
use crate::format::segment_header;
use crate::index::{CommitPosition, IndexKey, KeyBuffer, View};
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::log::segment_table::STREAM_BYTES_MIN;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::{SegmentId, Sequence};
use crate::state::log_entries::any_header;
use crate::state::store_state::StoreState;

/// While there is a watch, a replaced stream stays for this long. One stream can exceed every limit, and the
/// watch needs time to report it.
const WATCHED_NS: u64 = 10_000_000_000;

/// The entries of streams, by segment.
#[derive(Debug, Default)]
pub(crate) struct StreamEntries(BTreeMap<SegmentId, Listing>);

/// The entries of streams in one segment.
#[derive(Debug, Default)]
struct Listing {
    /// The end of the frames that have been read.
    end: u64,
    entries: Vec<StreamEntry>,
}

/// An entry whose value is a stream.
#[derive(Debug)]
struct StreamEntry {
    /// The offset of the entry in its segment.
    offset: u64,
    /// The stream segment, which is the file with the value.
    stream: SegmentId,
    /// The sequence of the entry's frame. It is zero in a compacted segment, whose entries record their
    /// commits.
    commit: Sequence,
    /// The monotonic time at which the entry was first found replaced, deleted or expired; `None` while it is
    /// live.
    replaced_ns: Option<u64>,
}

/// The segments with frames, divided by whether this module lists the entries of their streams.
pub(in crate::maintenance) struct StreamSplit {
    /// The segments whose entries of streams are listed, ascending by id.
    pub(in crate::maintenance) listed: Vec<Arc<Segment>>,
    /// The segments that may have entries which no listing has.
    unlisted: Vec<Arc<Segment>>,
}

/// A stream that the present state does not need.
struct OldStream<'a> {
    /// The length of its file.
    bytes: u64,
    /// The entries that refer to it, each with its segment. A rename of the key gives a stream several
    /// entries.
    entries: Vec<(&'a Segment, &'a StreamEntry)>,
}

impl OldStream<'_> {
    fn last_commit(&self) -> Sequence {
        self.entries.iter().map(|(_, entry)| entry.commit).max().unwrap_or_default()
    }

    /// Whether `view` or a later view may see one of the entries.
    fn is_needed_from(&self, state: &StoreState, view: View) -> bool {
        self.entries.iter().any(|(segment, entry)| is_needed_from(state, segment, entry, view))
    }
}

/// Whether this view or a later one may see the entry.
fn is_needed_from(state: &StoreState, segment: &Segment, entry: &StreamEntry, view: View) -> bool {
    let address = segment.address(entry.offset);
    let mut buffer = KeyBuffer::default();
    let Some((entry_header, _)) = any_header(segment, address, state.log.identity.alignment.bytes()) else {
        // The entry is unreadable, so nothing proves that it is dead.
        return true;
    };
    let IndexKey { space, key, hash } = IndexKey::of(entry_header.subject, &mut buffer);
    if !space.is_versioned() {
        // All views see only the newest version of a system entry.
        return state.index.is_newest(space, key, hash, address);
    }
    let commit = entry_header.moved.map_or(entry.commit, |moved| moved.sequence);
    if !view.includes(CommitPosition::Sequence(commit)) {
        // The entry is newer than the view, so a later view may see it.
        return true;
    }
    state.namespaces.is_visible(space.keyspace(key), view)
        && state.index.find(space, key, hash, view).is_some_and(|found| found.address == address)
}

impl Listing {
    /// Adds the entries in the frames that the segment has gained since the last call. Stops early if the
    /// store is being closed.
    fn extend(&mut self, state: &StoreState, segment: &Segment) -> Result<()> {
        let map = segment.map()?;
        let end = segment.end();
        let io = |e| Error::io("read", &segment.path, &e);
        let mut frames = FrameReader::up_to(segment, &map, state.log.identity.alignment.bytes(), end);
        self.end = self.end.max(segment_header::LENGTH);
        while self.end < end && !state.lifecycle.closing.load(Ordering::Acquire) {
            let damaged = || Error::damaged(&segment.path, self.end, "the header of a frame is unreadable");
            let (header, _) = frames.header(self.end).map_err(io)?.ok_or_else(damaged)?;
            // The entries join the listing only once their whole frame was read.
            let mut found = Vec::new();
            if header.kind.has_entries() {
                let commit = header.sequence;
                let mut note_stream = |entry_header: &EntryHeader<'_>, layout: &Layout| {
                    if let Place::External { segment: stream, .. } = entry_header.place {
                        found.push(StreamEntry { offset: layout.start, stream, commit, replaced_ns: None });
                    }
                };
                frames.entries(self.end, &header, &mut note_stream).map_err(io)?;
            }
            self.entries.append(&mut found);
            self.end += header.frame_length();
        }
        Ok(())
    }
}

impl Maintenance {
    /// Selects the segments to list: those whose streams are at least as long as the segment itself, and not
    /// negligible. A store must know all its garbage if its writes wait for space on a full disk, or if a
    /// compaction has lacked space. Such a store lists every segment with a stream.
    pub(in crate::maintenance) fn split_by_streams(&self) -> StreamSplit {
        let table = self.state.log.segments.held();
        let framed = table.all().filter(|segment| segment.kind.has_frames()).cloned();
        let lists_all = self.state.waits_for_space() || self.has_lacked_space.load(Ordering::Relaxed);
        let (listed, unlisted) = framed.partition(|segment| {
            let stream_bytes_min = if lists_all { 1 } else { segment.end().max(STREAM_BYTES_MIN) };
            table.stream_bytes(segment) >= stream_bytes_min
        });
        StreamSplit { listed, unlisted }
    }

    /// Applies the limits to old streams, and records the dead ones in their segments. The caller must hold
    /// the compaction lock.
    ///
    /// # Errors
    ///
    /// If a segment is unreadable. Its streams then count as live, and all others are handled as usual.
    pub(super) fn release_old_streams(&self) -> Result<()> {
        let state = &*self.state;
        let mut split = self.split_by_streams();
        let listed = &split.listed;
        let StreamEntries(listings) =
            &mut *self.stream_entries.lock().unwrap_or_else(PoisonError::into_inner);
        // Forget the segments that were removed, or that need no listing any more.
        listings.retain(|id, _| listed.binary_search_by_key(id, |segment| segment.id).is_ok());
        if listed.is_empty() {
            return Ok(());
        }

        let now_ns = state.environment.clock.monotonic_ns();
        let mut read_result = Ok(());
        for segment in listed {
            let listing = listings.entry(segment.id).or_default();
            if let Err(error) = listing.extend(state, segment) {
                split.unlisted.push(Arc::clone(segment));
                read_result = Err(error);
            }
            for entry in &mut listing.entries {
                let is_live = is_needed_from(state, segment, entry, state.view());
                entry.replaced_ns = if is_live { None } else { entry.replaced_ns.or(Some(now_ns)) };
            }
        }

        let mut old = old_streams(state, &split, listings, now_ns);
        limit_batch_log(state, &old);
        // A stream whose commit is still in the batch log stays in any case.
        old.retain(|stream| stream.last_commit() < state.batches.oldest_or_next());
        limit_history(state, &old)?;
        record_dead_bytes(state, &old, listed);
        read_result
    }
}

/// The old streams, in the order of their last commits. `listings` must have exactly one element for each
/// listed segment.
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
    for id in split.unlisted.iter().flat_map(|segment| segment.streams()) {
        entries_by_stream.remove(&id);
    }
    let delay_ns = if state.wakeups.has_watches() { WATCHED_NS } else { 0 };
    let mut old = Vec::new();
    for (id, entries) in entries_by_stream {
        let all_are_replaced = entries
            .iter()
            .all(|(_, entry)| entry.replaced_ns.is_some_and(|replaced_ns| replaced_ns + delay_ns <= now_ns));
        let Some(stream) = state.log.segments.get(id) else { continue };
        // While a stream is leased, a commit that is not visible yet may refer to it.
        if all_are_replaced && !stream.is_leased() {
            old.push(OldStream { bytes: stream.end(), entries });
        }
    }
    old.sort_by_key(OldStream::last_commit);
    old
}

/// Records in each listed segment the bytes of its old streams that no view in use needs. A stream with
/// several entries is divided equally among them.
fn record_dead_bytes(state: &StoreState, old: &[OldStream<'_>], listed: &[Arc<Segment>]) {
    let oldest = state.oldest_snapshot();
    let mut dead_by_segment = BTreeMap::new();
    for stream in old.iter().filter(|stream| !stream.is_needed_from(state, oldest)) {
        for (segment, _) in &stream.entries {
            *dead_by_segment.entry(segment.id).or_default() += stream.bytes / stream.entries.len() as u64;
        }
    }
    for segment in listed {
        segment.dead_stream_bytes.store(dead_by_segment.remove(&segment.id).unwrap_or(0), Ordering::Relaxed);
    }
}

/// Applies a retention in bytes. Adds up the old streams from the newest on. The first stream that no longer
/// fits leaves the batch log with its last commit, and so do all earlier commits.
fn limit_batch_log(state: &StoreState, old: &[OldStream<'_>]) {
    let Some(bytes_max) = state.retention_bytes() else { return };
    let mut bytes = 0;
    for stream in old.iter().rev() {
        bytes += stream.bytes;
        if bytes > bytes_max {
            state.prune_unheld(stream.last_commit().next());
            return;
        }
    }
}

/// Begins the history with the first commit from which the needed old streams fit into the history's limit.
fn limit_history(state: &StoreState, old: &[OldStream<'_>]) -> Result<()> {
    let bytes_max = state.history_bytes_max();
    let fits = |view: View| {
        let needed = old.iter().filter(|stream| stream.is_needed_from(state, view));
        needed.map(|stream| stream.bytes).sum::<u64>() <= bytes_max
    };
    // A later beginning needs no more streams, so a binary search finds the commit. No search is necessary if
    // even the streams of the oldest view in use fit.
    let mut low = state.batches.oldest_or_next().max(state.pins.history_begin()).0;
    let mut high = if fits(state.oldest_snapshot()) { low } else { state.published.sequence().next().0 };
    while low < high {
        let middle = low.midpoint(high);
        if state.view_before(Sequence(middle))?.is_some_and(fits) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    state.trim_history(Sequence(low))
}
