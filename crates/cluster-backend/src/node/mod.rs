//! The public handle of a node, and the ways to create one.
//!
//! | file | contents |
//! | --- | --- |
//! | `builder` | the options |
//! | `start` | opens the directory, and starts the servers and the tasks |
//! | `handle` | the handle that users hold, and the shutdown |
//! | `directory` | the data directory and its lock |
//! | `restore` | creates the first node of a new cluster from a backup |
//! | `grow` | turns a closed store into such a node |
//! | `survivor` | turns a stopped node into a new cluster |
//! | `bucket` | starts a node that serves a bucket |

mod bucket;
mod builder;
mod directory;
mod grow;
mod handle;
mod restore;
#[cfg(test)]
mod simulated;
mod start;
mod survivor;

pub use bucket::BucketRole;
pub use builder::NodeBuilder;
pub use handle::Node;
pub use survivor::Survivor;
