//! Keeps a read-only store up to date: applies the frames that another process appends.
//!
//! The replayer ignores compactions. It keeps the maps of their inputs, and reports that it is outdated.
//!
//! Invariants: commits become visible whole and in order. After an error the store keeps its last published
//! state, and the replayer must be dropped.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

use super::namespaces::load_namespace;
use super::observe::{map_bytes, pinned_catalog};
use super::rebuild::IndexBuilder;
use crate::env::{Access, File, Scratch};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::entry::{EntryHead, Layout, Place, Subject};
use crate::format::frame::FrameHeader;
use crate::format::identity::Identity;
use crate::format::range::{RANGES, RangeKey};
use crate::format::segment_header::{self, SegmentKind};
use crate::index::{RangeTombstone, View};
use crate::log::catalog_file;
use crate::log::head::{Flag, Flags, Head, Word};
use crate::log::recovery::followed::{durable_prefix, find_last_frame, open_new_segment, replay_next};
use crate::log::recovery::{ActiveTail, LogState, Recovered, Replay};
use crate::log::sealing::unlisted;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
use crate::read::system_entries::SETTINGS;
use crate::state::namespaces::{DROPPED, NAMES};
use crate::state::store_state::StoreState;

/// Frames are applied together until they have this many entries.
const GROUP_ENTRIES: u32 = 4096;

/// A reader's position in the log.
#[derive(Debug)]
pub(crate) struct Replayer {
    state: Arc<StoreState>,
    flags: Arc<Flags>,
    log: LogState,
    /// The log segments, beginning with the segment that has the next frame.
    unread: VecDeque<UnreadSegment>,
    /// The offset of the next frame in its segment.
    offset: u64,
    group: Group,
    catalog_generation: u64,
    /// The newest log segment that this reader knows of. The catalog on disk may not list it yet.
    newest_segment: SegmentId,
    map_bytes: u64,
    /// Whether an open would find other segments or settings than this store has.
    is_outdated: bool,
}

#[derive(Debug)]
struct UnreadSegment {
    segment: Arc<Segment>,
    first_frame: FrameNumber,
    end: End,
}

#[derive(Debug)]
enum End {
    Sealed(u64),
    /// The file gives the length if the segment leaves the catalog before this reader has seen it sealed.
    Active(Box<dyn File>),
}

/// Frames that are read and not yet applied.
#[derive(Debug)]
struct Group {
    builder: IndexBuilder,
    entries: u32,
    /// `None` until the group has a frame with entries.
    extent: Option<GroupExtent>,
    /// The keys of the entries that change a namespace, a setting or a range. Their frame ends the group.
    system_keys: Vec<Vec<u8>>,
    /// The other segments in which the entries have values, with the end of each value in a linked one.
    references: Vec<(SegmentId, u64)>,
}

/// When and where the frames with entries of a group were written.
#[derive(Clone, Copy, Debug)]
struct GroupExtent {
    /// The time of the first frame.
    time: Timestamp,
    /// The start of the last frame.
    start: LogOffset,
    /// The end of the last frame.
    end: LogOffset,
}

impl Replay for Group {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.builder.frame(segment, offset, header);
        if header.kind.has_entries() {
            self.extent = Some(GroupExtent {
                time: self.extent.map_or(header.time, |extent| extent.time),
                start: segment.log_offset(offset),
                end: segment.log_offset(offset + header.frame_length()),
            });
            self.entries += header.entries;
        }
    }

    fn entry(&mut self, segment: &Arc<Segment>, head: &EntryHead<'_>, layout: &Layout) {
        self.builder.entry(segment, head, layout);
        match head.place {
            Place::External { segment, .. } => self.references.push((segment, 0)),
            Place::Linked(place) => self.references.push((place.segment, place.end())),
            Place::None | Place::Inline { .. } | Place::Compressed { .. } => {}
        }
        if let Subject::System(key) = head.subject
            && !head.is_tombstone()
            && [NAMES, DROPPED, RANGES, SETTINGS].iter().any(|prefix| key.starts_with(prefix))
        {
            self.system_keys.push(key.to_vec());
        }
    }
}

