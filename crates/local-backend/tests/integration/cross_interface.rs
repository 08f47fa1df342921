//! One keyspace behind five interfaces: a write, delete or expiry through one interface is seen through all.

mod collisions;
mod deadlines;
mod keyspace;
mod reading;
mod sequences;
mod writing;
