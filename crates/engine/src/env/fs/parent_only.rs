//! Takes the maps and descriptors of store files away from a forked child. Otherwise a long-lived child would
//! keep the disk space of every file that compaction removes in the parent.
//!
//! 1. [`release_files_at_fork`] turns this on. Only the Python package calls it.
//! 2. From then on, each open file and each map of a store has a [`ParentOnly`], which lists it in a
//!    registry.
//! 3. At a `fork`, a handler in the child replaces each listed map by inaccessible memory, and each listed
//!    descriptor by `/dev/null`. A map stays if an [`InheritedBytes`] points into it.
//!
//! Invariant: the child gets placeholders at the same addresses and numbers, so it may still drop their
//! owners.
#![expect(
    unsafe_code,
    reason = "the standard library can neither replace a map nor register handlers for `fork`"
)]

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use bytes::Bytes;
use memmap2::MmapRaw;

/// The files and maps that a forked child loses.
struct Registry {
    descriptors: BTreeSet<RawFd>,
    /// The maps by their addresses.
    maps: BTreeMap<usize, RegisteredMap>,
}

struct RegisteredMap {
    length: usize,
    /// The number of [`InheritedBytes`] in the map. A child keeps a map that has any.
    inherited_values: usize,
}

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static REGISTRY: Mutex<Registry> =
    Mutex::new(Registry { descriptors: BTreeSet::new(), maps: BTreeMap::new() });

thread_local! {
    /// Keeps the lock of `REGISTRY` from the handler before a fork to the handler after it.
    static FORKING: Cell<Option<MutexGuard<'static, Registry>>> = const { Cell::new(None) };
}

/// Locks the registry. `None` until [`release_files_at_fork`] was called.
fn registry() -> Option<MutexGuard<'static, Registry>> {
    if !IS_ENABLED.load(Ordering::Acquire) {
        return None;
    }
    Some(REGISTRY.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Keeps the files that stores open from now on out of forked children.
///
/// # Safety
///
/// A child must not read a store or a value of its parent, except through [`InheritedBytes`].
pub unsafe fn release_files_at_fork() -> io::Result<()> {
    if IS_ENABLED.swap(true, Ordering::AcqRel) {
        return Ok(());
    }
    // SAFETY: `pthread_atfork` requires a handler for the child that is async-signal-safe. This one only makes
    // system calls, and unlocks a mutex that its own thread has locked.
    match unsafe { libc::pthread_atfork(Some(before_fork), Some(in_parent), Some(in_child)) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

extern "C" fn before_fork() {
    // A thread that is ending may have lost its thread-local variables. If it forks, its child keeps the
    // files.
    FORKING.try_with(|forking| forking.set(registry())).ok();
}

extern "C" fn in_parent() {
    drop(FORKING.try_with(Cell::take));
}

/// Runs in the child. It ignores errors, because after a failed system call the child merely keeps a file.
extern "C" fn in_child() {
    let Ok(Some(mut registry)) = FORKING.try_with(Cell::take) else { return };
    replace_maps(&registry);
    replace_descriptors(&mut registry);
}

/// Puts inaccessible memory in the place of each map that has no inherited value.
fn replace_maps(registry: &Registry) {
    for (start, map) in registry.maps.iter().filter(|(_, map)| map.inherited_values == 0) {
        let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_NORESERVE;
        // SAFETY: a fixed `mmap` requires that nobody reads the replaced memory, which the caller of
        // `release_files_at_fork` has promised. A map leaves the registry before it is unmapped.
        unsafe {
            libc::mmap(std::ptr::without_provenance_mut(*start), map.length, libc::PROT_NONE, flags, -1, 0)
        };
    }
}

/// Makes each registered descriptor refer to `/dev/null`. The caller of [`release_files_at_fork`] has
/// promised that the child does not need these files.
fn replace_descriptors(registry: &mut Registry) {
    // The child forgets the descriptors. If it is a daemon, it closes and reuses their numbers, and a later
    // fork must leave those alone. The memory of the set is not freed, because the allocator may be locked.
    let descriptors = std::mem::ManuallyDrop::new(std::mem::take(&mut registry.descriptors));
    let Ok(placeholder) =
        rustix::fs::open(c"/dev/null", rustix::fs::OFlags::CLOEXEC, rustix::fs::Mode::empty())
    else {
        return;
    };
    for descriptor in descriptors.iter() {
        // SAFETY: `dup2` requires that nobody needs the replaced file, by the same promise. A descriptor leaves
        // the registry before it is closed.
        unsafe { libc::dup2(placeholder.as_raw_fd(), *descriptor) };
        // SAFETY: `fcntl` requires an open descriptor, which this one still is.
        unsafe { libc::fcntl(*descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// The entry of a descriptor or a map in the registry, which its drop removes. A struct must declare this
/// field before the descriptor or the map, so that the entry is dropped first.
#[derive(Debug)]
pub(in crate::env) enum ParentOnly {
    Descriptor(RawFd),
    /// The address at which the map starts.
    Map(usize),
}

impl ParentOnly {
    /// Registers a file. `None` if the registry is turned off.
    pub(in crate::env) fn file(file: &fs::File) -> Option<Self> {
        registry()?.descriptors.insert(file.as_raw_fd());
        Some(Self::Descriptor(file.as_raw_fd()))
    }

    /// Registers a map. `None` if the registry is turned off.
    pub(in crate::env) fn map(map: &MmapRaw) -> Option<Self> {
        let start = map.as_ptr().addr();
        registry()?.maps.insert(start, RegisteredMap { length: map.len(), inherited_values: 0 });
        Some(Self::Map(start))
    }
}

impl Drop for ParentOnly {
    fn drop(&mut self) {
        let Some(mut registry) = registry() else { return };
        match self {
            Self::Descriptor(descriptor) => drop(registry.descriptors.remove(descriptor)),
            Self::Map(start) => drop(registry.maps.remove(start)),
        }
    }
}

/// A value that a forked child may read. While it lives, a child keeps the map in which the value lies.
#[derive(Debug)]
pub struct InheritedBytes(Bytes);

impl InheritedBytes {
    /// Adds `change` to the number of inherited values in the map in which this value lies, if there is one.
    fn adjust_count(&self, change: isize) {
        let Some(mut registry) = registry() else { return };
        // An empty value does not keep its map.
        if self.0.is_empty() {
            return;
        }
        // Only the last map that starts at or before the value can contain it.
        let address = self.0.as_ptr().addr();
        let Some((start, map)) = registry.maps.range_mut(..=address).next_back() else { return };
        if address - start < map.length {
            map.inherited_values = map.inherited_values.wrapping_add_signed(change);
        }
    }
}

impl From<Bytes> for InheritedBytes {
    fn from(bytes: Bytes) -> Self {
        let inherited = Self(bytes);
        inherited.adjust_count(1);
        inherited
    }
}

impl std::ops::Deref for InheritedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for InheritedBytes {
    fn drop(&mut self) {
        self.adjust_count(-1);
    }
}
