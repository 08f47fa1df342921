//! The protocol as clients of etcd see it, on a node of one.

mod beside_etcd;
mod calls;
mod contention;
mod support;
mod views;
