//! Tests the protocol as clients see it, on a single node.

mod beside_redis;
mod commands;
mod support;
mod together;
