//! Chooses the view that answers a request, and checks the length of the response.

use pentad_client::Failure;
use pentad_engine::{Sequence, Snapshot, Store};
use pentad_keyspace::Consistency;
use prost::{Message, length_delimiter_len};

use crate::error::failure_of;

/// The view of a retained commit, or the present one.
pub(super) fn view(store: &Store, at_sequence: Option<u64>) -> Result<Snapshot, Failure> {
    let snapshot = match at_sequence {
        Some(sequence) => store.at(Sequence(sequence)),
        None => store.snapshot(),
    };
    snapshot.map_err(|error| failure_of(&error))
}

/// Maximum length of a response in bytes. The page token and the framing need the rest of the message.
pub(crate) const ANSWER_BYTES_MAX: usize = pentad_client::MESSAGE_BYTES_MAX - (256 << 10);

/// The bytes of a part of a response: the part itself, its tag and its length.
pub(crate) fn bytes_of(part: &impl Message) -> usize {
    let length = part.encoded_len();
    1 + length_delimiter_len(length) + length
}

/// Refuses a response that does not fit into a message.
pub(crate) fn check_answer(what: &str, bytes: usize) -> Result<(), Failure> {
    if bytes <= ANSWER_BYTES_MAX {
        return Ok(());
    }
    let text =
        format!("{what} of {bytes} bytes does not fit into a message: the limit is {ANSWER_BYTES_MAX}");
    Err(Failure::invalid(text))
}

pub(crate) fn consistency_of(consistency: pentad_client::Consistency) -> Consistency {
    match consistency {
        pentad_client::Consistency::Eventual => Consistency::Eventual,
        pentad_client::Consistency::Lease => Consistency::Lease,
        pentad_client::Consistency::Linearizable | pentad_client::Consistency::Unspecified => {
            Consistency::Linearizable
        }
    }
}
