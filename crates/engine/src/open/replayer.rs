//! Keeps a read-only store up to date: applies the frames that another process appends.
//!
//! The writer publishes its last frame in the head file. When the head file has changed, the follower of
//! `processes/` calls [`Replayer::catch_up`], which takes these steps:
//!
//! 1. If the writer has a new segment or a new catalog, read the catalog and map the new segments.
//! 2. Read the new frames, and collect their entries in a group.
//! 3. Apply the group to the indexes, and publish it to the readers of this process. A long backlog takes
//!    several groups.
//!
//! If this process takes over as the writer, [`Replayer::finish`] reads the rest of the log in place of a
//! recovery.
//!
//! The replayer does not follow compactions. It keeps the maps of their inputs, and reports that it is
//! outdated. The follower then opens the store again.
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
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::entry::{EntryHeader, Layout, Place, Subject};
use crate::format::frame::FrameHeader;
use crate::format::identity::Identity;
use crate::format::range::{RANGES, RangeKey};
use crate::format::segment_header::{self, SegmentKind};
use crate::index::{RangeTombstone, View};
use crate::log::catalog_file;
use crate::log::head::{Flag, Flags, HeadFile, Word};
use crate::log::recovery::followed::{durable_prefix, find_last_frame, open_new_segment, replay_next};
use crate::log::recovery::{ActiveTail, LogState, Recovered, Replay};
use crate::log::sealing::unlisted;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
use crate::read::system_entries::SETTINGS;
use crate::state::namespaces::{DROPPED, NAMES};
use crate::state::store_state::StoreState;

/// A group is applied at the latest when it has this many entries.
const GROUP_ENTRIES: u32 = 4096;

/// A reader's position in the log.
#[derive(Debug)]
pub(crate) struct Replayer {
    state: Arc<StoreState>,
    flags: Arc<Flags>,
    /// The state of the log after the last frame that was read.
    log: LogState,
    /// The log segments, beginning with the segment that has the next frame.
    unread: VecDeque<UnreadSegment>,
    /// The offset of the next frame in its segment.
    offset: u64,
    group: Group,
    /// The generation of the last catalog that was read.
    catalog_generation: u64,
    /// The newest log segment that this reader knows of. The catalog on disk may not list it yet.
    newest_segment: SegmentId,
    /// The least length of the map of a new segment, which may still grow.
    map_bytes: u64,
    /// Whether an open would find other segments or settings than this store has.
    is_outdated: bool,
}

/// A log segment that has frames to replay, or may get some.
#[derive(Debug)]
struct UnreadSegment {
    segment: Arc<Segment>,
    first_frame: FrameNumber,
    end: End,
}

/// Where the frames of a log segment end.
#[derive(Debug)]
enum End {
    /// At this offset.
    Sealed(u64),
    /// The writer may still append. The open file gives the final length if a compaction removes the segment
    /// from the catalog before this reader has seen it sealed.
    Active(Box<dyn File>),
}

/// Frames that are read and not yet applied.
#[derive(Debug)]
struct Group {
    builder: IndexBuilder,
    /// The number of entries in `builder`.
    entries: u32,
    /// `None` until the group has a frame with entries.
    extent: Option<GroupExtent>,
    /// The keys of the entries that change a namespace or a setting, or delete a range. A frame with such an
    /// entry is the last one of its group.
    system_keys: Vec<Vec<u8>>,
    /// The other segments in which the entries have their values. Each is a stream or a linked segment. The
    /// number is the end of the value in a linked segment, and 0 for a stream.
    references: Vec<(SegmentId, u64)>,
}

/// When and where a group was written. Only frames with entries count.
#[derive(Clone, Copy, Debug)]
struct GroupExtent {
    first_time: Timestamp,
    last_frame_start: LogOffset,
    last_frame_end: LogOffset,
}

impl Replay for Group {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.builder.frame(segment, offset, header);
        if header.kind.has_entries() {
            self.extent = Some(GroupExtent {
                first_time: self.extent.map_or(header.time, |extent| extent.first_time),
                last_frame_start: segment.log_offset(offset),
                last_frame_end: segment.log_offset(offset + header.frame_length()),
            });
            self.entries += header.entries;
        }
    }

    fn entry(&mut self, segment: &Arc<Segment>, entry_header: &EntryHeader<'_>, layout: &Layout) {
        self.builder.entry(segment, entry_header, layout);
        match entry_header.place {
            Place::External { segment, .. } => self.references.push((segment, 0)),
            Place::Linked(place) => self.references.push((place.segment, place.end())),
            Place::None | Place::Inline { .. } | Place::Compressed { .. } => {}
        }
        if let Subject::System(key) = entry_header.subject
            && !entry_header.is_tombstone()
            && [NAMES, DROPPED, RANGES, SETTINGS].iter().any(|prefix| key.starts_with(prefix))
        {
            self.system_keys.push(key.to_vec());
        }
    }
}

