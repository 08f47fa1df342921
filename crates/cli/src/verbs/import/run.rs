//! `import`: the steps of an import, in order.
//!
//! 1. `Source::find` classifies the input. It is a directory tree, rows (csv, JSON and the like) in a file or
//!    a pipe, or a container of simd-r-drive.
//! 2. `check_source` reads a file of rows or a container to its end.
//! 3. The store is opened. `load` feeds the entries to a `Loader`, which commits and syncs them.
//! 4. The store is closed, and `conclude` prints the report.
//!
//! With `--table`, the rows go into a typed table. Only the open store knows the key type of that table, so
//! `load` reads a file once more to check its keys, before it writes the first entry.
//!
//! Invariants: a file of rows or a container is read to its end, and all its rows or checksums are verified,
//! before the store is opened. A tree is not checked in advance. A pipe is read only after the store is open,
//! and so locked. However step 3 ends, everything that it has completely read is imported, and the message
//! says how far that is.

use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, Instant};

use pentad_engine::Alignment;
use pentad_keyspace::Address;

use super::check::{Checker, Repeats};
use super::feed::{Skipped, feed_rows, feed_tree};
use super::file::RowFile;
use super::internal::{Internal, definition_in};
use super::plan::{Plan, START_BYTES};
use super::report::{self, Examples};
use super::source::{Source, check_options};
use super::store::import_store;
use crate::args::{Global, ImportArgs, TableArgs};
use crate::error::{Failure, Result};
use crate::formats::dir::Tree;
use crate::formats::input::{self, Input, Origin};
use crate::formats::{Extent, Format, Item};
use crate::place::Place;
use crate::place::loader::{Loaded, Loader};
use crate::place::session::{Access, Session};
use crate::real_path::real_path;
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::verbs::copy::{Definition, forget_empty_tables};
use crate::verbs::keys::tables::TableRows;

/// How long to wait for a slow pipe to deliver `START_BYTES`. Its plan then rests on fewer bytes.
const LOOK_AHEAD_MAX: Duration = Duration::from_millis(250);

/// What the check of a file of rows has found.
struct CheckedRows {
    plan: Plan,
    tables: Vec<Definition>,
}

/// The options of one import.
#[derive(Clone, Copy)]
struct Import<'i> {
    global: &'i Global,
    arguments: &'i ImportArgs,
}

/// Imports the path or the URL in the arguments.
pub(crate) fn run(global: &Global, arguments: &ImportArgs) -> Result<()> {
    interrupt::watch()?;
    if let address @ (Address::Cluster(_) | Address::Bucket(_)) = Address::resolve(&arguments.path)? {
        check_options(arguments, None)?;
        return import_store(global, arguments, address);
    }
    let import = Import { global, arguments };
    let mut source = Source::find(arguments)?;
    let begun = Instant::now();
    let checked = import.check_source(&mut source).map_err(before_any_write)?;
    let mut examples = Examples::default();
    // simd-r-drive aligns values to 64 bytes, and its programs rely on that to cast values to typed slices.
    let source_alignment = matches!(source, Source::Container(_)).then_some(Alignment::CacheLine);
    let target = target_session(global)?.aligned(arguments.alignment, source_alignment)?;
    let imported = target.open(Access::for_table(&arguments.table), |place| {
        if let Some(directory) = place.directory() {
            source.check_outside(&real_path(directory)?)?;
        }
        let (loaded, skipped) = import.load(source, checked, place, &mut examples)?;
        Ok((loaded, skipped, destination_of(global, place)))
    });
    let (loaded, skipped, destination) = imported.map_err(TableArgs::explain)?;
    conclude(global, &loaded, skipped, begun.elapsed(), &destination, &examples)
}

fn before_any_write(failure: Failure) -> Failure {
    failure.after("nothing was imported".to_owned())
}

