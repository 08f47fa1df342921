//! Lets an open wait for a cancelled open of the same address.
//!
//! An asynchronous open runs on another thread, and dropping its future cannot stop that thread. The thread
//! may therefore still have the store open, and an immediate retry would fail on its lock. To prevent that:
//!
//! 1. Each asynchronous open enters the list `OPENS`.
//! 2. The drop of its future marks the open as cancelled.
//! 3. The open leaves the list when the caller has taken its result, or when its abandoned store has closed.
//! 4. Every new open first waits until the list has no older cancelled open of its address.

use std::ffi::{OsStr, OsString};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use pentad_keyspace::Result;

use crate::AsyncStore;
use crate::blocking::unblock;

/// The asynchronous opens whose results nobody has taken or dropped yet, oldest first.
static OPENS: Mutex<Vec<Arc<PendingOpen>>> = Mutex::new(Vec::new());
/// Is notified when an open leaves `OPENS`.
static OPEN_ENDED: Condvar = Condvar::new();

struct PendingOpen {
    address: OsString,
    is_cancelled: AtomicBool,
}

fn opens() -> MutexGuard<'static, Vec<Arc<PendingOpen>>> {
    OPENS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks its open as cancelled when it is dropped. The future of the open owns it. A future that completes
/// sets the mark too, but the open then leaves `OPENS` anyway.
struct CancelOnDrop(Arc<PendingOpen>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, SeqCst);
    }
}

/// Keeps its open in `OPENS` until it is dropped. The opening thread owns it, and then passes it on with the
/// result.
struct Registration(Arc<PendingOpen>);

impl Drop for Registration {
    fn drop(&mut self) {
        opens().retain(|open| !Arc::ptr_eq(open, &self.0));
        OPEN_ENDED.notify_all();
    }
}

/// The result of the opening thread. Fields drop in their order, so an abandoned store closes before its
/// registration ends and the next open goes on.
struct OpenResult {
    /// `None` if the open was cancelled before it began.
    store: Option<Result<AsyncStore>>,
    _registration: Registration,
}

/// Blocks until the cancelled opens of `address` have closed their stores.
pub(super) fn wait_for(address: &OsStr) {
    wait_before(address, None);
}

/// Waits for the cancelled opens of `address` that are older than `own`, the caller's entry in `OPENS`. The
/// rule of age keeps two opens from waiting for each other. A blocking open has no entry, and waits for all.
fn wait_before(address: &OsStr, own: Option<&Arc<PendingOpen>>) {
    let is_own = |open: &Arc<PendingOpen>| own.is_some_and(|own| Arc::ptr_eq(open, own));
    let guard = OPEN_ENDED.wait_while(opens(), |pending| {
        let mut older = pending.iter().take_while(|&open| !is_own(open));
        older.any(|open| open.address == address && open.is_cancelled.load(SeqCst))
    });
    drop(guard);
}

/// Runs `open` on another thread, after the older cancelled opens of `address` have ended.
pub(super) async fn open_on_thread(
    address: OsString,
    open: impl FnOnce(&OsStr) -> Result<AsyncStore> + Send + 'static,
) -> Result<AsyncStore> {
    let cancel = CancelOnDrop(Arc::new(PendingOpen { address, is_cancelled: AtomicBool::new(false) }));
    opens().push(Arc::clone(&cancel.0));
    let registration = Registration(Arc::clone(&cancel.0));
    let finished = unblock(move || {
        let own = &registration.0;
        wait_before(&own.address, Some(own));
        let store = if own.is_cancelled.load(SeqCst) { None } else { Some(open(&own.address)) };
        Ok(OpenResult { store, _registration: registration })
    });
    finished.await?.store.expect("only a dropped future is cancelled")
}
