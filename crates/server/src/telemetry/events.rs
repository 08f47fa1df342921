//! Events for operators, such as a full disk. The server and its backend report them here.
//!
//! Each event is logged once. The newest events also stay in memory, for the status page.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

/// The number of events that are kept.
const EVENTS_MAX: usize = 100;
/// Maximum bytes of the text of a kept event; the log has the full text.
const TEXT_BYTES_MAX: usize = 1_000;

/// The importance of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// For information.
    Info,
    /// An operator should check the node.
    Warning,
}

/// An event in the cluster or on the node.
#[derive(Clone, Debug)]
pub struct Event {
    pub at: SystemTime,
    pub severity: Severity,
    pub text: String,
}

/// The newest events.
#[derive(Debug, Default)]
pub struct Events {
    /// At most `EVENTS_MAX` events, with the oldest at the front.
    newest: Mutex<VecDeque<Event>>,
}

impl Events {
    /// Logs and keeps an event for information.
    pub fn info(&self, text: impl Into<String>) {
        self.add(Severity::Info, text.into());
    }

    /// Logs and keeps an event that an operator should check.
    pub fn warn(&self, text: impl Into<String>) {
        self.add(Severity::Warning, text.into());
    }

    /// Logs an event with its full text, and keeps it in place of the oldest event if the list is full.
    pub fn add(&self, severity: Severity, mut text: String) {
        match severity {
            Severity::Info => tracing::info!("{text}"),
            Severity::Warning => tracing::warn!("{text}"),
        }
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.len() == EVENTS_MAX {
            newest.pop_front();
        }
        newest.push_back(Event { at: SystemTime::now(), severity, text });
    }

    /// The kept events, newest first.
    pub fn newest(&self) -> Vec<Event> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).iter().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f24_the_newest_events_are_kept_and_no_more() {
        let events = Events::default();
        for number in 0..EVENTS_MAX + 5 {
            events.info(format!("event {number}"));
        }
        // Each letter has two bytes, so this text is twice as long as the limit.
        events.warn("ü".repeat(TEXT_BYTES_MAX));

        let kept = events.newest();
        assert_eq!(kept.len(), EVENTS_MAX);
        assert_eq!((kept[0].severity, kept[0].text.len()), (Severity::Warning, TEXT_BYTES_MAX));
        assert_eq!(kept[1].text, format!("event {}", EVENTS_MAX + 4));
    }
}
