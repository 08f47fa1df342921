//! Verifies a whole store on request: its identity, catalog, checkpoints and all segments.
//!
//! [`verify_locked`] also works on a store that refuses to open. [`verify_open`] takes an open
//! store.
//!
//! Invariant: a verification changes nothing.

use std::path::Path;
use std::sync::Arc;

use super::locked_store::LockedStore;
use super::report::{Damage, VerifyReport};
use super::verifier::{Verifier, VerifyInput};
use crate::env::Disk;
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::Catalog;
use crate::format::identity::Identity;
use crate::format::{identity, names};
use crate::log::catalog_file::read_file;
use crate::log::checkpoint::reader::CheckpointFault;
use crate::log::recovery::followed::Ignore;
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::{Checkpointed, recover};
use crate::log::sealing::unlisted;
use crate::log::{catalog_file, checkpoint};
use crate::progress::OnProgress;
use crate::state::store_state::StoreState;

/// Verifies a store that has no writer.
pub(crate) fn verify_locked(store: &mut LockedStore, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
    let LockedStore { dir, options, identity, policy, .. } = store;
    let disk = &*options.environment.disk;
    let loaded = catalog_file::load(disk, dir)?;
    let faults: Vec<_> = loaded.faults().collect();
    let Some(catalog) = loaded.catalog else {
        let text = format!(
            "the catalog of {} is damaged or missing, both copies, and `verify` needs one; `pentad repair` copies what is \
             good into a new store",
            dir.display()
        );
        return Err(Error::new(ErrorKind::Damaged, text));
    };
    let catalog = with_unlisted_segments(&options.environment.disk, dir, identity, catalog)?;
    let input = VerifyInput {
        disk,
        dir,
        store_id: identity.store_id,
        alignment: identity.alignment.bytes(),
        catalog,
        published: None,
        throttle: None,
    };

    let mut verifier = Verifier::new(input, progress);
    for skipped in std::mem::replace(policy, RecoveryPolicy::Refuse).into_skipped() {
        verifier.add_damage(&skipped.file, skipped.offset, None, None, skipped.what);
    }
    for (file, what) in faults {
        verifier.add_damage(&file, 0, None, None, what);
    }
    for CheckpointFault { file, offset, what } in checkpoint::reader::faults(disk, dir, identity.store_id)? {
        verifier.add_damage(&file, offset, None, None, what);
    }
    verifier.run()
}

/// The catalog that an open would use after a crash. Only recovery can tell which unlisted segments continue the log.
fn with_unlisted_segments(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    listed: Catalog,
) -> Result<Catalog> {
    let unlisted = unlisted::find(&**disk, dir, &listed)?;
    let first_frames = unlisted.iter().filter_map(|segment| segment.first_frame);
    let Some(watermark) = first_frames.map(|frame| frame.durable_watermark).max() else { return Ok(listed) };
    // The verifier reports the damage that this skips.
    let mut policy = RecoveryPolicy::Skip(Vec::new());
    let mut catalog =
        recover(disk, dir, identity, &mut policy, &Checkpointed::default(), &mut Ignore)?.catalog;
    catalog.durable_watermark = catalog.durable_watermark.max(watermark);
    Ok(catalog)
}

/// Verifies an open store up to its published end.
pub(crate) fn verify_open(state: &StoreState, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
    state.lifecycle.check_open()?;
    let _compacting = state.exclude_compaction();
    let ends = state.log.segments.all();
    let ends = ends.iter().map(|segment| (segment.id, segment.end())).collect();
    let input = VerifyInput {
        disk: &*state.environment.disk,
        dir: &state.dir,
        store_id: state.log.identity.store_id,
        alignment: state.log.identity.alignment.bytes(),
        // Read after the ends of the segments, so that it lists every stream to which an entry before
        // these ends refers.
        catalog: state.log.catalog.current().clone(),
        published: Some(ends),
        throttle: None,
    };
    let mut verifier = Verifier::new(input, progress);
    for Damage { file, offset, sequence, key, what } in metadata_damage(state)? {
        verifier.add_damage(&file, offset, sequence, key, what);
    }
    verifier.run()
}

/// Damage on disk to the identity and the copies of the catalog of this open store.
pub(super) fn metadata_damage(state: &StoreState) -> Result<Vec<Damage>> {
    let disk = &*state.environment.disk;
    let mut damage = Vec::new();
    let mut found = |file, what: &str| {
        damage.push(Damage { file, offset: 0, sequence: None, key: None, what: what.to_owned() });
    };
    let path = state.dir.join(names::IDENTITY);
    match read_file(disk, &path, identity::LENGTH as u64)? {
        None => found(path, "the identity is missing; the copy in the catalog says the same"),
        Some(bytes) => match Identity::decode(&bytes) {
            // The version and the features can have been raised since.
            Ok(identity) => {
                let expected = state.log.identity;
                if (Identity { version: expected.version, features: expected.features, ..identity })
                    != expected
                {
                    found(path, "the identity is another store's");
                }
            }
            Err(_) => found(path, "the identity cannot be read; the copy in the catalog says the same"),
        },
    }
    let mut loaded = catalog_file::load(disk, &state.dir)?;
    if !loaded.is_whole() {
        // The copies may have been replaced between two reads. Holding the catalog prevents this for the second
        // attempt.
        let _still = state.log.catalog.current();
        loaded = catalog_file::load(disk, &state.dir)?;
    }
    for (path, what) in loaded.faults() {
        found(path, what);
    }
    for CheckpointFault { file, offset, what } in
        checkpoint::reader::faults(disk, &state.dir, state.log.identity.store_id)?
    {
        damage.push(Damage { file, offset, sequence: None, key: None, what: what.to_owned() });
    }
    Ok(damage)
}
