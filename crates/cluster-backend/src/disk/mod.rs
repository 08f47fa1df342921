//! Manages the disk space of a node: refuses puts before the disk is full, and reserves some blocks for the
//! next start.
//!
//! | file | contents |
//! | --- | --- |
//! | `room` | measures the free space, and decides whether puts are accepted |
//! | `ballast` | reserves blocks for the next start |

mod ballast;
mod room;

pub(crate) use ballast::Ballast;
pub(crate) use room::DiskRoom;
