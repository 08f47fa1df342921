//! The messages and services of the package `pentad.v1`, which `cargo xtask protobuf` generates from the `.proto`
//! files.
//!
//! The files in `proto/pentad/v1` document every field with its unit. The Rust types here never gain
//! fields, variants or methods, so that programs keep compiling. [`latest`] has some of the additions.

#![expect(
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

include!("../generated/pentad.v1.rs");

/// The descriptors of all messages and services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("../generated/descriptors.bin");

/// The messages and services with more fields, variants and calls than their first released forms. These types stay
/// as they are too. Both forms of a message have the same encoding.
pub mod latest {
    pub use super::*;

    include!("../generated/latest/pentad.v1.rs");
}

/// The whole protocol, for the other crates of Pentad. Any version may add fields, variants and calls here.
#[doc(hidden)]
pub mod complete {
    pub use super::*;

    include!("../generated/complete/pentad.v1.rs");
}

/// Converts a message into a form with fewer fields.
macro_rules! narrow {
    ($($from:ty => $to:ty,)*) => {$(
        impl From<$from> for $to {
            fn from(message: $from) -> Self {
                let bytes = prost::Message::encode_to_vec(&message);
                prost::Message::decode(&*bytes).expect("a decoder skips unknown fields")
            }
        }
    )*};
}

narrow! {
    complete::MembersResponse => latest::MembersResponse,
    complete::MembersResponse => MembersResponse,
    latest::MembersResponse => MembersResponse,
    complete::StatusResponse => latest::StatusResponse,
    complete::StatusResponse => StatusResponse,
    latest::StatusResponse => StatusResponse,
}
