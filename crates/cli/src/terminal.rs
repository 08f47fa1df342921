//! How the command talks to its user: output, progress, questions and signals.

pub(crate) mod interrupt;
pub(crate) mod output;
pub(crate) mod progress;
mod screen;

pub(crate) use screen::{can_ask, columns, confirm, has_room_for, row, shortened};
