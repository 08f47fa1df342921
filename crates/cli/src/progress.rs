//! A progress bar for long work, on standard error if that is a terminal.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::output::warn;

const KNOWN: &str = "{msg} [{bar:30}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
const UNKNOWN: &str = "{spinner} {msg} {bytes}, {bytes_per_sec}, {elapsed}";

/// Counts bytes and draws the bar. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// A bar for `verb` ("importing"), with `total` bytes if known.
    pub(crate) fn new(verb: &'static str, total: Option<u64>) -> Self {
        Self::styled(verb.to_owned(), total, if total.is_some() { KNOWN } else { UNKNOWN })
    }

    /// A bar for work that is not counted in bytes.
    pub(crate) fn of_steps(label: String, total: u64) -> Self {
        Self::styled(label, Some(total), "{msg} [{bar:30}] {eta} left")
    }

    fn styled(label: String, total: Option<u64>, template: &str) -> Self {
        let target =
            if stderr().is_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(total, target);
        bar.set_style(
            ProgressStyle::with_template(template).expect("the templates are constants that parse"),
        );
        bar.set_message(label);
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        Self { bar }
    }

    /// A bar that is never drawn.
    pub(crate) fn hidden() -> Self {
        Self { bar: ProgressBar::hidden() }
    }

    /// Adds `bytes` to the finished ones.
    pub(crate) fn add(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    /// Sets the finished and the total bytes.
    pub(crate) fn set(&self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(done);
    }

    /// Sets the finished bytes.
    pub(crate) fn set_position(&self, done: u64) {
        self.bar.set_position(done);
    }

    /// Writes a message to standard error without breaking the bar.
    pub(crate) fn note(&self, text: &str) {
        self.bar.suspend(|| warn(text));
    }

    /// Removes the bar.
    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}
