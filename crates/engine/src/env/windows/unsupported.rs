//! The parts of `env` that Windows lacks: forks, SIGBUS, and the means for several processes.
//!
//! Invariant: no [`SharedDirectory`] exists, so the compiler proves that the types after it are never used.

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

/// Declares a type without values, and its methods.
macro_rules! uninhabited {
    ($name:ident { $($method:ident($($argument:ty),*) $(-> $result:ty)?;)* }) => {
        #[derive(Debug)]
        pub(crate) struct $name(std::convert::Infallible);

        impl $name {
            $(pub(crate) fn $method(&self, $(_: $argument),*) $(-> $result)? { match self.0 {} })*
        }
    };
}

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
uninhabited!(Listener { accept() -> Result<Option<Uninherited<Stream>>>; stop() -> Result<()>; });
uninhabited!(SharedWords {
    may_become_stale() -> bool;
    stores_notify() -> bool;
    read(usize) -> Result<u64>;
    load(usize) -> u64;
    store(usize, u64) -> Result<()>;
});
uninhabited!(Subscription {});

impl SharedDirectory {
    pub(crate) fn open(_: &dyn Disk, _: &Path, _: &str, _: bool) -> Result<Option<Self>> {
        Ok(None)
    }
}

impl SharedWords {
    pub(crate) const BYTES: usize = 128;

    pub(crate) fn map(dir: &SharedDirectory, _: &str, _: bool) -> Result<Option<Self>> {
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

#[derive(Debug)]
pub(crate) struct Uninherited<T>(T);

impl<T> Uninherited<T> {
    pub(crate) fn get(&self) -> Result<&T> {
        Ok(&self.0)
    }
}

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
