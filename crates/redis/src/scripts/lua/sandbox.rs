//! A Lua state with the globals and the limits of scripts.
//!
//! Invariants: a script reaches no file, process or network, and loads no code. It cannot catch the end of its
//! time or memory, or an error of the store. A script that ends at a limit writes nothing.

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
    globals: Table,
    runner: Function,
    compiled: HashMap<String, Function>,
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
        let encode = fallible(&lua, json::encode)?;
        let decode = fallible(&lua, json::decode)?;
        let (globals, runner) = prelude.call((sha1hex, log, encode, decode, Value::NULL, REDIS_VERSION))?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let deadline = Rc::new(Cell::new(Instant::now()));
        let end = Rc::clone(&deadline);
        // Luau asks at every call, return and loop, and within pattern matching.
        lua.set_interrupt(move |_| {
            if Instant::now() < end.get() {
                Ok(VmState::Continue)
            } else {
                Err(mlua::Error::runtime("the script is interrupted"))
            }
        });
        Ok(Self { globals, runner, compiled: HashMap::new(), deadline, lua })
    }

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
    pub(super) fn run(
        &self,
        function: &Function,
        digest: &str,
        (keys, arguments): (&[Bytes], &[Bytes]),
        time: Duration,
        mut execute: impl FnMut(Request) -> Outcome,
    ) -> Outcome {
        let mut failure = None;
        self.deadline.set(Instant::now() + time);
        let result = self.lua.scope(|scope| {
            self.globals.set_readonly(false);
            for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
                let words = Reply::Array(words.iter().cloned().map(Reply::Bulk).collect());
                self.globals.raw_set(name, value_of(&self.lua, words)?)?;
            }
            self.globals.set_readonly(true);
            let commands = scope.create_function_mut(|lua, words: Variadic<Value>| {
                let outcome = request_of(&words).and_then(&mut execute);
                if let Err(Refusal::Store(error)) = &outcome {
                    failure = Some(error.clone());
                    self.deadline.set(Instant::now());
                }
                value_of(lua, outcome.unwrap_or_else(Reply::from))
            })?;
            match self.runner.call((function, commands))? {
                (true, value) => reply_of(&value, &mut Budget::default(), 0),
                (false, problem) => Ok(Reply::Error(format!("{} script: {digest}", text_of(&problem)?))),
            }
        });
        let why = match (failure, result) {
            (Some(error), _) => return Err(error.into()),
            _ if Instant::now() >= self.deadline.get() => format!("the script ran longer than {time:?}"),
            (None, Ok(reply)) => return Ok(reply),
            (None, Err(error)) => match cause_of(&error) {
                mlua::Error::MemoryError(_) => format!("the script needs more than {MEMORY_BYTES_MAX} bytes"),
                cause => cause.to_string(),
            },
        };
        Err(Error::new(ErrorKind::LimitExceeded, format!("{why}; nothing was written")).into())
    }
}

/// Wraps `convert` in a Lua function that returns a value and an error message. The prelude raises the message, because
/// a Rust error would reach a script as userdata instead of a string.
fn fallible(lua: &Lua, convert: fn(&Lua, Value) -> mlua::Result<Value>) -> mlua::Result<Function> {
    lua.create_function(move |lua, value| match convert(lua, value) {
        Err(mlua::Error::RuntimeError(message)) => Ok((Value::Nil, Some(message))),
        result => Ok((result?, None)),
    })
}

/// The message for the error that has ended a script. Fails if the script has run out of memory.
fn text_of(problem: &Value) -> mlua::Result<String> {
    match problem {
        Value::String(text) if *text == "not enough memory" => {
            Err(mlua::Error::MemoryError(text.to_string_lossy()))
        }
        Value::String(text) => Ok(format!("ERR {}", text.to_string_lossy())),
        Value::Error(error) => match cause_of(error) {
            cause @ mlua::Error::MemoryError(_) => Err(cause.clone()),
            cause => Ok(format!("ERR {cause}")),
        },
        Value::Nil | Value::Boolean(_) | Value::Integer(_) | Value::Number(_) => {
            Ok(format!("ERR {}", problem.to_string()?))
        }
        other => match reply_of(other, &mut Budget::default(), 0)? {
            Reply::Error(text) => Ok(text),
            _ => Ok("ERR unknown error".to_owned()),
        },
    }
}

fn cause_of(error: &mlua::Error) -> &mlua::Error {
    if let mlua::Error::CallbackError { cause, .. } = error { cause_of(cause) } else { error }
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
            let source = Bytes::from(format!("{read} return redis.pcall('set', 'a', 1)"));
            let function = sandbox.compile(&Script { digest: digest_of(&source), source }).unwrap();
            let outcome = sandbox.run(&function, "", (&[], &[]), TIME_MAX, |request| match request.name {
                crate::request::Name::Known(command) if command.name == "get" => {
                    Err(Error::new(ErrorKind::Unavailable, "no answer").into())
                }
                _ => Ok(Reply::OK),
            });
            assert!(
                matches!(&outcome, Err(Refusal::Store(error)) if error.kind() == ErrorKind::Unavailable),
                "{read}: {outcome:?}"
            );
        }
    }
}
