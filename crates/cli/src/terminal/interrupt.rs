//! Turns Ctrl-C, SIGTERM and SIGHUP into a flag that long work checks.
//!
//! A verb that could leave work half-done calls [`watch`] first. Its loops then call [`check`] or
//! [`requested`], and stop in an orderly way after the first signal. A second signal ends the process at
//! once, which cannot damage the store. In a verb that does not call `watch`, the first signal does so.
//!
//! A server does not poll the flag. It awaits [`next`].

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;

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

/// Blocks until `future` is ready. After a signal, it fails the next time that the future is woken. This is for
/// a future that makes many requests, and is safe to abandon.
pub(crate) fn wait<F: Future>(future: F) -> Result<F::Output> {
    wait_unless(&REQUESTED, future)
}

fn wait_unless<F: Future>(is_requested: &AtomicBool, future: F) -> Result<F::Output> {
    let mut future = pin!(future);
    pentad_keyspace::wait(poll_fn(|context| {
        if is_requested.load(Ordering::Relaxed) {
            return Poll::Ready(Err(Failure::Interrupted));
        }
        future.as_mut().poll(context).map(Ok)
    }))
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

#[cfg(test)]
mod tests {
    use super::{AtomicBool, Failure, Ordering, Poll, poll_fn, wait_unless};

    #[test]
    fn a_signal_ends_a_wait_between_two_requests() {
        let is_requested = AtomicBool::new(false);
        std::assert_matches!(wait_unless(&is_requested, async { 7 }), Ok(7));

        let mut answers = 0;
        let ten_requests = poll_fn(|context| {
            answers += 1;
            // The signal comes during the third request.
            is_requested.store(answers >= 3, Ordering::Relaxed);
            context.waker().wake_by_ref();
            if answers == 10 { Poll::Ready(()) } else { Poll::Pending }
        });
        std::assert_matches!(wait_unless(&is_requested, ten_requests), Err(Failure::Interrupted));
        assert_eq!(answers, 3);
    }
}
