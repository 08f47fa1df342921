//! The commands on keys.
//!
//! | file | contents |
//! | --- | --- |
//! | `table` | the name, arity and access of each command |
//! | `dispatch` | the function of each command |
//! | `strings` | GET, SET and the other string commands |
//! | `numbers` | INCR and its variants |
//! | `keys` | DEL, EXISTS, TYPE, MEMORY USAGE, RENAME and COPY |
//! | `deadlines` | EXPIRE, TTL and PERSIST |
//! | `namespace` | KEYS, SCAN and the other commands on a whole namespace |
//! | `stateless` | PING, ECHO and TIME, for connections and scripts |

mod deadlines;
mod dispatch;
mod keys;
mod namespace;
mod numbers;
mod stateless;
mod strings;
mod table;

pub(crate) use dispatch::perform;
pub(crate) use namespace::listed_range;
pub(crate) use numbers::checked_sum;
pub(crate) use stateless::perform as perform_stateless;
pub(crate) use strings::{BlindSet, blind_set, set_depends};
pub(crate) use table::{Access, COMMANDS, Command, SUBCOMMANDS, find, takes};
