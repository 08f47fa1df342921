//! Repair: copies all provably good entries of a damaged store into a new one.
//!
//! The public function `repair` takes these steps:
//!
//! 1. It opens the damaged store, the source, and skips the parts that cannot be read.
//! 2. It creates the new store, the target, under a temporary name beside the destination.
//! 3. It visits all entries of the source in the order of the files, and selects the live ones.
//! 4. It copies the live entries in batches, in the order in which they were written. The system entries come
//!    first, because they register the namespaces.
//! 5. It closes the target, which makes it durable, and renames it to the destination.
//!
//! Steps 3 and 4 each sort the locations of the entries: `all_locations` by their place in the files, and
//! `live_locations` by the order of the writes. `each_entry` then reads the entries in the sorted order.
//!
//! Damage in a value does not stop the copy. The entry is left out, and listed in the report. If the name of
//! a namespace is lost, its entries are copied into a namespace with a new name.
//!
//! Invariants: the damaged store is only read. The new store gets its name once it is complete and durable,
//! so an interrupted copy cannot be mistaken for a finished one. Everything that is missing from the new
//! store is in the report.

use std::io::Write as _;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use pentad_core::reports::Damage;

use crate::api::store::Store;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::address::Address;
use crate::format::bytes::{put_varint, take_varint};
use crate::format::keyspace::Keyspace;
use crate::format::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::format::segment_header::SegmentKind;
use crate::format::space::Space;
use crate::index;
use crate::index::{CommitPosition, Item, LogReader, Rank, Sorter, Version, Visibility};
use crate::log::create::{remove_known, sync_new_name};
use crate::log::directory::free_parent;
use crate::log::payload::PayloadRef;
use crate::log::recovery::policy::Skipped;
use crate::open::namespaces::load_namespaces;
use crate::options::{Durability, Options, VerifyReads};
use crate::progress::{Answer, OnProgress, Progress};
use crate::read::system_entries::is_unlisted;
use crate::state::store_state::StoreState;
use crate::write::batch::{Batch, Expiry, Payload, StoreKeyspace};

/// The name of the directory in which the new store is built, before a random suffix.
const TEMPORARY_PREFIX: &str = ".pentad-repairing-";
/// Limits on one commit of the copy. An entry with more bytes gets a commit of its own.
const BATCH_ENTRIES: usize = 4_096;
const BATCH_BYTES: u64 = 4 << 20;
/// The name for a namespace whose name is lost, before its number.
const RECOVERED_PREFIX: &str = "recovered-";
/// The longest varint of a `u64`.
const VARINT_BYTES_MAX: u32 = 10;
/// This bit of a sort key puts the entries of log segments after those of compacted segments.
const IN_LOG_BIT: u64 = 1 << 63;

/// The result of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairReport {
    /// Entries in the new store, including hash-only ones and system entries.
    pub entries: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
    /// How many of these entries are streams.
    pub streams: u64,
    /// The parts of the damaged store that could not be read; see [`Store::skipped`].
    pub skipped: Vec<Skipped>,
    /// Entries that are missing from the new store because their values are damaged or gone. For each
    /// namespace whose name is lost, the list also has its first entry, with the new name of the namespace.
    pub left_out: Vec<Damage>,
}

impl RepairReport {
    /// Whether the new store has everything that the damaged one acknowledged.
    pub fn is_complete(&self) -> bool {
        self.left_out.is_empty() && self.skipped.iter().all(|skipped| skipped.made_up_for)
    }
}

