//! The one channel for the warnings of all crates of Pentad. It is here because every place depends on this crate.
//!
//! Invariant: every reported warning goes to the program's handler, or else to the `log` crate if a logger takes it, or
//! else to standard error.

use std::io::Write as _;
use std::sync::{Arc, PoisonError, RwLock};

type Handler = Arc<dyn Fn(&str) + Send + Sync>;

static HANDLER: RwLock<Option<Handler>> = RwLock::new(None);

/// Sends all later warnings of Pentad in this process to `handler`, which replaces an earlier handler.
///
/// Without a handler, a warning goes to the `log` crate, which `tracing-subscriber` also reads. If no logger takes the
/// warning, Pentad prints it to standard error.
///
/// The handler runs on the thread that has the warning, which may hold a lock of a store. So the handler must return
/// soon, and must not call a store.
pub fn on_warning(handler: impl Fn(&str) + Send + Sync + 'static) {
    *HANDLER.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(handler));
}

/// Reports a warning. `target` names the crate or the module, for the filter of a logger.
#[cold]
pub fn warn(target: &str, text: &str) {
    let handler = HANDLER.read().unwrap_or_else(PoisonError::into_inner).clone();
    if let Some(handler) = handler {
        handler(text);
    } else if log::log_enabled!(target: target, log::Level::Warn) {
        log::warn!(target: target, "{text}");
    } else {
        // A closed standard error must not fail the call that warns.
        drop(writeln!(std::io::stderr(), "pentad: warning: {text}"));
    }
}
