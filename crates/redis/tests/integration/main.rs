//! Tests the protocol as clients see it, on one node and on three.

mod beside_redis;
mod channels;
mod commands;
mod databases;
mod directory;
mod neighbours;
mod puts;
mod random_commands;
mod scripts;
mod support;
mod together;
