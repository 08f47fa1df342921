//! Tests of the runs: against a model, scenario by scenario, and under threads.

mod against_model;
mod backlog;
mod damaged;
mod log;
mod merges;
mod model;
mod scenarios;
mod threads;
