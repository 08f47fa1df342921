//! `import`: the steps of an import, in order.
//!
//! 1. `Source::find` classifies the input. It is a directory tree, rows (csv, JSON and the like) in a file or
//!    a pipe, or a container of simd-r-drive.
//! 2. `check_source` reads a file of rows or a container to its end. For rows this yields a `Plan`, which
//!    says how to parse them.
//! 3. The store is opened. `load` feeds the entries to a `Loader`, which commits and syncs them.
//! 4. The store is closed, and `conclude` prints the report.
//!
//! If the input is the URL of another store, `from_store` copies its entries instead. Unlike `pentad copy`,
//! it reads only the main keyspace, accepts a target that has entries, and does not count the target
//! afterwards.
//!
//! With `--table`, the rows go into a typed table. Only the open store knows the key type of that table, so
//! `load` reads a file once more to check its keys, before it writes the first entry.
//!
//! Invariants: a file of rows or a container is read to its end, and all its rows or checksums are verified,
//! before the store is opened. A tree is not checked in advance. A pipe is read only after the store is open,
//! and so locked. However step 3 ends, everything that it has completely read is imported, and the message
//! says how far that is.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_engine::Alignment;
use pentad_keyspace::{Address, Namespaces, wait};

use crate::args::{Global, ImportArgs, TableArgs};
use crate::error::{Failure, Result};
use crate::formats::dir::Tree;
use crate::formats::input::{self, Input, Origin};
use crate::place::Place;
use crate::place::loader::{Loaded, Loader};
use crate::place::session::{Access, Session};
use crate::real_path::real_path;
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::verbs::copy::{
    copy_entries, copy_key_types, forget_empty_tables, leased_keys_of, warn_of_leased_keys,
};
use crate::verbs::import::feed::{Skipped, feed_rows, feed_tree, row_failure, stored_row};
use crate::verbs::import::file::RowFile;
use crate::verbs::import::plan::{Plan, RowOptions, START_BYTES};
use crate::verbs::import::report::{self, Examples};
use crate::verbs::import::source::Source;
use crate::verbs::keys::tables::TableRows;

/// How long to wait for a slow pipe to deliver `START_BYTES`. Its plan is then guessed from fewer bytes.
const LOOK_AHEAD_MAX: Duration = Duration::from_millis(250);

/// A source that has passed `check_source`.
struct CheckedSource {
    source: Source,
    /// The plan for a file of rows. A pipe gets its plan later, and the other sources need none.
    plan: Option<Plan>,
}

/// Imports the path or the URL in the arguments.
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
    // simd-r-drive aligns values to 64 bytes, and its programs rely on that to cast values to typed slices.
    let source_alignment = matches!(source, Source::Container(_)).then_some(Alignment::CacheLine);
    let target = target_session(global)?.aligned(arguments.alignment, source_alignment)?;
    let imported = target.open(Access::for_table(&arguments.table), |place| {
        if let Some(directory) = place.directory() {
            source.check_outside(&real_path(directory)?)?;
        }
        let (loaded, skipped) =
            load(global, arguments, CheckedSource { source, plan }, place, &mut examples)?;
        Ok((loaded, skipped, destination_of(global, place)))
    });
    let (loaded, skipped, destination) = imported.map_err(TableArgs::explain)?;
    conclude(global, &loaded, skipped, begun.elapsed(), &destination, &examples)
}

/// Reads a file of rows or a container to its end, and verifies it. Returns the plan for a file of rows. For
/// a gzip file, it also replaces the length in `source` with the unpacked length.
fn check_source(global: &Global, source: &mut Source) -> Result<Option<Plan>> {
    match source {
        Source::Rows { name, origin: Origin::File(file), length, gzip, options } => {
            let progress = Progress::new("checking", *length);
            let plan = RowFile::new(name, file, *gzip, &progress).and_then(|row_file| {
                // The progress bar of the import counts the unpacked bytes of a gzip file.
                if let Some(unpacked_length) = row_file.check_gzip(name)? {
                    *length = Some(unpacked_length);
                }
                options.plan_file(name, &row_file)
            });
            progress.clear();
            plan.map(Some)
        }
        Source::Container(container) => {
            container.check(global.raw)?;
            Ok(None)
        }
        // A tree and a pipe are not checked in advance.
        Source::Tree(_) | Source::Rows { .. } => Ok(None),
    }
}

