//! Runs the example of `docs/guide/transactions.md` as a doc test.
#![doc = include_str!("../../../docs/guide/transactions.md")]
