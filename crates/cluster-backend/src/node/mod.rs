//! A node: its directory, its runtime, its part in a cluster, and its calls.
//!
//! | file | contents |
//! | --- | --- |
//! | `builder` | the options, and the start |
//! | `handle` | the handle that users hold |
//! | `survivor` | turns a stopped node into a new cluster |
//! | `restored` | creates the first node of a new cluster from a backup |
//! | `shared` | the state that all tasks of a node share |
//! | `directory` | the data directory and its lock |
//! | `identity` | the ids and the address of the node, on disk |
//! | `membership` | founds or joins a cluster, or accepts an invitation |
//! | `belonging` | hears from other nodes that this one was removed, or took the address of a lost member |
//! | `calls` | executes calls: consistency, forwarding, time limits |
//! | `turns` | lets a transaction that has lost a conflict commit next |
//! | `outgoing` | assigns ids to requests that have none |
//! | `read_index` | asks the leader for a read index, once for many readers |
//! | `reading` | the replica for reads in the task of the caller |
//! | `changes` | adds, promotes and removes members, and transfers leadership |
//! | `moving` | records the new address of a member |
//! | `steward` | background tasks: clock entries, promotions, snapshots |
//! | `disk_keeper` | background task: frees space before the disk is full |
//! | `comparing` | background task: finds replicas that differ |
//! | `lookout` | background task: reports elections, lost members and slow disks |
//! | `writability` | decides whether the cluster accepts writes |
//! | `member_health` | describes the version, the lag and the problem of each member |
//! | `backing_up` | takes the snapshot for a backup |

mod backing_up;
mod belonging;
mod builder;
mod calls;
mod changes;
mod comparing;
mod directory;
mod disk_keeper;
mod handle;
mod identity;
mod lookout;
mod member_health;
mod membership;
mod moving;
mod outgoing;
mod read_index;
mod reading;
mod restored;
mod shared;
mod steward;
mod survivor;
mod turns;
mod writability;

pub(crate) use belonging::removed;
pub use builder::NodeBuilder;
pub(crate) use builder::listen_on;
pub use handle::Node;
pub(crate) use identity::Me;
pub(crate) use member_health::combine_health;
pub(crate) use membership::VERSIONS;
pub(crate) use shared::Shared;
pub use survivor::Survivor;
pub(crate) use writability::judge;
