//! Encodes rows and events in protobuf without a copy of their long values, which stay in the files of the
//! store.
//!
//! The responses of watches and of long ranges use [`Pieces`]. The result is a list of byte strings,
//! *pieces*, whose concatenation is the encoding. Short fields collect in a buffer. A long value ends that
//! buffer, and follows it as a piece that shares the memory of the value:
//!
//! ```text
//! [ earlier fields, the row's other fields, tag and length of the value ] [ value ] [ later fields … ]
//! ```
//!
//! Protobuf allows any order of fields. So the encoder takes a nested or long field out of its message, lets
//! `prost` encode the remaining fields, and appends that field by hand.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use crate::wire::{KeyValue, WatchResponse};

/// A value up to this length is copied into the buffer. A longer value is a piece of its own.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// The memory budget counts the pieces in transfer, so a very long value travels in several.
const PIECE_BYTES_MAX: usize = 1 << 20;

/// The first byte of a gRPC message without compression. The length follows in four big-endian bytes.
const UNCOMPRESSED: u8 = 0;

// The numbers of fields in `etcd.proto`, each named after its message and its field. A row is a `KeyValue`.
const RANGE_KVS: u32 = 2;
const WATCH_EVENTS: u32 = 11;
const EVENT_KV: u32 = 2;
const EVENT_PREV_KV: u32 = 3;
const ROW_VALUE: u32 = 5;

#[derive(Default)]
pub(super) struct Pieces {
    /// The complete pieces, in order.
    finished: Vec<Bytes>,
    /// The encoded bytes after the last complete piece.
    buffer: Vec<u8>,
}

impl Pieces {
    /// Encodes rows as the field `kvs` of a `RangeResponse`.
    pub(super) fn of_range(rows: Vec<KeyValue>) -> Vec<Bytes> {
        let mut pieces = Self::default();
        for row in rows {
            pieces.add_row(RANGE_KVS, row);
        }
        pieces.finish()
    }

    /// Adds the response of a watch as a whole gRPC message, with its prefix.
    pub(super) fn add_watch_response(&mut self, mut response: WatchResponse) {
        let length = u32::try_from(response.encoded_len()).expect("longer events cancel their watch");
        self.buffer.push(UNCOMPRESSED);
        self.buffer.extend(length.to_be_bytes());
        let events = std::mem::take(&mut response.events);
        self.add_fields(&response);
        for mut event in events {
            // The length must be taken while the event still has its rows.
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

    /// Adds `row` as the field with the number `field` of the current message.
    fn add_row(&mut self, field: u32, mut row: KeyValue) {
        self.begin_field(field, row.encoded_len());
        let is_long = row.value.len() > COPIED_BYTES_MAX;
        let long_value = if is_long { Some(std::mem::take(&mut row.value)) } else { None };
        self.add_fields(&row);
        if let Some(value) = long_value {
            self.begin_field(ROW_VALUE, value.len());
            self.finished.push(std::mem::take(&mut self.buffer).into());
            self.finished.extend(value.chunks(PIECE_BYTES_MAX).map(|piece| value.slice_ref(piece)));
        }
    }

    /// Copies the fields that `message` has into the buffer.
    fn add_fields(&mut self, message: &impl Message) {
        message.encode(&mut self.buffer).expect("a vector grows");
    }

    /// Writes the tag and the length of a field. The caller adds its `length` bytes.
    fn begin_field(&mut self, field: u32, length: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.buffer);
        encode_varint(length as u64, &mut self.buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Event;

    /// A watch must not copy a long value into its message, because every watch of the key would hold its own
    /// copy.
    #[test]
    fn f33_an_event_holds_no_copy_of_a_long_value() {
        let row = |length| Some(KeyValue { value: vec![7; length].into(), lease: 9, ..Default::default() });
        // An empty value, a short value, and a value above `COPIED_BYTES_MAX`.
        let events = [0, 5, 100_000].map(|length| Event { r#type: 1, kv: row(length), prev_kv: row(length) });
        let response = WatchResponse { watch_id: 3, events: events.into(), ..Default::default() };
        let mut pieces = Pieces::default();
        pieces.add_watch_response(response.clone());
        let pieces = pieces.finish();

        // Behind the gRPC prefix of 5 bytes, the pieces decode to the same response.
        assert_eq!(WatchResponse::decode(&pieces.concat()[5..]).unwrap(), response);

        // Each long value is a piece at the address of the original.
        let long_event = &response.events[2];
        for row in long_event.kv.iter().chain(&long_event.prev_kv) {
            assert!(pieces.iter().any(|piece| piece.as_ptr() == row.value.as_ptr()));
        }
    }
}
