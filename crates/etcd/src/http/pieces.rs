//! Encodes rows and events without a copy of their long values, which stay in the files of the store.
//!
//! Protobuf allows any order of fields, so the value comes last in its row.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use crate::wire::{KeyValue, WatchResponse};

/// A longer value is a piece of its own.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// The memory budget counts the pieces in transfer, so a very long value travels in several.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The numbers of fields in `etcd.proto`.
const RANGE_KVS: u32 = 2;
const WATCH_EVENTS: u32 = 11;
const EVENT_KV: u32 = 2;
const EVENT_PREV_KV: u32 = 3;
const ROW_VALUE: u32 = 5;

#[derive(Default)]
pub(super) struct Pieces {
    finished: Vec<Bytes>,
    buffer: Vec<u8>,
}

impl Pieces {
    /// Rows as fields of the response to a range.
    pub(super) fn of_range(rows: Vec<KeyValue>) -> Vec<Bytes> {
        let mut pieces = Self::default();
        for row in rows {
            pieces.add_row(RANGE_KVS, row);
        }
        pieces.finish()
    }

    /// Adds a whole gRPC message.
    pub(super) fn add_watch_response(&mut self, mut response: WatchResponse) {
        let length = u32::try_from(response.encoded_len()).expect("longer events cancel their watch");
        self.buffer.push(0);
        self.buffer.extend(length.to_be_bytes());
        let events = std::mem::take(&mut response.events);
        self.add_fields(&response);
        for mut event in events {
            self.begin_field(WATCH_EVENTS, event.encoded_len());
            let row = event.kv.take();
            let previous = event.prev_kv.take();
            self.add_fields(&event);
            if let Some(row) = row {
                self.add_row(EVENT_KV, row);
            }
            if let Some(previous) = previous {
                self.add_row(EVENT_PREV_KV, previous);
            }
        }
    }

    pub(super) fn finish(mut self) -> Vec<Bytes> {
        if !self.buffer.is_empty() {
            self.finished.push(self.buffer.into());
        }
        self.finished
    }

    fn add_row(&mut self, field: u32, mut row: KeyValue) {
        self.begin_field(field, row.encoded_len());
        let long = (row.value.len() > COPIED_BYTES_MAX).then(|| std::mem::take(&mut row.value));
        self.add_fields(&row);
        if let Some(value) = long {
            self.begin_field(ROW_VALUE, value.len());
            self.finished.push(std::mem::take(&mut self.buffer).into());
            self.finished.extend(value.chunks(PIECE_BYTES_MAX).map(|piece| value.slice_ref(piece)));
        }
    }

    fn add_fields(&mut self, message: &impl Message) {
        message.encode(&mut self.buffer).expect("a vector grows");
    }

    fn begin_field(&mut self, field: u32, length: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(length as u64, &mut self.buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Event;

    /// Each watch of a streamed value used to copy all of it into its message.
    #[test]
    fn f33_an_event_holds_no_copy_of_a_long_value() {
        let row = |length| Some(KeyValue { value: vec![7; length].into(), lease: 9, ..Default::default() });
        let events = [0, 5, 100_000].map(|length| Event { r#type: 1, kv: row(length), prev_kv: row(length) });
        let response = WatchResponse { watch_id: 3, events: events.into(), ..Default::default() };
        let mut pieces = Pieces::default();
        pieces.add_watch_response(response.clone());
        let pieces = pieces.finish();
        let long = &response.events[2];
        assert_eq!(WatchResponse::decode(&pieces.concat()[5..]).unwrap(), response);
        for row in long.kv.iter().chain(&long.prev_kv) {
            assert!(pieces.iter().any(|piece| piece.as_ptr() == row.value.as_ptr()));
        }
    }
}
