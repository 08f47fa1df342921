//! The messages and services of the package `pentad.v1`, generated from the `.proto` files by prost and
//! tonic.
//!
//! The files in `proto/pentad/v1` document every field with its unit. The Rust types here never gain
//! fields, variants or methods, so that programs keep compiling; [`latest`] has the additions.

#![expect(
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

tonic::include_proto!("pentad.v1");

/// The descriptors of all messages and services, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pentad.v1.bin"));

/// The same, with the fields, variants and calls that the protocol has gained since 0.1.0.
///
/// Any version may add more of them here, so fill structs with `..Default::default()` and end matches with `_`.
/// Both forms of a message have the same encoding.
pub mod latest {
    use prost::Message;

    pub use super::*;

    include!(concat!(env!("OUT_DIR"), "/latest/pentad.v1.rs"));

    impl From<StatusResponse> for super::StatusResponse {
        fn from(status: StatusResponse) -> Self {
            Self::decode(&*status.encode_to_vec()).expect("a decoder skips unknown fields")
        }
    }

    impl From<MembersResponse> for super::MembersResponse {
        fn from(MembersResponse { members, leader_id, cluster_id, .. }: MembersResponse) -> Self {
            Self { members, leader_id, cluster_id }
        }
    }
}
