//! Kills processes with SIGKILL at random moments.
//!
//! Each round continues with the store of the previous one, so recoveries are interrupted and recovered too.

mod compaction;
mod import;
mod mixed;
