//! Fuzz targets for the internals of the engine, as ordinary functions. `fuzz/` calls them with generated
//! inputs, and the tests call them with the committed corpus on any toolchain.
//!
//! Invariant: each function depends on its input alone, and panics if and only if the engine misbehaves. It
//! opens no file, starts no thread and reads no clock. Compiled only with the feature `fuzz`.
//!
//! [`decoders()`] tests every decoder of the format. [`store_image()`] builds the files of a store from its input
//! and applies every operation of a store; [`record_log_image()`] does the same for a record log. Other targets
//! use [`Source`] and [`Mutator`] too.
//!
//! A *seed* is one of several valid stores. Its *image* maps each path to the bytes of that file.

mod checksums;
mod decoders;
mod edits;
mod mutator;
mod read_back;
mod record_log_image;
mod seeds;
mod source;
mod store_image;

pub use decoders::decoders;
pub use mutator::Mutator;
pub use record_log_image::record_log_image;
pub use source::Source;
pub use store_image::store_image;
