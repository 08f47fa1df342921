//! Lets an open wait for a cancelled open of the same address, whose thread still has the store.

use std::ffi::{OsStr, OsString};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use pentad_keyspace::Result;

use crate::AsyncStore;
use crate::blocking::unblock;

/// The asynchronous opens whose results nobody has taken or dropped yet, oldest first.
static OPENS: Mutex<Vec<Arc<Open>>> = Mutex::new(Vec::new());
static ENDED: Condvar = Condvar::new();

struct Open {
    address: OsString,
    is_cancelled: AtomicBool,
}

fn opens() -> MutexGuard<'static, Vec<Arc<Open>>> {
    OPENS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Belongs to the future.
struct Awaited(Arc<Open>);

impl Drop for Awaited {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, SeqCst);
    }
}

/// Belongs to the thread, and then to its result.
struct Running(Arc<Open>);

impl Drop for Running {
    fn drop(&mut self) {
        opens().retain(|open| !Arc::ptr_eq(open, &self.0));
        ENDED.notify_all();
    }
}

/// Blocks until the cancelled opens of `address` have closed their stores.
pub(super) fn wait_for(address: &OsStr) {
    wait_before(address, None);
}

/// An open waits only for older ones, so no two wait for each other.
fn wait_before(address: &OsStr, own: Option<&Arc<Open>>) {
    drop(ENDED.wait_while(opens(), |opens| {
        let mut older = opens.iter().take_while(|open| own.is_none_or(|own| !Arc::ptr_eq(open, own)));
        older.any(|open| open.address == address && open.is_cancelled.load(SeqCst))
    }));
}

/// Runs `open` on another thread.
pub(super) async fn open_on_thread(
    address: OsString,
    open: impl FnOnce(&OsStr) -> Result<AsyncStore> + Send + 'static,
) -> Result<AsyncStore> {
    let awaited = Awaited(Arc::new(Open { address, is_cancelled: AtomicBool::new(false) }));
    opens().push(Arc::clone(&awaited.0));
    let running = Running(Arc::clone(&awaited.0));
    let opened = unblock(move || {
        wait_before(&running.0.address, Some(&running.0));
        let store = (!running.0.is_cancelled.load(SeqCst)).then(|| open(&running.0.address));
        // A tuple drops its store first.
        Ok((store, running))
    });
    opened.await?.0.expect("only a dropped future is cancelled")
}
