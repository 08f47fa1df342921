//! Dispatches each key command to its function.

use super::keys::IfTargetExists;
use super::table::Access;
use super::{deadlines, keys, namespace, numbers, strings};
use crate::databases::Attempt;
use crate::invocation::Invocation;
use crate::refusal::{Outcome, wrong};

/// Executes a command on keys. The token permits it.
pub(crate) async fn perform(invocation: &Invocation, attempt: &mut Attempt) -> Outcome {
    let Invocation { command, arguments, .. } = invocation;
    if command.access == Access::Namespace {
        return Box::pin(namespace::perform(invocation, attempt)).await;
    }
    let database = attempt.database(&invocation.namespace).await?;
    let max = database.capabilities().key_bytes_max;
    if command.writes()
        && let Some(key) = command.keys_in(arguments).find(|key| key.len() > max)
    {
        return wrong(format!("a key has {} bytes, and the limit is {max}", key.len()));
    }
    match command.name {
        "get" => strings::get(database, arguments).await,
        "mget" => strings::get_many(database, arguments).await,
        "set" => strings::set(database, arguments).await,
        "setnx" => strings::set_if_absent(database, arguments).await,
        "setex" | "psetex" => strings::set_expiring(database, arguments, command.name).await,
        "mset" => strings::set_many(database, arguments),
        "msetnx" => strings::set_many_if_absent(database, arguments).await,
        "getset" => strings::get_and_set(database, arguments).await,
        "getdel" => strings::get_and_delete(database, arguments).await,
        "getex" => strings::get_and_expire(database, arguments).await,
        "append" => strings::append(database, arguments).await,
        "strlen" => strings::length(database, arguments).await,
        "getrange" | "substr" => strings::get_range(database, arguments).await,
        "setrange" => strings::set_range(database, arguments).await,
        "incr" => numbers::add(database, &arguments[0], 1).await,
        "decr" => numbers::add(database, &arguments[0], -1).await,
        "incrby" => numbers::increment_by(database, arguments).await,
        "decrby" => numbers::decrement_by(database, arguments).await,
        "incrbyfloat" => numbers::add_float(database, arguments).await,
        "del" | "unlink" => keys::delete(database, arguments).await,
        "exists" | "touch" => keys::count(database, arguments).await,
        "memory" => keys::usage(database, arguments).await,
        "type" => keys::kind(database, arguments).await,
        "rename" => keys::rename(database, arguments, IfTargetExists::Replace).await,
        "renamenx" => keys::rename(database, arguments, IfTargetExists::Skip).await,
        "copy" => keys::copy(database, arguments).await,
        "expire" | "pexpire" | "expireat" | "pexpireat" => {
            deadlines::set(database, arguments, command.name).await
        }
        "ttl" | "pttl" | "expiretime" | "pexpiretime" => {
            deadlines::get(database, arguments, command.name).await
        }
        "persist" => deadlines::clear(database, arguments).await,
        name => wrong(format!("'{name}' cannot be used here")),
    }
}
