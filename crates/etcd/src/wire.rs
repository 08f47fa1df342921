//! The etcd v3 messages, services and clients that `cargo xtask protobuf` generates from `proto/etcd.proto`.

#![expect(
    clippy::all,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    missing_docs,
    reason = "generated"
)]

include!("../generated/etcdserverpb.rs");
