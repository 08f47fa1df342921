//! Histories: the requests of concurrent clients to a store, the responses, and their times.
//!
//! ```
//! use pentad_traits::conformance::history::{Action, Operation, is_linearizable};
//!
//! let put = Operation { action: Action::Put(1), invoked_ns: 0, returned_ns: Some(10) };
//! let get = |value| Operation { action: Action::Get(value), invoked_ns: 20, returned_ns: Some(30) };
//! assert!(is_linearizable(&[put, get(Some(1))]));
//! assert!(!is_linearizable(&[put, get(None)]), "an acknowledged write is lost");
//! ```

mod linearizable;
mod list_append;
mod operation;
mod text;

pub use linearizable::is_linearizable;
pub use list_append::{Anomaly, Transaction, check_list_append};
pub use operation::{Action, Operation, Value};
pub use text::{HistoryError, parse, print};