/// Imports a cluster or a store on object storage. That source is opened before the target, so that a wrong
/// URL creates nothing.
fn from_store(global: &Global, arguments: &ImportArgs, address: Address) -> Result<()> {
    if has_format_options(arguments) {
        return Err(Failure::Usage("a URL names a store, so format options do not apply".to_owned()));
    }
    interrupt::watch()?;
    let begun = Instant::now();
    let mut examples = Examples::default();
    // `--namespace` concerns only the target.
    let source = Session { namespace: None, ..Session::new(global, address) };
    let (loaded, destination) = source.open(Access::Read, |from| {
        // This opens the view of the source that the whole copy reads.
        from.held()?;
        warn_of_namespaces(from);
        // Without `--alignment`, the target gets the default alignment of values.
        let source_alignment = None;
        let target = target_session(global)?.aligned(arguments.alignment, source_alignment)?;
        target.open(Access::Create, |into| {
            let loaded = copy_main_keyspace(global, arguments, from, into, &mut examples)?;
            Ok((loaded, destination_of(global, into)))
        })
    })?;
    conclude(global, &loaded, Skipped::default(), begun.elapsed(), &destination, &examples)
}

/// Whether the user has given an option that describes the format of a file.
fn has_format_options(arguments: &ImportArgs) -> bool {
    !matches!(
        arguments,
        ImportArgs {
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
        }
    )
}

/// Copies the key types of the typed tables in `from`, and then its entries. Keys with a lease of etcd are
/// left out, because their copies would never expire.
fn copy_main_keyspace(
    global: &Global,
    arguments: &ImportArgs,
    from: &Place,
    into: &Place,
    examples: &mut Examples,
) -> Result<Loaded> {
    let leased = leased_keys_of(from, from.held()?, usize::MAX)?;
    // The empty list selects no namespaces beside the main keyspace.
    copy_key_types(from, into, &[])?;
    let acknowledgements = global.json.then(Output::new);
    let mut loader = Loader::new(into, arguments.batch, acknowledgements);
    let progress = Progress::new("copying", None);
    let copied = copy_entries(from, &mut loader, &progress, &mut |row| {
        if leased.contains(&row.key) {
            return false;
        }
        examples.offer(&row.key);
        true
    });
    progress.clear();
    let (loaded, _prehashed_entries) = loader.finish(copied)?;
    warn_of_leased_keys(&leased);
    Ok(loaded)
}

/// Warns of the namespaces of `from`, because an import reads only the main keyspace. The import goes on even
/// if they cannot be listed.
fn warn_of_namespaces(from: &Place) {
    let listing_fault = match wait(from.namespaces(from.consistency())).map(Namespaces::of_users) {
        Ok(Namespaces { names, fault }) => {
            if !names.is_empty() {
                warn(&format!(
                    "{} not in this import: {}; `pentad copy` copies a whole store",
                    human::counted(names.len() as u64, "namespace is", "namespaces are"),
                    human::first_names(&names)
                ));
            }
            fault
        }
        Err(error) => Some(error.to_string()),
    };
    if let Some(fault) = listing_fault {
        warn(&format!("namespaces may be missing from this import: {fault}"));
    }
}

/// The store to import into. An import can take hours, so it admits other writers that share the store.
fn target_session(global: &Global) -> Result<Session<'_>> {
    Ok(Session { options: global.options().admit_shared(), ..Session::of(global)? })
}

/// The options that name the target `place`, for the example commands in the report.
fn destination_of(global: &Global, place: &Place) -> report::Destination {
    let option = if global.endpoints().is_some() { "--endpoints" } else { "--store" };
    // Unless the target is a bucket, the encryption key belongs to the source.
    let key_option = match global.address() {
        Ok(Address::Bucket(_)) => global.encryption_key_file.as_ref().map(crate::args::KeyFile::option),
        _ => None,
    };
    report::Destination { option, name: place.shown.clone(), key_option }
}

/// Prints the report. Fails if a damaged or unreadable part of the input was skipped.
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
    if skipped.damaged > 0 {
        let regions = human::counted(skipped.damaged, "region", "regions");
        return Err(Failure::Damage(format!(
            "{regions} of the input cannot be trusted; the rest was imported"
        )));
    }
    if skipped.unreadable > 0 {
        let files = human::counted(skipped.unreadable, "file or directory", "files and directories");
        return Err(Failure::Incomplete(format!("{files} could not be read; the rest was imported")));
    }
    Ok(())
}

