//! Finds the checkpoint for an open, and builds an index from it.
//!
//! A checkpoint holds the indexes as they were at one point of the log. It consists of sections, such as the
//! hash index and each sorted run. An open calls:
//!
//! 1. [`find`], which picks the newest checkpoint that matches the segments in the catalog.
//! 2. [`recover_from`], which replays the log after that checkpoint, and builds an index on the map of the
//!    file. If the checkpoint turns out to be unusable, it starts again and replays the whole log.
//!
//! The open verifies only the sections that it reads. The [`source`] verifies the others at their first use.
//!
//! Invariant: if the open finds damage in a checkpoint, or the checkpoint does not match the segments, the
//! indexes are built from the log. Nothing on disk is changed here.

mod replacement;
mod source;
mod stored_pages;

use std::path::Path;
use std::sync::Arc;

use self::source::IndexSource;
use super::rebuild::IndexBuilder;
use crate::env::{Disk, Environment, Helpers, Scratch, Slab};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::catalog::Catalog;
use crate::format::checkpoint::{SectionKind, USABLE_VERSION_MIN};
use crate::format::identity::Identity;
use crate::format::range::RangeId;
use crate::index::{BucketEntry, Index, IndexParts, Sizes};
use crate::log::checkpoint;
use crate::log::checkpoint::coverage::Coverage;
use crate::log::checkpoint::reader::Checkpoint;
use crate::log::recovery::followed::{Observed, load_catalog};
use crate::log::recovery::policy::RecoveryPolicy;
use crate::log::recovery::{Checkpointed, Recovered, recover};
use crate::log::segment_table::SegmentTable;
use crate::maintenance::mapped_runs::runs_of_checkpoint;
use crate::numbers::Sequence;
use crate::state::log_entries::LogEntries;
use crate::state::store_state::StoreState;

/// A short checkpoint is verified in the time that this many scans need to verify their parts of a long one.
const SHORT_SCANS: u64 = 16;

/// The result of the search for checkpoints.
#[derive(Debug, Default)]
pub(super) struct FoundCheckpoint {
    /// The facts that the recovery of the log needs: the covered part of the log, and how far the log is
    /// durable.
    checkpointed: Checkpointed,
    /// The checkpoint from which to continue.
    file: Option<Arc<Checkpoint>>,
    /// The error of an unreadable checkpoint.
    pub(super) read_error: Option<Error>,
    /// The threads that may help to verify long sections.
    helpers: Helpers,
    /// A scan of unverified runs costs about as much as loading this many bytes of them.
    scan_bytes: u64,
}

/// The result of replaying the log.
#[derive(Debug)]
pub(super) struct Replayed {
    pub(super) recovered: Recovered,
    pub(super) segments: Arc<SegmentTable>,
    /// Holds the replayed entries, which no index has yet.
    pub(super) builder: IndexBuilder,
    /// The checkpoint that was used, and its index.
    pub(super) checkpoint: Option<Arc<IndexSource>>,
    pub(super) checkpoint_index: Option<Index<LogEntries>>,
    /// The range tombstones that hide entries in `checkpoint_index`.
    pub(super) live_ranges: Vec<RangeId>,
}

impl FoundCheckpoint {
    /// Keeps only the durable watermark of the checkpoints, so that the whole log is replayed.
    pub(super) fn without_index(self) -> Self {
        let checkpointed = Checkpointed { covered: None, ..self.checkpointed };
        Self { checkpointed, file: None, ..self }
    }
}

