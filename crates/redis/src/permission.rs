//! Checks commands on keys against the token of their client.
//!
//! Invariant: the check looks at no data, so a refusal reveals nothing about any key. A refused command fails
//! alone, and never enters a round.

use pentad_client::Batch;
use pentad_client::wire::{
    GetMultiRequest, RangeRequest, WithinRequest, WriteRequest, call, within_request::Kind as Read,
};
use pentad_cluster_backend::Guest;

use crate::commands::{Needs, set_depends};
use crate::refusal::text_of;
use crate::rounds::Asked;

/// Refuses a command unless the token permits it for all its keys. The error is the text of the reply.
pub(crate) fn check(guest: &Guest, namespace: &str, asked: &Asked) -> Result<(), String> {
    let keys = asked.command.keys_in(&asked.arguments);
    let call = match asked.command.needs {
        // These make ordinary calls, which the node checks.
        Needs::Connection | Needs::Whole => return Ok(()),
        Needs::Reads => {
            let get = GetMultiRequest { keys: keys.cloned().collect(), ..GetMultiRequest::default() };
            read(namespace, Read::GetMulti(get))
        }
        Needs::Writes | Needs::Updates => {
            let mut batch = Batch::new();
            batch.in_namespace(namespace);
            for key in keys {
                batch.delete(key);
            }
            if reveals_contents(asked) {
                batch.with_previous();
            }
            call::Kind::Write(WriteRequest { write: Some(batch.into()), request: None })
        }
    };
    guest.permits(&call).map_err(|failure| text_of(&failure))
}

/// Refuses notifications unless the token may read all keys of the namespace.
pub(crate) fn check_subscription(guest: &Guest, namespace: &str) -> Result<(), String> {
    guest.permits(&read(namespace, Read::Range(RangeRequest::default()))).map_err(|failure| text_of(&failure))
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

fn read(namespace: &str, read: Read) -> call::Kind {
    call::Kind::Within(WithinRequest { namespace: namespace.to_owned(), kind: Some(read) })
}
