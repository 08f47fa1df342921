//! Conformance suites: they check an implementation of the five traits against the contract, rule by rule.
//!
//! Each suite is a module named after its trait, with a function `run_all` that takes a *factory*. The
//! factory creates and reopens stores, lets time pass, and does the few things that the trait alone cannot.
//! To check an implementation, whether local, replicated or remote, write a factory for it and call
//! `run_all`:
//!
//! ```
//! use std::time::Duration;
//!
//! use pentad_traits::KvBackend;
//! use pentad_traits::conformance::kv_backend::{self, KvBackendFactory, OptionLimits};
//! use pentad_traits::conformance::{Factory, block_on};
//!
//! # fn check<MyStore: KvBackend>(open: fn(OptionLimits) -> MyStore, close_and_open: fn(MyStore) -> MyStore) {
//! struct Mine<MyStore> {
//!     open: fn(OptionLimits) -> MyStore,
//!     close_and_open: fn(MyStore) -> MyStore,
//! }
//!
//! impl<MyStore> Factory for Mine<MyStore> {
//!     type Store = MyStore;
//!
//!     async fn create(&self) -> MyStore {
//!         (self.open)(OptionLimits::default())
//!     }
//!     async fn reopen(&self, store: MyStore) -> MyStore {
//!         (self.close_and_open)(store)
//!     }
//!     async fn wait(&self, duration: Duration) {
//!         std::thread::sleep(duration);
//!     }
//! }
//!
//! impl<MyStore: KvBackend> KvBackendFactory for Mine<MyStore> {
//!     async fn create_with_option_limits(&self, limits: OptionLimits) -> Option<MyStore> {
//!         Some((self.open)(limits))
//!     }
//! }
//!
//! block_on(kv_backend::run_all(&Mine { open, close_and_open }));
//! # }
//! ```
//!
//! The suites need no runtime. For an asynchronous trait `run_all` is a future that any executor can run, for
//! example [`block_on`]. The suite of [`StoreEngine`](crate::StoreEngine) is synchronous.
//!
//! If rules are broken, `run_all` panics. Its message lists each broken rule with its *row*, the method or
//! topic of the contract that the rule belongs to, and with what the check has found. The function `run` of a
//! suite returns these results as a [`Report`] instead.
//!
//! Two modules are not the suite of a single trait:
//!
//! - [`one_keyspace`] checks a store that has all five traits: a handle reads its own writes through each.
//! - [`history`] checks the answers that concurrent clients got, whatever the store.

mod check;
pub mod client_api;
mod data_store_factory;
pub mod data_store_reader;
pub mod data_store_writer;
mod driving;
mod factory;
pub mod history;
pub mod kv_backend;
mod limits;
pub mod one_keyspace;
mod report;
pub mod store_engine;

pub use data_store_factory::{DataStoreFactory, Handle};
pub use driving::block_on;
pub use factory::{EXPIRY_LAG_MAX, Factory};
pub use limits::Limits;
pub use report::{Outcome, Report, Verdict};
