//! Checks the layers of the workspace.
//!
//! | file | contents |
//! | --- | --- |
//! | `check` | runs all checks |
//! | `crates` | which crates each crate may use |
//! | `features` | which crates a program compiles with some features |
//! | `folders` | the order and the size of the folders inside a crate |
//! | `modules` | reads the modules of a crate, and the paths that they name |

mod check;
mod crates;
mod features;
mod folders;
mod modules;

pub(crate) use check::check;
