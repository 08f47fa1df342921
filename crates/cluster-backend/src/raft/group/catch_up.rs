//! Keeps the log that a member needs after its snapshot, and notices a member that cannot catch up.
//!
//! Without that log, the member would need the next snapshot as soon as it has installed one.
//!
//! Invariant: the kept log is at most as long as the snapshot, or as the usual limit if that is more. A longer log
//! would take longer to send than a new snapshot. A leader whose disk fills up keeps no such log.

use std::time::Duration;

use super::handle::Group;
use super::state::{CatchUp, PROMOTION_LAG_MAX, State};
use crate::env;
use crate::planted::{Bug, planted};

/// A transfer runs this long before its speed is compared with that of the writes.
const COMPARISON_TIME_MIN: Duration = Duration::from_secs(10);

impl Group {
    /// Lowers `cut`, the last entry that a snapshot at `index` would purge, for the members that catch up.
    pub(super) fn spare_catch_ups(&self, index: u64, cut: u64) -> u64 {
        let mut lowered = cut;
        let State { members, purged, .. } = self.state();
        for member in members {
            let Some(catch_up) = member.replication.catch_up else { continue };
            if !member.is_responsive(self.timing.silent_max()) || planted(Bug::PurgeIgnoresTransfer) {
                continue;
            }
            let position = catch_up.index.max(member.matched.unwrap_or(0));
            let bytes_max = self.log_settings.kept_bytes.max(catch_up.snapshot_bytes);
            // A member behind the purged entries needs another snapshot in any case.
            if position >= cut || Some(position) < purged {
                continue;
            }
            if self.space().is_scarce() || self.log.cut_for(index, bytes_max) > Some(position) {
                self.followers.update_catch_up(member.info.id, |catch_up| catch_up.is_outrun = true);
            } else {
                lowered = lowered.min(position);
            }
        }
        lowered
    }

    /// Ends the records of the members that have caught up, and marks those that fall behind the writes.
    pub(crate) fn review_catch_ups(&self, state: &State) {
        for member in &state.members {
            let Some(catch_up) = member.replication.catch_up else { continue };
            if catch_up.last_log.is_none() {
                self.followers.update_catch_up(member.info.id, |catch_up| catch_up.last_log = state.last_log);
            } else if member.matched >= Some(catch_up.index) {
                if member.matched >= state.purged && member.replication.lag <= PROMOTION_LAG_MAX {
                    self.followers.end_catch_up(member.info.id);
                }
            } else if member.is_responsive(self.timing.silent_max())
                && self.log_outruns_transfer(state, &catch_up)
            {
                self.followers.update_catch_up(member.info.id, |catch_up| catch_up.is_outrun = true);
            }
        }
    }

    /// Whether the log has grown by more bytes than a running transfer has sent.
    fn log_outruns_transfer(&self, state: &State, catch_up: &CatchUp) -> bool {
        let is_running = catch_up.reused_bytes + catch_up.sent_bytes < catch_up.snapshot_bytes;
        if !is_running || env::now() - catch_up.begun < COMPARISON_TIME_MIN {
            return false;
        }
        let last = state.last_log.unwrap_or(0);
        self.log.cut_for(last, catch_up.sent_bytes) > catch_up.last_log
    }
}
