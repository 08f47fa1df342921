//! The messages and services of the package `pentad.v1`, which `cargo xtask protobuf` generates from the `.proto`
//! files.
//!
//! The files in `proto/pentad/v1` document every field with its unit. Later versions add fields and
//! variants, so build a message with `..Default::default()`, and give a `match` a wildcard arm.

#![expect(
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

include!("../generated/pentad.v1.rs");

/// The descriptors of all messages and services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");
