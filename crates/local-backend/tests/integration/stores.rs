//! Stores for the tests: real files in a temporary directory, with a clock that the test controls.
//!
//! [`Stores`] is the factory for all five conformance suites.

pub(crate) mod damage;
mod factories;
mod temporary;

pub(crate) use temporary::Stores;
