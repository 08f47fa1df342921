//! Reads a *container*, the data file of the store simd-r-drive. It has entries that store a key hash instead
//! of a key.
//!
//! An entry is a payload followed by 20 bytes: the XXH3-64 hash of the key, the offset where the entry before
//! it ends, and the CRC-32 of the payload, all little-endian. Zeros in front of the payload align it: to 64
//! bytes since version 0.15, to 16 in 0.14, not at all before. A payload of one zero byte, which is not
//! aligned, deletes the key. The file has no header and no lengths; its last entry links to the previous one,
//! down to offset 0.
//!
//! `chain.rs` finds the entries and checks them, `contents.rs` keeps the newest of each hash, `names.rs` maps
//! hashes to keys, and `window.rs` reads the file.

mod chain;
mod contents;
mod names;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use contents::Contents;
pub(crate) use names::Names;
