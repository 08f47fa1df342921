//! The compared stores, each behind the same small trait. The header of each adapter gives its settings and
//! their reasons. `SETTINGS` summarizes them, and the report prints it with the figures.

mod engine;
mod fjall;
mod kind;
mod limit;
mod lmdb;
mod pentad;
mod pentad_engine;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod simd_r_drive;
#[cfg(test)]
mod tests;

pub(crate) use engine::{Ability, Direction, Engine, Place, Reader};
pub(crate) use fjall::Fjall;
pub(crate) use kind::EngineKind;
#[cfg(feature = "cluster")]
pub(crate) use kind::rocksdb_library;
pub(crate) use limit::Limit;
pub(crate) use lmdb::Lmdb;
pub(crate) use lmdb::environment::open as open_lmdb;
pub(crate) use pentad::Pentad;
pub(crate) use pentad_engine::PentadEngine;
pub(crate) use redb::Redb;
#[cfg(feature = "rocksdb")]
pub(crate) use rocksdb::RocksDb;
pub(crate) use simd_r_drive::SimdRDrive;
