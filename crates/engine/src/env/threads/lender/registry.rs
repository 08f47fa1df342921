//! The hazard pointers of all threads. They lie in a fixed array without a lock, so a forked child can use them too.
//!
//! Invariant: a word belongs to at most one thread, and is counted in `USED` before its first loan.

use std::cell::Cell;
use std::ptr::{dangling_mut, null_mut};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize};

use super::Hazard;

/// Further threads get no loans. Only the used part of the array takes memory.
const THREADS_MAX: usize = 4096;

/// The processor fetches cache lines in pairs, so each thread has a pair.
#[repr(align(128))]
struct Seat {
    hazard: Hazard,
    is_taken: AtomicBool,
}

static SEATS: [Seat; THREADS_MAX] =
    [const { Seat { hazard: Hazard(AtomicPtr::new(null_mut())), is_taken: AtomicBool::new(false) } }; _];
/// No seat from this one on has ever been taken.
static USED: AtomicUsize = AtomicUsize::new(0);
/// The word of each thread without a seat. It always seems to have a loan, so nobody releases it.
static BUSY: Hazard = Hazard(AtomicPtr::new(dangling_mut()));

thread_local! {
    /// Without a destructor, an access is a single load.
    static OWN: Cell<&'static Hazard> = const { Cell::new(&BUSY) };
    static TENANCY: Tenancy = Tenancy::begin();
}

/// Frees the seat of a thread when it ends.
struct Tenancy(Option<&'static Seat>);

impl Tenancy {
    fn begin() -> Self {
        let number = SEATS.iter().position(|seat| !seat.is_taken.swap(true, Acquire));
        Self(number.map(|number| {
            USED.fetch_max(number + 1, AcqRel);
            OWN.set(&SEATS[number].hazard);
            &SEATS[number]
        }))
    }
}

impl Drop for Tenancy {
    fn drop(&mut self) {
        OWN.set(&BUSY);
        if let Some(seat) = self.0 {
            seat.is_taken.store(false, Release);
        }
    }
}

#[inline]
pub(super) fn enrol() {
    // This fails only in a thread that is ending.
    _ = TENANCY.try_with(|_| ());
}

#[cfg_attr(optimized, inline(always))]
pub(super) fn own_hazard() -> &'static Hazard {
    OWN.get()
}

pub(super) fn used_hazards() -> impl Iterator<Item = &'static Hazard> {
    // Unlike a load, this update is ordered with an enrolment. A thread that it misses sees the new value.
    let used = USED.fetch_add(0, AcqRel);
    SEATS[..used].iter().map(|seat| &seat.hazard)
}
