//! The builders of SlateDB, each with a seed from the operating system.
//!
//! A builder without a seed takes one from the generator of its thread, and `fork` copies that generator. Forked
//! workers would then draw the same ids for their checkpoints, tables and puts.
//!
//! Invariant: no other file creates a builder that draws ids. The crate's `clippy.toml` checks this.

#![expect(clippy::disallowed_methods, reason = "this file seeds the builders")]

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::path::Path;
use slatedb::admin::Admin;
use slatedb::{CompactorBuilder, Db, DbBuilder, DbReader, DbReaderBuilder, GarbageCollectorBuilder};

use crate::encryption::fill_random;
use crate::error::Result;

pub(super) fn writer(prefix: &Path, objects: Arc<dyn ObjectStore>) -> Result<DbBuilder<Path>> {
    Ok(Db::builder(prefix.clone(), objects).with_seed(seed()?))
}

pub(super) fn reader(prefix: &Path, objects: Arc<dyn ObjectStore>) -> Result<DbReaderBuilder<Path>> {
    Ok(DbReader::builder(prefix.clone(), objects).with_seed(seed()?))
}

pub(super) fn compactor(prefix: &Path, objects: Arc<dyn ObjectStore>) -> Result<CompactorBuilder<Path>> {
    Ok(CompactorBuilder::new(prefix.clone(), objects).with_seed(seed()?))
}

pub(super) fn collector(
    prefix: &Path,
    objects: Arc<dyn ObjectStore>,
) -> Result<GarbageCollectorBuilder<Path>> {
    Ok(GarbageCollectorBuilder::new(prefix.clone(), objects).with_seed(seed()?))
}

/// SlateDB's interface for administration. No caller has further settings, so it is built already.
pub(super) fn admin(prefix: &Path, objects: Arc<dyn ObjectStore>) -> Result<Admin> {
    Ok(Admin::builder(prefix.clone(), objects).with_seed(seed()?).build())
}

fn seed() -> Result<u64> {
    let mut bytes = [0; 8];
    fill_random(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}