/// Copies all provably good entries of the store at `from` into a new store at `to`, where nothing may exist
/// yet.
///
/// The copy has the system entries and the live entries that [`Options::open_damaged`] finds, with their
/// deadlines, in the order in which they were written. Entries with damaged values are left out and listed. A
/// namespace whose name is lost is called `recovered-` and its number, and is listed too.
///
/// The new store has a new id and incarnation. It takes its alignment from the old store, and its recorded
/// settings too unless `options` set them. **Its sequences and its batch log start over**, with one commit
/// per few thousand entries.
///
/// `from` is only read. The new store is durable when this function returns, and until then nothing is at
/// `to`. A killed repair leaves a directory `.pentad-repairing-*` beside `to`, which can be removed.
///
/// # Errors
///
/// - [`ErrorKind::Cancelled`] when `progress` returned [`ControlFlow::Break`].
/// - As [`Options::open_damaged`], for `from`.
/// - [`ErrorKind::InvalidInput`] when `to` exists, or is inside `from`.
/// - Any error that keeps the new store from being written.
///
/// After an error nothing is left of the new store, unless only the final sync of the parent directory of
/// `to` failed.
pub fn repair<A: Answer>(
    from: &Path,
    to: &Path,
    options: &Options,
    progress: &mut dyn FnMut(Progress) -> A,
) -> Result<RepairReport> {
    let environment = &options.environment;
    let disk = &environment.disk;
    // The checksum of every value is verified, once.
    let source = options.clone().verify_reads(VerifyReads::Always).open_damaged(from)?;
    let reason_if_inside = "it is inside the damaged store, which is not written to";
    let parent =
        free_parent(&*options.environment.disk, to, "make a store at", (source.path(), reason_if_inside))?;
    let mut suffix = [0; 8];
    environment.random.fill(&mut suffix).map_err(|e| Error::io("draw a name for", to, &e))?;
    let temporary_dir = parent.join(format!("{TEMPORARY_PREFIX}{:016x}", u64::from_le_bytes(suffix)));

    let mut on_progress = |done| progress(done).flow();
    let copied = copy_into_new_store(&source, &temporary_dir, options, &mut on_progress);
    let repaired = copied.and_then(|report| {
        disk.rename(&temporary_dir, to).map_err(|e| Error::io("move the new store to", to, &e))?;
        sync_new_name(&**disk, &parent, &temporary_dir, to)?;
        Ok(report)
    });
    if repaired.is_err() {
        remove_known(&**disk, &temporary_dir);
    }

    // The source is closed in any case. An error of the repair takes precedence over an error of the close.
    let closed = source.close();
    let report = repaired?;
    closed?;
    Ok(report)
}

/// Creates the new store at `path`, copies the entries of `source` into it, and closes it.
fn copy_into_new_store(
    source: &Store,
    path: &Path,
    options: &Options,
    progress: &mut OnProgress<'_>,
) -> Result<RepairReport> {
    let source_settings = source.handle.current().committer.settings();
    let target_options = source_settings
        .complete(options)
        // Damage can bring deleted entries back, and the copy must neither refuse nor evict any.
        .without_size_checks()
        .create(true)
        .alignment(source.state().log.identity.alignment)
        .key_bytes_max(KEY_BYTES_MAX)
        .value_bytes_max(VALUE_BYTES_MAX)
        // Closing the store syncs everything, and it has no other user before that.
        .durability(Durability::Os);
    let target = target_options.open(path)?;
    if !source.clock_offset().is_zero() {
        // The store time of the source is ahead of the wall clock. The copied deadlines are in that time, so
        // the target must continue from it.
        target.state().time.raise(source.now());
    }

    let mut copier = Copier::new(source, &target, progress);
    // After the copy, the target compacts itself if dictionaries would shrink it.
    let copied = copier
        .run()
        .and_then(|()| target.compress_load(target.sequence(), &mut |_| copier.report_finished()));
    let report = copier.report;

    // The target is closed in any case, before the first error is returned.
    let closed = target.close();
    copied?;
    // If the source has lost a part of its index meanwhile, the copy may lack entries.
    source.state().scratch.check()?;
    closed?;
    Ok(report)
}

/// Copies the entries of the damaged store into the new one.
struct Copier<'a> {
    source: &'a Store,
    target: &'a Store,
    progress: &'a mut OnProgress<'a>,
    /// An estimate of the bytes to copy, for the progress.
    total_bytes: u64,
    /// Bytes of the keys and values processed so far.
    done_bytes: u64,
    /// The entries for the next commit into the target.
    batch: Batch,
    /// Bytes of the keys and values in `batch`.
    batch_bytes: u64,
    report: RepairReport,
}

