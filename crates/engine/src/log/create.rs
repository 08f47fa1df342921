//! Creates new stores, for an open, and new segment files, for the log writer and compaction.
//!
//! A store is invisible until it is complete. The *identity* is the file that makes a directory a store, so
//! it is written last. Every file is synced before its directory. [`find_or_create`] has two ways:
//!
//! - If the path does not exist, it builds the store in a temporary sibling directory, and renames that
//!   directory.
//! - If the path is an empty directory, it writes the marker file `creating`, builds the store there, and
//!   removes the marker. After a crash, the marker shows that the other files are leftovers.
//!
//! The second half of this file creates segments. [`create_segment`] allocates the first blocks of a segment,
//! writes its header, and maps it. [`grow`] allocates more blocks as the segment fills.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::catalog_file::{self, write_before_rename};
use super::directory::{Directory, hold, inspect_for};
use super::reserve::half;
use super::writer::{PAGE_BYTES, WriteFailure};
use crate::env::{Access, Disk, Environment, File, LockMode, StoreMap, uninterrupted};
use crate::error::{Error, ErrorKind, Result, is_full};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::checksum::Nonce;
use crate::format::identity::{Features, FormatVersion, Identity, LogKind, MAGIC};
use crate::format::limits::Alignment;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};
use crate::format::{align_up, names};
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// The properties of a new store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) kind: LogKind,
    pub(crate) alignment: Alignment,
}

/// The behaviour of an open that finds no store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    Fail,
}

/// The identity of the store at `path`.
pub(crate) fn find_or_create(
    environment: &Environment,
    path: &Path,
    plan: Plan,
    if_missing: IfMissing,
) -> Result<Box<Identity>> {
    let disk = &*environment.disk;
    let kind_name = plan.kind.name();
    match inspect_for(disk, path, plan.kind)? {
        Directory::Store(identity) => return Ok(identity),
        _ if if_missing == IfMissing::Fail => {
            let text = format!("there is no {kind_name} at {}", path.display());
            return Err(Error::new(ErrorKind::StoreNotFound, text));
        }
        Directory::Missing => create_in_sibling(environment, path, plan)?,
        Directory::Empty => create_in_place(environment, path, plan)?,
    }
    // Another process may have won the race to create the store, so the identity is read from the disk.
    match inspect_for(disk, path, plan.kind)? {
        Directory::Store(identity) => Ok(identity),
        _ => {
            let text = format!("{} was removed while it was being created", path.display());
            Err(Error::new(ErrorKind::NotAStore, text))
        }
    }
}

/// Creates a store at `path`, where nothing exists yet.
fn create_in_sibling(environment: &Environment, path: &Path, plan: Plan) -> Result<()> {
    let disk = &*environment.disk;
    let name = path.file_name().ok_or_else(|| {
        Error::new(
            ErrorKind::InvalidInput,
            format!("{} does not end in a name for the new store", path.display()),
        )
    })?;
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_path_buf(),
        _ => PathBuf::from("."),
    };
    if disk.kind(&parent).map_err(|e| Error::io("inspect", &parent, &e))?.is_none() {
        return Err(Error::new(
            ErrorKind::StoreNotFound,
            format!("cannot create {}: the directory {} does not exist", path.display(), parent.display()),
        ));
    }

    let mut suffix = [0; 8];
    environment.random.fill(&mut suffix).map_err(|e| Error::io("generate a temporary name for", path, &e))?;
    let sibling = parent.join(format!("{}{:016x}", names::CREATING_SIBLING, u64::from_le_bytes(suffix)));
    disk.create_dir(&sibling).map_err(|e| Error::io("create", &sibling, &e))?;

    let target = parent.join(name);
    let build_and_rename = || {
        write_empty_store(environment, &sibling, plan)?;
        disk.rename(&sibling, &target).map_err(|e| Error::io("move the new store to", &target, &e))
    };
    if let Err(error) = build_and_rename() {
        // The cause may be that another process has created the store first. Its store is then used.
        remove_known(disk, &sibling);
        return match inspect_for(disk, path, plan.kind) {
            Ok(Directory::Store(_)) => Ok(()),
            _ => Err(error),
        };
    }
    sync_new_name(disk, &parent, &sibling, &target).inspect_err(|_| remove_known(disk, &sibling))
}

