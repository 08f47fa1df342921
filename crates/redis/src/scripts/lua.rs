//! Runs scripts in Luau, a dialect of Lua 5.1 for untrusted code.
//!
//! | file | contents |
//! | --- | --- |
//! | `interpreter` | the thread that runs scripts, and their calls of commands |
//! | `sandbox`, `prelude.lua` | the globals of a script, and its limits |
//! | `values` | converts between replies and Lua values |
//! | `json` | the library `cjson` |

mod interpreter;
mod json;
mod sandbox;
mod values;

pub(crate) use interpreter::Interpreter;
