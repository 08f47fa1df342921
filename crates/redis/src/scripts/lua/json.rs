//! The two conversions of `cjson`, with the rules and the error messages of Redis.
//!
//! A JSON library does not fit: the strings of `cjson` hold any bytes, and its numbers include `NaN` and `0x10`.

mod decode;
mod encode;

pub(super) use decode::decode;
pub(super) use encode::encode;
