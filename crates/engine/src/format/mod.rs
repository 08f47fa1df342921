//! The format of the files, as in `docs/format.md`: encoding and decoding only, without input or output.
//!
//! Invariant: a decoder accepts what its encoder writes, and nothing else. Every decoded length is compared
//! with the available bytes before it is used.

pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod bytes;
pub(crate) mod catalog;
pub(crate) mod checkpoint;
pub(crate) mod checksum;
pub(crate) mod entry;
pub(crate) mod frame;
pub(crate) mod identity;
pub(crate) mod keyspace;
pub(crate) mod limits;
pub(crate) mod names;
mod packed;
pub(crate) mod range;
pub(crate) mod segment_header;
pub(crate) mod space;
mod units;

pub(crate) use units::{CHUNK_BYTES, CHUNK_SIZE, CHUNKED_ABOVE, NUMBERS_END, UNIT, VERSION, align_up, magic};
