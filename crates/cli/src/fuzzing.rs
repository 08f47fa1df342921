//! The fuzz target for all parsers of the command, as an ordinary function. `fuzz/` calls it with generated
//! inputs, and a test calls it with the committed corpus.
//!
//! Invariant: the function depends on its input alone, opens no file, and panics when a property is violated.
//! Compiled only with the feature `fuzz`.

mod arguments;
mod entry_point;
mod rows;
mod texts;

pub use entry_point::command;
