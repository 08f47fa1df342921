//! Stand-ins for the parts of `env` that Windows lacks: forks, SIGBUS, and the means by which several
//! processes share a store. They have the names and signatures of their Unix counterparts, so that the rest
//! of the engine compiles for both systems.
//!
//! Processes share a store through a [`SharedDirectory`]. Here its `open` always returns `None`, as it does
//! on a Unix file system that cannot be shared.
//!
//! Invariant: no [`SharedDirectory`] exists. It and the types that are made from it have no values, so the
//! compiler proves that their methods are never called.

use std::io::{ErrorKind, Result};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use crate::env::{Disk, Task};

/// Does nothing on Windows, where no program can truncate a mapped file.
pub fn report_bus_errors() {}

/// The process that opened a store.
#[derive(Clone, Copy, Debug)]
pub struct Process(());

impl Process {
    /// The calling process.
    pub fn current() -> Result<Self> {
        Ok(Self(()))
    }

    /// Always true without forks.
    #[inline]
    pub fn is_current(self) -> bool {
        true
    }
}

/// On Unix, the registration of a file or map that a forked child must not keep. Windows registers nothing.
#[derive(Debug)]
pub(in crate::env) enum ParentOnly {}

impl ParentOnly {
    pub(in crate::env) fn file(_: &fs::File) -> Option<Self> {
        None
    }

    pub(in crate::env) fn map(_: &memmap2::MmapRaw) -> Option<Self> {
        None
    }
}

/// Declares a type without values, and its methods. Each method is listed with the types of its arguments
/// after `&self`, and with its result. Its body is an empty `match`, which can never run.
macro_rules! uninhabited {
    ($name:ident { $($method:ident($($argument:ty),*) $(-> $result:ty)?;)* }) => {
        #[derive(Debug)]
        pub(crate) struct $name(std::convert::Infallible);

        impl $name {
            $(pub(crate) fn $method(&self, $(_: $argument),*) $(-> $result)? { match self.0 {} })*
        }
    };
}

// The directory of a store. Processes find each other by raising and lowering flags on it, which are locks on
// single bytes, and they connect through sockets in it.
uninhabited!(SharedDirectory {
    raise(impl Into<u64>) -> Result<()>;
    raise_all(Range<u64>) -> Result<()>;
    lower(impl Into<u64>) -> Result<()>;
    lower_all();
    is_raised(impl Into<u64>) -> Result<bool>;
    try_lock() -> Result<bool>;
    unlock() -> Result<()>;
    inode(&str) -> Result<Option<u64>>;
    listen(&str, &str) -> Result<Listener>;
    connect(&str, Duration) -> Result<Option<Uninherited<Stream>>>;
});

// A socket that accepts connections from other processes.
uninhabited!(Listener { accept() -> Result<Option<Uninherited<Stream>>>; stop() -> Result<()>; });

// A mapped file of 64-bit words that all processes see.
uninhabited!(SharedWords {
    may_become_stale() -> bool;
    stores_notify() -> bool;
    read(usize) -> Result<u64>;
    load(usize) -> u64;
    store(usize, u64) -> Result<()>;
});

// Wakes a task when a file in the directory changes.
uninhabited!(Subscription {});

impl SharedDirectory {
    pub(crate) fn open(
        _disk: &dyn Disk,
        _dir: &Path,
        _carrier: &str,
        _permission: crate::env::Permission,
    ) -> Result<Option<Self>> {
        Ok(None)
    }
}

impl SharedWords {
    pub(crate) const BYTES: usize = 128;

    pub(crate) fn map(
        dir: &SharedDirectory,
        _name: &str,
        _permission: crate::env::Permission,
    ) -> Result<Option<Self>> {
        match dir.0 {}
    }
}

impl Subscription {
    pub(crate) fn new(_: &SharedDirectory, _: Task) -> Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// A stand-in that has the methods of a Unix socket.
pub(crate) type Stream = std::net::TcpStream;

/// On Unix, a descriptor that a forked child does not get.
#[derive(Debug)]
pub(crate) struct Uninherited<T>(T);

impl<T> Uninherited<T> {
    pub(crate) fn get(&self) -> Result<&T> {
        Ok(&self.0)
    }
}

/// The process at the other end of a [`Stream`].
pub(crate) struct Peer;

impl Peer {
    pub(crate) fn of(_: &Stream) -> Self {
        Self
    }

    pub(crate) fn is_known(&self) -> bool {
        false
    }

    pub(crate) fn is_stopped(&self) -> bool {
        false
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another process")
    }
}
