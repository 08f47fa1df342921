//! The simulated environment: a disk that separates live from durable data, and a clock and a source of
//! randomness that the test controls.
//!
//! [`SimDisk`] behaves like a POSIX file system, or like Windows after [`SimDisk::set_windows`].
//! [`SimDisk::crash`] returns the disk after a power cut, with
//! any subset of the unsynced sectors, lengths and names. All random choices follow from a seed, so a run can
//! be repeated. The simulation does not know stores and checks nothing itself.
//!
//! A *node* is a file or a directory, like an inode. Operations see its *live* state, and a sync makes that
//! state *durable*. Until then a change is *pending*, and a crash may lose it.

mod clock;
mod content;
mod crash;
mod crash_policy;
mod directory;
mod disk;
mod fault;
mod file;
mod handle;
mod hooked;
mod late_damage;
mod random;
mod state;
pub mod steps;
#[cfg(test)]
mod tests;
mod trace;

pub use clock::SimClock;
pub use crash::{Part, PendingPart};
pub use disk::SimDisk;
pub use fault::{Effect, Fault, Op, Repeat};
pub use hooked::HookedDisk;
pub use random::{Rng, SimRandom};
pub use trace::Traced;
