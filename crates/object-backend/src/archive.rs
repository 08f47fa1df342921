//! Files in an object store: they grow at their end, have several names, and change all at once.
//!
//! An object cannot grow, so a file is a list of *chunks*, each in an object of its own. An *index* lists the
//! names and the chunks of all files. Each change is *published* as a new index, whose number is its
//! *generation*. *Leftovers* are the chunks that a failed attempt has uploaded but not published. A chunk that
//! is missing or has changed is *lost*, and a *check* lists the objects to find such chunks.
//!
//! | object | contents |
//! | --- | --- |
//! | `chunks/GENERATION-HASH` | up to 8 MiB of one file |
//! | `index/GENERATION` | the names and chunks of all files; the highest generation is valid |
//!
//! No object is ever replaced, and nobody holds a lock. `index.rs` has the format, `objects.rs` the
//! order of requests and the cleanup, `cache.rs` the recent chunks, and `files.rs` the interface. `folder.rs` presents files as
//! objects.

mod cache;
mod files;
mod folder;
mod index;
mod objects;

pub use files::{Archive, ArchiveFile};
