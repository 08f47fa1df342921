//! Imports a cluster or a store on object storage, with its namespaces, key types and deadlines.
//!
//! Unlike `pentad copy`, it accepts a target that has entries, and does not count the target afterwards.

use std::time::Instant;

use pentad_keyspace::{Address, At, Blocking, Scan, wait};

use super::feed::Skipped;
use super::report::Examples;
use super::run::{conclude, destination_of, target_session};
use crate::args::{Global, ImportArgs};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::loader::{Loaded, Loader};
use crate::place::session::{Access, Session};
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;
use crate::text::human::first_names;
use crate::verbs::copy::{copy_key_types, copy_keyspaces, leased_keys_of, names_of, warn_of_leased_keys};

/// The source is opened before the target, so that a wrong URL creates nothing.
pub(super) fn import_store(global: &Global, arguments: &ImportArgs, address: Address) -> Result<()> {
    let begun = Instant::now();
    let mut examples = Examples::default();
    // `--namespace` concerns only the target.
    let source = Session { namespace: None, ..Session::new(global, address) };
    let (loaded, destination) = source.open(Access::Read, |from| {
        // This opens the view of the source that the whole copy reads.
        let first_key =
            from.plain_view(&from.range)?.scan(Scan { limit: 1, ..Scan::keys(from.range.clone()) });
        if let Some(row) = Blocking(first_key).next() {
            examples.offer(&row?.key);
        }
        let names = names_of(from, !arguments.no_namespaces)?;
        if global.namespace().is_some() && !names.is_empty() {
            return Err(Failure::Refused(format!(
                "a namespace cannot hold the namespaces of {}: {}; --no-namespaces leaves them out",
                from.shown,
                first_names(&names)
            )));
        }
        // Without `--alignment`, the target gets the default alignment of values.
        let source_alignment = None;
        let target = target_session(global)?.aligned(arguments.alignment, source_alignment)?;
        target.open(Access::Create, |into| {
            Ok((copy(global, arguments, from, into, &names)?, destination_of(global, into)))
        })
    })?;
    conclude(global, &loaded, Skipped::default(), begun.elapsed(), &destination, &examples)
}

/// Copies the key types, and then the entries of `from` and of its namespaces `names`.
fn copy(
    global: &Global,
    arguments: &ImportArgs,
    from: &Place,
    into: &Place,
    names: &[String],
) -> Result<Loaded> {
    let leased = leased_keys_of(from, from.held()?, usize::MAX)?;
    copy_key_types(from, into, names)?;
    let target_time = wait(into.view(At::NOW))?.time();
    let mut loader = Loader::new(into, arguments.batch, global.json.then(Output::new));
    let progress = Progress::new("copying", None);
    let copied = copy_keyspaces(from, names, &leased, target_time, &mut loader, &progress);
    progress.clear();
    let (loaded, _keyspaces) = loader.finish(copied)?;
    warn_of_leased_keys(&leased);
    Ok(loaded)
}