impl Replayer {
    /// Continues a store that was loaded up to `log`. Lowers the pins of its mapped segments.
    pub(super) fn new(
        state: Arc<StoreState>,
        flags: Arc<Flags>,
        log: LogState,
        map_bytes: u64,
    ) -> Result<Self> {
        let catalog = state.log.catalog.current().clone();
        let builder = IndexBuilder::new(0, &Scratch::default()).after_checkpoint();
        let mut replayer = Self {
            state,
            flags,
            log,
            unread: VecDeque::new(),
            offset: segment_header::LENGTH,
            group: Group {
                builder,
                entries: 0,
                extent: None,
                system_keys: Vec::new(),
                references: Vec::new(),
            },
            catalog_generation: catalog.generation,
            newest_segment: catalog.active().map_or(SegmentId(0), |active| active.id),
            map_bytes,
            is_outdated: false,
        };
        for record in catalog.segments.iter().filter(|record| record.kind != SegmentKind::Stream) {
            if record.sealed.is_none()
                && let Some(segment) = replayer.state.log.segments.get(record.id)
            {
                replayer.offset = segment.end();
                replayer.push_unread(segment, record)?;
            }
            replayer.flags.lower(Flag::Pin(record.id))?;
        }
        Ok(replayer)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Lowers the flags that protect a reader without a trusted map of the head.
    pub(crate) fn end_leases(&self) -> Result<()> {
        self.flags.lower(Flag::Scanning)?;
        self.flags.lower(Flag::Polling)
    }

    /// Applies all frames that the head publishes. A writer must have stored it since this store was loaded.
    pub(crate) fn catch_up(&mut self, head: &Head) -> Result<()> {
        let last = FrameNumber(head.load(Word::Frame));
        let active = SegmentId(head.load(Word::Segment));
        if head.load(Word::Catalog) > self.catalog_generation || active > self.newest_segment {
            self.newest_segment = self.newest_segment.max(active);
            self.map_bytes = map_bytes(Some(head), &self.state.options);
            self.read_catalog()?;
        }
        self.replay_to(last)
    }

    /// Adds the segments that the writer has added.
    pub(crate) fn read_catalog(&mut self) -> Result<()> {
        let state = Arc::clone(&self.state);
        let disk = &state.environment.disk;
        let segments = &state.log.segments;
        // The successor of a deposed leader undoes its pending compactions.
        let obsolete = state.log.catalog.obsolete();
        let is_new = |record: &SegmentRecord| {
            record.kind != SegmentKind::Compacted
                && segments.get(record.id).is_none()
                && obsolete.iter().all(|old| old.id != record.id)
        };
        let catalog = pinned_catalog(&**disk, &self.flags, || self.newest_segment, is_new)?;
        // A newer writer may have enabled a feature that this version cannot read.
        let catalog = catalog.filter(|catalog| Identity::decode(&catalog.identity).is_ok());
        let catalog = catalog.ok_or_else(|| self.lost("the catalog is unreadable"))?;
        self.note_sealed(&catalog)?;
        let mut added = Vec::new();
        for record in catalog.segments.iter().filter(|record| is_new(record)) {
            if record.kind == SegmentKind::Stream {
                // Reads open a stream by its name, so its pin stays.
                added.push(Arc::new(Segment::stream(&state.dir, record, Arc::clone(disk), Weak::new())));
                continue;
            }
            let segment = open_new_segment(disk, &state.dir, &state.log.identity, record, self.map_bytes)?;
            segment.advise_random();
            if record.kind == SegmentKind::Log {
                // Searches for commits must not find a frame before it is replayed.
                segment.set_end(segment_header::LENGTH);
                self.push_unread(Arc::clone(&segment), record)?;
            }
            self.flags.lower(Flag::Pin(record.id))?;
            added.push(segment);
        }
        if !added.is_empty() {
            segments.change(added, &[]);
        }
        let listed: BTreeSet<_> = catalog.segments.iter().map(|record| record.id).collect();
        self.is_outdated |= !segments.now().all().map(|segment| segment.id).eq(listed);
        self.catalog_generation = catalog.generation;
        state.log.catalog.follow(catalog);
        Ok(())
    }

    fn push_unread(&mut self, segment: Arc<Segment>, record: &SegmentRecord) -> Result<()> {
        let open = || self.state.environment.disk.open(&segment.path, Access::Read);
        let end = match record.sealed {
            Some(sealed) => End::Sealed(sealed.length),
            None => End::Active(open().map_err(|e| Error::io("open", &segment.path, &e))?),
        };
        self.unread.push_back(UnreadSegment { segment, first_frame: record.first_frame, end });
        Ok(())
    }

    /// Finds out whether the last active segment has ended, and where.
    fn note_sealed(&mut self, catalog: &Catalog) -> Result<()> {
        let Some(last) = self.unread.back_mut() else { return Ok(()) };
        let End::Active(file) = &last.end else { return Ok(()) };
        let id = last.segment.id;
        let replayed = last.segment.end();
        let length = match catalog.segments.iter().find(|record| record.id == id) {
            Some(SegmentRecord { sealed: None, .. }) => return Ok(()),
            Some(SegmentRecord { sealed: Some(sealed), .. }) => sealed.length,
            None if replayed == segment_header::LENGTH
                && catalog.of_kind(SegmentKind::Log).any(|record| record.first_frame == last.first_frame) =>
            {
                // Recovery has dropped the empty segment.
                self.state.log.segments.change([], &[id]);
                replayed
            }
            None => file.length().map_err(|e| Error::io("read the length of", &last.segment.path, &e))?,
        };
        last.end = End::Sealed(length);
        if length < replayed { Err(self.lost("an older Pentad has recovered the log")) } else { Ok(()) }
    }

    /// Reads and applies the frames up to and including `last`.
    fn replay_to(&mut self, last: FrameNumber) -> Result<()> {
        loop {
            while self.unread.get(1).is_some_and(|next| next.first_frame <= self.log.last_frame.next()) {
                self.unread.pop_front();
                self.offset = segment_header::LENGTH;
            }
            if self.log.last_frame >= last {
                return self.apply();
            }
            let unread = self.unread.front().ok_or_else(|| self.lost("the log has no active segment"))?;
            let end = if let End::Sealed(length) = unread.end { length } else { u64::MAX };
            let identity = &self.state.log.identity;
            let header =
                replay_next(&unread.segment, (self.offset, end), identity, &mut self.log, &mut self.group)?;
            self.offset += header.frame_length();
            // A watch reports the expiries between any two commits.
            let is_last = !self.group.system_keys.is_empty() || self.state.wakeups.has_watches();
            if is_last || self.group.entries >= GROUP_ENTRIES {
                self.apply()?;
            }
        }
    }

    /// Adds the group to the indexes and publishes it, as `write/publish.rs` does for a writer.
    fn apply(&mut self) -> Result<()> {
        self.check_references()?;
        let state = &*self.state;
        state.time.raise(self.log.time);
        let tail_before = state.published.tail();
        if let Some(GroupExtent { time, start, end }) = self.group.extent.take() {
            if state.wakeups.has_watches() {
                state.index.reap(time);
                state.watch_window.note_write(end.0 - start.0);
            }
            self.group.entries = 0;
            let tail = self.group.builder.take_tail();
            tail.apply_whole(&state.index, &state.log.segments, state.oldest_snapshot_at(time));
            for key in self.group.system_keys.drain(..) {
                if key.starts_with(SETTINGS) {
                    self.is_outdated = true;
                } else if let Some(range) = RangeKey::decode(&key) {
                    state.index.recall_range(tombstone_of(range, start));
                } else {
                    load_namespace(state, &key)?;
                }
            }
            for commit in state.batches.next().0..=self.log.last_sequence.0 {
                state.batches.push(Sequence(commit));
            }
            state.publish(self.log.last_sequence, end);
        }
        let is_pruned = self.log.retention_watermark > state.batches.oldest_or_next();
        if is_pruned {
            state.batches.prune(self.log.retention_watermark);
        }
        if is_pruned || state.is_retention_due(tail_before, state.published.tail()) {
            state.apply_retention(state.published.tail());
        }
        Ok(())
    }

    /// Fails unless this store can read every value of the group.
    fn check_references(&mut self) -> Result<()> {
        while let Some((id, end)) = self.group.references.pop() {
            let reaches = |segment: &Arc<Segment>| segment.kept_map().is_none_or(|map| end <= map.length());
            let segment = self.state.log.segments.get(id).filter(reaches);
            let segment = segment.ok_or_else(|| self.lost("the file of a value is not mapped"))?;
            segment.set_end(segment.end().max(end));
        }
        Ok(())
    }

    /// Replays the rest of a log whose lock this process has taken. Returns the result that recovery would
    /// have had, or `None` if the store needs a whole open.
    pub(crate) fn finish(&mut self) -> Result<Option<Recovered>> {
        if self.has_unlisted_frames()? {
            return Ok(None);
        }
        self.read_catalog()?;
        let state = Arc::clone(&self.state);
        let mut catalog = state.log.catalog.current().clone();
        let identity = &state.log.identity;
        self.replay_to(catalog.last_frame)?;
        let Some(UnreadSegment { segment, end: End::Active(file), .. }) = self.unread.front() else {
            return Ok(None);
        };
        let length = file.length().map_err(|e| Error::io("read the length of", &segment.path, &e))?;
        let segment = Arc::clone(segment);
        if length > segment.map()?.length() || catalog.of_kind(SegmentKind::Linked).next().is_some() {
            return Ok(None);
        }
        self.log.time = self.log.time.max(catalog.time);
        self.log.durable_watermark = self.log.durable_watermark.max(catalog.durable_watermark);
        self.log.retention_watermark = self.log.retention_watermark.max(catalog.retention_watermark);
        let last_frame = find_last_frame(&segment, (self.offset, length), identity, self.log)?;
        self.replay_to(last_frame)?;
        // The writer begins a new segment, because reads are using the map of this one.
        catalog.closed = false;
        let durable_end = durable_prefix(&segment, identity, &self.log)?;
        let active = Some(ActiveTail {
            segment,
            durable_end,
            durable: self.log,
            undecided: Vec::new(),
            end: self.offset,
            torn_bytes: 0,
        });
        if self.is_outdated {
            return Ok(None);
        }
        let segments = state.log.segments.all();
        Ok(Some(Recovered { catalog, segments, active, state: self.log, unsynced: Vec::new() }))
    }

    /// Whether a writer that was not shared has crashed before it sealed its segments.
    fn has_unlisted_frames(&self) -> Result<bool> {
        let disk = &*self.state.environment.disk;
        let Some(catalog) = catalog_file::load(disk, &self.state.dir)?.catalog else { return Ok(false) };
        let unlisted = unlisted::find(disk, &self.state.dir, &catalog)?;
        Ok(unlisted
            .iter()
            .any(|segment| segment.first_frame.is_some() || segment.record.id <= self.newest_segment))
    }

    fn lost(&self, cause: &str) -> Error {
        Error::damaged(&self.state.dir, 0, format!("a reader cannot follow the log: {cause}"))
    }
}

/// The tombstone of a range whose commit's frame begins at `frame_start`.
fn tombstone_of(RangeKey { id, span }: RangeKey, frame_start: LogOffset) -> RangeTombstone {
    let (commit, _) = id;
    let before =
        View { sequence: Sequence(commit.0.saturating_sub(1)), tail: frame_start, time: Timestamp(0) };
    RangeTombstone { id, span, before, bytes: 0, is_swept: false }
}
