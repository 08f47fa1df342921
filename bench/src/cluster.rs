//! The replicated side: three nodes in three processes, what this machine allows, and etcd where there is one.
//!
//! Invariants: every system is given the same keys, values and numbers of callers, and is driven in a closed loop: a caller asks again
//! when it was answered.
//!
//! | file | |
//! | --- | --- |
//! | `headline` | the rows of the headline |
//! | `load` | the callers, and what they ask |
//! | `program` | another process of this program or of another one, that ends with its handle |
//! | `node` | the process of one node, which also drives the callers that are embedded in it |
//! | `trio` | three of those |
//! | `etcd`, `d_engine` | three nodes of etcd, and of d-engine |
//! | `redis` | a served directory and a node of one beside Redis |
//! | `bare` | the times of a bare sync and of a round trip |
//! | `rows` | the loads |

mod bare;
mod d_engine;
mod etcd;
mod headline;
mod load;
mod node;
mod program;
mod redis;
mod rows;
mod trio;

pub(crate) use bare::serve_echo;
pub(crate) use headline::perform as headline;
pub(crate) use node::perform as serve_node;
pub(crate) use redis::{perform as beside_redis, serve_directory};
