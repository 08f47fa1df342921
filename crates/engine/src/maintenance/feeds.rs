//! Ends the wait of a requested compaction for [feeds](crate::state::feed_holds) that need no older version.
//!
//! After an open from a checkpoint, even a feed that has read all its changes stands before the history. Background work
//! simply waits for it. A requested compaction takes the time to read the keys of the commits in between.

use pentad_core::WatchFilter;
use pentad_core::feeds::Phase;

use super::tasks::Maintenance;
use crate::error::Result;
use crate::state::feed_holds::Feed;
use crate::state::watched_keys::WatchedKeys;

impl Maintenance {
    /// Gives up the versions from before the history, unless a feed needs one. Returns whether one does.
    pub(super) fn keeps_versions_for_feeds(&self) -> Result<bool> {
        let state = &self.state;
        let begin = state.pins.history_begin();
        state.renew_feed_holds();
        let feeds = state.feeds_before_history();
        for feed in &feeds {
            if self.needs_older_versions(feed)? {
                return Ok(true);
            }
        }
        if !feeds.is_empty() {
            state.replayed.forget_before(begin);
        }
        Ok(false)
    }

    fn needs_older_versions(&self, feed: &Feed) -> Result<bool> {
        let state = &self.state;
        let Some(keyspace) = state.keyspace_of(feed)? else { return Ok(false) };
        if matches!(feed.record.phase, Phase::New | Phase::Listing { .. }) {
            return Ok(true);
        }
        let keys = WatchedKeys::new(keyspace, WatchFilter::Prefix(feed.record.prefix.clone()));
        let begin = state.pins.history_begin();
        Ok(state.first_change(keys, feed.position, begin) < begin)
    }
}