/// Syncs `parent`, in which a new store has been renamed from `temporary` to `target`. After a failure, the store
/// gets its temporary name back, and the caller removes it.
///
/// After a failed sync, a successful one proves nothing. If the store kept its name, a later open could write to
/// it, and a power cut could then remove it.
pub(crate) fn sync_new_name(disk: &dyn Disk, parent: &Path, temporary: &Path, target: &Path) -> Result<()> {
    let Err(error) = sync_dir(disk, parent) else { return Ok(()) };
    match disk.rename(target, temporary) {
        Ok(()) => Err(error),
        Err(e) => {
            Err(error
                .with_context(&format!("{} is not durable, and cannot be removed ({e})", target.display())))
        }
    }
}

/// Removes a directory in which a store was being created, as far as possible. It removes only files whose
/// names belong to a store.
pub(crate) fn remove_known(disk: &dyn Disk, dir: &Path) {
    let Ok(file_names) = disk.list(dir) else { return };
    for name in file_names {
        if !names::is_known(&name.to_string_lossy()) {
            continue;
        }
        if disk.remove_file(&dir.join(&name)).is_err() {
            return;
        }
    }
    // If this fails, the remaining directory has a name that explains it, and the original error is reported
    // anyway.
    drop(disk.remove_dir(dir));
}

/// Creates a store in `path`, which is empty or holds an interrupted attempt. The lock excludes other
/// processes that do the same. If one of them has finished, its store stays.
fn create_in_place(environment: &Environment, path: &Path, plan: Plan) -> Result<()> {
    // From here on, `path` leads to this directory even if somebody renames the directory.
    let (path, environment) = &hold(environment, path, names::IDENTITY)?;
    let disk = &*environment.disk;
    let marker = path.join(names::CREATING);
    write_creation_marker(disk, &marker)?;
    sync_dir(disk, path)?;
    let lock_path = path.join(names::LOCK);
    make_lock(disk, &lock_path)?;
    let lock = disk.lock(&lock_path, LockMode::Exclusive).map_err(|e| Error::io("lock", &lock_path, &e))?;
    let Some(_lock) = lock else {
        let text = format!("another process or handle is creating or using a store in {}", path.display());
        return Err(Error::new(ErrorKind::Locked, text));
    };
    // Another process may have finished a store here before this process took the lock.
    if let Directory::Empty = inspect_for(disk, path, plan.kind)? {
        write_empty_store(environment, path, plan)?;
    }
    disk.remove_file(&marker).map_err(|e| Error::io("remove", &marker, &e))?;
    sync_dir(disk, path)
}

/// Makes the name of a store or of a backup repository durable, by a sync of its parent directory. The
/// creator of `path` may not have done that.
pub(crate) fn sync_name(disk: &dyn Disk, path: &Path) -> Result<()> {
    use std::io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};

    let Some(parent) = path.parent() else { return Ok(()) };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    if planted(Bug::NoDirectorySync) {
        return Ok(());
    }
    match uninterrupted(|| disk.sync_dir(parent)) {
        // The user cannot open the directory, so the user did not create the store there.
        Err(e) if e.kind() == PermissionDenied => Ok(()),
        // `path` is a mount point in a read-only file system such as squashfs, which has nothing to sync.
        Err(e) if matches!(e.kind(), InvalidInput | Unsupported | ReadOnlyFilesystem) => Ok(()),
        synced => synced.map_err(|e| Error::io("sync the directory", parent, &e)),
    }
}

/// Writes the marker that a store is being created. An existing marker is never removed, because without it
/// the other files do not count as an unfinished store.
fn write_creation_marker(disk: &dyn Disk, path: &Path) -> Result<()> {
    let write = || {
        let file = match disk.open(path, Access::CreateNew) {
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => disk.open(path, Access::Write)?,
            opened => opened?,
        };
        file.write_all_at(&MAGIC, 0)?;
        file.sync_whole()
    };
    write().map_err(|e| Error::io("write", path, &e))
}

/// Creates the lock file. An existing file stays, because another process may hold the lock on it.
pub(crate) fn make_lock(disk: &dyn Disk, path: &Path) -> Result<()> {
    match disk.open(path, Access::CreateNew).and_then(|file| file.sync_whole()) {
        Err(e) if e.kind() != std::io::ErrorKind::AlreadyExists => Err(Error::io("create", path, &e)),
        _ => Ok(()),
    }
}

/// Writes all files of an empty store, the identity last.
fn write_empty_store(environment: &Environment, dir: &Path, plan: Plan) -> Result<()> {
    let disk = &*environment.disk;
    let identity = new_identity(environment, dir, plan)?;
    remove_leftovers(disk, dir)?;
    make_lock(disk, &dir.join(names::LOCK))?;
    catalog_file::replace(disk, dir, &first_catalog(&identity, plan.kind))
        .map_err(WriteFailure::into_error)?;

    let temporary = dir.join(names::IDENTITY_NEW);
    write_before_rename(disk, &temporary, &identity.encode())?;
    let path = dir.join(names::IDENTITY);
    disk.rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
    sync_dir(disk, dir)
}

