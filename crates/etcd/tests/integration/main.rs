//! Tests the protocol as etcd clients see it, on a single node.

mod beside_etcd;
mod calls;
mod contention;
mod support;
mod views;
