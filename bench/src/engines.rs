//! The compared stores, with one adapter for each.
//!
//! Every adapter implements [`Engine`], for batches and single rows. The adapter of a store with transactions also
//! implements [`Transactional`]. The header of each adapter gives its settings and their reasons.
//!
//! Invariant: an adapter does what a careful user of the store would write, no more. It keeps no cache of its own, and it
//! adds every byte that it reads to a sum.

mod engine;
mod fjall;
mod kind;
mod limit;
mod lmdb;
mod pentad;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod rows;
mod simd_r_drive;
#[cfg(test)]
mod tests;
mod transactional;

pub(crate) use engine::{Ability, Direction, Durability, Engine, Place, Reader, StoreResult};
pub(crate) use fjall::Fjall;
pub(crate) use kind::EngineKind;
#[cfg(feature = "cluster")]
pub(crate) use kind::rocksdb_library;
pub(crate) use limit::Limit;
pub(crate) use lmdb::Lmdb;
pub(crate) use pentad::{Pentad, PentadEngine};
pub(crate) use redb::Redb;
#[cfg(feature = "rocksdb")]
pub(crate) use rocksdb::RocksDb;
pub(crate) use simd_r_drive::SimdRDrive;
pub(crate) use transactional::{
    CACHE_BYTES, NO_ROW, Setup, Snapshot, Transaction, Transactional, create_transactional,
};
