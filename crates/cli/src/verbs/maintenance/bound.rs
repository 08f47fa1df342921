//! `bound`: shows, sets or removes the size bound of a store in a directory.
//!
//! The store records the bound when it is opened with one, so setting a bound is just an open.
//!
//! Invariant: the verb deletes nothing. A store that evicts does so at its next write.

use pentad_engine::{ErrorKind, SizeBound, Store};
use pentad_keyspace::Address;
use serde_json::{Value, json};

use crate::args::{BoundArgs, Global};
use crate::error::{Failure, Result};
use crate::place::node_directory::is_node;
use crate::place::session::{self, Access};
use crate::terminal::output::Output;
use crate::text::human;

const OTHER_WRITER_RUNS: &str = "the bound is unchanged, because another process writes to the store; stop \
                                 it first. A server takes its bound from `pentad serve --size-max`";

/// Records the bound in the store, if one is given, and prints the size of the store and its bound.
pub(crate) fn run(global: &Global, arguments: &BoundArgs) -> Result<()> {
    // The argument `none` is a bound too: it removes the recorded one.
    let new_bound = arguments.bound()?;
    check_address(global, new_bound.is_some())?;
    let (bound, size) = match new_bound {
        None => session::files(global, global.options(), Access::Read, bound_and_size)?,
        Some(new_bound) => {
            let options = global.options().literal_size_bound(new_bound);
            session::files(global, options, Access::Create, |store| {
                check_recorded(store)?;
                bound_and_size(store)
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

/// Refuses a server, a bucket and a namespace. The directory of a node may only show its bound.
fn check_address(global: &Global, sets_bound: bool) -> Result<()> {
    let refusal = match global.address()? {
        Address::Cluster(_) if sets_bound => "a server takes its size bound from `pentad serve --size-max`",
        Address::Cluster(_) => {
            "a server shows its size bound in the metric pentad_store_size_max_bytes; see `pentad serve \
             --http`"
        }
        Address::Bucket(_) => "a size bound is not available for a store on object storage",
        Address::Directory(path) if sets_bound && is_node(&path)? => {
            "this is the directory of a node, which takes its size bound from `pentad serve --size-max`"
        }
        Address::Directory(_) if global.namespace().is_some() => {
            "a size bound covers the whole store, so --namespace does not apply"
        }
        Address::Directory(_) => return Ok(()),
    };
    Err(Failure::Usage(refusal.to_owned()))
}

/// Fails if the open has not recorded the new bound. If several processes share a store, only the process
/// that leads them records settings.
fn check_recorded(store: &Store) -> Result<()> {
    store.check_options().map_err(|error| match error.kind() {
        ErrorKind::Locked => Failure::Refused(OTHER_WRITER_RUNS.to_owned()),
        _ => error.into(),
    })
}

fn bound_and_size(store: &Store) -> Result<(Option<SizeBound>, u64)> {
    Ok((store.size_bound(), store.size_bytes()?))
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
