//! Lua scripts. A script runs inside the transaction of its batch, and runs again after a conflict.
//!
//! | file | contents |
//! | --- | --- |
//! | `commands` | EVAL, EVALSHA and SCRIPT |
//! | `cache` | the sources by their digests |
//! | `lua/` | the interpreter |
//! | `disabled` | the refusal of a build without the feature `scripts` |

mod cache;
mod commands;
#[cfg(not(feature = "scripts"))]
mod disabled;
#[cfg(feature = "scripts")]
mod lua;

pub(crate) use cache::Cache;
pub(crate) use commands::perform;
#[cfg(not(feature = "scripts"))]
pub(crate) use disabled::Interpreter;
#[cfg(feature = "scripts")]
pub(crate) use lua::Interpreter;
