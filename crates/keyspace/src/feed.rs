//! Lets many watches of a local store share one reader of its log. A commit then costs only the watches of its keys.
//!
//! | file | contents |
//! | --- | --- |
//! | `subscription` | [`Feed`], and the watch that reads the commits in its queue |
//! | `reader` | reads the keys of new commits, and finds their watches |
//! | `history` | finds the past commits of a new watch |
//! | `queue` | the commits and the events that a watch has yet to report |

mod history;
mod queue;
mod reader;
mod subscription;

pub use reader::Generation;
pub use subscription::Feed;