/// The result of reading a value of the damaged store.
enum ValueRead {
    Intact(Payload<'static>),
    /// The value is damaged from this offset within the value on.
    Damaged {
        offset: u64,
        error: Error,
    },
}

impl ValueRead {
    /// The result of a read that failed at `offset`. The copy continues after damage, but not after any other
    /// error.
    fn from_error(offset: u64, error: Error) -> Result<Self> {
        if error.kind() == ErrorKind::Damaged { Ok(Self::Damaged { offset, error }) } else { Err(error) }
    }
}

/// An entry of the damaged store.
struct Entry {
    /// The kind of the key: a user's key, a hash alone, or the key of a system entry.
    space: Space,
    /// The key as the index has it. In a namespace it begins with the number of that namespace.
    key: Box<[u8]>,
    version: Version,
}

/// The location of an entry in the damaged store.
#[derive(Clone, Copy, Debug)]
struct Location {
    space: Space,
    address: Address,
}

/// Lets a `Sorter` sort locations, of which there may be more than fit into memory. The caller pushes each
/// location with a sort key. `rank` only orders equal sort keys, and is not the `Rank` of the entry.
impl Item for Location {
    fn rank(&self) -> impl Ord + use<> {
        self.address
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.space as u8);
        put_varint(out, self.address.get());
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let space_number = *bytes.split_off_first()?;
        let space = *Space::ALL.get(usize::from(space_number))?;
        let address = Address::checked(take_varint(bytes, VARINT_BYTES_MAX)?)?;
        Some(Self { space, address })
    }
}

/// Sorts `locations`, and calls `visit` with the entry at each of them. Prefetches a few entries ahead, so
/// that their disk reads overlap.
fn each_entry(
    state: &StoreState,
    locations: Sorter<Location>,
    mut visit: impl FnMut(Entry) -> Result<()>,
) -> Result<()> {
    let mut reader = state.index.reader();
    let read = |Location { space, address }| {
        let to_owned = |entry: &index::Entry<'_>| Entry {
            space,
            key: entry.key.into(),
            version: Version::of(address, entry),
        };
        match state.index.show(address, to_owned) {
            Some(entry) => visit(entry),
            // The store has no segment for this address.
            None => Ok(()),
        }
    };
    locations.finish().merge_ahead(
        |_, location| {
            reader.fetch(location.address);
            location
        },
        read,
    )
}

impl<'a> Copier<'a> {
    fn new(source: &'a Store, target: &'a Store, progress: &'a mut OnProgress<'a>) -> Self {
        let segments = source.state().log.segments.all();
        let streams = segments.iter().filter(|segment| segment.kind == SegmentKind::Stream);
        let total_bytes = source.state().live_bytes() + streams.map(|segment| segment.end()).sum::<u64>();
        let report = RepairReport { skipped: source.skipped().to_vec(), ..RepairReport::default() };
        Self {
            source,
            target,
            progress,
            total_bytes,
            done_bytes: 0,
            batch: Batch::new(),
            batch_bytes: 0,
            report,
        }
    }

    /// Copies all live entries, and commits the last batch.
    fn run(&mut self) -> Result<()> {
        let state = &self.source.state();
        let mut has_loaded_namespaces = false;
        each_entry(state, self.live_locations()?, |entry| {
            // The system entries come first. After the last of them, the new store can load its namespaces.
            if entry.space != Space::System && !has_loaded_namespaces {
                has_loaded_namespaces = true;
                self.commit()?;
                load_namespaces(&self.target.state())?;
            }
            self.copy_entry(&entry)
        })?;
        self.commit()
    }

    /// The locations of all versions, in the order of the files: first the entries that compaction has moved,
    /// then the log. The log may be larger than memory, so it is never read in key order.
    fn all_locations(&self) -> Sorter<Location> {
        let state = &self.source.state();
        let table = state.log.segments.now();
        let mut locations = Sorter::new(0, &state.scratch);
        for space in Space::ALL {
            state.index.each_address(space, |address| {
                let sort_key = match table.in_slot(address.segment_slot()) {
                    Some(segment) if segment.kind == SegmentKind::Log => {
                        IN_LOG_BIT | segment.log_offset(address.offset()).0
                    }
                    _ => address.get(),
                };
                locations.push(&sort_key.to_be_bytes(), Location { space, address });
            });
        }
        locations
    }

