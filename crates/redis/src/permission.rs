//! Checks commands on keys against the token of their client.
//!
//! Invariant: the check reads no data, so a refusal reveals nothing about any key. A refused command fails
//! alone, and never enters a batch.

use pentad_cluster_backend::Guest;
use pentad_keyspace::{KeyRange, Result};

use crate::commands::{Needs, set_depends};
use crate::rounds::Asked;

/// Refuses a command unless the token permits it for all its keys.
pub(crate) fn check(guest: &Guest, namespace: &str, asked: &Asked) -> Result<()> {
    let keys = asked.command.keys_in(&asked.arguments).cloned().map(KeyRange::only);
    match asked.command.needs {
        // These make ordinary calls, which the node checks.
        Needs::Connection | Needs::Whole => Ok(()),
        Needs::Reads => guest.may_read(namespace, keys),
        Needs::Writes | Needs::Updates if reveals_contents(asked) => guest.may_update(namespace, keys),
        Needs::Writes | Needs::Updates => guest.may_write(namespace, keys),
    }
}

/// Whether a write reveals more than the number of keys that it has changed.
fn reveals_contents(Asked { command, arguments }: &Asked) -> bool {
    match command.name {
        "del" | "unlink" => false,
        "set" => set_depends(arguments),
        // Their options compare deadlines.
        "expire" | "pexpire" | "expireat" | "pexpireat" => arguments.len() > 2,
        _ => command.needs == Needs::Updates,
    }
}
