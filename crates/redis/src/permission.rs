//! Checks commands on keys against the token of their client.
//!
//! Invariant: the check reads no data, so a refusal reveals nothing about any key. A refused command fails
//! alone, and never enters a batch.

use pentad_cluster_backend::Guest;
use pentad_keyspace::{KeyRange, Result};

use crate::batcher::Invocation;
use crate::commands::{Access, set_depends};

/// Refuses a command unless the token permits it for all its keys.
pub(crate) fn check(caller: &Guest, namespace: &str, invocation: &Invocation) -> Result<()> {
    let keys = invocation.command.keys_in(&invocation.arguments).cloned().map(KeyRange::only);
    match invocation.command.access {
        // These make ordinary calls, which the node checks.
        Access::Connection | Access::Namespace => Ok(()),
        Access::Reads => caller.may_read(namespace, keys),
        Access::Writes | Access::Updates if reveals_contents(invocation) => {
            caller.may_update(namespace, keys)
        }
        Access::Writes | Access::Updates => caller.may_write(namespace, keys),
    }
}

/// Whether a write reveals more than the number of keys that it has changed.
fn reveals_contents(Invocation { command, arguments }: &Invocation) -> bool {
    match command.name {
        "del" | "unlink" => false,
        "set" => set_depends(arguments),
        // Their options compare deadlines.
        "expire" | "pexpire" | "expireat" | "pexpireat" => arguments.len() > 2,
        _ => command.access == Access::Updates,
    }
}
