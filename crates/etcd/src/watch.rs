//! The Watch service.
//!
//! | file | contents |
//! | --- | --- |
//! | `cursor` | the position of one watch in the log |
//! | `stream` | the requests and responses of one stream, which has many watches |
//! | `unsent_events` | the response or the fragments of one revision |
//! | `watcher` | the events of one watch |

mod cursor;
mod stream;
mod unsent_events;
mod watcher;

pub(crate) use stream::ValueBytesMax;
