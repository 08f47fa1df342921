//! The public handle of a node, and the ways to create one.
//!
//! | file | contents |
//! | --- | --- |
//! | `builder` | the options |
//! | `start` | opens the directory, and starts the servers and the tasks |
//! | `handle` | the handle that users hold |
//! | `leadership` | the id of the node, its leader, and changes of the leader |
//! | `directory` | the data directory and its lock |
//! | `restore` | creates the first node of a new cluster from a backup |
//! | `grow` | turns a closed store into such a node |
//! | `survivor` | turns a stopped node into a new cluster |
//! | `interfaces`, `store_engine` | the five traits |

mod builder;
mod directory;
mod grow;
mod handle;
mod interfaces;
mod leadership;
mod restore;
#[cfg(test)]
mod simulated;
mod start;
mod store_engine;
mod survivor;

pub use builder::NodeBuilder;
pub use handle::Node;
pub use leadership::LeaderInfo;
pub use survivor::Survivor;
