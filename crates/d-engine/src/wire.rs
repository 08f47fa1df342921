//! The messages and services that `cargo xtask protobuf` generates from `proto`.

#![expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    unreachable_pub,
    reason = "generated"
)]

include!("../generated/d_engine.client.rs");
include!("../generated/d_engine.server.cluster.rs");
