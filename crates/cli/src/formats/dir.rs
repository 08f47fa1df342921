//! `dir`: a directory tree. Keys are paths inside the tree, values are the contents of files.
//!
//! Invariant: no import reads and no export writes outside the tree, whatever its links and keys are.
//! `paths.rs` decides which keys are valid paths, and `walk.rs` finds the files. `verbs/export/unpack.rs`
//! writes them.

mod ignores;
pub(crate) mod paths;
mod walk;

pub(crate) use ignores::Ignores;
pub(crate) use walk::{Tree, TreeEntry, open_file};