/// Prepares the typed table of `--table`, if there is one, and loads all entries into the open `place`.
fn load(
    global: &Global,
    arguments: &ImportArgs,
    checked: CheckedSource,
    place: &Place,
    examples: &mut Examples,
) -> Result<(Loaded, Skipped)> {
    // With `--json`, the loader prints a line whenever entries have become durable.
    let acknowledgements = global.json.then(Output::new);
    let table = TableRows::target(place, &arguments.table)?;
    if let Some(table) = &table {
        check_table_rows(&checked, table)
            .map_err(|failure| failure.after("nothing was imported".to_owned()))?;
        table.record(place)?;
        examples.table.clone_from(&arguments.table.name);
    } else {
        // The store records the key type of each table. The input may bring encoded rows of another key type
        // for a table that is empty now, so the definitions of empty tables are deleted.
        forget_empty_tables(place)?;
    }
    let mut loader = Loader::new(place, arguments.batch, acknowledgements);
    let progress = Progress::new("importing", checked.source.length());
    let feed_result = feed(arguments, checked, table.as_ref(), place, &mut loader, &progress, examples);
    // `finish` syncs the entries so far, also if the feed has failed.
    let result = loader.finish(feed_result);
    progress.clear();
    result
}

/// Checks that all rows of a file fit the table. `check_source` cannot do that, because only the open store
/// knows the key type of the table.
fn check_table_rows(checked: &CheckedSource, table: &TableRows) -> Result<()> {
    let Source::Rows { name, origin: Origin::File(file), gzip, .. } = &checked.source else { return Ok(()) };
    let Some(plan) = &checked.plan else { return Ok(()) };
    let progress = Progress::hidden();
    let row_file = RowFile::new(name, file, *gzip, &progress)?;
    let mut rows = plan.reader(row_file.contents())?;
    while let Some(row) = rows.next_row().map_err(|error| row_failure(name, error))? {
        interrupt::check()?;
        stored_row(row, Some(table), name)?;
    }
    Ok(())
}

/// Passes all entries of the source to the `loader`. `examples` collects some of their keys for the report.
fn feed(
    arguments: &ImportArgs,
    checked: CheckedSource,
    table: Option<&TableRows>,
    place: &Place,
    loader: &mut Loader<'_>,
    progress: &Progress,
    examples: &mut Examples,
) -> Result<Skipped> {
    let CheckedSource { source, plan } = checked;
    match source {
        Source::Tree(root) => {
            // The store may lie inside the tree, and the walk then skips it.
            let store_directory = place.directory().map(real_path).transpose()?;
            let tree = Tree::new(root.clone(), store_directory.clone(), arguments.all);
            let (mut skipped, files_found) = feed_tree(tree, loader, progress, examples)?;
            if !arguments.all {
                skipped.ignored = Tree::count_ignored(&root, store_directory, files_found);
            }
            Ok(skipped)
        }
        Source::Container(container) => container.feed(loader, progress, examples),
        Source::Rows { name, origin, gzip, options, .. } => {
            let mut input = Input::start(origin, gzip, progress.clone())?;
            let plan = match plan {
                Some(plan) => plan,
                None => plan_pipe(&name, &options, &mut input)?,
            };
            loader.begin();
            let mut remarks = plan.remarks();
            let mut rows = plan.reader(input)?;
            feed_rows(&mut *rows, table, &mut remarks, &name, loader, examples)?;

            // The notes tell the user what was guessed or left out, and which rows look suspicious.
            let mut notes: Vec<String> = Vec::from_iter(plan.note.clone());
            notes.extend(rows.left_out().map(|what| format!("left out {what}")));
            notes.extend(rows.notes());
            notes.extend(remarks.notes(&*rows));
            for note in notes {
                progress.note(&note);
            }
            Ok(Skipped::default())
        }
    }
}

/// Guesses the plan for a pipe from its first bytes, which stay in `input`.
fn plan_pipe(name: &Path, options: &RowOptions, input: &mut Input) -> Result<Plan> {
    let (start, extent) =
        input.look_ahead(START_BYTES, LOOK_AHEAD_MAX).map_err(|error| input::failure(name, error))?;
    options.plan_stream(name, start, extent)
}
