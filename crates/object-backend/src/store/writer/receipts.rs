//! Receipts: the outcomes of batches with a request id. A repeated batch gets its first outcome, from any writer.
//!
//! Invariant: a receipt is in the same write as its batch.

use bytes::{Buf as _, BufMut as _, Bytes};
use pentad_keyspace::{Batch, Outcome};
use slatedb::config::{PutOptions, Ttl};

use super::Writer;
use crate::error::{Error, ErrorKind, Result};
use crate::store::layout::{self, Space};
use crate::store::reading::{self, unread};

/// After this time a compaction may remove a receipt.
const LIFETIME_MS: u64 = 3_600_000;

impl Writer<'_> {
    /// Applies a batch, unless its request id has a receipt. In that case it returns the recorded outcome.
    pub(in crate::store) async fn apply_once(&mut self, space: Space, batch: &Batch) -> Result<Outcome> {
        let Some(request) = &batch.request else { return self.apply(space, batch).await };
        let row = layout::row(layout::RECEIPT, &[request]);
        if let Some(receipt) = reading::get(self.rows, &row).await? {
            return decode(receipt).ok_or_else(|| Error::new(ErrorKind::Damaged, "a receipt ends early"));
        }
        let outcome = self.apply(space, batch).await?;
        self.written += 1;
        let options = PutOptions { ttl: Ttl::ExpireAfterMillis(LIFETIME_MS) };
        self.rows.put_with_options(row, encode(&outcome), &options).map_err(|error| unread(&error))?;
        Ok(outcome)
    }
}

fn encode(Outcome { applied, sequence, tail, deleted, renewed, counter, previous }: &Outcome) -> Vec<u8> {
    let mut bytes = vec![u8::from(*applied), u8::from(counter.is_some())];
    for number in [sequence.unwrap_or(0), *tail, *deleted, *renewed, counter.unwrap_or(0).cast_unsigned()] {
        bytes.put_u64_le(number);
    }
    for value in previous {
        bytes.put_u64_le(value.as_ref().map_or(u64::MAX, |value| value.len() as u64));
        bytes.put_slice(value.as_deref().unwrap_or_default());
    }
    bytes
}

fn decode(mut bytes: Bytes) -> Option<Outcome> {
    let applied = bytes.try_get_u8().ok()? == 1;
    let has_counter = bytes.try_get_u8().ok()? == 1;
    let sequence = bytes.try_get_u64_le().ok()?;
    let tail = bytes.try_get_u64_le().ok()?;
    let deleted = bytes.try_get_u64_le().ok()?;
    let renewed = bytes.try_get_u64_le().ok()?;
    let counter = bytes.try_get_u64_le().ok()?.cast_signed();
    let mut previous = Vec::new();
    while !bytes.is_empty() {
        let value = match bytes.try_get_u64_le().ok()? {
            u64::MAX => None,
            length => {
                let length = usize::try_from(length).ok().filter(|length| *length <= bytes.len())?;
                Some(bytes.split_to(length))
            }
        };
        previous.push(value);
    }
    let sequence = (sequence > 0).then_some(sequence);
    let counter = has_counter.then_some(counter);
    Some(Outcome { applied, sequence, tail, deleted, renewed, counter, previous })
}
