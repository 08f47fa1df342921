//! Failures: their constructors, their conversion to the errors of the traits, and their encoding in a gRPC
//! status.

mod constructors;
mod errors;
mod status;

pub use status::{failure_of_request, never_left};