/// Finds the newest checkpoint of the store in `dir` that matches the catalog. Unreadable ones are ignored.
///
/// `observed` is the catalog and the end of the log that a reader beside a writer has seen. A checkpoint of
/// at most `short_bytes` is verified at once, and passed over if it is damaged.
pub(super) fn find(
    environment: &Environment,
    dir: &Path,
    store_id: [u8; 16],
    observed: Option<Observed>,
    short_bytes: u64,
) -> Result<FoundCheckpoint> {
    let disk = &*environment.disk;
    let mut found = FoundCheckpoint {
        helpers: environment.helpers(),
        scan_bytes: short_bytes / SHORT_SCANS,
        ..FoundCheckpoint::default()
    };
    found.checkpointed.observed = observed;
    let newest_first = checkpoint::reader::list(disk, dir)?;
    if newest_first.is_empty() {
        return Ok(found);
    }
    let Some(catalog) = load_catalog(disk, dir, found.checkpointed.observed.as_ref())?.catalog else {
        return Ok(found);
    };
    for (_, path) in newest_first {
        if found.file.as_ref().is_some_and(|file| file.paths().contains(&path)) {
            continue;
        }
        let file = match Checkpoint::open(disk, &path, store_id) {
            Ok(Some(file)) => Arc::new(file),
            Ok(None) => continue,
            // The open can do without a checkpoint. If the disk keeps failing, reading the log fails too.
            Err(error) => {
                found.read_error = Some(error);
                continue;
            }
        };
        // Every readable checkpoint proves how far the log was synced, even one that is not used.
        found.checkpointed.durable_watermark =
            found.checkpointed.durable_watermark.max(file.header().durable_watermark);
        if found.file.is_some() {
            continue;
        }
        let Some(covered) = coverage_of(&file, &catalog) else { continue };
        let is_known_damaged =
            file.length() <= short_bytes && file.layers.iter().any(|layer| layer.first_fault().is_some());
        if !is_known_damaged {
            found.checkpointed.covered = Some(covered);
            found.file = Some(file);
        }
    }
    Ok(found)
}

