//! `Deadlines`: the deadlines of the watched keys.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

#[derive(Debug, Default)]
pub struct Deadlines {
    by_key: HashMap<Bytes, u64>,
    by_time: BTreeSet<(u64, Bytes)>,
}

impl Deadlines {
    pub fn set(&mut self, key: &[u8], deadline: Option<u64>) {
        self.remove(key);
        if let Some(deadline) = deadline {
            // A copy, because the key may be part of a whole block or message.
            let key = Bytes::copy_from_slice(key);
            self.by_key.insert(key.clone(), deadline);
            self.by_time.insert((deadline, key));
        }
    }

    /// Forgets the deadline of `key`, and returns whether the key had a deadline.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let Some((key, deadline)) = self.by_key.remove_entry(key) else { return false };
        self.by_time.remove(&(deadline, key))
    }

    pub fn first(&self) -> Option<u64> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the first key that has expired at `time`.
    pub fn pop_due(&mut self, time: u64) -> Option<(u64, Bytes)> {
        if self.first()? > time {
            return None;
        }
        let (deadline, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some((deadline, key))
    }
}
