//! The command table: the name, arity, access and key positions of every supported command.

use bytes::Bytes;

use crate::arguments::is;

/// The access that a command needs, which decides how it is batched with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Only the connection.
    Connection,
    /// Keys to read.
    Reads,
    /// Keys to write unconditionally.
    Writes,
    /// Keys to write depending on their current state.
    Updates,
    /// All keys of a namespace.
    Namespace,
    /// The script cache, and any keys that a script names.
    Script,
}

/// A command.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// The number of words, including the name. A negative number means a minimum.
    pub(crate) arity: i64,
    pub(crate) access: Access,
    /// Positions of the first and the last key, and the step between keys; a negative position counts from
    /// the end.
    pub(crate) keys: [i64; 3],
}

impl Command {
    /// Whether the command may write.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.access, Access::Writes | Access::Updates)
            || matches!(self.name, "flushdb" | "flushall" | "eval" | "evalsha")
    }

    /// The keys among the arguments, which follow the name.
    pub(crate) fn keys_in<'a>(&self, arguments: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> {
        // A negative position counts from the end.
        let [first, last, step] = self.keys.map(|position| usize::try_from(position).unwrap_or(usize::MAX));
        arguments.iter().take(last).skip(first.saturating_sub(1)).step_by(step.max(1))
    }
}

/// Whether this number of words is valid for an arity.
pub(crate) fn takes(arity: i64, words: usize) -> bool {
    let words = i64::try_from(words).unwrap_or(i64::MAX);
    if arity < 0 { words >= -arity } else { words == arity }
}

/// The command with this name, ignoring case.
pub(crate) fn find(name: &[u8]) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| is(name, command.name))
}

const fn command(name: &'static str, arity: i64, access: Access, keys: [i64; 3]) -> Command {
    Command { name, arity, access, keys }
}

const NONE: [i64; 3] = [0, 0, 0];
const ONE: [i64; 3] = [1, 1, 1];
const TWO: [i64; 3] = [1, 2, 1];
const ALL: [i64; 3] = [1, -1, 1];
const PAIRS: [i64; 3] = [1, -1, 2];

/// All commands. The most frequent ones come first, because the search is linear.
pub(crate) const COMMANDS: &[Command] = &[
    command("get", 2, Access::Reads, ONE),
    command("set", -3, Access::Updates, ONE),
    command("del", -2, Access::Updates, ALL),
    command("incr", 2, Access::Updates, ONE),
    command("mget", -2, Access::Reads, ALL),
    command("mset", -3, Access::Writes, PAIRS),
    command("exists", -2, Access::Reads, ALL),
    command("expire", -3, Access::Updates, ONE),
    command("setex", 4, Access::Writes, ONE),
    command("psetex", 4, Access::Writes, ONE),
    command("ttl", 2, Access::Reads, ONE),
    command("append", 3, Access::Updates, ONE),
    command("copy", -3, Access::Updates, TWO),
    command("decr", 2, Access::Updates, ONE),
    command("decrby", 3, Access::Updates, ONE),
    command("expireat", -3, Access::Updates, ONE),
    command("expiretime", 2, Access::Reads, ONE),
    command("getdel", 2, Access::Updates, ONE),
    command("getex", -2, Access::Updates, ONE),
    command("getrange", 4, Access::Reads, ONE),
    command("getset", 3, Access::Updates, ONE),
    command("incrby", 3, Access::Updates, ONE),
    command("incrbyfloat", 3, Access::Updates, ONE),
    command("msetnx", -3, Access::Updates, PAIRS),
    command("persist", 2, Access::Updates, ONE),
    command("pexpire", -3, Access::Updates, ONE),
    command("pexpireat", -3, Access::Updates, ONE),
    command("pexpiretime", 2, Access::Reads, ONE),
    command("pttl", 2, Access::Reads, ONE),
    command("rename", 3, Access::Updates, TWO),
    command("renamenx", 3, Access::Updates, TWO),
    command("setnx", 3, Access::Updates, ONE),
    command("setrange", 4, Access::Updates, ONE),
    command("strlen", 2, Access::Reads, ONE),
    command("substr", 4, Access::Reads, ONE),
    command("touch", -2, Access::Reads, ALL),
    command("type", 2, Access::Reads, ONE),
    command("unlink", -2, Access::Updates, ALL),
    command("memory", -2, Access::Reads, [2, 2, 1]),
    command("eval", -3, Access::Script, NONE),
    command("evalsha", -3, Access::Script, NONE),
    command("eval_ro", -3, Access::Script, NONE),
    command("evalsha_ro", -3, Access::Script, NONE),
    command("script", -2, Access::Script, NONE),
    command("dbsize", 1, Access::Namespace, NONE),
    command("flushall", -1, Access::Namespace, NONE),
    command("flushdb", -1, Access::Namespace, NONE),
    command("keys", 2, Access::Namespace, NONE),
    command("randomkey", 1, Access::Namespace, NONE),
    command("scan", -2, Access::Namespace, NONE),
    command("auth", -2, Access::Connection, NONE),
    command("client", -2, Access::Connection, NONE),
    command("command", -1, Access::Connection, NONE),
    command("config", -2, Access::Connection, NONE),
    command("discard", 1, Access::Connection, NONE),
    command("echo", 2, Access::Connection, NONE),
    command("exec", 1, Access::Connection, NONE),
    command("hello", -1, Access::Connection, NONE),
    command("info", -1, Access::Connection, NONE),
    command("multi", 1, Access::Connection, NONE),
    command("ping", -1, Access::Connection, NONE),
    command("psubscribe", -2, Access::Connection, NONE),
    command("publish", 3, Access::Connection, NONE),
    command("pubsub", -2, Access::Connection, NONE),
    command("punsubscribe", -1, Access::Connection, NONE),
    command("quit", -1, Access::Connection, NONE),
    command("reset", 1, Access::Connection, NONE),
    command("select", 2, Access::Connection, NONE),
    command("subscribe", -2, Access::Connection, NONE),
    command("time", 1, Access::Connection, NONE),
    command("unsubscribe", -1, Access::Connection, NONE),
    command("unwatch", 1, Access::Connection, NONE),
    command("watch", -2, Access::Connection, ALL),
];

/// The commands that have subcommands, with the name and the arity of each.
pub(crate) const SUBCOMMANDS: &[(&str, &[(&str, i64)])] = &[
    (
        "client",
        &[("id", 2), ("getname", 2), ("setname", 3), ("setinfo", 4), ("info", 2), ("list", -2), ("kill", -3)],
    ),
    ("command", &[("count", 2), ("list", 2), ("info", -2), ("docs", -2)]),
    ("config", &[("get", -3), ("set", -4)]),
    ("memory", &[("usage", -3)]),
    ("pubsub", &[("channels", -2), ("numsub", -2), ("numpat", 2)]),
    ("script", &[("load", 3), ("exists", -3), ("flush", -2)]),
];