impl Replayer {
    /// Continues a store that was loaded up to `log`.
    ///
    /// Lowers the pins of its mapped segments. A pin keeps the writer from removing a file, and a mapped file
    /// stays readable without one.
    pub(super) fn new(
        state: Arc<StoreState>,
        flags: Arc<Flags>,
        log: LogState,
        map_bytes: u64,
    ) -> Result<Self> {
        let catalog = state.log.catalog.current().clone();
        // This builder only collects entries and never builds an index, so it needs no hash secret.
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
        for description in
            catalog.segments.iter().filter(|description| description.kind != SegmentKind::Stream)
        {
            // The replay continues at the end of the active segment.
            if description.sealed.is_none()
                && let Some(segment) = replayer.state.log.segments.get(description.id)
            {
                replayer.offset = segment.end();
                replayer.push_unread(segment, description)?;
            }
            replayer.flags.lower(Flag::Pin(description.id))?;
        }
        Ok(replayer)
    }

    /// Whether the store should be opened again, to release compacted segments or to apply new settings.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Lowers the flags that delay a writer while this reader has no reliable map of the head file. Until
    /// then the reader polls the file, and trusts each look for a short time, a lease
    /// (`processes/head_reader.rs`).
    pub(crate) fn end_leases(&self) -> Result<()> {
        self.flags.lower(Flag::Scanning)?;
        self.flags.lower(Flag::Polling)
    }

    /// Applies all frames that the head file publishes. A writer must have updated the head file since this
    /// store was loaded.
    pub(crate) fn catch_up(&mut self, head: &HeadFile) -> Result<()> {
        let last = FrameNumber(head.load(Word::Frame));
        let active = SegmentId(head.load(Word::Segment));
        if head.load(Word::Catalog) > self.catalog_generation || active > self.newest_segment {
            self.newest_segment = self.newest_segment.max(active);
            self.map_bytes = map_bytes(Some(head), &self.state.options);
            self.read_catalog()?;
        }
        self.replay_to(last)
    }

    /// Reads the catalog, and adds the segments that the writer has added, except for the outputs of
    /// compactions.
    pub(crate) fn read_catalog(&mut self) -> Result<()> {
        let state = Arc::clone(&self.state);
        let disk = &state.environment.disk;
        let segments = &state.log.segments;
        // A writer that has lost its role may have pending compactions. Its successor undoes them, so their
        // inputs return to the catalog. They must not be replayed as new segments.
        let obsolete = state.log.catalog.obsolete();
        let is_new = |description: &SegmentDescription| {
            description.kind != SegmentKind::Compacted
                && segments.get(description.id).is_none()
                && obsolete.iter().all(|old| old.id != description.id)
        };
        let catalog = pinned_catalog(&**disk, &self.flags, || self.newest_segment, is_new)?;
        // A newer writer may have enabled a feature that this version cannot read.
        let catalog = catalog.filter(|catalog| Identity::decode(&catalog.identity).is_ok());
        let catalog = catalog.ok_or_else(|| self.cannot_follow("the catalog is unreadable"))?;
        self.note_sealed(&catalog)?;

        let mut added = Vec::new();
        for description in catalog.segments.iter().filter(|description| is_new(description)) {
            added.push(self.open_segment(description)?);
        }
        if !added.is_empty() {
            segments.change(added, &[]);
        }

        let catalog_ids: BTreeSet<_> = catalog.segments.iter().map(|description| description.id).collect();
        let has_same_segments = segments.now().all().map(|segment| segment.id).eq(catalog_ids);
        self.is_outdated |= !has_same_segments;
        self.catalog_generation = catalog.generation;
        state.log.catalog.follow(catalog);
        Ok(())
    }

    /// Opens a segment that is new in the catalog and pinned. A log segment is also queued for the replay.
    fn open_segment(&mut self, description: &SegmentDescription) -> Result<Arc<Segment>> {
        let state = &self.state;
        let disk = &state.environment.disk;
        if description.kind == SegmentKind::Stream {
            // Reads open a stream by its name, so its pin stays.
            return Ok(Arc::new(Segment::stream(&state.dir, description, Arc::clone(disk), Weak::new())));
        }
        let segment = open_new_segment(disk, &state.dir, &state.log.identity, description, self.map_bytes)?;
        segment.advise_random();
        if description.kind == SegmentKind::Log {
            // Searches for commits must not find a frame before it is replayed.
            segment.set_end(segment_header::LENGTH);
            self.push_unread(Arc::clone(&segment), description)?;
        }
        self.flags.lower(Flag::Pin(description.id))?;
        Ok(segment)
    }

