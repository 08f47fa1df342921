//! The HTTP pages of a server: metrics for Prometheus, liveness, readiness, and a status page for people.
//!
//! Invariants: the pages change nothing, and show no keys or values. Text from users or other nodes is
//! escaped.
//!
//! | file | contents |
//! | --- | --- |
//! | `listener` | connections and their limits |
//! | `routes` | maps each path to its response |
//! | `metrics` | all metrics with their names and units |
//! | `page_data` | collects the data for the status page |
//! | `page`, `page.css`, `page.js` | the status page |
//! | `markup` | builds HTML and escapes text |
//! | `amounts` | formats numbers for people |
//! | `size` | measures a bounded store, and logs its evictions |

mod amounts;
mod listener;
mod markup;
mod metrics;
mod page;
mod page_data;
mod routes;
mod size;

pub(crate) use listener::{bind, start};
pub(crate) use size::monitor_size;
