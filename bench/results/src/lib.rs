//! The results of all benchmarks. A pass measures a [`Sample`], [`Results`] sorts the samples into rows, and a
//! [`table`] shows the [`Spread`] of each row.
#![forbid(unsafe_code)]

mod latency;
mod results;
mod sample;
mod tables;
mod unit;

pub use latency::Latencies;
pub use results::{Results, Row, Spread, grouped};
pub use sample::{Goal, Heading, Sample};
pub use tables::{side_by_side, table};
pub use unit::{Unit, advantage, digits, show, times};
