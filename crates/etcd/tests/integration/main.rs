//! Tests the protocol as etcd clients see it.

mod ageing;
mod beside_etcd;
mod calls;
mod contention;
mod gateway;
mod histories;
mod leases;
mod memory;
mod real_etcd;
mod support;
mod views;
mod watches;
