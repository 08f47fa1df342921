//! Encodes and decodes the records of the Raft log. Each is a Protobuf message of the type
//! `pentad.v1.RaftEntry`.
//!
//! An entry with *long values*, of 8 KiB or more, has a special layout. The store does not copy such a value,
//! but refers to it in the log, which works only at a multiple of 8 bytes. Protobuf merges repeated
//! occurrences of a message field, and skips unknown fields. So the command is stored in *parts*, with
//! padding between them. For a write with the operations `a, LONG, b, LONG, c`, the record is:
//!
//! ```text
//! id | command without operations | padding | a, LONG | padding | b, LONG | c
//! ```
//!
//! Any decoder of Protobuf reads this as one command with five operations.
//!
//! Invariants: the bytes decode to the message, whatever types openraft uses. An entry is accepted only under
//! the index that it was written with.

use std::io;

use bytes::{Bytes, BytesMut};
use openraft::EntryPayload;
use pentad_protocol::wire::{self, command::Kind};
use prost::Message;

use crate::command::{long_put, long_puts};
use crate::raft::convert::Wire;
use crate::raft::types::{Command, Entry, LogId};

/// The numbers of the `RaftEntry` fields that are encoded directly, without building the message.
const ID_FIELD: u32 = 1;
const COMMAND_FIELD: u32 = 3;
/// A field number that `RaftEntry` reserves, so that decoders skip the padding.
const PADDING_FIELD: u32 = 15;
/// The only field of `Put` that is encoded after the value.
const EXPIRY_FIELD: u32 = 3;
/// The alignment of values in a store.
const ALIGNMENT: usize = 8;
/// The most bytes that a part adds: 9 bytes of padding, and 6 bytes for the number and the length of each of
/// its two enclosing fields, the command and the write.
const PART_BYTES_MAX: usize = 9 + 2 * 6;
/// The number and the length of the padding field take a byte each.
const PADDING_HEADER_BYTES: usize = 2;

/// A `RaftEntry` reduced to its id, so that decoding skips the payload.
///
/// It is also the stored form of an optional id. A bare id would not do: with all fields 0 it encodes to no
/// bytes, like an absent id.
#[derive(Clone, PartialEq, Message)]
struct EntryId {
    #[prost(message, optional, tag = "1")]
    id: Option<wire::LogId>,
}

/// A `RaftEntry` reduced to whether it has a command. Decoding skips the contents of that command.
#[derive(Clone, PartialEq, Message)]
struct EntryKind {
    #[prost(message, optional, tag = "3")]
    command: Option<wire::Nothing>,
}

pub(super) fn encode_id(id: Option<LogId>) -> Vec<u8> {
    EntryId { id: id.map(|id| id.to_wire()) }.encode_to_vec()
}

pub(super) fn decode_stored_id(bytes: Bytes) -> Result<Option<LogId>, Box<dyn std::error::Error>> {
    Ok(LogId::optional(EntryId::decode(bytes)?.id)?)
}

pub(super) fn encode(entry: &Entry) -> Bytes {
    let EntryPayload::Normal(command) = &entry.payload else {
        return entry.to_wire().encode_to_vec().into();
    };
    // Encodes the shared command directly, so that a large one is not copied first.
    let id = entry.log_id.to_wire();
    let length = prost::encoding::message::encoded_len(ID_FIELD, &id)
        + prost::encoding::message::encoded_len(COMMAND_FIELD, &*command.message);
    let long_values = long_puts(&command.message).count();
    let mut bytes = BytesMut::with_capacity(length + long_values * PART_BYTES_MAX);
    prost::encoding::message::encode(ID_FIELD, &id, &mut bytes);
    if long_values == 0 {
        prost::encoding::message::encode(COMMAND_FIELD, &*command.message, &mut bytes);
    } else {
        encode_in_parts(&command.message, &mut bytes);
    }
    bytes.freeze()
}

