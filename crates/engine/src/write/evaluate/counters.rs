//! Plans the two kinds of increments.

use pentad_core::counters;

use super::current_state::LiveEntry;
use super::{Evaluation, Plan};
use crate::error::Result;
use crate::log::frame_entry::PayloadBytes;
use crate::numbers::Timestamp;
use crate::write::batch::Expiry;
use crate::write::item::ItemValue;

impl<'g> Evaluation<'g> {
    /// Keeps the deadline, and refuses an overflow. Only a new counter gets `expiry`.
    pub(super) fn increment(
        &mut self,
        plan: &mut Plan<'g>,
        key: &'g [u8],
        delta: i64,
        expiry: Expiry,
    ) -> Result<()> {
        let (number, deadline) = match self.find_key(key) {
            Some(found) => (self.number_of(key, &found)?, found.deadline),
            None => (0, self.deadline(expiry, None)),
        };
        self.put_counter(plan, key, counters::add(key, number, delta)?, deadline);
        Ok(())
    }

    /// Clears the deadline, and saturates. These are the rules of `KvBackend`.
    pub(super) fn saturating_increment(
        &mut self,
        plan: &mut Plan<'g>,
        key: &'g [u8],
        delta: i64,
    ) -> Result<()> {
        let number = match self.find_key(key) {
            Some(found) => self.number_of(key, &found)?,
            None => 0,
        };
        self.put_counter(plan, key, number.saturating_add(delta), None);
        Ok(())
    }

    fn number_of(&self, key: &[u8], found: &LiveEntry<'g>) -> Result<i64> {
        // The outer error comes from the read, and the inner one from the parse.
        self.with_bytes(key, found, |bytes: &[u8]| counters::parse(key, bytes))?
    }

    fn put_counter(&mut self, plan: &mut Plan<'g>, key: &'g [u8], sum: i64, deadline: Option<Timestamp>) {
        let value = ItemValue::Owned(PayloadBytes::Owned(sum.to_string().into()));
        self.add(plan, self.item(key, value, deadline));
        plan.counter = Some(sum);
    }
}
