//! Handles events of the process: its exit, a fork, Ctrl-C, warnings, and wakeups of asyncio tasks.

pub(crate) mod exit;
pub(crate) mod fork;
pub(crate) mod interrupt;
pub(crate) mod reopened;
pub(crate) mod wakeups;
pub(crate) mod warnings;
