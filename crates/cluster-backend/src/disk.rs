//! Manages the disk space of a node: refuses puts before the disk is full, and reserves some blocks for the
//! next start.
//!
//! | file | contents |
//! | --- | --- |
//! | `space` | measures the free space, and decides whether puts are accepted |
//! | `ballast` | reserves blocks for the next start |

mod ballast;
pub(crate) mod space;

pub(crate) use ballast::Ballast;
pub(crate) use space::DiskSpace;
