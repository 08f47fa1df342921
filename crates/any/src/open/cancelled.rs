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
/// Is notified when an open leaves `OPENS`.
static ENDED: Condvar = Condvar::new();

struct Open {
    address: OsString,
    is_cancelled: AtomicBool,
}

fn opens() -> MutexGuard<'static, Vec<Arc<Open>>> {
    OPENS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks its open as cancelled when it is dropped. The future of the open owns it.
struct CancelOnDrop(Arc<Open>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, SeqCst);
    }
}

/// Keeps its open in `OPENS` until it is dropped. The opening thread owns it, and then passes it on with the result.
struct Registration(Arc<Open>);

impl Drop for Registration {
    fn drop(&mut self) {
        opens().retain(|open| !Arc::ptr_eq(open, &self.0));
        ENDED.notify_all();
    }
}

/// The result of the opening thread. The order of the fields closes an abandoned store before the next open goes on.
struct Finished {
    /// `None` if the open was cancelled before it began.
    store: Option<Result<AsyncStore>>,
    _registration: Registration,
}

/// Blocks until the cancelled opens of `address` have closed their stores.
pub(super) fn wait_for(address: &OsStr) {
    wait_before(address, None);
}

/// Waits for the cancelled opens of `address` that are older than `own`. So no two opens wait for each other.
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
    let cancel = CancelOnDrop(Arc::new(Open { address, is_cancelled: AtomicBool::new(false) }));
    opens().push(Arc::clone(&cancel.0));
    let registration = Registration(Arc::clone(&cancel.0));
    let finished = unblock(move || {
        let own = &registration.0;
        wait_before(&own.address, Some(own));
        let store = if own.is_cancelled.load(SeqCst) { None } else { Some(open(&own.address)) };
        Ok(Finished { store, _registration: registration })
    });
    finished.await?.store.expect("only a dropped future is cancelled")
}
