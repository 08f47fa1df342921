//! Locks that ThreadSanitizer can follow, for builds with `--cfg watched`.
//!
//! Invariant: each lock here creates the same ordering between its holders as the standard lock inside it,
//! and no other. So it hides no race that the standard lock would not prevent.
//!
//! The standard library is compiled without the sanitizer. The sanitizer therefore misses the ordering of a
//! contended standard lock, and reports everything under the lock as a race. Each lock here repeats the
//! ordering with an atomic in instrumented code. `lock.rs` and `sync.rs` decide which types the engine uses.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{self, LockResult, PoisonError, TryLockError, TryLockResult, WaitTimeoutResult};
use std::time::Duration;

/// The ordering between consecutive holders of a lock.
#[derive(Debug, Default)]
struct HappensBefore(AtomicU64);

impl HappensBefore {
    /// After locking: makes everything visible that happened before the last unlock.
    fn acquire(&self) {
        self.0.load(Ordering::Acquire);
    }

    /// Before unlocking.
    fn release(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }
}

fn map<T, U>(result: LockResult<T>, wrap: impl FnOnce(T) -> U) -> LockResult<U> {
    match result {
        Ok(guard) => Ok(wrap(guard)),
        Err(poisoned) => Err(PoisonError::new(wrap(poisoned.into_inner()))),
    }
}

/// [`std::sync::Mutex`].
#[derive(Debug, Default)]
pub(crate) struct Mutex<T> {
    inner: sync::Mutex<T>,
    ordering: HappensBefore,
}

/// [`std::sync::MutexGuard`].
#[derive(Debug)]
pub(crate) struct MutexGuard<'a, T> {
    /// Present until the guard is dropped or passed to a condition variable.
    inner: Option<sync::MutexGuard<'a, T>>,
    ordering: &'a HappensBefore,
}

impl<T> From<T> for Mutex<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self { inner: sync::Mutex::new(value), ordering: HappensBefore(AtomicU64::new(0)) }
    }

    pub(crate) fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        map(self.inner.lock(), |inner| MutexGuard::of(inner, &self.ordering))
    }

    pub(crate) fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        let inner = match self.inner.try_lock() {
            Ok(inner) => Ok(inner),
            Err(TryLockError::Poisoned(poisoned)) => Err(poisoned),
            Err(TryLockError::WouldBlock) => return Err(TryLockError::WouldBlock),
        };
        map(inner, |inner| MutexGuard::of(inner, &self.ordering)).map_err(TryLockError::Poisoned)
    }
}

impl<'a, T> MutexGuard<'a, T> {
    fn of(inner: sync::MutexGuard<'a, T>, ordering: &'a HappensBefore) -> Self {
        ordering.acquire();
        Self { inner: Some(inner), ordering }
    }

    /// The standard guard, for a wait that releases the lock temporarily.
    fn into_inner(mut self) -> sync::MutexGuard<'a, T> {
        self.ordering.release();
        self.inner.take().expect("a guard holds the lock")
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.inner.as_ref().expect("a guard holds the lock")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.inner.as_mut().expect("a guard holds the lock")
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        if self.inner.is_some() {
            self.ordering.release();
        }
    }
}

/// [`std::sync::Condvar`].
#[derive(Debug, Default)]
pub(crate) struct Condvar {
    inner: sync::Condvar,
}

impl Condvar {
    pub(crate) const fn new() -> Self {
        Self { inner: sync::Condvar::new() }
    }

    pub(crate) fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> LockResult<MutexGuard<'a, T>> {
        let ordering = guard.ordering;
        map(self.inner.wait(guard.into_inner()), |inner| MutexGuard::of(inner, ordering))
    }

    pub(crate) fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        limit: Duration,
    ) -> LockResult<(MutexGuard<'a, T>, WaitTimeoutResult)> {
        let ordering = guard.ordering;
        let waited = self.inner.wait_timeout(guard.into_inner(), limit);
        map(waited, |(inner, timeout)| (MutexGuard::of(inner, ordering), timeout))
    }

    pub(crate) fn notify_one(&self) {
        self.inner.notify_one();
    }

    pub(crate) fn notify_all(&self) {
        self.inner.notify_all();
    }
}

/// [`std::sync::RwLock`].
#[derive(Debug, Default)]
pub(crate) struct RwLock<T> {
    inner: sync::RwLock<T>,
    /// Orders writers before everyone.
    written: HappensBefore,
    /// Orders readers before writers, but not before each other.
    read: HappensBefore,
}

/// [`std::sync::RwLockReadGuard`].
#[derive(Debug)]
pub(crate) struct RwLockReadGuard<'a, T> {
    inner: sync::RwLockReadGuard<'a, T>,
    read: &'a HappensBefore,
}

/// [`std::sync::RwLockWriteGuard`].
#[derive(Debug)]
pub(crate) struct RwLockWriteGuard<'a, T> {
    inner: sync::RwLockWriteGuard<'a, T>,
    written: &'a HappensBefore,
}

impl<T> RwLock<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self {
            inner: sync::RwLock::new(value),
            written: HappensBefore(AtomicU64::new(0)),
            read: HappensBefore(AtomicU64::new(0)),
        }
    }

    pub(crate) fn read(&self) -> LockResult<RwLockReadGuard<'_, T>> {
        map(self.inner.read(), |inner| {
            self.written.acquire();
            RwLockReadGuard { inner, read: &self.read }
        })
    }

    pub(crate) fn write(&self) -> LockResult<RwLockWriteGuard<'_, T>> {
        map(self.inner.write(), |inner| {
            self.written.acquire();
            self.read.acquire();
            RwLockWriteGuard { inner, written: &self.written }
        })
    }
}

impl<T> Deref for RwLockReadGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> Drop for RwLockReadGuard<'_, T> {
    fn drop(&mut self) {
        self.read.release();
    }
}

impl<T> Deref for RwLockWriteGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for RwLockWriteGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}

impl<T> Drop for RwLockWriteGuard<'_, T> {
    fn drop(&mut self) {
        self.written.release();
    }
}

/// [`std::sync::OnceLock`].
#[derive(Debug)]
pub(crate) struct OnceLock<T> {
    inner: sync::OnceLock<T>,
    filled: AtomicBool,
    /// Held by the thread that sets the value.
    filling: sync::Mutex<()>,
}

impl<T> Default for OnceLock<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Clone> Clone for OnceLock<T> {
    fn clone(&self) -> Self {
        let clone = Self::new();
        if let Some(value) = self.get() {
            clone.get_or_init(|| value.clone());
        }
        clone
    }
}

impl<T> From<T> for OnceLock<T> {
    fn from(value: T) -> Self {
        Self { inner: value.into(), filled: AtomicBool::new(true), filling: sync::Mutex::new(()) }
    }
}

impl<T> OnceLock<T> {
    pub(crate) const fn new() -> Self {
        Self { inner: sync::OnceLock::new(), filled: AtomicBool::new(false), filling: sync::Mutex::new(()) }
    }

    pub(crate) fn get(&self) -> Option<&T> {
        if self.filled.load(Ordering::Acquire) { self.inner.get() } else { None }
    }

    pub(crate) fn get_or_init(&self, value: impl FnOnce() -> T) -> &T {
        if let Some(value) = self.get() {
            return value;
        }
        let _filling = self.filling.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = self.get() {
            return value;
        }
        let value = self.inner.get_or_init(value);
        self.filled.store(true, Ordering::Release);
        value
    }
}
