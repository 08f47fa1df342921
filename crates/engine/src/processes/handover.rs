//! `Handover`: lets the locks of members outlive the leader that has granted them.
//!
//! Invariant: a new leader takes a lock of its predecessor over only before its first write and its first turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::member::lock;
use crate::env::lock::Mutex;
use crate::error::Result;
use crate::log::head::{Flag, Flags, Word};
use crate::open::follow::required_flags;
use crate::options::Options;

/// A holder that is paused has about five seconds.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSES_MAX: u32 = 2_500;

#[derive(Debug, Default)]
pub(super) struct Handover {
    predecessor: Mutex<Option<Predecessor>>,
    is_pending: AtomicBool,
}

#[derive(Debug)]
struct Predecessor {
    epoch: u64,
    flags: Flags,
}

impl Handover {
    /// Begins a handover if members hold locks of the previous leader. The caller holds the lock of the store, and has
    /// not published its epoch yet.
    pub(super) fn begin(&self, flags: &Flags, options: &Options) -> Result<()> {
        // The open reports a head that cannot be mapped.
        let epoch = flags.map_head(false).ok().flatten().map(|head| head.load(Word::Epoch));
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

    /// Calls `grant` if nothing was written since the leader of `epoch` has ended.
    pub(super) fn resume<T>(&self, epoch: u64, grant: impl FnOnce() -> Option<T>) -> Option<T> {
        let predecessor = lock(&self.predecessor);
        match &*predecessor {
            Some(predecessor) if predecessor.epoch == epoch => grant(),
            _ => None,
        }
    }

    /// Waits until all holders have their locks again. A holder that comes later learns of its loss.
    pub(super) fn finish(&self) {
        if !self.is_pending() {
            return;
        }
        // After an error, the holders get the whole time.
        let has_holders = |it: &Predecessor| it.flags.is_raised(Flag::Lock(it.epoch)).unwrap_or(true);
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