/// The newest checkpoint that matches `catalog`, for a reader that becomes the writer and has its indexes
/// already. Unlike `find`, this verifies no section of the indexes, and fails if it cannot read a file.
pub(super) fn newest_fitting(state: &StoreState, catalog: &Catalog) -> Result<Option<Arc<Checkpoint>>> {
    let disk = &*state.environment.disk;
    for (_, path) in checkpoint::reader::list(disk, &state.dir)? {
        let file = Checkpoint::open(disk, &path, state.log.identity.store_id)?;
        if let Some(file) = file.map(Arc::new).filter(|file| coverage_of(file, catalog).is_some()) {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Replays the log after the checkpoint, and builds the index of the checkpoint. Replays the whole log if
/// there is no checkpoint, or if no index can be built from it.
///
/// `secret` is the random number with which the hash index mixes its hashes.
pub(super) fn recover_from(
    found: FoundCheckpoint,
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
    secret: u64,
    scratch: &Scratch,
) -> Result<Replayed> {
    let FoundCheckpoint { mut checkpointed, file: mut checkpoint, helpers, scan_bytes, .. } = found;
    // The loop runs at most twice: with the checkpoint, and then without it.
    loop {
        let mut builder = IndexBuilder::new(secret, scratch);
        if checkpoint.is_some() {
            builder = builder.after_checkpoint();
        }
        let mut recovered = recover(disk, dir, identity, policy, &checkpointed, &mut builder)?;
        let segments = Arc::new(SegmentTable::default());
        let Some(file) = checkpoint else {
            segments.change(recovered.segments.iter().cloned(), &[]);
            return Ok(Replayed {
                recovered,
                segments,
                builder,
                checkpoint: None,
                checkpoint_index: None,
                live_ranges: Vec::new(),
            });
        };
        // An address names its segment by a slot in the segment table. The addresses in the checkpoint must
        // stay valid, so the covered segments get their old slots before the others get new ones.
        segments.set_next_slot(file.header().next_slot);
        recovered.segments.sort_by_key(|segment| segment.known_slot().is_none());
        segments.change(recovered.segments.iter().cloned(), &[]);
        // The index reads the keys of its collision buckets.
        end_read_ahead_if_large(&segments);
        let entries = LogEntries::new(Arc::clone(&segments), identity.alignment.bytes(), scratch.clone());
        if let Some(live_ranges) = live_ranges_of(&file)
            && let Some(source) = IndexSource::new(file, secret, entries, helpers, scan_bytes).map(Arc::new)
            && let Some(index) = index_of(&source)
        {
            let checkpoint_index = Some(index);
            return Ok(Replayed {
                recovered,
                segments,
                builder,
                checkpoint: Some(source),
                checkpoint_index,
                live_ranges,
            });
        }
        // No index can be built from the checkpoint, so the second round reads the whole log.
        checkpointed.covered = None;
        checkpoint = None;
    }
}

/// Turns the system's read-ahead off if the store does not fit into memory. Returns whether it fits.
pub(super) fn end_read_ahead_if_large(segments: &SegmentTable) -> bool {
    let table = segments.now();
    let fits_in_memory = table.fits_in_memory();
    if !fits_in_memory {
        table.all().for_each(|segment| segment.advise_random());
    }
    fits_in_memory
}

/// The covered part of the log, if the checkpoint has a usable version and matches the catalog.
fn coverage_of(file: &Arc<Checkpoint>, catalog: &Catalog) -> Option<Coverage> {
    let is_usable = file.header().version >= USABLE_VERSION_MIN;
    Coverage::of(file).filter(|coverage| is_usable && coverage.fits(catalog))
}

/// The range tombstones that hide entries in the index of a checkpoint; `None` if they are unreadable.
fn live_ranges_of(file: &Checkpoint) -> Option<Vec<RangeId>> {
    let id = |[sequence, number]: [u64; 2]| Some((Sequence(sequence), u32::try_from(number).ok()?));
    file.tuples(SectionKind::HidingRanges)?.into_iter().map(id).collect()
}

/// The index in a checkpoint; `None` if it cannot be built.
fn index_of(source: &Arc<IndexSource>) -> Option<Index<LogEntries>> {
    let file = &source.file;
    // The index uses these sections straight from the map of the file, so they must be verified now.
    for kind in [SectionKind::SystemRun, SectionKind::Deadlines] {
        if !file.of_kind(kind).all(|section| file.verified(section, source.helpers).is_some()) {
            return None;
        }
    }
    let buckets = file.tuples(SectionKind::Collisions)?;
    // Each entry of a collision bucket takes two pairs of words, and no pair may be left over.
    let (buckets, []) = buckets.as_chunks::<2>() else { return None };
    let deadlines = match file.of_kind(SectionKind::Deadlines).next() {
        Some(section) => {
            let words = usize::try_from(file.section(section).length / 8).ok()?;
            file.words(section, 0, words)?
        }
        None => Slab::default(),
    };
    // Each keyspace has its number, its live keys, and its keys with a deadline. The live keys of all
    // keyspaces must add up to the number in the header.
    let counts: Vec<[u64; 3]> = file.tuples(SectionKind::KeyCounts)?;
    let mut uncounted = file.header().live;
    for [_, live, _] in &counts {
        uncounted = uncounted.checked_sub(*live)?;
    }
    if uncounted != 0 {
        return None;
    }
    let parts = IndexParts {
        slots: source.header,
        pages: Arc::<IndexSource>::clone(source),
        runs: Arc::<IndexSource>::clone(source),
        system: runs_of_checkpoint(file, SectionKind::SystemRun)?,
        sizes: Sizes::decode(&file.tuples(SectionKind::Sizes)?)?,
        counts,
        deadlines,
        buckets: buckets.iter().map(bucket_entry).collect::<Option<_>>()?,
        tombstones: tombstones_of(file)?,
    };
    Index::of_parts(source.secret, source.entries.clone(), parts, source.helpers)
}

/// The hashes and the addresses of the tombstones in the index of a checkpoint; `None` if they are
/// unreadable.
fn tombstones_of(file: &Checkpoint) -> Option<Vec<(u64, Address)>> {
    let tombstone = |[hash, address]: [u64; 2]| Some((hash, Address::checked(address)?));
    file.tuples(SectionKind::Tombstones)?.into_iter().map(tombstone).collect()
}

/// Decodes an entry of a collision bucket, which takes two pairs of words.
fn bucket_entry([[hash, address], [sequence, ordinal]]: &[[u64; 2]; 2]) -> Option<BucketEntry> {
    let rank = (Sequence(*sequence), u32::try_from(*ordinal).ok()?);
    Some(BucketEntry { hash: *hash, address: Address::checked(*address)?, rank })
}
