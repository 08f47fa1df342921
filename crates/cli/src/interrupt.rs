//! Turns Ctrl-C, SIGTERM and SIGHUP into a flag that long work checks.
//!
//! A verb that could leave work half-done calls [`watch`] first. Its loops then call [`check`] or
//! [`requested`], and stop in an orderly way after the first signal. A second signal ends the process at
//! once, which cannot damage the store. In a verb that does not call `watch`, the first signal does so.
//!
//! A server does not poll the flag. It awaits [`next`].

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::error::{Failure, Result};

/// The exit code after a second signal: 128 plus the number of SIGINT, as shells report Ctrl-C.
const INTERRUPTED_EXIT_CODE: i32 = 130;

/// Whether a signal has arrived. The signal handlers share it.
static REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Makes signals set the flag instead of ending the process. An ignored SIGHUP stays ignored, because that is
/// the purpose of `nohup`.
pub(crate) fn watch() -> Result<()> {
    let platform_signal = cfg_select! {
        windows => Some(signal_hook::consts::SIGBREAK),
        _ => (!hangup_is_ignored()).then_some(signal_hook::consts::SIGHUP),
    };
    for signal in [SIGINT, SIGTERM].into_iter().chain(platform_signal) {
        // The handlers run in the order of registration. The first handler exits if the flag is set, and the
        // second sets it. So only a later signal ends the process.
        flag::register_conditional_shutdown(signal, INTERRUPTED_EXIT_CODE, Arc::clone(&REQUESTED))
            .and_then(|_| flag::register(signal, Arc::clone(&REQUESTED)))
            .map_err(|error| Failure::Usage(format!("cannot install the Ctrl-C handler: {error}")))?;
    }
    Ok(())
}

/// Whether a signal has arrived.
pub(crate) fn requested() -> bool {
    // The flag protects no other data, so it needs no stronger ordering.
    REQUESTED.load(Ordering::Relaxed)
}

/// The return value of a progress callback: break after a signal.
pub(crate) fn flow() -> ControlFlow<()> {
    if requested() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Fails after a signal.
pub(crate) fn check() -> Result<()> {
    if requested() { Err(Failure::Interrupted) } else { Ok(()) }
}

/// For servers: watches the signals from now on, and completes at the first one.
pub(crate) fn next() -> std::io::Result<impl Future<Output = ()>> {
    cfg_select! {
        windows => {
            use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};
            let mut interrupt = ctrl_c()?;
            let mut terminate = ctrl_break()?;
            let mut hangup = Some(ctrl_close()?);
        }
        _ => {
            use tokio::signal::unix::{SignalKind, signal};
            let mut interrupt = signal(SignalKind::interrupt())?;
            let mut terminate = signal(SignalKind::terminate())?;
            let mut hangup = (!hangup_is_ignored()).then(|| signal(SignalKind::hangup())).transpose()?;
        }
    }
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            // If SIGHUP is ignored, this future gives `None`, which disables the branch.
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
    })
}

/// Whether SIGHUP was already ignored when this process started, if the system reports that.
#[cfg(unix)]
fn hangup_is_ignored() -> bool {
    // The line `SigIgn:` has the ignored signals as a hexadecimal mask. SIGHUP is signal 1, the lowest bit.
    const SIGHUP_BIT: u64 = 1;
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else {
        // Without `/proc` this is a guess: `nohup` leaves no output on a terminal.
        return !std::io::IsTerminal::is_terminal(&std::io::stderr());
    };
    let Some(digits) = status.lines().find_map(|line| line.strip_prefix("SigIgn:")) else { return false };
    u64::from_str_radix(digits.trim(), 16).is_ok_and(|mask| mask & SIGHUP_BIT != 0)
}
