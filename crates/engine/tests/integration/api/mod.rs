//! The public interface of a store, one feature per file.

mod after_errors;
mod basics;
mod by_hash;
mod cancellation;
mod compression;
mod concurrency;
mod dictionaries;
mod former_paths;
mod futures;
mod history;
mod idle_watches;
mod in_memory;
mod key_revisions;
mod listing;
mod namespaces;
mod range_tombstones;
mod ranges;
mod replayed_history;
mod settings;
mod size_bound;
mod system_entries;
mod tables;
mod transaction_reads;
mod transactions;
mod undo;
mod watching;
