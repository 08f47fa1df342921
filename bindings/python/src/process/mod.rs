//! Handles events of the process: its exit, a fork, and Ctrl-C.

pub(crate) mod exit;
pub(crate) mod fork;
pub(crate) mod interrupt;
