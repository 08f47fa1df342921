//! `KvBackend` for a node, through its keyspace.

use crate::node::Node;

pentad_keyspace::forward!(KvBackend for Node);
