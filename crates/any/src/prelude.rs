//! The traits for ranges and watches in asynchronous code. They are those of the crate `futures`.

#[doc(no_inline)]
pub use futures_util::{Stream, StreamExt, TryStreamExt};
