//! Checks commands on keys against the token of their client.
//!
//! Invariant: the check reads no data, so a refusal reveals nothing about any key. A refused command fails
//! alone, and never enters a batch.

use pentad_keyspace::KeyRange;
use pentad_server::Guest;

use crate::arguments::is;
use crate::commands::{Access, listed_range, set_depends};
use crate::invocation::Invocation;
use crate::pubsub::{SubscriptionKind, receives_notifications};
use crate::refusal::{Refusal, text_of};

/// Refuses a command unless the token permits it for all its keys. A channel counts as a key of the selected
/// database.
pub(crate) fn check(caller: &Guest, invocation: &Invocation) -> Result<(), Refusal> {
    let Invocation { command, arguments, namespace, .. } = invocation;
    let keys = command.keys_in(arguments).cloned().map(KeyRange::only);
    let channels = || arguments.iter().cloned().map(KeyRange::only);
    let needs_all_keys = match command.name {
        "script" => is(&arguments[0], "FLUSH"),
        "pubsub" => !is(&arguments[0], "NUMSUB"),
        "publish" => receives_notifications(&arguments[0], SubscriptionKind::Channel, None),
        _ => false,
    };
    if needs_all_keys && !caller.covers_all_keys() {
        return Err(Refusal::Command("NOPERM this command needs a token for all keys".to_owned()));
    }
    let verdict = match (command.access, command.name) {
        (Access::Reads, _) | (_, "watch") => caller.may_read(namespace, keys),
        (Access::Writes | Access::Updates, _) if reveals_contents(invocation) => {
            caller.may_update(namespace, keys)
        }
        (Access::Writes | Access::Updates, _) => caller.may_write(namespace, keys),
        (_, "flushdb" | "flushall") => caller.may_write(namespace, [KeyRange::ALL]),
        (_, "keys" | "scan" | "randomkey") => caller.may_read(namespace, [listed_range(invocation)]),
        (_, "script") if needs_all_keys => caller.may_write(namespace, []),
        (_, "publish") => caller.may_write(namespace, channels().take(1)),
        (_, "pubsub") => caller.may_read(namespace, channels().skip(1)),
        // Notifications and the matches of patterns are filtered on delivery.
        (_, "psubscribe") => caller.may_read(namespace, []),
        (_, "subscribe") => {
            let plain = arguments
                .iter()
                .filter(|channel| !receives_notifications(channel, SubscriptionKind::Channel, None));
            caller.may_read(namespace, plain.cloned().map(KeyRange::only))
        }
        // These make ordinary calls, which the node checks. Each command of a script passes this check.
        (Access::Connection | Access::Namespace | Access::Script, _) => Ok(()),
    };
    verdict.map_err(|error| Refusal::Command(text_of(&error)))
}

/// Whether a write reveals more than the number of keys that it has changed.
fn reveals_contents(Invocation { command, arguments, .. }: &Invocation) -> bool {
    match command.name {
        "del" | "unlink" => false,
        "set" => set_depends(arguments),
        // Their options compare deadlines.
        "expire" | "pexpire" | "expireat" | "pexpireat" => arguments.len() > 2,
        _ => command.access == Access::Updates,
    }
}
