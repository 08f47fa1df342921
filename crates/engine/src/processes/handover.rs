//! [`Handover`]: lets the locks of exclusive transactions outlive the leader that has granted them.
//!
//! The holder of a lock raises the flag `Lock` with the epoch of the leader that grants it. When that leader
//! ends:
//!
//! 1. The new leader calls `begin`. If the flag of the previous epoch is raised, a handover is pending.
//! 2. Each holder asks for its lock again, which reaches `resume`. It then lowers the old flag.
//! 3. Every write and every new turn first calls `finish`, which waits until the old flag is gone, and ends
//!    the handover.
//!
//! Invariant: a new leader takes over a lock of its predecessor only before its first write and its first
//! turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::member::lock;
use crate::env::Permission;
use crate::env::lock::Mutex;
use crate::error::Result;
use crate::log::head::{Flag, Flags, Word};
use crate::open::follow::required_flags;
use crate::options::Options;

/// The pause between two tests of the flag.
const PAUSE: Duration = Duration::from_millis(2);
/// A handover waits about five seconds for a holder whose process is paused.
const PAUSES_MAX: u32 = 2_500;

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// `Some` while a handover is pending.
    predecessor: Mutex<Option<Predecessor>>,
    /// Whether `predecessor` is `Some`. Each commit reads this, and need not take the mutex.
    is_pending: AtomicBool,
}

/// The previous leader.
#[derive(Debug)]
struct Predecessor {
    epoch: u64,
    /// A new set of flags. A set sees only the flags of other sets, and this process may hold a lock too.
    flags: Flags,
}

impl Handover {
    /// Begins a handover if members hold locks of the previous leader. The caller holds the lock of the
    /// store, and has not published its own epoch yet.
    pub(super) fn begin(&self, flags: &Flags, options: &Options) -> Result<()> {
        // If the head file cannot be mapped, the open of the store reports that.
        let epoch = flags.map_head(Permission::Read).ok().flatten().map(|head| head.load(Word::Epoch));
        let mut predecessor = lock(&self.predecessor);
        *predecessor = match epoch {
            Some(epoch) if flags.is_raised(Flag::Lock(epoch))? => {
                Some(Predecessor { epoch, flags: required_flags(&flags.path, options)? })
            }
            _ => None,
        };
        self.is_pending.store(predecessor.is_some(), Ordering::SeqCst);
        Ok(())
    }

    #[inline]
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::SeqCst)
    }

    /// Calls `grant` if the handover from the leader of `epoch` is still pending, so that nothing was written
    /// since that leader ended.
    pub(super) fn resume<T>(&self, epoch: u64, grant: impl FnOnce() -> Option<T>) -> Option<T> {
        let predecessor = lock(&self.predecessor);
        match &*predecessor {
            Some(predecessor) if predecessor.epoch == epoch => grant(),
            _ => None,
        }
    }

    /// Waits until all holders have their locks again, or the time is up. A holder that asks later is
    /// refused.
    pub(super) fn finish(&self) {
        if !self.is_pending() {
            return;
        }
        // If the test of the flag fails, the holders get the whole time.
        let has_holders =
            |leader: &Predecessor| leader.flags.is_raised(Flag::Lock(leader.epoch)).unwrap_or(true);
        for _ in 0..PAUSES_MAX {
            if !lock(&self.predecessor).as_ref().is_some_and(has_holders) {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        *lock(&self.predecessor) = None;
        self.is_pending.store(false, Ordering::SeqCst);
    }
}
