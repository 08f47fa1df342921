//! `Sandbox`: a Lua state with the globals and the limits of scripts.
//!
//! The interpreter thread uses it in three steps:
//!
//! 1. `Sandbox::new` runs the *prelude*, a Lua file that builds the read-only globals, such as `redis` and
//!    `cjson`.
//! 2. `Sandbox::compile` turns the source of a script into a function, and caches that function.
//! 3. `Sandbox::run` sets `KEYS` and `ARGV`, calls the function, and converts its result to a reply.
//!
//! An interrupt handler stops a script at its deadline. An error of the store moves the deadline to the
//! present, so it stops the script in the same way.
//!
//! Invariants: a script reaches no file, process or network, and loads no code. It cannot catch the end of
//! its time or memory, or an error of the store. A script that ends at a limit writes nothing.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState};
use pentad_keyspace::{Error, ErrorKind};

use super::json;
use super::values::{Budget, MEMORY_BYTES_MAX, reply_of, request_of, value_of};
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;
use crate::request::Request;
use crate::scripts::cache::{Script, digest_of};
use crate::session::info::REDIS_VERSION;

/// How long a script may run. Redis calls a script busy after the same time.
pub(super) const TIME_MAX: Duration = Duration::from_secs(5);
/// A state that holds more memory, or more compiled scripts, is replaced.
const KEPT_BYTES_MAX: usize = 4 << 20;
const KEPT_SCRIPTS_MAX: usize = 1_000;

pub(super) struct Sandbox {
    /// The globals that scripts see.
    globals: Table,
    /// A function of the prelude. It takes a script and the function that answers its commands, and returns
    /// the results of `pcall(script)`.
    runner: Function,
    /// The compiled scripts, by their digests.
    compiled: HashMap<String, Function>,
    /// The time at which the interrupt handler stops the running script.
    deadline: Rc<Cell<Instant>>,
    lua: Lua,
}

impl Sandbox {
    pub(super) fn new() -> mlua::Result<Self> {
        let lua =
            Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::BIT, LuaOptions::new())?;
        let sha1hex = lua.create_function(|_, text: LuaString| Ok(digest_of(&text.as_bytes())))?;
        let log = lua.create_function(|_, (level, text): (u8, LuaString)| {
            tracing::debug!(level, ?text, "a script logs");
            Ok(())
        })?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=redis");
        let encode = with_error_as_value(&lua, json::encode)?;
        let decode = with_error_as_value(&lua, json::decode)?;
        let (globals, runner) = prelude.call((sha1hex, log, encode, decode, Value::NULL, REDIS_VERSION))?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let deadline = Rc::new(Cell::new(Instant::now()));
        let handler_deadline = Rc::clone(&deadline);
        // Luau calls the handler at every call, return and loop, and within pattern matching.
        lua.set_interrupt(move |_| {
            if Instant::now() < handler_deadline.get() {
                Ok(VmState::Continue)
            } else {
                Err(mlua::Error::runtime("the script is interrupted"))
            }
        });
        Ok(Self { globals, runner, compiled: HashMap::new(), deadline, lua })
    }

    /// Whether the state is small enough to keep for the next script.
    pub(super) fn is_reusable(&self) -> bool {
        self.lua.used_memory() <= KEPT_BYTES_MAX && self.compiled.len() <= KEPT_SCRIPTS_MAX
    }

    pub(super) fn compile(&mut self, Script { digest, source }: &Script) -> Result<Function, Refusal> {
        if let Some(function) = self.compiled.get(digest) {
            return Ok(function.clone());
        }
        if source.starts_with(b"#!") {
            return wrong(
                "Error compiling script (new function): a first line with #! and its flags is not supported",
            );
        }
        // Luau trusts bytecode, so only text may come from a client.
        let chunk = self.lua.load(&source[..]).set_mode(ChunkMode::Text).set_name("=user_script");
        let function = chunk.set_environment(self.globals.clone()).into_function();
        let function =
            function.or_else(|error| wrong(format!("Error compiling script (new function): {error}")))?;
        self.compiled.insert(digest.clone(), function.clone());
        Ok(function)
    }

    /// Runs a compiled script with its keys and its other arguments. `execute` answers its commands.
    ///
    /// An error that the script raises is an ordinary reply, and its earlier writes stay. A limit or an error
    /// of the store gives `Refusal::Store`, after which the caller drops the writes.
    pub(super) fn run(
        &self,
        function: &Function,
        digest: &str,
        (keys, arguments): (&[Bytes], &[Bytes]),
        time_limit: Duration,
        mut execute: impl FnMut(Request) -> Outcome,
    ) -> Outcome {
        let mut store_error: Option<Error> = None;
        self.deadline.set(Instant::now() + time_limit);
        let result = self.lua.scope(|scope| {
            self.set_keys_and_arguments(keys, arguments)?;
            let commands = scope.create_function_mut(|lua, words: Variadic<Value>| {
                let outcome = request_of(&words).and_then(&mut execute);
                if let Err(Refusal::Store(error)) = &outcome {
                    store_error = Some(error.clone());
                    // The next interrupt stops the script, even if the script catches this error.
                    self.deadline.set(Instant::now());
                }
                value_of(lua, outcome.unwrap_or_else(Reply::from))
            })?;
            let (has_succeeded, value): (bool, Value) = self.runner.call((function, commands))?;
            if has_succeeded {
                reply_of(&value, &mut Budget::default(), 0)
            } else {
                Ok(Reply::Error(format!("{} script: {digest}", error_message(&value)?)))
            }
        });

        // This check comes first, because an error of the store has also moved the deadline.
        if let Some(error) = store_error {
            return Err(error.into());
        }
        let why = match result {
            _ if Instant::now() >= self.deadline.get() => {
                format!("the script ran longer than {time_limit:?}")
            }
            Ok(reply) => return Ok(reply),
            Err(error) => match root_cause(&error) {
                mlua::Error::MemoryError(_) => format!("the script needs more than {MEMORY_BYTES_MAX} bytes"),
                cause => cause.to_string(),
            },
        };
        Err(Error::new(ErrorKind::LimitExceeded, format!("{why}; nothing was written")).into())
    }

    /// Sets the globals `KEYS` and `ARGV`.
    fn set_keys_and_arguments(&self, keys: &[Bytes], arguments: &[Bytes]) -> mlua::Result<()> {
        self.globals.set_readonly(false);
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            let array = Reply::Array(words.iter().cloned().map(Reply::Bulk).collect());
            self.globals.raw_set(name, value_of(&self.lua, array)?)?;
        }
        self.globals.set_readonly(true);
        Ok(())
    }
}

