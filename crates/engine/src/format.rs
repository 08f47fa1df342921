//! The format of the files, as in `docs/format.md`: encoding and decoding only, without input or output.
//!
//! | part | modules |
//! | --- | --- |
//! | whole files | [`identity`], [`catalog`], [`checkpoint`], [`backup`], and their [`names`] |
//! | contents of a segment | [`segment_header`], [`frame`], [`dictionary`], [`entry`], [`range`] |
//! | keys and positions | [`keyspace`], [`space`], [`address`] |
//! | basics | [`bytes`], [`checksum`], [`limits`], [`units`] |
//!
//! Each segment gets a random value at its creation, its *nonce*. The *epoch* counts the opens for writing.
//! The *subject* of an entry is its key, or the hash of its key. A *key revision* is the commit that created
//! a key, and the number of its versions since. An entry that compaction has *moved* records its *rank*: its
//! original commit, and its number in that commit.
//!
//! Invariant: a decoder accepts the output of its encoder and nothing else. Every decoded length is compared
//! with the available bytes before it is used.

pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod bytes;
pub(crate) mod catalog;
pub(crate) mod checkpoint;
pub(crate) mod checksum;
pub(crate) mod dictionary;
pub(crate) mod entry;
pub(crate) mod frame;
pub(crate) mod identity;
pub(crate) mod keyspace;
pub(crate) mod limits;
pub(crate) mod names;
pub(crate) mod range;
pub(crate) mod segment_header;
pub(crate) mod space;
mod units;

pub(crate) use units::{CHUNK_BYTES, CHUNK_SIZE, CHUNKED_ABOVE, NUMBERS_END, UNIT, VERSION, align_up, magic};