fn new_identity(environment: &Environment, dir: &Path, plan: Plan) -> Result<Identity> {
    let mut random = [[0; 16]; 3];
    for bytes in &mut random {
        environment.random.fill(bytes).map_err(|e| Error::io("generate an identity for", dir, &e))?;
    }
    // Each segment repeats the id of its store. The incarnation is a second id, which changes when a copy
    // becomes an independent store. The hash index mixes the secret into its hashes.
    let [store_id, incarnation, secret] = random;
    Ok(Identity {
        alignment: plan.alignment,
        store_id,
        incarnation,
        cluster_id: [0; 16],
        created_ns: environment.clock.wall_ns(),
        secret,
        version: FormatVersion::of(plan.kind),
        features: Features::of(plan.kind),
    })
}

/// Removes the files of an interrupted creation. The marker and the lock file stay, because this creation
/// uses them.
fn remove_leftovers(disk: &dyn Disk, dir: &Path) -> Result<()> {
    for name in disk.list(dir).map_err(|e| Error::io("list", dir, &e))? {
        let name = name.to_string_lossy();
        let is_in_use = name == names::CREATING || name == names::LOCK;
        if !is_in_use && names::is_known(&name) {
            let path = dir.join(&*name);
            disk.remove_file(&path).map_err(|e| Error::io("remove", &path, &e))?;
        }
    }
    Ok(())
}

/// The catalog of a new store. It lists no segment, because the first open for writing creates one.
fn first_catalog(identity: &Identity, kind: LogKind) -> Catalog {
    // The first commit of a store is 1. The records of a record log may begin at 0.
    let first_number = if kind == LogKind::Commits { 1 } else { 0 };
    Catalog {
        generation: 1,
        identity: identity.encode(),
        epoch: 0,
        closed: true,
        last_frame: FrameNumber(0),
        last_sequence: Sequence(0),
        time: Timestamp(0),
        durable_watermark: FrameNumber(0),
        active_end: 0,
        retention_watermark: Sequence(first_number),
        next_segment: SegmentId(1),
        history: Sequence(1),
        segments: Vec::new(),
    }
}

fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if planted(Bug::NoDirectorySync) {
        return Ok(());
    }
    uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))
}

/// A new segment file with a header and reserved blocks. The catalog does not list it yet.
#[derive(Debug)]
pub(crate) struct NewSegment {
    pub(crate) description: SegmentDescription,
    pub(crate) file: Box<dyn File>,
    /// The map covers the greatest possible length of the file.
    pub(crate) map: StoreMap,
    /// How many bytes have blocks on disk.
    pub(crate) capacity: u64,
}

impl NewSegment {
    /// Truncates a complete segment that no reader knows yet.
    pub(crate) fn trim(&mut self, length: u64) -> std::io::Result<()> {
        let is_trimmed = self.file.trim(length)?;
        if !is_trimmed {
            // Some systems cannot truncate a mapped file. So drop the map, try again, and map the file anew.
            self.map = StoreMap::of_heap(Vec::new());
            self.file.trim(length)?;
            self.map = self.file.map_for_store(length)?;
        }
        Ok(())
    }
}

/// The properties of a new segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentPlan {
    pub(crate) kind: SegmentKind,
    pub(crate) id: SegmentId,
    /// The log offset of the segment's first byte.
    pub(crate) base: LogOffset,
    pub(crate) first_frame: FrameNumber,
    pub(crate) lengths: Lengths,
}

/// The lengths of a segment file in bytes. Each is a multiple of the page size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lengths {
    /// A shorter file would be useless.
    pub(crate) least: u64,
    /// The length to reserve at first; less if the disk has too little free space.
    pub(crate) first: u64,
    /// The greatest length.
    pub(crate) longest: u64,
}

impl Lengths {
    /// For a segment with space for `bytes` after the header, which grows with its contents.
    pub(crate) fn growing(bytes: u64, longest: u64) -> Self {
        let least = align_up(segment_header::LENGTH + bytes, PAGE_BYTES);
        let longest = align_up(longest, PAGE_BYTES).max(least);
        Self { least, first: with_headroom(least).min(longest), longest }
    }

    /// For a segment with space for `bytes` after the header, which gets all its blocks at once.
    pub(crate) fn whole(bytes: u64, longest: u64) -> Self {
        let lengths = Self::growing(bytes, longest);
        Self { first: lengths.longest, ..lengths }
    }
}

