//! Keeps the commits and the previous values that named feeds have not acknowledged.
//!
//! The positions are ordinary entries ([`pentad_core::feeds`]), so each replica and each process finds them by itself.
//! The oldest position within the bound is the *hold*. Neither the retention nor the limit on the history passes it, but
//! an explicit prune does.
//!
//! An index from a checkpoint has no history. A feed then reads its previous values from a replay of the log, and
//! compaction waits until the feed has passed the commits from before the open.
//!
//! Invariants:
//! - A hold never makes a write fail. The store ignores a feed that keeps too much of the disk, and that feed is lost.
//! - The cached hold is never later than the true one: positions only rise, and a new feed begins after the last reading.

use std::ops::ControlFlow;
use std::sync::PoisonError;

use pentad_core::feeds::{FEEDS, FeedStatus, Phase, Record, split_record_key};

use super::log_holds::HELD_BYTES_MAX;
use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Result;
use crate::format::keyspace::{Keyspace, prefix_bounds};
use crate::index::{Direction, View};
use crate::numbers::{LogOffset, Sequence};

/// Commits read the records again after this many bytes of the log, and `BYTES_PER_FEED` more for each feed.
const READING_BYTES: u64 = 32 << 10;
const BYTES_PER_FEED: u64 = 4 << 10;
/// Feeds hold nothing on a disk with room for fewer segments than this.
const FREE_SEGMENTS_MIN: u64 = 2;

/// The last reading of the records.
#[derive(Debug, Default)]
pub(crate) struct FeedHolds(Mutex<Option<Reading>>);

#[derive(Debug)]
struct Reading {
    /// The commit after the state that was read.
    next: Sequence,
    /// The end of the log at which the reading is out of date.
    renewal: LogOffset,
    /// The feeds within the bound, oldest position first.
    holders: Vec<Feed>,
}

/// The record of a feed.
#[derive(Clone, Debug)]
pub(crate) struct Feed {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) record: Record,
    /// The oldest commit that the feed needs.
    pub(crate) position: Sequence,
}

impl StoreState {
    /// The oldest commit that the retention must keep for feeds; `None` in a store that never had one.
    pub(crate) fn feed_hold(&self) -> Option<Sequence> {
        self.with_reading(|reading| {
            reading.holders.first().map_or(reading.next, |oldest| oldest.position.min(reading.next))
        })
    }

    /// Makes the next question read the records, although the log has hardly grown.
    pub(crate) fn renew_feed_holds(&self) {
        if self.namespaces.had_feeds()
            && let Some(reading) = &mut *self.last_reading()
        {
            reading.renewal = LogOffset(0);
        }
    }

    /// Whether a feed holds any commit.
    pub(crate) fn has_holding_feed(&self) -> bool {
        self.with_reading(|reading| !reading.holders.is_empty()).unwrap_or(false)
    }

    /// The feeds that may need versions from before the history, which only the log still has.
    pub(crate) fn feeds_before_history(&self) -> Vec<Feed> {
        let mut feeds = Vec::new();
        self.with_reading(|reading| {
            let begin = self.pins.history_begin();
            if self.replayed.first() < begin {
                let earlier = reading.holders.iter().take_while(|feed| feed.position < begin);
                feeds.extend(earlier.cloned());
            }
        });
        feeds
    }

    /// Whether a feed needs a replay of the log for the previous values of `commit`, and can have one.
    pub(crate) fn replays_for_feed(&self, commit: Sequence) -> bool {
        let is_on_disk = self.batches.retains(commit) && commit >= self.replayed.first();
        is_on_disk
            && commit < self.pins.history_begin()
            && self.feed_hold().is_some_and(|hold| hold <= commit)
    }

    /// All feeds of the store, in the order of their namespaces and names.
    pub(crate) fn feed_statuses(&self) -> Result<Vec<FeedStatus>> {
        let (feeds, view) = self.read_feeds()?;
        let status_of = |feed: Result<Feed>| {
            let feed = feed?;
            // The commit that has stored a position is no change for a consumer.
            let lag = view.sequence.0.saturating_sub(feed.record.next);
            let held_bytes = self.bytes_held_by(&feed, view)?;
            Ok(FeedStatus { namespace: feed.namespace, name: feed.name, lag, held_bytes })
        };
        feeds.into_iter().map(status_of).collect()
    }

    /// The keyspace that a feed follows; `None` if its namespace was dropped.
    pub(crate) fn keyspace_of(&self, feed: &Feed) -> Result<Option<Keyspace>> {
        if feed.namespace.is_empty() {
            Ok(Some(Keyspace::OWN))
        } else {
            self.namespaces.find(&feed.namespace)
        }
    }

