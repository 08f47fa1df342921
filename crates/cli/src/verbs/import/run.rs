//! The steps of an import: examine the source, open the store, load, sync, close, report.
//!
//! Invariants: a file is read to its end, and all its rows or checksums are verified, before the store is
//! opened. A pipe is read only after the store is open, and so locked. However the import ends, everything
//! that was completely read before is imported, and the message says how far that is.

use std::time::{Duration, Instant};

use pentad_engine::Alignment;
use pentad_keyspace::{Address, Namespaces, wait};

use crate::args::{Global, ImportArgs, TableArgs};
use crate::error::{Failure, Result};
use crate::formats::dir::Tree;
use crate::input::{self, Input, Origin};
use crate::interrupt;
use crate::loader::{Loaded, Loader};
use crate::output::{Output, warn};
use crate::place::Place;
use crate::progress::Progress;
use crate::real_path::real_path;
use crate::session::{Access, Session};
use crate::text::human;
use crate::verbs::copy::{copy_entries, copy_key_types, forget_empty_tables};
use crate::verbs::import::feed::{Skipped, feed_rows, feed_tree, stored_row};
use crate::verbs::import::file::RowFile;
use crate::verbs::import::plan::{self, Plan, START_BYTES};
use crate::verbs::import::report::{self, Examples};
use crate::verbs::import::source::Source;
use crate::verbs::keys::tables::TableRows;

/// How long to wait for the beginning of a pipe after its first bytes.
const LOOK_AHEAD_MAX: Duration = Duration::from_millis(250);

/// Imports a path.
pub(crate) fn run(global: &Global, arguments: &ImportArgs) -> Result<()> {
    if let address @ (Address::Cluster(_) | Address::Bucket(_)) = Address::resolve(&arguments.path)? {
        return from_store(global, arguments, address);
    }
    let mut source = Source::find(global, arguments)?;
    interrupt::watch()?;
    let begun = Instant::now();
    let plan = check_source(global, &mut source)
        .map_err(|failure| failure.after("nothing was imported".to_owned()))?;
    let mut examples = Examples::default();
    // Programs of simd-r-drive cast values to typed slices, and rely on its 64 bytes.
    let alignment = matches!(source, Source::Container(_)).then_some(Alignment::CacheLine);
    let target = arguments.alignment.apply(target(global)?, alignment)?;
    let imported = target.open(arguments.table.access(), |place| {
        if let Some(directory) = place.directory() {
            source.check_outside(&real_path(directory)?)?;
        }
        let (loaded, skipped) = load(global, arguments, (source, plan), place, &mut examples)?;
        Ok((loaded, skipped, destination_of(global, place)))
    });
    let (loaded, skipped, destination) = imported.map_err(TableArgs::explain)?;
    conclude(global, &loaded, skipped, begun.elapsed(), &destination, &examples)
}

/// Reads a file of rows or a container to its end, and verifies it. Returns the plan for a file of rows.
fn check_source(global: &Global, source: &mut Source) -> Result<Option<Plan>> {
    match source {
        Source::Rows { name, origin: Origin::File(file), length, gzip, options } => {
            let progress = Progress::new("checking", *length);
            let plan = RowFile::new(name, file, *gzip, &progress).and_then(|file| {
                *length = file.check_gzip(name)?.or(*length);
                options.plan_file(name, &file)
            });
            progress.clear();
            plan.map(Some)
        }
        Source::Container(container) => {
            container.check(global.raw)?;
            Ok(None)
        }
        _ => Ok(None),
    }
}

/// Imports a cluster or a store on object storage. It is opened first, so that a wrong URL creates nothing.
fn from_store(global: &Global, arguments: &ImportArgs, address: Address) -> Result<()> {
    let ImportArgs {
        format: None,
        all: false,
        escaped: false,
        header: false,
        no_header: false,
        separator: None,
        encoding: None,
        exact: false,
        keys: None,
        key: None,
        value: None,
        row_as_json: false,
        formulas_as_text: false,
        table: TableArgs { name: None, .. },
        ..
    } = arguments
    else {
        return Err(Failure::Usage("a URL names a store, so format options do not apply".to_owned()));
    };
    interrupt::watch()?;
    let begun = Instant::now();
    let mut examples = Examples::default();
    let source = Session { namespace: None, ..Session::new(global, address) };
    let ((loaded, _), destination) = source.open(Access::Read, |from| {
        from.held()?;
        warn_of_namespaces(from);
        arguments.alignment.apply(target(global)?, None)?.open(Access::Create, |into| {
            copy_key_types(from, into, &[])?;
            let mut loader = Loader::new(into, arguments.batch, global.json.then(Output::new));
            let progress = Progress::new("copying", None);
            let fed = copy_entries(from, &mut loader, &progress, &mut |row| {
                examples.offer(&row.key);
                true
            });
            progress.clear();
            Ok((loader.finish(fed)?, destination_of(global, into)))
        })
    })?;
    conclude(global, &loaded, Skipped::default(), begun.elapsed(), &destination, &examples)
}

