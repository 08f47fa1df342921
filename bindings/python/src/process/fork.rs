//! Values that belong to one process.
//!
//! A process that was forked has the memory of its parent, but none of its threads, and shares its file lock. If the
//! child used or closed a store of its parent, it would write into the parent's log, or release the parent's lock.
//!
//! Invariant: a value that was made before a fork is neither used nor dropped in the child.

use std::sync::OnceLock;

use pentad_engine::env::Process;
use pyo3::prelude::*;

use crate::errors::ForkedError;

/// Lets the engine notice forks, and take the files of this process from its children.
pub(crate) fn register_handlers() -> std::io::Result<()> {
    Process::current()?;
    #[cfg(unix)]
    #[expect(unsafe_code, reason = "a child loses the maps of its parent")]
    // SAFETY: a child must read no store or value of its parent. Python objects hold a store only in an `OfProcess`,
    // and a value only in a `Buffer`, which has `InheritedBytes`.
    unsafe {
        pentad_engine::env::release_files_at_fork()?;
    }
    Ok(())
}

/// A value that only the process that made it may use.
///
/// Dropping it closes a store and may wait for the disk, so the drop detaches from the interpreter.
#[derive(Debug)]
pub(crate) struct OfProcess<T: Send> {
    /// `Some`, except during the drop.
    inner: Option<T>,
    /// The engine also notices a fork from C, as in uWSGI, which runs no hooks of the interpreter.
    process: Process,
}

impl<T: Send> OfProcess<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner: Some(inner), process: Process::current().expect("it has worked at the import") }
    }

    /// Whether this is the process that made the value.
    pub(crate) fn is_here(&self) -> bool {
        self.process.is_current()
    }

    /// The value, or the error for a child.
    #[inline]
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.inner.as_ref().filter(|_| self.is_here()).ok_or_else(forked)
    }

    /// The value for mutation, or the error for a child.
    pub(crate) fn get_mut(&mut self) -> PyResult<&mut T> {
        let is_here = self.is_here();
        self.inner.as_mut().filter(|_| is_here).ok_or_else(forked)
    }

    /// Takes the value out.
    pub(crate) fn into_inner(mut self) -> PyResult<T> {
        let is_here = self.is_here();
        self.inner.take_if(|_| is_here).ok_or_else(forked)
    }
}

impl<T: Send> Drop for OfProcess<T> {
    fn drop(&mut self) {
        let Some(inner) = self.inner.take() else { return };
        if !self.is_here() {
            std::mem::forget(inner);
            return;
        }
        // An exiting interpreter does not run the closure, but drops it together with the value.
        Python::try_attach(move |py| py.detach(move || drop(inner)));
    }
}

/// A value that starts from its default in each process.
///
/// The values of the ancestors come first in a list, so a lookup takes no lock.
#[derive(Default)]
pub(crate) struct PerProcess<T: Send>(OnceLock<Box<(OfProcess<T>, Self)>>);

impl<T: Send + Default> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Starts from `value` in this process.
    pub(crate) fn with(value: T) -> Self {
        Self(Box::new((OfProcess::new(value), Self::new())).into())
    }

    /// The value of this process.
    #[inline]
    pub(crate) fn get(&self) -> &T {
        let mut list = self;
        loop {
            let (value, rest) = list.0.get().map_or_else(|| list.append(), Box::as_ref);
            match &value.inner {
                Some(inner) if value.is_here() => return inner,
                _ => list = rest,
            }
        }
    }

    #[cold]
    fn append(&self) -> &(OfProcess<T>, Self) {
        let append = || self.0.get_or_init(|| Box::new((OfProcess::new(T::default()), Self::new())));
        // No other thread forks while this one is attached, so no child finds the cell half set.
        Python::try_attach(|_| append()).unwrap_or_else(append)
    }
}

fn forked() -> PyErr {
    ForkedError::new_err(
        "this snapshot, transaction, watch, backup or iterator began before the process was forked, and belongs to \
         the parent; begin another one in the child",
    )
}