    /// Queues a log segment for the replay.
    fn push_unread(&mut self, segment: Arc<Segment>, description: &SegmentDescription) -> Result<()> {
        let open = || self.state.environment.disk.open(&segment.path, Access::Read);
        let end = match description.sealed {
            Some(sealed) => End::Sealed(sealed.length),
            None => End::Active(open().map_err(|e| Error::io("open", &segment.path, &e))?),
        };
        self.unread.push_back(UnreadSegment { segment, first_frame: description.first_frame, end });
        Ok(())
    }

    /// Finds out from `catalog` whether the segment that this reader knows as active has ended, and where.
    fn note_sealed(&mut self, catalog: &Catalog) -> Result<()> {
        let Some(last) = self.unread.back_mut() else { return Ok(()) };
        let End::Active(file) = &last.end else { return Ok(()) };
        let id = last.segment.id;
        let replayed_end = last.segment.end();
        // Recovery drops an empty segment, and begins another one with the same first frame.
        let was_replaced_empty = || {
            replayed_end == segment_header::LENGTH
                && catalog
                    .of_kind(SegmentKind::Log)
                    .any(|description| description.first_frame == last.first_frame)
        };
        let length = match catalog.segments.iter().find(|description| description.id == id) {
            Some(SegmentDescription { sealed: None, .. }) => return Ok(()),
            Some(SegmentDescription { sealed: Some(sealed), .. }) => sealed.length,
            None if was_replaced_empty() => {
                self.state.log.segments.change([], &[id]);
                replayed_end
            }
            // The segment was sealed and compacted since the last catalog that this reader saw.
            None => file.length().map_err(|e| Error::io("read the length of", &last.segment.path, &e))?,
        };
        last.end = End::Sealed(length);
        if length < replayed_end {
            return Err(self.cannot_follow("an older Pentad has recovered the log"));
        }
        Ok(())
    }

    /// Reads and applies the frames up to and including `last`.
    fn replay_to(&mut self, last: FrameNumber) -> Result<()> {
        loop {
            // Moves on to the segment that has the next frame.
            while self.unread.get(1).is_some_and(|next| next.first_frame <= self.log.last_frame.next()) {
                self.unread.pop_front();
                self.offset = segment_header::LENGTH;
            }
            if self.log.last_frame >= last {
                return self.apply();
            }
            let unread =
                self.unread.front().ok_or_else(|| self.cannot_follow("the log has no active segment"))?;
            let end = if let End::Sealed(length) = unread.end { length } else { u64::MAX };
            let identity = &self.state.log.identity;
            let header =
                replay_next(&unread.segment, (self.offset, end), identity, &mut self.log, &mut self.group)?;
            self.offset += header.frame_length();
            // With watches, each frame is a group of its own, because a watch reports the expiries between
            // any two commits.
            let ends_group = !self.group.system_keys.is_empty() || self.state.wakeups.has_watches();
            if ends_group || self.group.entries >= GROUP_ENTRIES {
                self.apply()?;
            }
        }
    }

    /// Adds the group to the indexes, and makes its commits visible. Then applies the retention: this reader
    /// forgets the commits that the writer has pruned.
    fn apply(&mut self) -> Result<()> {
        self.check_references()?;
        self.state.time.raise(self.log.time);
        let tail_before = self.state.published.tail();
        if let Some(extent) = self.group.extent.take() {
            self.publish_group(extent)?;
        }
        let state = &*self.state;
        let is_pruned = self.log.retention_watermark > state.batches.oldest_or_next();
        if is_pruned {
            state.batches.prune(self.log.retention_watermark);
        }
        if is_pruned || state.is_retention_due(tail_before, state.published.tail()) {
            state.apply_retention(state.published.tail());
        }
        Ok(())
    }

