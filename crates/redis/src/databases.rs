//! One transaction over the databases of a node.
//!
//! | file | contents |
//! | --- | --- |
//! | `attempt` | one attempt of the transaction: a view, and a commit over several databases |
//! | `database` | the reads and writes in one database, and their events |
//! | `empty` | the view of a database that has no namespace yet |
//! | `name` | the names of databases |

mod attempt;
mod database;
mod empty;
mod name;

pub(crate) use attempt::{Attempt, Context, ScriptTime};
pub(crate) use database::{Database, Mode};
pub(crate) use name::{database_of, namespace_of};
