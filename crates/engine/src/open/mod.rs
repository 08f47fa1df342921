//! Opens stores.
//!
//! [`load`] has all steps of an open, and [`damaged`] those for a damaged store. [`checkpoint`] finds the
//! checkpoint to begin with. [`rebuild`] builds the indexes from the frames after it ([`tail`]), or from the
//! whole log. [`end_check`] checks whether the log can be continued, [`ranges`] finds the range tombstones,
//! and [`registrations`] the namespaces. [`waiting`] waits for a store that is open elsewhere.

mod checkpoint;
mod load;
pub(crate) mod namespaces;
pub(crate) mod open_store;
mod ranges;
mod rebuild;
mod tail;
