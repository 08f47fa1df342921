//! `Lender`: lends a shared value to one short read, in about fifteen instructions. `ArcSwap` takes over fifty.
//!
//! Each thread names the value that it reads in a word of its own, a hazard pointer (M. Michael, "Hazard pointers",
//! 2004). A writer that replaces the value leaves a counted reference, a *gift*, in each word that names the old one.
//! So nobody waits, and the last reader frees the value at once.
//!
//! | the reader | the writer |
//! | --- | --- |
//! | 1. loads the pointer | 1. replaces the pointer |
//! | 2. stores it in its empty word | 2. updates each word, with a gift if it names the old value |
//! | 3. checks that the pointer is the same | 3. drops its own reference |
//!
//! Invariant: both steps 2 write to the word, so one comes first. Either the writer sees the reader's pointer, or the
//! reader sees the new pointer in step 3, and gives up.
#![expect(unsafe_code, reason = "a hazard pointer has no safe form; the module is the safe interface")]

#[cfg(not(loom))]
mod registry;

use std::marker::PhantomData;
use std::ops::Deref;
use std::ptr::null_mut;
use std::sync::Arc;

use super::sync::atomic::AtomicPtr;
use super::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};

/// A counted reference of any type. A reader with a stale pointer may get the gift of another lender.
type Gift = Arc<dyn Send + Sync>;

/// Marks a word that holds a gift. Values and gifts are aligned, so their addresses lack this bit.
const GIFT_BIT: usize = 1;

/// The word of one thread: null, the value of its loan, or a boxed [`Gift`] with [`GIFT_BIT`].
#[derive(Debug)]
struct Hazard(AtomicPtr<()>);

/// A value that a writer replaces now and then.
#[derive(Debug)]
pub(crate) struct Lender<T> {
    /// From `Arc::into_raw`.
    current: AtomicPtr<T>,
    owner: PhantomData<Arc<T>>,
}

impl<T: Default + Send + Sync + 'static> Default for Lender<T> {
    fn default() -> Self {
        const { assert!(align_of::<T>() > GIFT_BIT) };
        Self { current: AtomicPtr::new(Arc::into_raw(Arc::<T>::default()).cast_mut()), owner: PhantomData }
    }
}

impl<T: Send + Sync + 'static> Lender<T> {
    /// Lends the current value. `None` while it is being replaced, while this thread has another loan, and before
    /// this thread has called [`enrol_for_loans`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn lend(&self) -> Option<Loan<'_, T>> {
        cfg_select! {
            loom => None,
            _ => self.lend_with(registry::own_hazard()),
        }
    }

    pub(crate) fn replace(&self, value: Arc<T>) {
        cfg_select! {
            loom => self.replace_among(value, std::iter::empty),
            _ => self.replace_among(value, registry::used_hazards),
        }
    }

    /// No other thread may use `hazard` for a loan, and every replacement must visit it.
    #[cfg_attr(optimized, inline(always))]
    fn lend_with<'a>(&'a self, hazard: &'a Hazard) -> Option<Loan<'a, T>> {
        let value = self.current.load(Relaxed);
        if hazard.0.compare_exchange(null_mut(), value.cast(), AcqRel, Relaxed).is_err() {
            std::hint::cold_path();
            return None;
        }
        // The address may have been freed and used again since, so only the pointer of this load is valid.
        let current = self.current.load(Acquire);
        if current != value {
            std::hint::cold_path();
            hazard.release();
            return None;
        }
        Some(Loan { hazard, value: current })
    }

    /// `hazards` is called after the pointer is replaced.
    fn replace_among<'h, I: Iterator<Item = &'h Hazard>>(&self, value: Arc<T>, hazards: impl FnOnce() -> I) {
        let old = self.current.swap(Arc::into_raw(value).cast_mut(), AcqRel);
        // SAFETY: `from_raw` requires a pointer from `into_raw` that is used once. The swap has taken it out.
        let owner: Gift = unsafe { Arc::<T>::from_raw(old) };
        for hazard in hazards() {
            hazard.give_if_named(old.cast(), &owner);
        }
    }
}

impl<T> Drop for Lender<T> {
    fn drop(&mut self) {
        // SAFETY: as in `replace_among`. A loan borrows the lender, so none is left.
        drop(unsafe { Arc::from_raw(self.current.load(Relaxed)) });
    }
}

impl Hazard {
    /// Leaves a gift if the word names `value`.
    fn give_if_named(&self, value: *mut (), owner: &Gift) {
        // Unlike a load, this update is ordered with those of the reader.
        if self.0.try_update(AcqRel, Acquire, Some) != Ok(value) {
            return;
        }
        let gift = Box::into_raw(Box::new(Arc::clone(owner))).cast::<()>();
        let gift = gift.map_addr(|address| address | GIFT_BIT);
        if self.0.compare_exchange(value, gift, AcqRel, Acquire).is_err() {
            // The loan has ended, and a new one cannot get the old value.
            // SAFETY: the box was not handed over.
            unsafe { drop_gift(gift) };
        }
    }

    /// Clears the word, which this thread has set.
    #[cfg_attr(optimized, inline(always))]
    fn release(&self) {
        let word = self.0.swap(null_mut(), AcqRel);
        if word.addr() & GIFT_BIT != 0 {
            // SAFETY: only `give_if_named` changes the word of another thread, and the swap has taken its gift out.
            unsafe { drop_gift(word) };
        }
    }
}

/// It cannot unwind, so a read needs no code to clean up after it.
///
/// # Safety
///
/// `gift` must be a boxed [`Gift`] with [`GIFT_BIT`], and the caller must own it.
#[cold]
#[inline(never)]
unsafe extern "C" fn drop_gift(gift: *mut ()) {
    let gift = gift.map_addr(|address| address & !GIFT_BIT);
    // SAFETY: the caller has promised that.
    drop(unsafe { Box::from_raw(gift.cast::<Gift>()) });
}

/// Keeps the value of a [`Lender`] alive. It cannot leave its thread.
#[derive(Debug)]
pub(crate) struct Loan<'a, T> {
    hazard: &'a Hazard,
    value: *mut T,
}

impl<T> Deref for Loan<'_, T> {
    type Target = T;

    #[cfg_attr(optimized, inline(always))]
    fn deref(&self) -> &T {
        // SAFETY: a reference requires a live value. It was current after the word had named it, so the lender or a
        // gift owns it until the word is cleared.
        unsafe { &*self.value }
    }
}

impl<T> Drop for Loan<'_, T> {
    #[cfg_attr(optimized, inline(always))]
    fn drop(&mut self) {
        self.hazard.release();
    }
}

/// Lets this thread take loans from now on, unless too many threads do so.
#[inline]
pub(crate) fn enrol_for_loans() {
    #[cfg(not(loom))]
    registry::enrol();
}

#[cfg(test)]
mod tests;
