//! A boxed future that makes a call when it is polled, and allocates nothing.
//!
//! The five traits return boxed futures, and the allocator takes about half as many instructions as a whole read. But
//! a box of a type without bytes is never freed, and may have any address. So this future has the address of a *cell*
//! that holds the call. Each thread keeps one spare cell, and only a second pending future allocates another.
//!
//! Invariant: a `Call` exists only in the box of [`boxed_call`], and owns the cell at its address. Nobody can move it,
//! because the box is pinned and its type is erased.
#![expect(unsafe_code, reason = "the call lives outside its box; the module is the safe interface")]

use std::cell::Cell;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Space for a reference and a slice.
type Space = MaybeUninit<[usize; 3]>;

/// The place for the spare cell of a thread.
#[derive(Clone, Copy)]
enum Spare {
    /// The thread would not free a cell when it ends.
    Unwanted,
    Wanted,
    /// From `Box::into_raw`. The place owns the cell.
    Kept(*mut Space),
}

thread_local! {
    /// Without a destructor, an access needs no check.
    static SPARE: Cell<Spare> = const { Cell::new(Spare::Unwanted) };
    static AT_EXIT: FreeSpare = const { FreeSpare };
}

struct FreeSpare;

impl Drop for FreeSpare {
    fn drop(&mut self) {
        if let Spare::Kept(cell) = SPARE.replace(Spare::Unwanted) {
            // SAFETY: the place has given up its cell.
            unsafe { free_cell(cell) };
        }
    }
}

struct Call<F>(PhantomData<F>);

/// Like `Box::pin(poll_fn(move |_| call()))`. `call` gets no waker, so it must return `Ready`. It may capture at most
/// three words.
#[doc(hidden)]
#[inline(always)]
pub fn boxed_call<'a, T, F>(call: F) -> Pin<Box<dyn Future<Output = T> + Send + 'a>>
where
    F: FnOnce() -> Poll<T> + Copy + Send + 'a,
{
    const { assert!(size_of::<F>() <= size_of::<Space>() && align_of::<F>() <= align_of::<Space>()) };
    let cell = match SPARE.replace(Spare::Wanted) {
        Spare::Kept(cell) => cell,
        _ => new_cell(),
    };
    // A reference to the future grants access to no bytes, so `Call::cell` needs the rights of this pointer.
    cell.expose_provenance();
    // SAFETY: `write` requires enough aligned space, which the assertion ensures. For a type without bytes,
    // `Box::from_raw` requires only an aligned pointer that is not null.
    unsafe {
        cell.cast::<F>().write(call);
        Box::into_pin(Box::from_raw(cell.cast::<Call<F>>()))
    }
}

#[cold]
fn new_cell() -> *mut Space {
    if AT_EXIT.try_with(|_| ()).is_err() {
        // The thread is ending.
        SPARE.set(Spare::Unwanted);
    }
    Box::into_raw(Box::new(Space::uninit()))
}

/// # Safety
///
/// `cell` must come from [`new_cell`], and the caller must own it.
#[cold]
#[inline(never)]
unsafe fn free_cell(cell: *mut Space) {
    // SAFETY: `from_raw` requires a pointer from `into_raw` that is used once. The caller has promised that.
    drop(unsafe { Box::from_raw(cell) });
}

impl<F> Call<F> {
    #[inline(always)]
    fn cell(&self) -> *mut Space {
        std::ptr::with_exposed_provenance_mut(std::ptr::from_ref(self).addr())
    }
}

impl<T, F: FnOnce() -> Poll<T> + Copy> Future for Call<F> {
    type Output = T;

    #[inline(never)]
    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<T> {
        // SAFETY: `read` requires a valid value. `boxed_call` has written it, and it is `Copy`.
        let call = unsafe { self.cell().cast::<F>().read() };
        call()
    }
}

impl<F> Drop for Call<F> {
    #[inline(always)]
    fn drop(&mut self) {
        match SPARE.get() {
            Spare::Wanted => SPARE.set(Spare::Kept(self.cell())),
            // SAFETY: this future owns the cell.
            _ => unsafe { free_cell(self.cell()) },
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use std::task::Waker;

    use super::*;

    #[test]
    fn pending_calls_are_lazy_keep_their_arguments_and_may_change_threads() {
        let calls = &AtomicU64::new(0);
        let call_with = |number: u64| boxed_call(move || Poll::Ready((number, calls.fetch_add(1, Relaxed))));
        drop(call_with(7));
        let mut pending = Vec::from_iter((0..3).map(call_with));
        assert_eq!(calls.load(Relaxed), 0);

        let finish = move || {
            let mut context = Context::from_waker(Waker::noop());
            Vec::from_iter(pending.iter_mut().rev().map(|future| future.as_mut().poll(&mut context)))
        };
        let results = std::thread::scope(|scope| scope.spawn(finish).join().unwrap());
        assert_eq!(results, [(2, 0), (1, 1), (0, 2)].map(Poll::Ready));
    }
}