    /// Applies and publishes a group that has entries, and leaves the group empty.
    fn publish_group(&mut self, extent: GroupExtent) -> Result<()> {
        let GroupExtent { first_time, last_frame_start, last_frame_end } = extent;
        let state = &*self.state;
        if state.wakeups.has_watches() {
            // Watches must report the keys that expired before this commit ahead of it.
            state.index.reap(first_time);
            state.watch_window.note_write(last_frame_end.0 - last_frame_start.0);
        }
        self.group.entries = 0;
        let new_entries = self.group.builder.take_tail();
        new_entries.apply_whole(&state.index, &state.log.segments, state.oldest_snapshot_at(first_time));
        // All these keys come from the last frame of the group.
        for key in self.group.system_keys.drain(..) {
            if key.starts_with(SETTINGS) {
                self.is_outdated = true;
            } else if let Some(range) = RangeKey::decode(&key) {
                state.index.recall_range(tombstone_of(range, last_frame_start));
            } else {
                load_namespace(state, &key)?;
            }
        }
        for commit in state.batches.next().0..=self.log.last_sequence.0 {
            state.batches.push(Sequence(commit));
        }
        state.publish(self.log.last_sequence, last_frame_end);
        Ok(())
    }

    /// Fails unless this store can read every value of the group. Extends each linked segment to the end of
    /// its new values.
    fn check_references(&mut self) -> Result<()> {
        while let Some((id, end)) = self.group.references.pop() {
            let maps_value =
                |segment: &Arc<Segment>| segment.kept_map().is_none_or(|map| end <= map.length());
            let segment = self.state.log.segments.get(id).filter(maps_value);
            let segment = segment.ok_or_else(|| self.cannot_follow("the file of a value is not mapped"))?;
            segment.set_end(segment.end().max(end));
        }
        Ok(())
    }

    /// Replays the rest of a log whose lock this process has taken, and returns the result that recovery
    /// would have had. Returns `None` if the caller must open the store anew, which is so in these cases:
    ///
    /// - The log continues in segments that the catalog does not list.
    /// - The log has no active segment, or that segment has outgrown the map of this reader.
    /// - The store has linked segments.
    /// - This store is outdated.
    pub(crate) fn finish(&mut self) -> Result<Option<Recovered>> {
        if self.has_unlisted_frames()? {
            return Ok(None);
        }
        self.read_catalog()?;
        let state = Arc::clone(&self.state);
        let mut catalog = state.log.catalog.current().clone();
        let identity = &state.log.identity;
        self.replay_to(catalog.last_frame)?;

        // The catalog does not say where the active segment ends, so that must be searched.
        let Some(UnreadSegment { segment, end: End::Active(file), .. }) = self.unread.front() else {
            return Ok(None);
        };
        let length = file.length().map_err(|e| Error::io("read the length of", &segment.path, &e))?;
        let segment = Arc::clone(segment);
        let has_outgrown_map = length > segment.map()?.length();
        let has_linked_segments = catalog.of_kind(SegmentKind::Linked).next().is_some();
        if has_outgrown_map || has_linked_segments {
            return Ok(None);
        }
        self.log.time = self.log.time.max(catalog.time);
        self.log.durable_watermark = self.log.durable_watermark.max(catalog.durable_watermark);
        self.log.retention_watermark = self.log.retention_watermark.max(catalog.retention_watermark);
        let last_frame = find_last_frame(&segment, (self.offset, length), identity, self.log)?;
        self.replay_to(last_frame)?;

        // A log that does not count as closed makes the writer begin a new segment. It must not append to
        // this segment, because reads are using its map.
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

    /// Whether the log continues in segments that the catalog does not list, or this reader has mapped such a
    /// segment. An unshared writer leaves them if it crashes before it has sealed its full segments.
    fn has_unlisted_frames(&self) -> Result<bool> {
        let disk = &*self.state.environment.disk;
        let Some(catalog) = catalog_file::load(disk, &self.state.dir)?.catalog else { return Ok(false) };
        let unlisted = unlisted::find(disk, &self.state.dir, &catalog)?;
        Ok(unlisted.iter().any(|segment| {
            let is_known_here = segment.description.id <= self.newest_segment;
            segment.first_frame.is_some() || is_known_here
        }))
    }

    /// The error of a reader that cannot go on.
    fn cannot_follow(&self, cause: &str) -> Error {
        Error::damaged(&self.state.dir, 0, format!("a reader cannot follow the log: {cause}"))
    }
}

/// The tombstone of a range whose commit's frame begins at `frame_start`. The tombstone hides the entries of
/// the view right before that commit.
fn tombstone_of(RangeKey { id, span }: RangeKey, frame_start: LogOffset) -> RangeTombstone {
    let (commit, _) = id;
    let before =
        View { sequence: Sequence(commit.0.saturating_sub(1)), tail: frame_start, time: Timestamp(0) };
    RangeTombstone { id, span, before, bytes: 0, is_swept: false }
}
