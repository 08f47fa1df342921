//! Makes system calls of the real program fail, one at a time and only in ways in which the kernel can fail.
//!
//! `scenario` defines the work of the program and the permitted contents of the store afterwards. `strace`
//! injects the failures. `faults` lists them, with one test per case. `outcome` compares the result with what
//! is permitted.

mod faults;
mod outcome;
mod scenario;
pub(crate) mod strace;
