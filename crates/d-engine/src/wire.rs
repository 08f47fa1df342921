//! The messages and services that the build generates from `proto`.

#![expect(
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    unreachable_pub,
    reason = "generated"
)]

tonic::include_proto!("d_engine.client");
tonic::include_proto!("d_engine.server.cluster");
