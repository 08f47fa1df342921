//! The Watch service.
//!
//! | file | contents |
//! | --- | --- |
//! | `stream` | the requests and responses of one stream, which has many watches |
//! | `unsent_events` | the response or the fragments of one revision |
//! | `watcher` | the position and the events of one watch |

mod stream;
mod unsent_events;
mod watcher;

pub(crate) use stream::ValueBytesMax;