    /// The locations of the live entries. System entries come first, because they register the namespaces.
    /// The others follow oldest first, because reads by hash depend on which of two entries is newer.
    fn live_locations(&self) -> Result<Sorter<Location>> {
        let state = &self.source.state();
        let view = state.view();
        let range_deletes = state.index.range_tombstones();
        // The rank of an entry is its place in the order of the writes: its commit, and its position in that
        // commit.
        let mut rank_of = state.index.entries.ranker();
        let mut live = Sorter::new(0, &state.scratch);
        let mut live_count = 0;
        let mut highest_rank = Rank::default();
        each_entry(state, self.all_locations(), |Entry { space, key, version }| {
            let is_visible = || match space {
                // A moved system entry has the number of its frame in place of a sequence, so it cannot be
                // compared with a view.
                Space::System => !version.is_tombstone(),
                _ => version.visibility((space, &key), view, &range_deletes) == Visibility::Live,
            };
            let is_live = || {
                state.index.is_newest(space, &key, space.hash(&key), version.address)
                    && state.namespaces.copy_needs(space, &key, view)
                    && is_visible()
            };
            // An entry that has become unreadable since the open is kept, so that `copy_entry` reports it.
            if version.is_readable() && !is_live() {
                return Ok(());
            }

            let is_user_entry = space != Space::System;
            let is_in_log = matches!(version.commit_position, CommitPosition::Offset(_));
            let mut rank = rank_of(version.address).unwrap_or_default();
            // An entry in an unreadable frame has no rank. The log is visited in the order of the writes, so
            // such an entry takes the highest rank so far.
            if is_user_entry && is_in_log {
                highest_rank = highest_rank.max(rank);
                rank = highest_rank;
            }

            // The first word puts the system entries first. The last word keeps entries of equal rank in
            // their order.
            live_count += 1;
            let (sequence, ordinal) = rank;
            let sort_key =
                [u64::from(is_user_entry), sequence.0, ordinal.into(), live_count].map(u64::to_be_bytes);
            live.push(sort_key.as_flattened(), Location { space, address: version.address });
            Ok(())
        })?;
        Ok(live)
    }

    /// Copies one entry, or reports it as left out.
    fn copy_entry(&mut self, entry: &Entry) -> Result<()> {
        if entry.space == Space::System && is_unlisted(&entry.key) {
            // The new store records its settings itself, and needs no receipts.
            return Ok(());
        }
        let state = &self.source.state();
        let subject = entry.space.owned_subject(&entry.key);
        let payload = match state.payload_at(&entry.version, &subject) {
            Ok(payload) => payload,
            Err(error) => {
                let file = self.file_of(entry);
                return self.leave_out(entry, file, entry.version.address.offset(), error);
            }
        };

        let bytes = entry.key.len() as u64 + payload.length();
        let is_stream = payload.segment.kind == SegmentKind::Stream;
        let file = payload.path().to_owned();
        let value_start = payload.start;
        let read_result =
            if is_stream { self.copy_stream(payload) } else { self.read_inline(payload, bytes) };
        self.done_bytes += bytes;
        let value_read = read_result?;
        self.report_progress(self.done_bytes)?;
        let value = match value_read {
            ValueRead::Intact(value) => value,
            ValueRead::Damaged { offset, error } => {
                return self.leave_out(entry, file, value_start + offset, error);
            }
        };

        self.put(entry, value)?;
        self.report.entries += 1;
        self.report.bytes += bytes;
        self.report.streams += u64::from(is_stream);
        self.batch_bytes += bytes;
        // `read_inline` and `copy_stream` have applied the other limit, `BATCH_BYTES`, before the put.
        if self.batch.contents.entries() >= BATCH_ENTRIES { self.commit() } else { Ok(()) }
    }

    /// Adds an entry to the batch, in its keyspace.
    fn put(&mut self, entry: &Entry, value: Payload<'static>) -> Result<()> {
        let keyspace = entry.space.keyspace(&entry.key);
        if entry.space != Space::System {
            if !self.target.state().namespaces.exists(keyspace) {
                self.register_unnamed(keyspace, entry)?;
            }
            // `enter` selects the keyspace of the following puts. The incarnation identifies the target, so
            // that a commit can refuse the namespace of another store.
            let incarnation = self.target.state().log.identity.incarnation;
            self.batch.contents.enter(StoreKeyspace { incarnation, keyspace });
        }
        match entry.space {
            Space::Keys | Space::Named => {
                let expiry = entry.version.deadline().map_or(Expiry::Never, Expiry::At);
                self.batch.put_expiring(keyspace.strip(&entry.key), value, expiry);
            }
            Space::Hashes | Space::NamedHashes => {
                // `mixed` converts the hash that the index uses back to the hash under which the user put the
                // value.
                let key_hash = keyspace.mixed(entry.space.hash(&entry.key));
                self.batch.put_hashed(key_hash, value);
            }
            Space::System => {
                self.batch.contents.put_system(&entry.key, value);
            }
        }
        Ok(())
    }