/// Wraps `convert` in a Lua function that returns a value and an error message. The prelude raises the
/// message, because a Rust error would reach a script as userdata instead of a string.
fn with_error_as_value(lua: &Lua, convert: fn(&Lua, Value) -> mlua::Result<Value>) -> mlua::Result<Function> {
    lua.create_function(move |lua, value| match convert(lua, value) {
        Err(mlua::Error::RuntimeError(message)) => Ok((Value::Nil, Some(message))),
        result => Ok((result?, None)),
    })
}

/// The message for the value that a script has raised as an error. Fails if the script has run out of memory.
fn error_message(raised: &Value) -> mlua::Result<String> {
    match raised {
        Value::String(text) if *text == "not enough memory" => {
            Err(mlua::Error::MemoryError(text.to_string_lossy()))
        }
        Value::String(text) => Ok(format!("ERR {}", text.to_string_lossy())),
        Value::Error(error) => match root_cause(error) {
            cause @ mlua::Error::MemoryError(_) => Err(cause.clone()),
            cause => Ok(format!("ERR {cause}")),
        },
        Value::Nil | Value::Boolean(_) | Value::Integer(_) | Value::Number(_) => {
            Ok(format!("ERR {}", raised.to_string()?))
        }
        // A table such as `{err = "..."}`, which `redis.call` raises, has its own message.
        other => match reply_of(other, &mut Budget::default(), 0)? {
            Reply::Error(text) => Ok(text),
            _ => Ok("ERR unknown error".to_owned()),
        },
    }
}

/// The error inside the wrappers that `mlua` adds for each Rust callback.
fn root_cause(error: &mlua::Error) -> &mlua::Error {
    if let mlua::Error::CallbackError { cause, .. } = error { root_cause(cause) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The caller drops the attempt only after `Refusal::Store`. Any other outcome would commit the writes.
    #[test]
    fn f31_a_script_cannot_catch_a_failed_read() {
        let mut sandbox = Sandbox::new().unwrap();
        for read in [
            "redis.pcall('get', 'a')",
            "pcall(redis.call, 'get', 'a')",
            "xpcall(redis.call, type, 'get', 'a')",
        ] {
            // Each script tries to catch the failure of GET, and then goes on to write.
            let source = Bytes::from(format!("{read} return redis.pcall('set', 'a', 1)"));
            let function = sandbox.compile(&Script { digest: digest_of(&source), source }).unwrap();
            let outcome = sandbox.run(&function, "", (&[], &[]), TIME_MAX, |request| match request.name {
                crate::request::Name::Known(command) if command.name == "get" => {
                    Err(Error::new(ErrorKind::Unavailable, "no answer").into())
                }
                _ => Ok(Reply::OK),
            });
            std::assert_matches!(&outcome, Err(Refusal::Store(error)) if error.kind() == ErrorKind::Unavailable, "{read}: {outcome:?}");
        }
    }
}
