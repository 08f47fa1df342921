//! `LocalBackend` through its public interface: each of the five traits, all of them over one keyspace, and
//! errors.

mod alignment;
mod cancellation;
mod conformance;
mod cross_interface;
mod errors;
mod handles;
mod moving;
mod non_blocking;
mod requests;
mod stores;
mod transactions;