/// An import reads only the main keyspace of a store, and goes on even if it cannot list the others.
fn warn_of_namespaces(from: &Place) {
    let fault = match wait(from.namespaces(from.consistency())).map(Namespaces::of_users) {
        Ok(Namespaces { names, fault }) if names.is_empty() => fault,
        Ok(Namespaces { names, fault }) => {
            warn(&format!(
                "{} not in this import: {}; `pentad copy` copies a whole store",
                human::counted(names.len() as u64, "namespace is", "namespaces are"),
                human::first_names(&names)
            ));
            fault
        }
        Err(error) => Some(error.to_string()),
    };
    if let Some(fault) = fault {
        warn(&format!("namespaces may be missing from this import: {fault}"));
    }
}

/// The store to import into. An import can take hours, so programs with `shared` must be able to start beside it.
fn target(global: &Global) -> Result<Session<'_>> {
    Ok(Session { options: global.options().admit_shared(), ..Session::of(global)? })
}

fn destination_of(global: &Global, place: &Place) -> report::Destination {
    let option = if global.endpoints().is_some() { "--endpoints" } else { "--store" };
    // With any other store, the key belongs to the source.
    let key_option = match global.address() {
        Ok(Address::Bucket(_)) => global.encryption_key_file.as_ref().map(crate::args::KeyFile::option),
        _ => None,
    };
    report::Destination { option, name: place.shown.clone(), key_option }
}

/// Prints the report. Fails if a part of the input is missing.
fn conclude(
    global: &Global,
    loaded: &Loaded,
    skipped: Skipped,
    time: Duration,
    destination: &report::Destination,
    examples: &Examples,
) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        output.json(&report::object(loaded, skipped, time, destination))?;
    } else {
        for line in report::lines(loaded, skipped, time, destination, examples) {
            output.line(&line)?;
        }
    }
    output.finish()?;
    match (skipped.damaged, skipped.unreadable) {
        (0, 0) => Ok(()),
        (1.., _) => {
            let number = human::counted(skipped.damaged, "region", "regions");
            Err(Failure::Damage(format!("{number} of the input cannot be trusted; the rest was imported")))
        }
        (0, number) => {
            let number = human::counted(number, "file or directory", "files and directories");
            Err(Failure::Incomplete(format!("{number} could not be read; the rest was imported")))
        }
    }
}

fn load(
    global: &Global,
    arguments: &ImportArgs,
    (source, plan): (Source, Option<Plan>),
    place: &Place,
    examples: &mut Examples,
) -> Result<(Loaded, Skipped)> {
    let acknowledgements = global.json.then(Output::new);
    let table = TableRows::target(place, &arguments.table)?;
    if let Some(table) = &table {
        check_table_rows(&source, plan.as_ref(), table)
            .map_err(|failure| failure.after("nothing was imported".to_owned()))?;
        table.record(place)?;
        examples.table.clone_from(&arguments.table.name);
    } else {
        forget_empty_tables(place)?;
    }
    let mut loader = Loader::new(place, arguments.batch, acknowledgements);
    let progress = Progress::new("importing", source.length());
    let fed = feed(arguments, (source, plan), table.as_ref(), place, &mut loader, &progress, examples);
    let result = loader.finish(fed);
    progress.clear();
    result
}

/// Checks that all rows of a file fit the table. Only the open store knows its key type.
fn check_table_rows(source: &Source, plan: Option<&Plan>, table: &TableRows) -> Result<()> {
    let (Source::Rows { name, origin: Origin::File(file), gzip, .. }, Some(plan)) = (source, plan) else {
        return Ok(());
    };
    let progress = Progress::hidden();
    let file = RowFile::new(name, file, *gzip, &progress)?;
    let mut rows = plan.reader(file.contents())?;
    while let Some(row) = rows.next_row().map_err(|error| plan::failure(name, error))? {
        interrupt::check()?;
        stored_row(row, Some(table), name)?;
    }
    Ok(())
}

fn feed(
    arguments: &ImportArgs,
    (source, plan): (Source, Option<Plan>),
    table: Option<&TableRows>,
    place: &Place,
    loader: &mut Loader<'_>,
    progress: &Progress,
    examples: &mut Examples,
) -> Result<Skipped> {
    match source {
        Source::Tree(root) => {
            let store = place.directory().map(real_path).transpose()?;
            let tree = Tree::new(root.clone(), store.clone(), arguments.all);
            let (mut skipped, files) = feed_tree(tree, loader, progress, examples)?;
            if !arguments.all {
                skipped.ignored = Tree::count_ignored(&root, store, files);
            }
            Ok(skipped)
        }
        Source::Container(container) => container.feed(loader, progress, examples),
        Source::Rows { name, origin, gzip, options, .. } => {
            let mut input = Input::start(origin, gzip, progress.clone())?;
            let plan = match plan {
                Some(plan) => plan,
                None => {
                    let (start, is_whole) = input
                        .look_ahead(START_BYTES, LOOK_AHEAD_MAX)
                        .map_err(|error| input::failure(&name, error))?;
                    options.plan_stream(&name, start, is_whole)?
                }
            };
            loader.begin();
            let mut remarks = plan.remarks();
            let mut rows = plan.reader(input)?;
            feed_rows(&mut *rows, table, &mut remarks, &name, loader, examples)?;
            let left_out = rows.left_out().map(|what| format!("left out {what}"));
            let notes = rows.notes().into_iter().chain(remarks.notes(&*rows));
            for note in plan.note.iter().cloned().chain(left_out).chain(notes) {
                progress.note(&note);
            }
            Ok(Skipped::default())
        }
    }
}
