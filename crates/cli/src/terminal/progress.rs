//! A progress bar for long work, on standard error if that is a terminal.
//!
//! A verb creates a [`Progress`], reports its work to it, and calls [`Progress::clear`] before it prints its
//! result. Without a terminal the bar is hidden, so the verb need not treat that case apart.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::terminal::output::warn;

/// The template for a known number of bytes.
const BYTES_BAR: &str = "{msg} [{bar:30}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
/// The template for an unknown number of bytes.
const BYTES_SPINNER: &str = "{spinner} {msg} {bytes}, {bytes_per_sec}, {elapsed}";
/// The template for work that is not counted in bytes.
const STEPS_BAR: &str = "{msg} [{bar:30}] {eta} left";
/// The bar is redrawn this often, even if the work reports nothing.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Counts bytes and draws the bar. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// A bar for `verb` ("importing"), with `total` bytes if known. A caller that learns the total later
    /// passes `Some(0)`, and calls [`Progress::set`].
    pub(crate) fn new(verb: &'static str, total: Option<u64>) -> Self {
        let template = if total.is_some() { BYTES_BAR } else { BYTES_SPINNER };
        Self::styled(verb.to_owned(), total, template)
    }

    /// A bar for work that is not counted in bytes.
    pub(crate) fn of_steps(label: String, total: u64) -> Self {
        Self::styled(label, Some(total), STEPS_BAR)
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
            bar.enable_steady_tick(REDRAW_INTERVAL);
        }
        Self { bar }
    }

    pub(crate) fn hidden() -> Self {
        Self { bar: ProgressBar::hidden() }
    }

    /// Adds `bytes` to the finished bytes.
    pub(crate) fn add(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    /// Sets the finished and the total bytes.
    pub(crate) fn set(&self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(done);
    }

    /// Sets the finished bytes or steps.
    pub(crate) fn set_position(&self, done: u64) {
        self.bar.set_position(done);
    }

    /// Writes a message to standard error without breaking the bar.
    pub(crate) fn note(&self, text: &str) {
        self.bar.suspend(|| warn(text));
    }

    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}
