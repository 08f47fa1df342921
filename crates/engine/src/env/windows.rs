//! The calls for Windows. The header of `env` lists the rules of that system, and their costs.

pub(super) mod disk;
pub(super) mod file;
pub(super) mod system;
pub(super) mod unsupported;
