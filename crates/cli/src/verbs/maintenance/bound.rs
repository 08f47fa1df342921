//! `bound`: shows, sets or removes the size bound of a directory.
//!
//! Invariant: the verb deletes nothing. A store that evicts does so at its next write.

use pentad_engine::{ErrorKind, SizeBound};
use pentad_keyspace::Address;
use serde_json::{Value, json};

use crate::args::{BoundArgs, Global};
use crate::error::{Failure, Result};
use crate::node_directory::is_node;
use crate::output::Output;
use crate::session::{self, Access};
use crate::text::human;

const RUNNING: &str = "the bound is unchanged, because another process writes to the store; stop it first. A server \
                       takes its bound from `pentad serve --size-max`";

/// Records the bound in the store, if one is given, and prints the bound.
pub(crate) fn run(global: &Global, arguments: &BoundArgs) -> Result<()> {
    let refuse = |text: &str| Err(Failure::Usage(text.to_owned()));
    let wanted = arguments.bound()?;
    match global.address()? {
        Address::Cluster(_) if wanted.is_none() => {
            return refuse(
                "a server shows its size bound in the metric pentad_store_size_max_bytes; see `pentad serve --http`",
            );
        }
        Address::Cluster(_) => return refuse("a server takes its size bound from `pentad serve --size-max`"),
        Address::Directory(path) if wanted.is_some() && is_node(&path)? => {
            return refuse(
                "this is the directory of a node, which takes its size bound from `pentad serve --size-max`",
            );
        }
        Address::Bucket(_) => return refuse("a size bound is not available for a store on object storage"),
        Address::Directory(_) if global.namespace().is_some() => {
            return refuse("a size bound covers the whole store, so --namespace does not apply");
        }
        Address::Directory(_) => {}
    }
    let (bound, size) = match wanted {
        None => session::files(global, global.options(), Access::Read, |store| {
            Ok((store.size_bound(), store.size_bytes()?))
        })?,
        Some(bound) => {
            session::files(global, global.options().literal_size_bound(bound), Access::Create, |store| {
                // Only the process that leads a shared store records settings.
                store.check_options().map_err(|error| match error.kind() {
                    ErrorKind::Locked => Failure::Refused(RUNNING.to_owned()),
                    _ => error.into(),
                })?;
                Ok((store.size_bound(), store.size_bytes()?))
            })?
        }
    };
    let mut output = Output::new();
    if global.json {
        output.json(&object(bound, size))?;
    } else {
        output.line(&describe(bound, size))?;
    }
    output.finish()
}

/// The size and its bound, for people.
pub(super) fn describe(bound: Option<SizeBound>, size: u64) -> String {
    let size = human::bytes(size);
    let Some(bound) = bound else { return format!("{size}, without a bound") };
    let policy = if bound.evicts() { "evicts the oldest writes" } else { "refuses more data" };
    format!("{size} of at most {}; the store then {policy}", human::bytes(bound.bytes()))
}

/// The size and its bound as JSON, for programs.
pub(super) fn object(bound: Option<SizeBound>, size: u64) -> Value {
    json!({
        "size_bytes": size,
        "size_max": bound.map(SizeBound::bytes),
        "evict": bound.is_some_and(SizeBound::evicts),
    })
}