/// Appends the write `command` in parts: first the command without its operations, and then the operations in
/// groups. Each group ends with a long value or with the last operation.
fn encode_in_parts(command: &wire::Command, bytes: &mut BytesMut) {
    let mut without_operations = command.clone();
    // Every part must have the same kind of write, or Protobuf would replace the earlier parts instead of
    // merging them.
    let (wrap_write, write): (fn(wire::Write) -> Kind, _) = match &mut without_operations.kind {
        Some(Kind::Write(write)) => (Kind::Write, write),
        Some(Kind::LargeWrite(write)) => (Kind::LargeWrite, write),
        Some(Kind::ExtendedWrite(write)) => (Kind::ExtendedWrite, write),
        Some(Kind::MergingWrite(write)) => (Kind::MergingWrite, write),
        Some(Kind::Level5Write(write)) => (Kind::Level5Write, write),
        _ => unreachable!("only writes have values"),
    };
    let operations = std::mem::take(&mut write.operations);
    prost::encoding::message::encode(COMMAND_FIELD, &without_operations, bytes);
    for group in operations.split_inclusive(|operation| long_put(operation).is_some()) {
        let write = wire::Write { operations: group.to_vec(), ..Default::default() };
        let part = wire::Command { kind: Some(wrap_write(write)), ..Default::default() };
        if let Some(put) = group.last().and_then(long_put) {
            // Only the expiry follows the value in this part, so count back from the end of the part.
            let part_end = bytes.len() + prost::encoding::message::encoded_len(COMMAND_FIELD, &part);
            let expiry_bytes = match &put.expiry {
                Some(expiry) => prost::encoding::message::encoded_len(EXPIRY_FIELD, expiry),
                None => 0,
            };
            let value_start = part_end - expiry_bytes - put.value.len();
            pad(value_start, bytes);
        }
        prost::encoding::message::encode(COMMAND_FIELD, &part, bytes);
    }
}

/// Appends the padding that aligns a value which would begin at `start` without it.
///
/// For example, a value that would begin at byte 13 needs a padding field with one zero. The three bytes of
/// that field move the value to byte 16.
fn pad(start: usize, bytes: &mut BytesMut) {
    if !start.is_multiple_of(ALIGNMENT) {
        let start_after_header = start + PADDING_HEADER_BYTES;
        let zeros = start_after_header.next_multiple_of(ALIGNMENT) - start_after_header;
        prost::encoding::bytes::encode(PADDING_FIELD, &Bytes::from_static(&[0; ALIGNMENT][..zeros]), bytes);
    }
}

/// Decodes the entry stored under `index`. The result shares the bytes.
///
/// # Errors
///
/// `InvalidData` for bytes that no node has written.
pub(super) fn decode(index: u64, bytes: Bytes) -> io::Result<Entry> {
    let message = wire::RaftEntry::decode(bytes).map_err(|error| damaged(index, &error))?;
    let entry = Entry::from_wire(message).map_err(|error| damaged(index, &error))?;
    check_index(index, entry.log_id.index)?;
    Ok(entry)
}

/// Decodes the entry stored under `index`, with a placeholder in place of its command. An entry without a
/// command is decoded fully.
pub(super) fn decode_without_command(index: u64, bytes: Bytes) -> io::Result<Entry> {
    let kind = EntryKind::decode(&*bytes).map_err(|error| damaged(index, &error))?;
    if kind.command.is_none() {
        return decode(index, bytes);
    }
    Ok(Entry { log_id: decode_id(index, bytes)?, payload: EntryPayload::Normal(Command::placeholder()) })
}

/// Decodes only the id of an entry.
pub(super) fn decode_id(index: u64, bytes: Bytes) -> io::Result<LogId> {
    let message = EntryId::decode(bytes).map_err(|error| damaged(index, &error))?;
    let id = LogId::required(message.id, "an entry has no log id").map_err(|error| damaged(index, &error))?;
    check_index(index, id.index)?;
    Ok(id)
}

/// Checks that the record `index` holds the entry with that index. `found` is the index in the entry.
fn check_index(index: u64, found: u64) -> io::Result<()> {
    if found == index {
        return Ok(());
    }
    Err(damaged(index, &format!("it is entry {found}")))
}