/// The least space that [`with_headroom`] adds.
const HEADROOM_BYTES_MIN: u64 = 64 << 10;

/// The length to reserve for `length` bytes: a quarter more, so that small stores stay small and large ones
/// seldom grow their files.
fn with_headroom(length: u64) -> u64 {
    align_up(length + (length / 4).max(HEADROOM_BYTES_MIN), PAGE_BYTES)
}

/// Extends a file whose first `capacity` bytes have blocks, so that it has blocks at least up to `end`. Adds
/// some headroom up to `longest` if the disk has space. Returns the new capacity.
pub(crate) fn grow(file: &dyn File, capacity: u64, end: u64, longest: u64) -> std::io::Result<u64> {
    let least = align_up(end, PAGE_BYTES);
    let mut wanted = with_headroom(least).min(longest).max(least);
    loop {
        match file.allocate_whole(capacity, wanted) {
            Ok(()) => return Ok(wanted),
            // Try again with half the headroom.
            Err(e) if is_full(&e) && wanted > least => wanted = least + half(wanted - least),
            Err(e) => return Err(e),
        }
    }
}

/// Creates the durable file of a log or compacted segment. If the disk has too little free space, halves
/// `lengths.first` and tries again, down to `lengths.least`. Leaves nothing behind if it fails.
pub(crate) fn create_segment(
    environment: &Environment,
    dir: &Path,
    store_id: [u8; 16],
    plan: &SegmentPlan,
) -> Result<NewSegment> {
    let mut plan = *plan;
    loop {
        let Lengths { least, first, .. } = plan.lengths;
        match create_whole_segment(environment, dir, store_id, &plan, Creation::Durable) {
            Err(error) if error.kind() == ErrorKind::DiskFull && first > least => {
                plan.lengths.first = half(first).max(least);
            }
            result => return result,
        }
    }
}

/// How a segment gets its file.
pub(super) enum Creation {
    /// A new file is created. The file and the directory are synced.
    Durable,
    /// A new file is created. Nothing is synced.
    Unsynced,
    /// This file has its name and its blocks already. Nothing is synced.
    Prepared(Box<dyn File>),
}

/// Creates the file of a segment with blocks for all of `plan.lengths.first`, writes its header, and maps it.
/// Unlike [`create_segment`], it tries no shorter length. Leaves nothing behind if it fails.
pub(super) fn create_whole_segment(
    environment: &Environment,
    dir: &Path,
    store_id: [u8; 16],
    plan: &SegmentPlan,
    creation: Creation,
) -> Result<NewSegment> {
    let disk = &environment.disk;
    let path = dir.join(names::segment(plan.id, plan.kind));
    let nonce = new_nonce(environment, &path)?;
    let header = SegmentHeader {
        kind: plan.kind,
        id: plan.id,
        nonce,
        store_id,
        base: plan.base,
        first_frame: plan.first_frame,
    };
    let create_and_map = || {
        let must_sync = matches!(creation, Creation::Durable);
        let file = match creation {
            Creation::Prepared(file) => file,
            Creation::Durable | Creation::Unsynced => {
                let file = disk.open(&path, Access::CreateNew)?;
                file.allocate_whole(0, plan.lengths.first)?;
                file
            }
        };
        file.write_all_at(&header.encode(), 0)?;
        if must_sync {
            file.sync_whole()?;
            if !planted(Bug::NoDirectorySync) {
                uninterrupted(|| disk.sync_dir(dir))?;
            }
        }
        let map = file.map_for_appends(plan.lengths.longest, &**disk, dir)?;
        Ok((file, map))
    };
    match create_and_map() {
        Ok((file, map)) => Ok(NewSegment {
            description: SegmentDescription::active(&header),
            file,
            map,
            capacity: plan.lengths.first,
        }),
        Err(e) => {
            discard(disk, &path);
            Err(Error::io("create", &path, &e))
        }
    }
}

/// A random nonce for the segment at `path`. The nonce salts the checksums of its frames.
pub(crate) fn new_nonce(environment: &Environment, path: &Path) -> Result<Nonce> {
    let mut nonce = [0; 16];
    environment.random.fill(&mut nonce).map_err(|e| Error::io("generate a nonce for", path, &e))?;
    Ok(nonce)
}

/// Removes a file that the catalog does not list. If this fails, the next open does it.
pub(crate) fn discard(disk: &Arc<dyn Disk>, path: &Path) {
    drop(disk.remove_file(path));
}
