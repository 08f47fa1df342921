//! Verification: reads every acknowledged byte with `pread` and compares the checksums.
//!
//! Changes nothing, and also works on a store that refuses to open.

use std::path::Path;

use super::inspect::Inspected;
use super::report::{Damage, VerifyReport};
use super::verification::{OnProgress, Subject, Verification};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::Identity;
use crate::format::{identity, names};
use crate::log::catalog_file::read_file;
use crate::log::{catalog_file, checkpoint};
use crate::options::Options;
use crate::progress::{Answer, Progress};
use crate::state::store_state::StoreState;

impl StoreState {
    /// Verifies an open store up to its published end.
    pub(crate) fn verify(&self, progress: &mut OnProgress<'_>) -> Result<VerifyReport> {
        self.lifecycle.check_open()?;
        let _compacting = self.exclude_compaction();
        let ends = self.log.segments.all();
        let ends = ends.iter().map(|segment| (segment.id, segment.end())).collect();
        let subject = Subject {
            disk: &*self.environment.disk,
            dir: &self.dir,
            store_id: self.log.identity.store_id,
            alignment: self.log.identity.alignment.bytes(),
            // Read after the ends of the segments, so that it lists every stream to which an entry before
            // these ends refers.
            catalog: self.log.catalog.current().clone(),
            published: Some(ends),
            gate: None,
        };
        let mut verification = Verification::new(subject, progress);
        for Damage { file, offset, sequence, key, what } in self.metadata_damage()? {
            verification.damage(&file, offset, sequence, key, what);
        }
        verification.run()
    }

    /// Damage on disk to the identity and the copies of the catalog of this open store.
    pub(crate) fn metadata_damage(&self) -> Result<Vec<Damage>> {
        let disk = &*self.environment.disk;
        let mut damage = Vec::new();
        let mut found = |file, what: &str| {
            damage.push(Damage { file, offset: 0, sequence: None, key: None, what: what.to_owned() });
        };
        let path = self.dir.join(names::IDENTITY);
        match read_file(disk, &path, identity::LENGTH as u64)? {
            None => found(path, "the identity is missing; the copy in the catalog says the same"),
            Some(bytes) => match Identity::decode(&bytes) {
                // The version and the features can have been raised since.
                Ok(identity)
                    if Identity {
                        version: self.log.identity.version,
                        features: self.log.identity.features,
                        ..identity
                    } == self.log.identity => {}
                Ok(_) => found(path, "the identity is another store's"),
                Err(_) => found(path, "the identity cannot be read; the copy in the catalog says the same"),
            },
        }
        let mut loaded = catalog_file::load(disk, &self.dir)?;
        if !loaded.is_whole() {
            // They may have been replaced between two reads. Holding the catalog prevents this for the second
            // attempt.
            let _still = self.log.catalog.current();
            loaded = catalog_file::load(disk, &self.dir)?;
        }
        loaded.faults().for_each(|(path, what)| found(path, what));
        for (file, offset, what) in checkpoint::reader::faults(disk, &self.dir, self.log.identity.store_id)? {
            damage.push(Damage { file, offset, sequence: None, key: None, what: what.to_owned() });
        }
        Ok(damage)
    }
}

/// Verifies the store at `path` without opening it, which also works if the store refuses to open. Changes
/// nothing.
///
/// # Errors
///
/// - [`ErrorKind::StoreNotFound`], [`ErrorKind::NotAStore`].
/// - [`ErrorKind::Locked`] while a writer has the store open.
/// - [`ErrorKind::Damaged`] when both copies of the catalog are unreadable, so that nothing else can be
///   checked.
/// - [`ErrorKind::Cancelled`] when `progress` returned [`ControlFlow::Break`](std::ops::ControlFlow::Break).
pub fn verify<A: Answer>(
    path: &Path,
    options: &Options,
    progress: &mut dyn FnMut(Progress) -> A,
) -> Result<VerifyReport> {
    let Inspected { dir, options, identity, policy, lock: _lock } =
        options.while_locked(|| Inspected::at(path, options))?;
    let disk = &*options.environment.disk;
    let loaded = catalog_file::load(disk, &dir)?;
    let faults: Vec<_> = loaded.faults().collect();
    let Some(catalog) = loaded.catalog else {
        let text = format!(
            "the catalog of {} is damaged or missing, both copies, and `verify` needs one; `pentad repair` copies what is \
             good into a new store",
            dir.display()
        );
        return Err(Error::new(ErrorKind::Damaged, text));
    };
    let subject = Subject {
        disk,
        dir: &dir,
        store_id: identity.store_id,
        alignment: identity.alignment.bytes(),
        catalog,
        published: None,
        gate: None,
    };
    let mut flow = |done| progress(done).flow();
    let mut verification = Verification::new(subject, &mut flow);
    for skipped in policy.into_skipped() {
        verification.damage(&skipped.file, skipped.offset, None, None, skipped.what);
    }
    for (file, what) in faults {
        verification.damage(&file, 0, None, None, what);
    }
    for (file, at, what) in checkpoint::reader::faults(disk, &dir, identity.store_id)? {
        verification.damage(&file, at, None, None, what);
    }
    verification.run()
}
