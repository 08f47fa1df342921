//! Estimates the memory of a request of the service `Keys` before the server decodes it.
//!
//! A decoded request can be far larger than its message. A short put has 17 bytes in the message, and takes
//! about 450 until its commit ends. So the server first counts the items in the encoded message, and reserves
//! a fixed amount for each.
//!
//! The constants below mirror the protobuf schema as a tree of `Cost`s: one for each type of message that
//! repeats, or that contains a repeated field. `Cost::estimate` walks the encoded message along that tree.
//! For example, a write with two conditions and three operations costs `5 * OPERATION_BYTES`.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The memory for one operation or condition of a write, beside its key and its value.
const OPERATION_BYTES: usize = 512;
/// The memory for one call, one key of a read or one range of a turn, beside its encoded bytes.
const ITEM_BYTES: usize = 256;

/// The memory for a type of message, beside its encoded bytes.
pub(super) struct Cost {
    /// The cost of the message itself, without its fields.
    bytes: usize,
    /// The fields that repeat or contain repeated fields: the field's number, and the cost of each
    /// occurrence.
    fields: &'static [(u32, Cost)],
}

const OPERATION: Cost = Cost { bytes: OPERATION_BYTES, fields: &[] };
const ITEM: Cost = Cost { bytes: ITEM_BYTES, fields: &[] };
/// `Write`: 1 is `conditions`, and 2 is `operations`.
const WRITE: Cost = Cost::of_fields(&[(1, OPERATION), (2, OPERATION)]);
/// `WriteRequest`: 1 is `write`.
const WRITE_REQUEST: Cost = Cost::of_fields(&[(1, WRITE)]);
/// `GetMultiRequest` and `ViewLookups`: 1 is the list of keys.
const LOOKUPS: Cost = Cost::of_fields(&[(1, ITEM)]);
/// `WithinRequest`: 3 is `get_multi`.
const WITHIN_REQUEST: Cost = Cost::of_fields(&[(3, LOOKUPS)]);
/// `ViewRequest`: 9 is `lookups`.
const VIEW_REQUEST: Cost = Cost::of_fields(&[(9, LOOKUPS)]);
/// `ViewCall`: 2 is `request`.
const VIEW_CALL: Cost = Cost::of_fields(&[(2, VIEW_REQUEST)]);
/// `TurnKeys`: 2 is `ranges`.
const TURN_KEYS: Cost = Cost { bytes: ITEM_BYTES, fields: &[(2, ITEM)] };
/// `TurnRequest`: 2 is `ranges`, and 4 is `others`.
const TURN_REQUEST: Cost = Cost::of_fields(&[(2, ITEM), (4, TURN_KEYS)]);
/// `Call`: the fields are `write`, `get_multi`, `within`, `view` and `turn`.
const CALL: Cost = Cost {
    bytes: ITEM_BYTES,
    fields: &[(3, WRITE_REQUEST), (5, LOOKUPS), (11, WITHIN_REQUEST), (13, VIEW_CALL), (14, TURN_REQUEST)],
};
/// `Calls`, a message of the stream `Exchange`: 1 is `calls`.
pub(super) const CALLS: Cost = Cost::of_fields(&[(1, CALL)]);

impl Cost {
    /// The cost of a message that costs nothing itself.
    const fn of_fields(fields: &'static [(u32, Self)]) -> Self {
        Self { bytes: 0, fields }
    }

    /// The cost of the request of a unary method.
    pub(super) fn of_method(path: &str) -> Self {
        match path {
            "/pentad.v1.Keys/Transact" => WRITE_REQUEST,
            "/pentad.v1.Keys/GetMulti" => LOOKUPS,
            "/pentad.v1.Keys/Ask" => CALL,
            _ => Self::of_fields(&[]),
        }
    }

    /// The estimate for an encoded message. It stops at a malformed field, as the decoder will.
    pub(super) fn estimate(&self, mut message: &[u8]) -> usize {
        let mut bytes = self.bytes;
        while !self.fields.is_empty() && !message.is_empty() {
            let Some(field_bytes) = self.take_field(&mut message) else { break };
            bytes = bytes.saturating_add(field_bytes);
        }
        bytes
    }

    /// Removes the next field from `message`, and returns its cost. `None` if the field is malformed.
    fn take_field(&self, message: &mut &[u8]) -> Option<usize> {
        let (number, wire_type) = decode_key(message).ok()?;
        match self.fields.iter().find(|(field_number, _)| *field_number == number) {
            Some((_, cost)) if wire_type == WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(message).ok()?).ok()?;
                Some(cost.estimate(message.split_off(..length)?))
            }
            // Any other field costs nothing.
            _ => {
                skip_field(wire_type, number, message, DecodeContext::default()).ok()?;
                Some(0)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::{self, call::Kind, view_request, within_request};
    use prost::Message as _;

    use super::*;

    fn three<T: Clone + Default>() -> Vec<T> {
        vec![T::default(); 3]
    }

    #[test]
    fn f35_every_repeated_field_of_a_call_has_a_cost() {
        let write = wire::Write { conditions: three(), operations: three(), ..Default::default() };
        let get = wire::GetMultiRequest { keys: three(), ..Default::default() };
        let within = within_request::Kind::GetMulti(get.clone());
        let lookups =
            view_request::Kind::Lookups(wire::ViewLookups { lookups: three(), ..Default::default() });
        let view = wire::ViewRequest { kind: Some(lookups), ..Default::default() };
        let others = vec![wire::TurnKeys { ranges: three(), ..Default::default() }];

        // Each kind of call, with the cost of its fields. The write has 3 conditions and 3 operations. The
        // turn has 3 ranges, and one entry in `others` with 3 more.
        for (kind, bytes) in [
            (write.into(), 6 * OPERATION_BYTES),
            (Kind::GetMulti(get), 3 * ITEM_BYTES),
            (Kind::Within(wire::WithinRequest { namespace: "n".into(), kind: Some(within) }), 3 * ITEM_BYTES),
            (Kind::View(wire::ViewCall { consistency: 1, request: Some(view) }), 3 * ITEM_BYTES),
            (Kind::Turn(wire::TurnRequest { ranges: three(), others, ..Default::default() }), 7 * ITEM_BYTES),
        ] {
            // The message has the call twice, and each call also costs one item itself.
            let calls = vec![wire::Call { number: 1, timeout_ms: 1, kind: Some(kind) }; 2];
            let message = wire::Calls { calls, ..Default::default() }.encode_to_vec();
            assert_eq!(CALLS.estimate(&message), 2 * (ITEM_BYTES + bytes));
            // Without the last byte, the second call is malformed and does not count.
            assert_eq!(CALLS.estimate(&message[..message.len() - 1]), ITEM_BYTES + bytes);
        }
    }
}
