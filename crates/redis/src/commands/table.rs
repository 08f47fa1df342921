//! The command table: the name, arity, access and key positions of every supported command.
//!
//! The request parser looks each command up with `find`. The entry then says how many arguments are valid,
//! which of them are keys, and how the command is batched. The reply to COMMAND shows the same entries, so
//! the arity and the key positions follow the conventions of Redis.

use bytes::Bytes;

use crate::arguments::is;

/// The access that a command needs, which decides how it is batched with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// The command concerns the connection, the server or the channels, and does not run in a transaction.
    Connection,
    /// The command only reads its keys.
    Reads,
    /// The command writes its keys without reading them.
    Writes,
    /// The command writes its keys, and the write or the reply may depend on their current state.
    Updates,
    /// The command concerns all keys of a namespace.
    Namespace,
    /// The command uses the script cache, and any keys that a script names.
    Script,
}

/// One entry of the table.
#[derive(Debug)]
pub(crate) struct Command {
    /// The name in lower case.
    pub(crate) name: &'static str,
    /// The number of words, including the name. A negative number means a minimum: -3 is three words or more.
    pub(crate) arity: i64,
    pub(crate) access: Access,
    /// The position of the first key, the position of the last key, and the step between keys. The name has
    /// position 0, and -1 is the last word. A command without keys has three zeros.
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
        // The only negative position is -1. It becomes `usize::MAX`, so `take` keeps all arguments.
        let [first, last, step] = self.keys.map(|position| usize::try_from(position).unwrap_or(usize::MAX));
        // `arguments` lacks the name, so position 1 is index 0. Without keys, `last` is 0 and nothing is
        // taken.
        arguments.iter().take(last).skip(first.saturating_sub(1)).step_by(step.max(1))
    }
}

/// Whether a command with this arity accepts a request of `words` words, including the name.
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

// The values of `Command::keys`: first position, last position, step.
const NO_KEYS: [i64; 3] = [0, 0, 0];
const ONE_KEY: [i64; 3] = [1, 1, 1];
const TWO_KEYS: [i64; 3] = [1, 2, 1];
const ONLY_KEYS: [i64; 3] = [1, -1, 1];
const KEY_VALUE_PAIRS: [i64; 3] = [1, -1, 2];
const KEY_AFTER_SUBCOMMAND: [i64; 3] = [2, 2, 1];

/// All commands. The most frequent ones come first, because the search is linear.
pub(crate) const COMMANDS: &[Command] = &[
    command("get", 2, Access::Reads, ONE_KEY),
    command("set", -3, Access::Updates, ONE_KEY),
    command("del", -2, Access::Updates, ONLY_KEYS),
    command("incr", 2, Access::Updates, ONE_KEY),
    command("mget", -2, Access::Reads, ONLY_KEYS),
    command("mset", -3, Access::Writes, KEY_VALUE_PAIRS),
    command("exists", -2, Access::Reads, ONLY_KEYS),
    command("expire", -3, Access::Updates, ONE_KEY),
    command("setex", 4, Access::Writes, ONE_KEY),
    command("psetex", 4, Access::Writes, ONE_KEY),
    command("ttl", 2, Access::Reads, ONE_KEY),
    command("append", 3, Access::Updates, ONE_KEY),
    command("copy", -3, Access::Updates, TWO_KEYS),
    command("decr", 2, Access::Updates, ONE_KEY),
    command("decrby", 3, Access::Updates, ONE_KEY),
    command("expireat", -3, Access::Updates, ONE_KEY),
    command("expiretime", 2, Access::Reads, ONE_KEY),
    command("getdel", 2, Access::Updates, ONE_KEY),
    command("getex", -2, Access::Updates, ONE_KEY),
    command("getrange", 4, Access::Reads, ONE_KEY),
    command("getset", 3, Access::Updates, ONE_KEY),
    command("incrby", 3, Access::Updates, ONE_KEY),
    command("incrbyfloat", 3, Access::Updates, ONE_KEY),
    command("msetnx", -3, Access::Updates, KEY_VALUE_PAIRS),
    command("persist", 2, Access::Updates, ONE_KEY),
    command("pexpire", -3, Access::Updates, ONE_KEY),
    command("pexpireat", -3, Access::Updates, ONE_KEY),
    command("pexpiretime", 2, Access::Reads, ONE_KEY),
    command("pttl", 2, Access::Reads, ONE_KEY),
    command("rename", 3, Access::Updates, TWO_KEYS),
    command("renamenx", 3, Access::Updates, TWO_KEYS),
    command("setnx", 3, Access::Updates, ONE_KEY),
    command("setrange", 4, Access::Updates, ONE_KEY),
    command("strlen", 2, Access::Reads, ONE_KEY),
    command("substr", 4, Access::Reads, ONE_KEY),
    command("touch", -2, Access::Reads, ONLY_KEYS),
    command("type", 2, Access::Reads, ONE_KEY),
    command("unlink", -2, Access::Updates, ONLY_KEYS),
    command("memory", -2, Access::Reads, KEY_AFTER_SUBCOMMAND),
    command("eval", -3, Access::Script, NO_KEYS),
    command("evalsha", -3, Access::Script, NO_KEYS),
    command("eval_ro", -3, Access::Script, NO_KEYS),
    command("evalsha_ro", -3, Access::Script, NO_KEYS),
    command("script", -2, Access::Script, NO_KEYS),
    command("dbsize", 1, Access::Namespace, NO_KEYS),
    command("flushall", -1, Access::Namespace, NO_KEYS),
    command("flushdb", -1, Access::Namespace, NO_KEYS),
    command("keys", 2, Access::Namespace, NO_KEYS),
    command("randomkey", 1, Access::Namespace, NO_KEYS),
    command("scan", -2, Access::Namespace, NO_KEYS),
    command("auth", -2, Access::Connection, NO_KEYS),
    command("client", -2, Access::Connection, NO_KEYS),
    command("command", -1, Access::Connection, NO_KEYS),
    command("config", -2, Access::Connection, NO_KEYS),
    command("discard", 1, Access::Connection, NO_KEYS),
    command("echo", 2, Access::Connection, NO_KEYS),
    command("exec", 1, Access::Connection, NO_KEYS),
    command("hello", -1, Access::Connection, NO_KEYS),
    command("info", -1, Access::Connection, NO_KEYS),
    command("multi", 1, Access::Connection, NO_KEYS),
    command("ping", -1, Access::Connection, NO_KEYS),
    command("psubscribe", -2, Access::Connection, NO_KEYS),
    command("publish", 3, Access::Connection, NO_KEYS),
    command("pubsub", -2, Access::Connection, NO_KEYS),
    command("punsubscribe", -1, Access::Connection, NO_KEYS),
    command("quit", -1, Access::Connection, NO_KEYS),
    command("reset", 1, Access::Connection, NO_KEYS),
    command("select", 2, Access::Connection, NO_KEYS),
    command("subscribe", -2, Access::Connection, NO_KEYS),
    command("time", 1, Access::Connection, NO_KEYS),
    command("unsubscribe", -1, Access::Connection, NO_KEYS),
    command("unwatch", 1, Access::Connection, NO_KEYS),
    command("watch", -2, Access::Connection, ONLY_KEYS),
];

/// The commands that have subcommands, with the name and the arity of each subcommand. That arity counts both
/// names: `CLIENT ID` has two words.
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
