//! Runs the examples of `docs/guide/features.md` as doc tests.
#![doc = include_str!("../../../docs/guide/features.md")]
