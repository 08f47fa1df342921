//! The guide to the server, so that its programs compile.
#![doc = include_str!("../../../docs/guide/server.md")]