fn damaged(index: u64, what: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("entry {index} of the Raft log cannot be read: {what}"),
    )
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::EntryPayload;
    use pentad_protocol::wire::{self, command::Kind};
    use prost::Message;

    use super::{decode, decode_id, decode_stored_id, encode, encode_id};
    use crate::command::long_puts;
    use crate::raft::convert::Wire;
    use crate::raft::types::{Entry, LeaderId, LogId, Member, Membership, NodeId, Payload};

    /// One payload of each kind. The command has no long value.
    fn payloads() -> [Payload; 3] {
        let voters = vec![BTreeSet::from([NodeId(1)])];
        let members = BTreeMap::from([(NodeId(1), Member::default())]);
        let put = wire::Put { key: "key".into(), value: vec![0; 300].into(), expiry: None };
        let operation = wire::Operation { kind: Some(wire::operation::Kind::Put(put)) };
        let write = wire::Write { operations: vec![operation], ..Default::default() };
        let kind = Some(wire::command::Kind::Write(write));
        let command = wire::Command { time_ns: 7, kind, ..Default::default() };
        [
            EntryPayload::Blank,
            EntryPayload::Normal(command.into()),
            EntryPayload::Membership(Membership::new(voters, members).unwrap()),
        ]
    }

    /// The first id has only zeros, which Protobuf omits. It must not come back as `None`.
    #[test]
    fn no_id_and_the_first_id_are_two_things() {
        let first = LogId { leader_id: LeaderId { term: 0, node_id: NodeId(0) }, index: 0 };
        for id in [None, Some(first), Some(LogId { index: 7, ..first })] {
            assert_eq!(decode_stored_id(encode_id(id).into()).unwrap(), id);
        }
    }

    #[test]
    fn long_values_are_aligned_and_the_message_is_the_same() {
        let put = |key_bytes: usize, value_bytes: usize, expiry| {
            let put =
                wire::Put { key: vec![b'k'; key_bytes].into(), value: vec![7; value_bytes].into(), expiry };
            wire::Operation { kind: Some(wire::operation::Kind::Put(put)) }
        };
        // `shift` varies the lengths of keys, values and expiries, so that the values need all paddings.
        for shift in 0..200 {
            let expiry = wire::Expiry { when: Some(wire::expiry::When::AtNs(1 << (shift % 64))) };
            // Three values are long. The length of the first passes 16,384, where the encoding of a length
            // grows by a byte.
            let operations = vec![
                put(shift, 16_200 + shift, None),
                put(1, shift, None),
                put(3, 9_000, Some(expiry)),
                put(shift % 7, 8_192, None),
                put(2, 1, Some(expiry)),
            ];
            // Every other field of the write is set, to show that the parts lose none.
            let conditions = vec![wire::Condition { key: "key".into(), expect: None }];
            let write = wire::Write {
                conditions,
                operations,
                previous: true,
                always: true,
                keys_max: Some(0),
                merges_hashes: true,
            };
            let kind = if shift % 2 == 0 { Kind::Write(write) } else { Kind::LargeWrite(write) };
            let command = wire::Command {
                time_ns: 7,
                request: Some(Default::default()),
                kind: Some(kind),
                known_level: None,
            };
            let log_id = LogId { leader_id: LeaderId { term: 3, node_id: NodeId(2) }, index: 5 };
            let entry = Entry { log_id, payload: EntryPayload::Normal(command.into()) };

            let bytes = encode(&entry);
            let decoded = decode(log_id.index, bytes.clone()).unwrap();
            assert!(decoded == entry, "shift {shift}");

            // The decoded values are slices of `bytes`, so their addresses give their offsets in the record.
            let EntryPayload::Normal(command) = &decoded.payload else { panic!("it is a command") };
            let misalignment = |put: &wire::Put| (put.value.as_ptr().addr() - bytes.as_ptr().addr()) % 8;
            let misalignments = long_puts(&command.message).map(misalignment).collect::<Vec<_>>();
            assert_eq!(misalignments, [0; 3], "shift {shift}");
        }
    }

    #[test]
    fn the_bytes_are_those_of_the_message() {
        let index = 1 << 40;
        let wrong_index = 5;
        for payload in payloads() {
            let leader_id = LeaderId { term: 3, node_id: NodeId(2) };
            let entry = Entry { log_id: LogId { leader_id, index }, payload };
            let bytes = encode(&entry);
            assert_eq!(bytes, entry.to_wire().encode_to_vec(), "{entry:?}");
            assert_eq!(decode(index, bytes.clone()).unwrap(), entry);
            assert_eq!(decode_id(index, bytes.clone()).unwrap(), entry.log_id);

            // A record is refused under another index, and without its first byte.
            assert!(decode(wrong_index, bytes.clone()).is_err(), "misplaced");
            assert!(decode_id(wrong_index, bytes.clone()).is_err(), "misplaced");
            assert!(decode(index, bytes.slice(1..)).is_err());
        }
        // An empty message has neither an id nor a payload.
        assert!(decode(0, wire::RaftEntry::default().encode_to_vec().into()).is_err());
    }
}