impl<'i> Import<'i> {
    /// The checker for a pass that is the first to see the stored keys.
    fn checker(self, name: &'i Path, plan: &Plan, table: Option<&'i TableRows>) -> Checker<'i> {
        let may_repeat = self.arguments.keep_last || plan.format == Format::Lines;
        Checker::new(
            name,
            self.global.namespace(),
            table,
            if may_repeat { Repeats::Ignore } else { Repeats::Refuse },
        )
    }

    /// Reads a file of rows or a container to its end, and verifies it. For a gzip file, it also replaces the
    /// length in `source` with the unpacked length.
    fn check_source(self, source: &mut Source) -> Result<Option<CheckedRows>> {
        match source {
            Source::Rows { name, origin: Origin::File(file), length, gzip, options } => {
                let progress = Progress::new("checking", *length);
                let checked = RowFile::new(name, file, *gzip, &progress).and_then(|file| {
                    *length = file.check_gzip(name)?.or(*length);
                    let mut start = Vec::new();
                    let read = file.contents().take(START_BYTES as u64).read_to_end(&mut start);
                    read.map_err(|error| input::failure(name, error))?;
                    let plan = options.plan(name, &start, Extent::of(&start, START_BYTES))?;
                    let tables = self.check_rows(name, &plan, &file, None)?;
                    Ok(CheckedRows { plan, tables })
                });
                progress.clear();
                checked.map(Some)
            }
            Source::Container(container) => container.check(self.global.raw).map(|()| None),
            Source::Tree(_) | Source::Rows { .. } => Ok(None),
        }
    }

    /// Checks all rows of a file, and returns the tables that they define.
    fn check_rows(
        self,
        name: &Path,
        plan: &Plan,
        file: &RowFile<'_>,
        table: Option<&TableRows>,
    ) -> Result<Vec<Definition>> {
        let mut checker = self.checker(name, plan, table);
        let mut tables = Vec::new();
        plan.read(name, file.contents(), |item| {
            if let Item::Entry(row) = checker.check(item)? {
                tables.extend(definition_in(&row).ok().flatten());
            }
            Ok(())
        })?;
        Ok(tables)
    }

    /// Prepares the typed table of `--table`, if there is one, and loads all entries into the open `place`.
    fn load(
        self,
        source: Source,
        checked: Option<CheckedRows>,
        place: &Place,
        examples: &mut Examples,
    ) -> Result<(Loaded, Skipped)> {
        let arguments = self.arguments;
        let table = TableRows::target(place, &arguments.table)?;
        if let Some(table) = &table {
            if let (Source::Rows { name, origin: Origin::File(file), gzip, .. }, Some(checked)) =
                (&source, &checked)
            {
                let progress = Progress::hidden();
                let file = RowFile::new(name, file, *gzip, &progress)?;
                self.check_rows(name, &checked.plan, &file, Some(table)).map_err(before_any_write)?;
            }
            table.record(place)?;
            examples.table.clone_from(&arguments.table.name);
        } else {
            // The input may bring encoded rows of another key type for a table that is empty now.
            forget_empty_tables(place)?;
        }
        // With `--json`, the loader prints a line whenever entries have become durable.
        let mut loader = Loader::new(place, arguments.batch, self.global.json.then(Output::new));
        let progress = Progress::new("importing", source.length());
        let fed = self.feed(source, checked, table.as_ref(), &mut loader, &progress, examples);
        // `finish` syncs the entries so far, also if the feed has failed.
        let result = loader.finish(fed);
        progress.clear();
        result
    }

    /// Passes all entries of the source to the `loader`. `examples` collects some of their keys for the report.
    fn feed(
        self,
        source: Source,
        checked: Option<CheckedRows>,
        table: Option<&TableRows>,
        loader: &mut Loader<'_>,
        progress: &Progress,
        examples: &mut Examples,
    ) -> Result<Skipped> {
        let place = loader.target();
        match source {
            Source::Tree(root) => {
                // The store may lie inside the tree, and the walk then skips it.
                let store_directory = place.directory().map(real_path).transpose()?;
                let tree = Tree::new(root.clone(), store_directory.clone(), self.arguments.all);
                let (mut skipped, files_found) = feed_tree(tree, loader, progress, examples)?;
                if !self.arguments.all {
                    skipped.ignored = Tree::count_ignored(&root, store_directory, files_found);
                }
                Ok(skipped)
            }
            Source::Container(container) => container.feed(loader, progress, examples),
            Source::Rows { name, origin, gzip, options, .. } => {
                let mut internal = Internal::new(place, self.arguments)?;
                let mut input = Input::start(origin, gzip, progress.clone())?;
                let (checker, plan) = if let Some(CheckedRows { plan, tables }) = checked {
                    tables.into_iter().for_each(|table| internal.define(table));
                    internal.record_pending()?;
                    (Checker::new(&name, self.global.namespace(), table, Repeats::Ignore), plan)
                } else {
                    let ahead = input.look_ahead(START_BYTES, LOOK_AHEAD_MAX);
                    let (start, extent) = ahead.map_err(|error| input::failure(&name, error))?;
                    let plan = options.plan(&name, start, extent)?;
                    // A short pipe has arrived whole, so a bad row need not leave the others in the store.
                    if extent == Extent::Whole {
                        let mut checker = self.checker(&name, &plan, table);
                        plan.read(&name, start, |item| checker.check(item).map(drop))?;
                    }
                    (self.checker(&name, &plan, table), plan)
                };
                feed_rows(&plan, (&name, input), checker, internal, loader, examples)?;
                Ok(Skipped::default())
            }
        }
    }
}

/// The store to import into. An import can take hours, so it admits other writers that share the store.
pub(super) fn target_session(global: &Global) -> Result<Session<'_>> {
    Ok(Session { options: global.options().admit_shared(), ..Session::of(global)? })
}

/// The options that name the target `place`, for the example commands in the report.
pub(super) fn destination_of(global: &Global, place: &Place) -> report::Destination {
    let option = if global.endpoints().is_some() { "--endpoints" } else { "--store" };
    // Unless the target is a bucket, the encryption key belongs to the source.
    let key_option = match global.address() {
        Ok(Address::Bucket(_)) => global.encryption_key_file.as_ref().map(crate::args::KeyFile::option),
        _ => None,
    };
    report::Destination { option, name: place.shown.clone(), key_option }
}

/// Prints the report. Fails if a damaged or unreadable part of the input was skipped.
pub(super) fn conclude(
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
