//! Locks that ThreadSanitizer can follow. In builds with `--cfg watched`, the engine uses them in place of
//! the standard locks of the same names.
//!
//! The standard library is compiled without the sanitizer. The sanitizer therefore misses the ordering of a
//! contended standard lock, and reports everything under the lock as a race. Each lock here wraps the
//! standard lock, and repeats its ordering with an atomic that the sanitizer does see: a release write just
//! before each unlock, and an acquire load just after each lock.
//!
//! Invariant: each lock here creates the same ordering between its holders as the standard lock inside it,
//! and no other. So it hides no race that the standard lock would not prevent.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{self, LockResult, PoisonError, TryLockError, TryLockResult, WaitTimeoutResult};
use std::time::Duration;

/// The ordering between consecutive holders of a lock. The value of the atomic has no meaning.
#[derive(Debug, Default)]
struct HappensBefore(AtomicU64);

impl HappensBefore {
    /// After locking: makes everything visible that happened before the last unlock.
    fn acquire(&self) {
        self.0.load(Ordering::Acquire);
    }

    /// Before unlocking: publishes everything that this thread has done so far. Unlike a plain store, the
    /// addition preserves the earlier releases, so that a writer is ordered after all readers.
    fn release(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }
}

/// Wraps the guard in `result`, whether or not the lock is poisoned.
fn wrap_guard<T, U>(result: LockResult<T>, wrap: impl FnOnce(T) -> U) -> LockResult<U> {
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
        wrap_guard(self.inner.lock(), |inner| MutexGuard::after_lock(inner, &self.ordering))
    }

    pub(crate) fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        let locked = match self.inner.try_lock() {
            Ok(inner) => Ok(inner),
            Err(TryLockError::Poisoned(poisoned)) => Err(poisoned),
            Err(TryLockError::WouldBlock) => return Err(TryLockError::WouldBlock),
        };
        wrap_guard(locked, |inner| MutexGuard::after_lock(inner, &self.ordering))
            .map_err(TryLockError::Poisoned)
    }
}

impl<'a, T> MutexGuard<'a, T> {
    /// Wraps a standard guard that has just taken the lock, and acquires the ordering.
    fn after_lock(inner: sync::MutexGuard<'a, T>, ordering: &'a HappensBefore) -> Self {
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
        // `into_inner` releases the ordering itself. Otherwise the field `inner` unlocks after this body.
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
        wrap_guard(self.inner.wait(guard.into_inner()), |inner| MutexGuard::after_lock(inner, ordering))
    }

    pub(crate) fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        limit: Duration,
    ) -> LockResult<(MutexGuard<'a, T>, WaitTimeoutResult)> {
        let ordering = guard.ordering;
        let waited = self.inner.wait_timeout(guard.into_inner(), limit);
        wrap_guard(waited, |(inner, timeout)| (MutexGuard::after_lock(inner, ordering), timeout))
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
    /// Writers release this, and everyone acquires it. So a writer is ordered before all later holders.
    written: HappensBefore,
    /// Readers release this, and only writers acquire it. So readers are ordered before later writers, but
    /// not before each other.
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
        wrap_guard(self.inner.read(), |inner| {
            self.written.acquire();
            RwLockReadGuard { inner, read: &self.read }
        })
    }

    pub(crate) fn write(&self) -> LockResult<RwLockWriteGuard<'_, T>> {
        wrap_guard(self.inner.write(), |inner| {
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
    /// Set after `inner` has its value. Every reader acquires this flag before it reads the value.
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

    pub(crate) fn get_or_init(&self, init: impl FnOnce() -> T) -> &T {
        if let Some(value) = self.get() {
            return value;
        }
        // A thread that loses the race must wait here and then read through `get`. If it waited inside the
        // standard `OnceLock`, it would get the value without acquiring `filled`.
        let _filling = self.filling.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = self.get() {
            return value;
        }
        let value = self.inner.get_or_init(init);
        self.filled.store(true, Ordering::Release);
        value
    }
}
