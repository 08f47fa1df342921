//! Verifies the files of a whole store on request. [`verify_open`] takes an open store. [`verify_locked`]
//! takes a locked directory, and so also works on a store that refuses to open.
//!
//! Both first check the small files: the identity, the two copies of the catalog, and the checkpoints. They
//! then run a [`Verifier`] over all segments, and return one report.
//!
//! The two differ in which segments they read. An open store knows its segments and their ends. A locked
//! directory may be as a crash has left it, so `verify_locked` first works out which catalog an open would
//! use.
//!
//! Damage goes into the report, and the work goes on. But a directory without any usable copy of the catalog
//! is an error, because nothing then says which segments must exist.
//!
//! Invariant: a verification changes nothing.

use std::path::Path;
use std::sync::Arc;

use pentad_core::reports::{Damage, VerifyReport};

use super::locked_store::LockedStore;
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
    let catalog_faults: Vec<_> = loaded.faults().collect();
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
    // Damage in the small files belongs to no commit and no key, so each `add_damage` gets `None` for both.
    // The identity was read when the store was locked, and `policy` has collected its damage. `Refuse` is
    // only a placeholder, which lets this line take that list.
    let identity_faults = std::mem::replace(policy, RecoveryPolicy::Refuse).into_skipped();
    for skipped in identity_faults {
        verifier.add_damage(&skipped.file, skipped.offset, None, None, skipped.what);
    }
    for (file, what) in catalog_faults {
        verifier.add_damage(&file, 0, None, None, what);
    }
    for CheckpointFault { file, offset, what } in checkpoint::reader::faults(disk, dir, identity.store_id)? {
        verifier.add_damage(&file, offset, None, None, what);
    }
    verifier.run()
}

/// The catalog that an open would use after a crash.
///
/// A writer begins a new segment before the catalog lists it, so a crash can leave unlisted segments. Only
/// recovery can tell which of them continue the log. Recovery runs here without a checkpoint, and only its
/// catalog is kept.
///
/// The result also has the latest known durable watermark. The verifier needs it, because a bad frame below
/// it is damage, and one above it may be a torn write.
fn with_unlisted_segments(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    stored_catalog: Catalog,
) -> Result<Catalog> {
    let unlisted = unlisted::find(&**disk, dir, &stored_catalog)?;
    let first_frames = unlisted.iter().filter_map(|segment| segment.first_frame);
    let Some(watermark) = first_frames.map(|frame| frame.durable_watermark).max() else {
        // No unlisted segment has a frame.
        return Ok(stored_catalog);
    };
    // Recovery skips all damage here. The verifier finds and reports that damage afterwards.
    let mut policy = RecoveryPolicy::Skip(Vec::new());
    let mut catalog =
        recover(disk, dir, identity, &mut policy, &Checkpointed::default(), &mut Ignore)?.catalog;
    // The first frame of an unlisted segment says up to which frame the earlier segments were synced.
    catalog.durable_watermark = catalog.durable_watermark.max(watermark);
    Ok(catalog)
}

/// Verifies an open store up to its published end: the last commit that readers can see.
pub(crate) fn verify_open(state: &StoreState, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
    state.lifecycle.check_open()?;
    // A compaction or a checkpoint would remove files that the verifier has yet to read. Commits go on.
    let _compacting = state.exclude_compaction();
    let segments = state.log.segments.all();
    let ends = segments.iter().map(|segment| (segment.id, segment.end())).collect();
    let input = VerifyInput {
        disk: &*state.environment.disk,
        dir: &state.dir,
        store_id: state.log.identity.store_id,
        alignment: state.log.identity.alignment.bytes(),
        // The catalog is copied after the ends of the segments were read. So the copy lists every stream
        // segment to which an entry before these ends refers.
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

/// Reads the identity, both copies of the catalog and the checkpoints of an open store, and returns their
/// damage. The scrub, which verifies a store in the background, calls this too.
pub(super) fn metadata_damage(state: &StoreState) -> Result<Vec<Damage>> {
    let disk = &*state.environment.disk;
    let mut damage = Vec::new();
    damage.extend(identity_damage(state)?);

    let mut loaded = catalog_file::load(disk, &state.dir)?;
    if !loaded.is_whole() {
        // An update may have replaced the copies during the load. The lock of the catalog prevents that for
        // the second attempt.
        let _catalog_lock = state.log.catalog.current();
        loaded = catalog_file::load(disk, &state.dir)?;
    }
    for (path, what) in loaded.faults() {
        damage.push(Damage::at(&path, 0, what));
    }

    let store_id = state.log.identity.store_id;
    for CheckpointFault { file, offset, what } in checkpoint::reader::faults(disk, &state.dir, store_id)? {
        damage.push(Damage::at(&file, offset, what));
    }
    Ok(damage)
}

/// Compares the identity file with the identity that the store had at its open.
fn identity_damage(state: &StoreState) -> Result<Option<Damage>> {
    let path = state.dir.join(names::IDENTITY);
    let damaged = |what: &str| Some(Damage::at(&path, 0, what));
    let Some(bytes) = read_file(&*state.environment.disk, &path, identity::LENGTH as u64)? else {
        return Ok(damaged("the identity is missing; the copy in the catalog says the same"));
    };
    let Ok(stored) = Identity::decode(&bytes) else {
        return Ok(damaged("the identity cannot be read; the copy in the catalog says the same"));
    };
    // The store may have raised its format version and features since the open, so the comparison ignores
    // both.
    let expected = state.log.identity;
    let comparable = Identity { version: expected.version, features: expected.features, ..stored };
    Ok(if comparable == expected { None } else { damaged("the identity is another store's") })
}