    fn last_reading(&self) -> MutexGuard<'_, Option<Reading>> {
        self.feed_holds.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `ask` with a recent reading; `None` in a store that never had a feed.
    #[inline]
    fn with_reading<T>(&self, ask: impl FnOnce(&Reading) -> T) -> Option<T> {
        if !self.namespaces.had_feeds() {
            return None;
        }
        let mut last = self.last_reading();
        let tail = self.published.tail();
        let is_pruned = |feed: &Feed| feed.position < self.batches.oldest_or_next();
        last.take_if(|reading| tail >= reading.renewal || reading.holders.first().is_some_and(is_pruned));
        Some(ask(last.get_or_insert_with(|| self.new_reading())))
    }

    #[cold]
    fn new_reading(&self) -> Reading {
        let (records, view) = self.read_feeds().unwrap_or_else(|error| (vec![Err(error)], self.view()));
        let renewal = LogOffset(view.tail.0 + READING_BYTES + records.len() as u64 * BYTES_PER_FEED);
        // A feed that cannot be read holds nothing, and the others keep their holds.
        let mut failure = Ok(());
        let mut is_true =
            |answer: Result<bool>| answer.map_err(|error| failure = Err(error)).unwrap_or(false);
        let mut holders = Vec::new();
        for record in records {
            let can_continue = record.as_ref().map_err(Clone::clone).and_then(|feed| {
                Ok(feed.position >= self.batches.oldest_or_next() && self.keyspace_of(feed)?.is_some())
            });
            if is_true(can_continue) {
                holders.extend(record);
            }
        }
        holders.sort_by_key(|feed| feed.position);
        let bytes_max = self.feed_bytes_max();
        let fits = |feed: &Feed| Ok(self.bytes_held_by(feed, view)?.is_some_and(|bytes| bytes <= bytes_max));
        let first_within_bound = holders.iter().position(|feed| is_true(fits(feed)));
        holders.drain(..first_within_bound.unwrap_or(holders.len()));
        self.background_errors.record("reading the positions of the feeds", failure);
        Reading { next: view.sequence.next(), renewal, holders }
    }

    /// The bound on the log that a feed holds.
    fn feed_bytes_max(&self) -> u64 {
        match self.log.reserve.free_bytes() {
            // A feed also keeps deleted entries, whose space a nearly full disk needs.
            Some(free_bytes) if free_bytes < FREE_SEGMENTS_MIN * self.segment_bytes() => 0,
            Some(free_bytes) => HELD_BYTES_MAX.min(free_bytes / 2),
            None => HELD_BYTES_MAX,
        }
    }

    /// The bytes of the log from the position of a feed on, with their streams; `None` if that commit is pruned.
    fn bytes_held_by(&self, feed: &Feed, view: View) -> Result<Option<u64>> {
        if feed.position > view.sequence {
            return Ok(Some(0));
        }
        let Some(first) = self.find_commit(feed.position, None)? else { return Ok(None) };
        let table = self.log.segments.held();
        let logs = table.logs().iter().filter(|log| log.id >= first.segment);
        let stream_bytes: u64 = logs.map(|log| table.stream_bytes(log)).sum();
        Ok(Some(
            view.tail.0.saturating_sub(first.log_offset.0)
                + stream_bytes
                + self.linked_bytes_from(first.segment),
        ))
    }

    /// The records of the present state, and the view of that state.
    fn read_feeds(&self) -> Result<(Vec<Result<Feed>>, View)> {
        let view = self.pins.pin(|| self.view());
        let feeds = match self.namespaces.find(FEEDS) {
            Ok(Some(keyspace)) => self.read_feeds_at(keyspace, view),
            found => found.map(|_| Vec::new()),
        };
        self.pins.unpin(view);
        Ok((feeds?, view))
    }

    fn read_feeds_at(&self, keyspace: Keyspace, view: View) -> Result<Vec<Result<Feed>>> {
        self.prepare_scan(keyspace)?;
        let (lower, upper) = prefix_bounds(&keyspace.full(b""));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let mut keys = Vec::new();
        self.index.scan(keyspace.keys(), bounds, view, Direction::Forward, |_, entry| {
            keys.extend(entry.key.get(Keyspace::BYTES..).map(<[u8]>::to_vec));
            ControlFlow::Continue(())
        });
        Ok(keys.iter().filter_map(|key| self.read_feed(keyspace, key, view).transpose()).collect())
    }

    /// `None` for an entry that is no record, because a user can write any bytes into the namespace.
    fn read_feed(&self, keyspace: Keyspace, key: &[u8], view: View) -> Result<Option<Feed>> {
        let Some((namespace, name)) = split_record_key(key) else { return Ok(None) };
        let Some((value, written)) = self.value_and_commit(keyspace, key, view)? else { return Ok(None) };
        let Some(record) = Record::decode(&value) else { return Ok(None) };
        // A new feed lists a state after its record, however long the commit of that record has taken.
        let position = if record.phase == Phase::New { written } else { Sequence(record.oldest_needed()) };
        Ok(Some(Feed { namespace: namespace.to_owned(), name: name.to_owned(), record, position }))
    }
}
