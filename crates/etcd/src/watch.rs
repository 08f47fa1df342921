//! The Watch service.
//!
//! | file | contents |
//! | --- | --- |
//! | `stream` | the requests and responses of one stream, which has many watches |
//! | `watcher` | the position and the events of one watch |

mod stream;
mod watcher;

pub(crate) use stream::ValueBytesMax;
