//! Tests `ObjectBackend` from outside: the contract, and the special properties of stores on object storage.

#![forbid(unsafe_code)]

mod after_errors;
mod ageing;
mod archive;
#[cfg(feature = "s3")]
mod bucket;
#[cfg(all(feature = "s3", feature = "gcs", feature = "azure"))]
mod clouds;
mod conflicts;
mod conformance;
mod costs;
mod encryption;
mod example;
mod faults;
mod formats;
mod idle_readers;
mod keyspace;
mod late_answers;
mod namespaces;
mod readers;
#[cfg(feature = "s3")]
mod retries;
mod runtimes;
#[cfg(feature = "s3")]
mod s3_mock;
#[cfg(feature = "s3")]
mod server;
mod service;
mod service_faults;
mod short_writers;
mod stores;
mod transactions;
mod watches;
mod writers;
