//! Runs the examples of the guide as doc tests.
#![doc = include_str!("../../../docs/guide/library.md")]
#![doc = include_str!("../../../docs/guide/service.md")]
#![doc = include_str!("../../../docs/guide/tables.md")]
#![doc = include_str!("../../../docs/guide/transactions.md")]
#![doc = include_str!("../../../docs/guide/embedded.md")]