    /// Registers a namespace whose name is lost under a new name, so that its keys are not lost too.
    fn register_unnamed(&mut self, keyspace: Keyspace, entry: &Entry) -> Result<()> {
        let number = keyspace.number();
        let namespaces = &self.target.state().namespaces;
        let mut name = format!("{RECOVERED_PREFIX}{number}");
        // Another namespace may have this name already.
        while namespaces.find(&name)?.is_some() {
            name.push('\'');
        }
        self.target.handle.current().committer.register_namespace(&name, keyspace)?;
        let what = format!(
            "namespace {number} has an entry here, but its name is lost; in the new store its entries are in the namespace {}",
            escape_key(name.as_bytes())
        );
        let file = self.file_of(entry);
        let offset = entry.version.address.offset();
        self.report.left_out.push(Damage { file, offset, sequence: None, key: None, what });
        Ok(())
    }

    /// Verifies and returns a value that is part of its frame. First commits the batch, if the `entry_bytes`
    /// of key and value do not fit into it.
    fn read_inline(&mut self, payload: PayloadRef, entry_bytes: u64) -> Result<ValueRead> {
        if self.batch_bytes + entry_bytes > BATCH_BYTES {
            self.commit()?;
        }
        // Reading piece by piece finds the offset of any damage.
        let mut offset = 0;
        while offset < payload.length() {
            match payload.piece(offset) {
                Ok(piece) => offset += piece.len() as u64,
                Err(error) => return ValueRead::from_error(offset, error),
            }
        }
        match payload.value() {
            Ok(value) => Ok(ValueRead::Intact(value.into())),
            Err(error) => ValueRead::from_error(0, error),
        }
    }

    /// Copies a value from a stream segment into a new stream of the target, piece by piece. First commits
    /// the batch, if the value does not fit into it.
    fn copy_stream(&mut self, payload: PayloadRef) -> Result<ValueRead> {
        if self.batch_bytes + payload.length() > BATCH_BYTES {
            self.commit()?;
        }
        let mut writer = self.target.stream()?;
        let mut offset = 0;
        while offset < payload.length() {
            let piece = match payload.piece(offset) {
                Ok(piece) => piece,
                Err(error) => return ValueRead::from_error(offset, error),
            };
            writer.write_all(piece).map_err(|e| Error::io("write to", self.target.path(), &e))?;
            offset += piece.len() as u64;
            self.report_progress(self.done_bytes + offset)?;
        }
        Ok(ValueRead::Intact(writer.finish()?.into()))
    }

    /// Reports that all bytes are copied, and returns whether the callback wants the repair to go on.
    fn report_finished(&mut self) -> ControlFlow<()> {
        (self.progress)(Progress { done_bytes: self.total_bytes, total_bytes: self.total_bytes })
    }

    /// Reports the progress. Fails if the callback stops the copy.
    fn report_progress(&mut self, done_bytes: u64) -> Result<()> {
        let done_bytes = done_bytes.min(self.total_bytes);
        match (self.progress)(Progress { done_bytes, total_bytes: self.total_bytes }) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => {
                let text =
                    format!("the repair of {} was stopped; nothing was made", self.source.path().display());
                Err(Error::new(ErrorKind::Cancelled, text))
            }
        }
    }

    fn file_of(&self, entry: &Entry) -> PathBuf {
        let state = &self.source.state();
        state.segment_of(&entry.version).map_or_else(|| state.dir.clone(), |segment| segment.path.clone())
    }

    /// Lists an entry in the report, because it is damaged at `offset` of `file`. Fails with `error` if that
    /// is not damage.
    fn leave_out(&mut self, entry: &Entry, file: PathBuf, offset: u64, error: Error) -> Result<()> {
        if error.kind() != ErrorKind::Damaged {
            return Err(error);
        }
        let key = match entry.space {
            Space::Keys | Space::Named if entry.version.is_readable() => {
                let keyspace = entry.space.keyspace(&entry.key);
                Some(Bytes::copy_from_slice(keyspace.strip(&entry.key)))
            }
            _ => None,
        };
        let sequence = Some(self.source.state().sequence_of(&entry.version));
        // The report has fields for file and offset, so the text need not repeat them.
        let text = error.to_string();
        let prefix = format!("{} is damaged at offset {offset}: ", file.display());
        let what = text.trim_prefix(&prefix).to_owned();
        self.report.left_out.push(Damage { file, offset, sequence, key, what });
        Ok(())
    }

    /// Commits the batch to the target, and begins a new one.
    fn commit(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        if batch.is_empty() { Ok(()) } else { self.target.commit(batch).map(drop) }
    }
}
