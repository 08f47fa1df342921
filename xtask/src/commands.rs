//! One file per task. A task that is also a check of `ci` has a function `check`, which returns a note for
//! the summary. The others have a function `perform`.

pub(crate) mod bench;
pub(crate) mod build;
pub(crate) mod cargo_add;
pub(crate) mod ci;
pub(crate) mod deny;
pub(crate) mod dist;
pub(crate) mod etcd;
pub(crate) mod examples;
pub(crate) mod fetch;
pub(crate) mod fix;
pub(crate) mod format;
pub(crate) mod fuzz;
pub(crate) mod golden;
pub(crate) mod interop;
pub(crate) mod loom;
pub(crate) mod object;
pub(crate) mod packages;
pub(crate) mod platforms;
mod print_passed;
pub(crate) mod protobuf;
mod published;
pub(crate) mod python;
pub(crate) mod redis;
pub(crate) mod sanitize;
pub(crate) mod stress;
pub(crate) mod test;
pub(crate) mod upgrade;

pub(crate) use print_passed::print_passed;
