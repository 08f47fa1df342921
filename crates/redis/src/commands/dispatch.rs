//! Dispatches each key command to its function.

use bytes::Bytes;
use pentad_keyspace::Transaction;

use super::table::Command;
use super::{deadlines, keys, numbers, strings};
use crate::refusal::{Outcome, wrong};

/// Executes a command on keys. Its name and the number of its arguments were checked.
pub(crate) async fn perform(
    command: &Command,
    arguments: &[Bytes],
    transaction: &mut Transaction,
) -> Outcome {
    match command.name {
        "get" => strings::get(transaction, arguments).await,
        "mget" => strings::get_many(transaction, arguments).await,
        "set" => strings::set(transaction, arguments).await,
        "setnx" => strings::set_if_absent(transaction, arguments).await,
        "setex" | "psetex" => strings::set_expiring(transaction, arguments, command.name),
        "mset" => strings::set_many(transaction, arguments),
        "msetnx" => strings::set_many_if_absent(transaction, arguments).await,
        "getset" => strings::get_and_set(transaction, arguments).await,
        "getdel" => strings::get_and_delete(transaction, arguments).await,
        "getex" => strings::get_and_expire(transaction, arguments).await,
        "append" => strings::append(transaction, arguments).await,
        "strlen" => strings::length(transaction, arguments).await,
        "getrange" | "substr" => strings::get_range(transaction, arguments).await,
        "setrange" => strings::set_range(transaction, arguments).await,
        "incr" => numbers::add(transaction, &arguments[0], 1).await,
        "decr" => numbers::add(transaction, &arguments[0], -1).await,
        "incrby" => numbers::add_argument(transaction, arguments, false).await,
        "decrby" => numbers::add_argument(transaction, arguments, true).await,
        "incrbyfloat" => numbers::add_float(transaction, arguments).await,
        "del" | "unlink" => keys::delete(transaction, arguments).await,
        "exists" | "touch" => keys::count(transaction, arguments).await,
        "type" => keys::kind(transaction, arguments).await,
        "rename" => keys::rename(transaction, arguments, false).await,
        "renamenx" => keys::rename(transaction, arguments, true).await,
        "copy" => keys::copy(transaction, arguments).await,
        "expire" | "pexpire" | "expireat" | "pexpireat" => {
            deadlines::set(transaction, arguments, command.name).await
        }
        "ttl" | "pttl" | "expiretime" | "pexpiretime" => {
            deadlines::get(transaction, arguments, command.name).await
        }
        "persist" => deadlines::clear(transaction, arguments).await,
        name => wrong(format!("'{name}' cannot be used here")),
    }
}
