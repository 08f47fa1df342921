//! Checks the length of a response.

use pentad_protocol::Failure;
use prost::{Message, length_delimiter_len};

/// Maximum length of a response in bytes. The page token and the framing need the rest of the message.
pub const ANSWER_BYTES_MAX: usize = pentad_protocol::MESSAGE_BYTES_MAX - (256 << 10);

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
