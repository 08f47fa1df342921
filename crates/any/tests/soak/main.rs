//! Ages a store in each place while its live data stays constant, and fails if anything else grows.
//!
//! `cargo xtask soak` gives each test its own process and clock. `docs/internals/soak.md` describes a run.

#[path = "../places/applications/app.rs"]
mod app;
mod bucket;
mod clock;
#[path = "../places/applications/contended.rs"]
mod contended;
mod jobs;
mod leases;
mod measures;
mod places;
#[path = "../places/applications/probe.rs"]
mod probe;
#[path = "../../../object-backend/tests/integration/service.rs"]
#[expect(dead_code, reason = "the tests of the backend also refuse requests")]
mod service;
mod workload;
