//! Tests of the wire protocol: its description, its bytes, and how an older version reads a newer one.

mod description;
mod encodings;
mod levels;
mod unknown;
