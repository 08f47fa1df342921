//! One file per task. A task that is also a check of `ci` has a function `check`, which returns a note for
//! the summary. The others have a function `perform`.

pub(crate) mod bench;
pub(crate) mod build;
pub(crate) mod cargo_add;
pub(crate) mod chaos;
pub(crate) mod ci;
pub(crate) mod combinations;
pub(crate) mod crash;
pub(crate) mod deny;
pub(crate) mod dist;
pub(crate) mod doc;
pub(crate) mod etcd;
pub(crate) mod examples;
pub(crate) mod fetch;
pub(crate) mod file_systems;
pub(crate) mod fix;
pub(crate) mod format;
pub(crate) mod fuzz;
pub(crate) mod golden;
pub(crate) mod interop;
pub(crate) mod loom;
pub(crate) mod neighbours;
pub(crate) mod object;
pub(crate) mod over_time;
pub(crate) mod packages;
pub(crate) mod planted;
pub(crate) mod platforms;
mod print_passed;
pub(crate) mod protobuf;
mod published;
pub(crate) mod python;
pub(crate) mod redis;
pub(crate) mod sanitize;
pub(crate) mod sim;
pub(crate) mod soak;
pub(crate) mod test;
pub(crate) mod upgrade;

pub(crate) use print_passed::print_passed;
