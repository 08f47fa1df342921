//! Takes the maps and descriptors of store files from a forked child, so that their removal frees their space.
//!
//! Invariant: the child gets placeholders at the same addresses and numbers, so it may still drop their owners.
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
    /// `REGISTRY`, while this thread forks.
    static FORKING: Cell<Option<MutexGuard<'static, Registry>>> = const { Cell::new(None) };
}

fn registry() -> Option<MutexGuard<'static, Registry>> {
    IS_ENABLED.load(Ordering::Acquire).then(|| REGISTRY.lock().unwrap_or_else(PoisonError::into_inner))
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
    // A thread that forks while it ends has no local variables. Its child keeps the files.
    FORKING.try_with(|forking| forking.set(registry())).ok();
}

extern "C" fn in_parent() {
    drop(FORKING.try_with(Cell::take));
}

/// After a failed call, the child merely keeps that file.
extern "C" fn in_child() {
    let Ok(Some(mut registry)) = FORKING.try_with(Cell::take) else { return };
    for (start, map) in registry.maps.iter().filter(|(_, map)| map.inherited_values == 0) {
        let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_NORESERVE;
        // SAFETY: a fixed `mmap` requires that nobody reads the replaced memory, which the caller of
        // `release_files_at_fork` has promised. A map leaves the registry before it is unmapped.
        unsafe {
            libc::mmap(std::ptr::without_provenance_mut(*start), map.length, libc::PROT_NONE, flags, -1, 0)
        };
    }
    // A daemon closes and reuses these numbers, so its children must leave them alone. The memory is not freed,
    // because the allocator may be locked.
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

/// A registration. Its field must precede the descriptor or the map, so that it is dropped first.
#[derive(Debug)]
pub(in crate::env) enum ParentOnly {
    Descriptor(RawFd),
    Map(usize),
}

impl ParentOnly {
    pub(in crate::env) fn file(file: &fs::File) -> Option<Self> {
        registry()?.descriptors.insert(file.as_raw_fd());
        Some(Self::Descriptor(file.as_raw_fd()))
    }

    pub(in crate::env) fn map(map: &MmapRaw) -> Option<Self> {
        registry()?
            .maps
            .insert(map.as_ptr().addr(), RegisteredMap { length: map.len(), inherited_values: 0 });
        Some(Self::Map(map.as_ptr().addr()))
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

/// A value that a forked child may read. The child keeps its file.
#[derive(Debug)]
pub struct InheritedBytes(Bytes);

impl InheritedBytes {
    fn count(&self, change: isize) {
        let address = self.0.as_ptr().addr();
        // An empty value does not keep its map.
        if let Some(mut registry) = registry()
            && !self.0.is_empty()
            && let Some((start, map)) = registry.maps.range_mut(..=address).next_back()
            && address - start < map.length
        {
            map.inherited_values = map.inherited_values.wrapping_add_signed(change);
        }
    }
}

impl From<Bytes> for InheritedBytes {
    fn from(bytes: Bytes) -> Self {
        let inherited = Self(bytes);
        inherited.count(1);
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
        self.count(-1);
    }
}
