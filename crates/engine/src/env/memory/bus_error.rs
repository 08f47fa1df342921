//! Explains a SIGBUS, the signal that ends a process when a page of a mapped file cannot be read.
//!
//! [`report_bus_errors`] installs a signal handler. The handler prints a message, restores the previous
//! handler, and returns. The failed access then runs again and raises the signal for the previous handler,
//! which is that of the program or of the language's runtime. So the process ends unless that handler
//! prevents it.
//!
//! Invariant: the handler calls only `write`, `sigaction` and `raise`, which are async-signal-safe.
#![expect(
    unsafe_code,
    reason = "installing a signal handler cannot be expressed in safe Rust; the module is the safe interface"
)]

use std::ffi::{c_int, c_void};
use std::sync::{Mutex, OnceLock, PoisonError};

/// The message. It is static, because a signal handler must not format text.
const MESSAGE: &[u8] =
    b"pentad: SIGBUS: a file that is mapped into memory could not be read. Another program truncated it \
while it was open, or the device failed. `pentad --store DIR verify` names the file. \
Restore it, or copy the intact data with `pentad --store DIR repair NEW`.\n";

/// The previous handler of the signal.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

/// Prints an explanation to standard error when a mapped file cannot be read (SIGBUS), before the process
/// ends.
///
/// The store reads its files through memory maps. If another process truncates such a file, or the device
/// fails to read a page, the next access ends the process, with no more than `Bus error`. After a call of
/// this function, the process also prints what that means and what to do. Call it once, early; further calls
/// do nothing. Without it, nothing changes.
///
/// The handler restores the previous one before the access is repeated, so a handler of the program still
/// gets the signal, after the message. (The Rust runtime always installs one, for stack overflows.) A handler
/// that is installed later replaces this one. A signal from another process is passed on without a message.
///
/// # Panics
///
/// When the system refuses a handler for SIGBUS, which it has no reason to do.
pub fn report_bus_errors() {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    if PREVIOUS.get().is_some() {
        return;
    }

    // Describe the new handler.
    let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = report;
    // SAFETY: `zeroed` requires that a value of all zero bytes is valid. `sigaction` is a C struct of
    // integers and optional function pointers, and zeros mean no flags and an empty mask.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = handler as libc::sighandler_t;
    // `SA_ONSTACK` runs the handler on the alternate signal stack, if the thread has one. A signal after a
    // stack overflow needs that stack to reach the handler of the runtime.
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;

    // Save the previous handler, and then install the new one.
    // SAFETY: as above. The next call overwrites the value.
    let mut previous: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: `sigaction` requires pointers that are valid or null, and both are. The old handler is read
    // before the new one is installed, because the new one needs it.
    let queried = unsafe { libc::sigaction(libc::SIGBUS, std::ptr::null(), &raw mut previous) };
    assert_eq!(queried, 0, "the system reports the handler of SIGBUS");
    PREVIOUS.get_or_init(|| previous);
    // SAFETY: `sigaction` requires pointers that are valid or null, and a handler that is async-signal-safe,
    // which `report` is (see the module).
    let installed = unsafe { libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut()) };
    assert_eq!(installed, 0, "the system accepts a handler for SIGBUS");
}

/// The signal handler.
extern "C" fn report(signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // A positive code means a fault, and any other code means that a process has sent the signal. On macOS a
    // sent SIGBUS has the code of a fault, and is treated as one.
    // SAFETY: dereferencing requires a valid pointer. The system passes one to every handler with
    // `SA_SIGINFO`.
    let is_sent = unsafe { (*info).si_code } <= 0;
    if !is_sent {
        // SAFETY: `write` requires a pointer to as many readable bytes as its length says. The message is
        // static. The result does not matter.
        unsafe { libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len()) };
    }
    if let Some(previous) = PREVIOUS.get() {
        // SAFETY: `sigaction` requires a valid pointer. This value is static and was filled by `sigaction`
        // itself.
        unsafe { libc::sigaction(signal, previous, std::ptr::null_mut()) };
    }
    if is_sent {
        // Another process sent the signal, so no access will be repeated, and the signal must be raised
        // again.
        // SAFETY: `raise` takes any number, and is async-signal-safe.
        unsafe { libc::raise(signal) };
    }
}
