//! The expiry log: the keys that expired recently, for watches. Expiries are not in the log on disk.
//!
//! The index appends a key when it reaps it. Expiries are numbered from 0, and each watch remembers the next
//! number to read. The log is on only while a watch needs it.
//!
//! The log drops its oldest items when it exceeds a limit; a watch that missed one gets [`Forgotten`]. Many
//! keys may expire together, before any watch can read them. So a *burst* has higher limits for ten seconds.
//!
//! Invariant: an expiry is ordered after the last commit that was applied when the key was reaped. The next
//! commit may write the key again.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::format::space::Space;
use crate::numbers::{Sequence, Timestamp};

/// The usual limit on the number of expiries.
const COUNT_MAX: usize = 16_384;
/// The usual limit on the total size of their keys.
const BYTES_MAX: usize = 4 << 20;
/// The usual limits drop no item that is younger than this.
const BURST_NS: u64 = 10_000_000_000;
/// The limit on the number of expiries, however young they are.
const BURST_COUNT_MAX: usize = 1 << 20;
/// The limit on the total size of their keys, however young they are.
const BURST_BYTES_MAX: usize = 64 << 20;

/// A key that has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    pub(crate) space: Space,
    /// The key as the index encodes it.
    pub(crate) key: Bytes,
    pub(crate) deadline: Timestamp,
    /// The last commit before the expiry.
    pub(crate) after: Sequence,
}

/// The log has already dropped the requested expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Forgotten;

/// The most recent expiries, numbered from 0.
#[derive(Debug, Default)]
pub(crate) struct ExpiryLog {
    is_on: bool,
    /// The items, each with the time of its arrival.
    items: VecDeque<(Expiry, Timestamp)>,
    /// The latest time that [`Self::advance`] has noted. New items arrive at this time.
    now: Timestamp,
    first_number: u64,
    /// The total size of the keys in `items`.
    key_bytes: usize,
}

impl ExpiryLog {
    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) fn start(&mut self) {
        self.is_on = true;
    }

    /// Turns logging off, and clears the log.
    pub(crate) fn stop(&mut self) {
        self.is_on = false;
        self.first_number = self.end();
        self.items = VecDeque::new();
        self.key_bytes = 0;
    }

    /// Logs that a key expired after the commit `after`.
    pub(crate) fn log_expiry(&mut self, (space, key): (Space, Bytes), deadline: Timestamp, after: Sequence) {
        if !self.is_on {
            return;
        }
        self.key_bytes += key.len();
        self.items.push_back((Expiry { space, key, deadline, after }, self.now));
        self.trim(BURST_COUNT_MAX, BURST_BYTES_MAX, self.now);
    }

    /// Notes the time, and applies the usual limits to old items.
    #[inline]
    pub(crate) fn advance(&mut self, now: Timestamp) {
        if !self.is_on {
            return;
        }
        self.now = self.now.max(now);
        let burst_start = Timestamp(self.now.0.saturating_sub(BURST_NS));
        self.trim(COUNT_MAX, BYTES_MAX, burst_start);
        // Give back the memory of a burst.
        if self.items.capacity() > 4 * self.items.len().max(COUNT_MAX) {
            self.items.shrink_to_fit();
        }
    }

    /// Drops the oldest items while the log exceeds a limit, but no item that arrived after `until`.
    fn trim(&mut self, count_max: usize, bytes_max: usize, until: Timestamp) {
        while self.items.len() > count_max || self.key_bytes > bytes_max {
            let Some((oldest, _)) = self.items.pop_front_if(|(_, arrival)| *arrival <= until) else { break };
            self.key_bytes -= oldest.key.len();
            self.first_number += 1;
        }
    }

    /// The number of the next expiry.
    pub(crate) fn end(&self) -> u64 {
        self.first_number + self.items.len() as u64
    }

    /// The expiry with this number, or `None` if it has not happened yet.
    pub(crate) fn get(&self, number: u64) -> Result<Option<Expiry>, Forgotten> {
        let at = number.checked_sub(self.first_number).ok_or(Forgotten)?;
        let item = usize::try_from(at).ok().and_then(|at| self.items.get(at));
        Ok(item.map(|(expiry, _)| expiry.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST_BYTES_MAX, BURST_NS, BYTES_MAX, COUNT_MAX, ExpiryLog, Forgotten, Space};
    use crate::numbers::{Sequence, Timestamp};

    #[test]
    fn f12_the_expiry_log_numbers_its_items_and_drops_the_oldest() {
        let mut log = ExpiryLog::default();
        let log_expiry = |log: &mut ExpiryLog, name: &[u8]| {
            log.log_expiry((Space::Keys, name.to_vec().into()), Timestamp(5), Sequence(7));
        };

        // Only a log that is on records expiries.
        log_expiry(&mut log, b"nobody listens");
        log.start();
        log.advance(Timestamp(5));
        assert_eq!((log.end(), log.get(0)), (0, Ok(None)));
        log_expiry(&mut log, b"first");
        let first = log.get(0).unwrap().unwrap();
        assert_eq!((&first.key[..], first.deadline, first.after), (&b"first"[..], Timestamp(5), Sequence(7)));

        // One item too many. The first item arrived at time 5, so at `BURST_NS` it is still young enough to
        // stay.
        for _ in 0..COUNT_MAX {
            log_expiry(&mut log, b"more");
        }
        log.advance(Timestamp(BURST_NS));
        assert_eq!(log.get(0), Ok(Some(first)), "a watch has time to read a burst");
        log.advance(Timestamp(2 * BURST_NS));
        assert_eq!(log.get(0), Err(Forgotten));
        assert!(log.get(1).unwrap().is_some() && log.get(log.end()) == Ok(None));

        // These keys exceed the 64 MiB of a burst. Later, only 64 of them fit into the usual 4 MiB.
        let long = vec![b'k'; 65_535];
        for _ in 0..1_100 {
            log_expiry(&mut log, &long);
        }
        assert!(log.key_bytes <= BURST_BYTES_MAX);
        log.advance(Timestamp(3 * BURST_NS));
        assert!(log.items.len() < 70 && log.key_bytes <= BYTES_MAX);

        // Turning the log off drops the items, but keeps the numbering.
        let end = log.end();
        log.stop();
        assert_eq!((log.end(), log.get(end), log.get(end - 1)), (end, Ok(None), Err(Forgotten)));
    }
}
